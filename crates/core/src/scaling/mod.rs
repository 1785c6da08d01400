//! The autoscaler's decisions (layer 2, pure): how many nodes a cluster needs, and how many partitions a topic.
#![cfg_attr(not(feature = "server"), allow(dead_code, unused_imports))]

mod decision;
mod demand;
mod growth;
mod policy;
#[cfg(test)]
mod tests;

pub(crate) use decision::{Decision, Hold, Trend};
pub(crate) use demand::{NodeLoad, PartitionLoad, Sample};
pub(crate) use growth::{Growable, Growth};
pub(crate) use policy::Policy;

/// Milliseconds on a monotonic clock.
pub(crate) type Millis = u64;
