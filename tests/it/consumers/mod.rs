//! Consumer groups and transactions, and the lag and health of consumers.

pub mod health;
mod heartbeats;
mod lag;
pub mod pipeline;
mod transactions;
mod workers;
