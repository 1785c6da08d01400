//! Runs log maintenance: deletes what is too old or too large, once every queue has finished it
//! (PROTOCOL Q7).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Replicas;
use crate::node::rpc::PartitionKey;
use pilgrimage_core::types::{Capability, Offset, Partition, TopicId};

/// From where on retention keeps the records of partitions. It keeps all of one that is not listed.
pub type Needed = BTreeMap<(TopicId, Partition), Offset>;

/// None until all coordinators have said so once: so long everything stays.
pub(crate) type Known = Option<Arc<Needed>>;

impl Replicas {
    /// The offset from which queues need a partition's records.
    pub(crate) fn needed_from(&self, key: PartitionKey) -> Offset {
        let floor = self.retention_floor.borrow();
        let found = floor
            .as_ref()
            .and_then(|it| it.get(&(key.topic, key.partition)));
        found.copied().unwrap_or(Offset::ZERO)
    }
}

/// Looks after all logs, again and again.
pub(super) async fn run(replicas: Arc<Replicas>) {
    let local = &replicas.node;
    let stop = local.tasks().stopping();
    let interval = local.options().maintenance;
    let mut every = tokio::time::interval(interval);
    let mut floor = replicas.retention_floor.subscribe();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            // A pass follows each new floor at once, so the timer acts only while a floor is late.
            Ok(()) = floor.changed() => every.reset_after(2 * interval),
            _ = every.tick() => {}
        }
        let (cutoff, catalog) = (local.clock().cutoff(), local.store().catalog());
        let times_may_fall = catalog.allows(Capability::FallingTimes) && cutoff.is_some();
        for topic in local.topics().values() {
            // A tiered topic commits its start before it deletes (PROTOCOL O3).
            let is_tiered = catalog.tier_of(topic.entry.id).tiered;
            for partition in topic.hosted().filter(|p| p.reader().stats().bytes != 0) {
                // The request of a trim may have ended between its commit and the deletion.
                partition.learn_start(&catalog);
                let keep = match is_tiered {
                    true => Offset::ZERO,
                    false => replicas.needed_from(PartitionKey::of(partition)),
                };
                partition.maintain_by(cutoff, keep, times_may_fall);
            }
        }
    }
}
