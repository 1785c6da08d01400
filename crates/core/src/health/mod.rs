//! The health of groups, queues, subscriptions and schedules, derived from successive samples. Pure.

mod crash_loop;
mod growth;
mod monitor;
mod queue;
mod queue_report;
mod report;
mod starvation;
#[cfg(test)]
mod tests;
mod withheld;

pub use monitor::{ConsumerWaits, Lane, Monitor, Sample};
pub use queue::{Durations, QueueMetrics, QueueTotals};
pub use queue_report::{Demand, Holdup, QueueReport};
pub use report::{ConsumerHealth, ConsumerKind, ConsumerProblem, HealthState};
pub use starvation::PriorityLoad;
pub use withheld::Withheld;
