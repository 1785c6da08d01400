//! Decides when a topic that has opted in gets more partitions.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;

use super::demand::{TOLERANCE, rate};
use super::{Millis, PartitionLoad, Policy};
use crate::types::TopicName;

/// Bytes per second for one partition if the policy has no target for a node.
const DEFAULT_PARTITION_TARGET: f64 = 5e6;

/// A topic that may grow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Growable {
    pub topic: TopicName,
    pub partitions: u32,
    pub max_partitions: u32,
}

/// More partitions for a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grow {
    pub topic: TopicName,
    pub from: u32,
    pub to: u32,
    pub reason: String,
}

/// The topics that need more partitions: since when, and the fewest that they have needed since.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Growth(BTreeMap<TopicName, (Millis, u32)>);

impl Growth {
    /// Adds a sample and decides. It uses a topic's total rate, so one hot key cannot grow it without end.
    pub fn decide(
        &mut self,
        policy: &Policy,
        topics: &[Growable],
        loads: &[PartitionLoad],
        now: Millis,
    ) -> Vec<Grow> {
        // Two partitions per node give the rebalancer something to move.
        let per_node = policy.bytes_in;
        let target = per_node.map_or(DEFAULT_PARTITION_TARGET, |bytes| bytes / 2.0);
        let before = std::mem::take(&mut self.0);
        let mut grown = Vec::new();
        for growable in topics {
            let (topic, from) = (growable.topic.clone(), growable.partitions);
            let of_topic = loads.iter().filter(|load| load.topic == topic);
            let bytes: f64 = of_topic.map(|load| load.bytes_in).sum();
            let (since, least) = before.get(&topic).copied().unwrap_or((now, u32::MAX));
            let needed = (bytes / target).ceil() as u32;
            let to = needed.min(least).min(growable.max_partitions);
            if to <= from || bytes <= f64::from(from) * target * TOLERANCE {
                continue;
            }
            if now.saturating_sub(since) < policy.up_after {
                self.0.insert(topic, (since, to));
                continue;
            }
            let (bytes, target) = (rate(bytes), rate(target));
            grown.push(Grow {
                reason: format!("topic {topic} takes {bytes}, target {target} per partition"),
                topic,
                from,
                to,
            });
        }
        grown
    }
}
