//! Queues: locks, delayed messages, dead letters and redrive.

mod backlog;
mod by_key;
mod cancellations;
mod exits;
mod fairness;
pub mod faults;
mod finished;
mod implicit;
pub mod jobs;
mod key_limits;
mod messages;
mod parked;
mod redrive;
mod reports;
mod restarts;
pub(crate) mod results;
mod settings;
mod short_delays;
mod sparse_reads;
pub mod timers;
mod unfinished;
mod waiters;
mod workers;
