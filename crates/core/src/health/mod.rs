//! The health of groups, queues, subscriptions and schedules, derived from successive samples. Pure.

mod monitor;
mod report;
#[cfg(test)]
mod tests;
mod withheld;

pub use monitor::{ConsumerWaits, Lane, Monitor, Sample};
pub use report::{ConsumerHealth, ConsumerKind, ConsumerProblem, HealthState};
pub use withheld::Withheld;
