//! Runs log maintenance: deletes what is too old or too large, once every queue has finished it
//! (PROTOCOL Q7).

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;

use crate::node::Node;
use pilgrimage_core::types::{Offset, Partition, TopicId};

/// From where on queues need the records of partitions.
pub type Needed = BTreeMap<(TopicId, Partition), Offset>;

/// None until all coordinators have said so once: so long everything stays.
pub(crate) type Known = Option<Arc<Needed>>;

/// Looks after all logs, again and again.
pub(super) async fn run(local: Arc<Node>, needed: watch::Receiver<Known>) {
    let stop = local.tasks().stopping();
    let mut every = tokio::time::interval(local.options().maintenance);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = every.tick() => {}
        }
        let needed = needed.borrow().clone();
        let now = local.cluster_time().deletes_by();
        for topic in local.topics().values() {
            for partition in topic.hosted().filter(|p| p.reader().stats().bytes != 0) {
                let keep = needed.as_ref().map_or(Offset::ZERO, |needed| {
                    let key = (topic.entry.id, partition.name().partition);
                    needed.get(&key).copied().unwrap_or(Offset(u64::MAX))
                });
                partition.maintain(now, keep);
            }
        }
    }
}
