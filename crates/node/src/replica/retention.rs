//! Runs log maintenance: deletes what is too old or too large, once every queue has finished it
//! (PROTOCOL Q7).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Replicas;
use crate::node::Topic;
use crate::node::rpc::PartitionKey;
use crate::partition::PartitionHandle;
use pilgrimage_core::tasks::wait_while_held;
use pilgrimage_core::types::{Offset, Partition, TopicId};

/// An offset for each of some partitions.
pub type Needed = BTreeMap<(TopicId, Partition), Offset>;

/// From where on queues need the records of partitions.
#[derive(Debug)]
pub struct Floor {
    /// Retention keeps all of a partition that is not listed.
    pub retention: Needed,
    /// It only saves the runs that could remove nothing. Each other run asks the queues itself.
    pub compaction: Needed,
}

/// While it is unknown, retention deletes nothing.
pub(crate) type Known = Option<Arc<Floor>>;

fn limits(topic: &Topic) -> (Option<u64>, Option<u64>) {
    let settings = &topic.entry.settings;
    (settings.retention_ms, settings.retention_bytes)
}

impl Replicas {
    /// The offset from which queues need a partition's records.
    pub(crate) fn needed_from(&self, key: PartitionKey) -> Offset {
        let floor = self.retention_floor.borrow();
        let found = floor
            .as_ref()
            .and_then(|it| it.retention.get(&(key.topic, key.partition)));
        found.copied().unwrap_or(Offset::ZERO)
    }

    /// The offset at which compaction had to stop when the queues were last asked.
    pub(super) fn last_compaction_floor(&self, key: PartitionKey) -> Option<Offset> {
        let floor = self.retention_floor.borrow();
        let found = floor.as_ref()?.compaction.get(&(key.topic, key.partition));
        found.copied()
    }

    /// The offset below which retention might delete records now, if no queue needed them.
    pub async fn expired_end(&self, topic: &Topic, log: &PartitionHandle) -> Offset {
        let (limits, cutoff) = (limits(topic), self.node.clock().cutoff());
        let end = log.with_log(move |log| Ok(log.expired(limits, cutoff, Offset(u64::MAX))));
        // What is only in the object store lies below the start of the log on disk.
        (end.await.ok().flatten()).unwrap_or_else(|| log.reader().log_start())
    }

    /// The bytes on disk that retention would delete if no queue needed the records from `keep` on.
    pub async fn kept_from_retention(
        &self,
        topic: &Topic,
        log: &PartitionHandle,
        keep: Offset,
    ) -> u64 {
        let (limits, cutoff) = (limits(topic), self.node.clock().cutoff());
        let bytes = log.with_log(move |log| log.kept_bytes(limits, cutoff, keep));
        bytes.await.unwrap_or(0)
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
        stop.run_until_cancelled(wait_while_held("maintenance"))
            .await;
        let (cutoff, catalog) = (local.clock().cutoff(), local.store().catalog());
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
                partition.maintain(cutoff, keep);
            }
        }
    }
}
