//! The autoscaler's decisions (pure): how many nodes a cluster needs, and how many partitions a topic.

mod decision;
mod demand;
mod growth;
mod policy;
#[cfg(test)]
mod tests;

pub use decision::Decision;
pub use decision::Hold;
pub use decision::Trend;
pub use demand::NodeLoad;
pub use demand::PartitionLoad;
pub use demand::Sample;
pub use growth::Growable;
pub use growth::Growth;
pub use policy::Policy;

/// Milliseconds on a monotonic clock.
pub type Millis = u64;
