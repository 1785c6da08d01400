//! Runs log maintenance: deletes what is too old or too large, once every queue has finished it
//! (PROTOCOL Q7).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Replicas;
use crate::node::rpc::PartitionKey;
use pilgrimage_core::types::{Capability, Offset, Partition, TopicId};

/// From where on queues need the records of partitions.
pub type Needed = BTreeMap<(TopicId, Partition), Offset>;

/// None until all coordinators have said so once: so long everything stays.
pub(crate) type Known = Option<Arc<Needed>>;

impl Replicas {
    /// The offset from which queues need a partition's records.
    pub(crate) fn needed_from(&self, key: PartitionKey) -> Offset {
        self.retention_floor
            .borrow()
            .as_ref()
            .map_or(Offset::ZERO, |needed| {
                let found = needed.get(&(key.topic, key.partition));
                found.copied().unwrap_or(Offset(u64::MAX))
            })
    }
}

/// Looks after all logs, again and again.
pub(super) async fn run(replicas: Arc<Replicas>) {
    let local = &replicas.node;
    let stop = local.tasks().stopping();
    let mut every = tokio::time::interval(local.options().maintenance);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = every.tick() => {}
        }
        let (cutoff, catalog) = (local.clock().cutoff(), local.store().catalog());
        let times_may_fall = catalog.allows(Capability::FallingTimes) && cutoff.is_some();
        for topic in local.topics().values() {
            // A tiered topic commits its start before it deletes (PROTOCOL O3).
            let is_tiered = catalog.tier_of(topic.entry.id).tiered;
            for partition in topic.hosted().filter(|p| p.reader().stats().bytes != 0) {
                let keep = match is_tiered {
                    true => Offset::ZERO,
                    false => replicas.needed_from(PartitionKey::of(partition)),
                };
                partition.maintain_by(cutoff, keep, times_may_fall);
            }
        }
    }
}
