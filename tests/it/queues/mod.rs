//! Queues: locks, delayed messages, dead letters and redrive.

mod backlog;
mod by_key;
mod cancellations;
mod exits;
mod fairness;
pub mod faults;
mod finished;
pub mod jobs;
mod messages;
mod parked;
mod redrive;
mod restarts;
mod results;
mod settings;
mod sparse_reads;
pub mod timers;
mod waiters;
