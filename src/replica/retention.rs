//! Logs are looked after: what is too old or too much goes, once every queue has finished it (PROTOCOL Q7).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::Broker;
use super::lifecycle::Inner;
use super::topics::Topic;
use crate::partition::PartitionHandle;
use crate::types::{Offset, Partition, TopicId};

/// From where on queues need the records of partitions.
pub(super) type Needed = BTreeMap<(TopicId, Partition), Offset>;
/// None until all coordinators have said so once: so long everything stays.
pub(super) type Known = Option<Arc<Needed>>;

/// Looks after all logs, again and again.
pub(super) async fn run(broker: Weak<Inner>, every: Duration, needed: watch::Receiver<Known>) {
    let Some(stop) = broker.upgrade().map(|inner| inner.tasks.stopping()) else {
        return;
    };
    let mut every = tokio::time::interval(every);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = every.tick() => {}
        }
        let Some(inner) = broker.upgrade() else {
            return;
        };
        let needed = needed.borrow().clone();
        let now = inner.cluster_time.deletes_by();
        for topic in inner.topics.load().values() {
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

/// Asks what queues need, while retention may find something. Of a coordinator that does not answer the
/// last word counts.
pub(super) async fn ask(broker: Weak<Inner>, every: Duration, known: watch::Sender<Known>) {
    let Some(stop) = broker.upgrade().map(|inner| inner.tasks.stopping()) else {
        return;
    };
    let mut every = tokio::time::interval(every);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = every.tick() => {}
        }
        let Some(inner) = broker.upgrade() else {
            return;
        };
        if !inner.topics.load().values().any(|topic| may_delete(topic)) {
            // What was said before tells nothing of queues that are made from now on.
            known.send_replace(None);
            continue;
        }
        let broker = Broker { inner };
        let Some((mut needed, is_whole)) =
            stop.run_until_cancelled(broker.needed_by_queues()).await
        else {
            return;
        };
        let before = known.borrow().clone();
        match (is_whole, before) {
            (true, _) => {}
            (false, None) => continue,
            (false, Some(before)) => {
                for (key, at) in before.iter() {
                    let known = needed.entry(*key).or_insert(*at);
                    *known = (*at).min(*known);
                }
            }
        }
        known.send_replace(Some(Arc::new(needed)));
    }
}

/// Whether retention may find something there.
fn may_delete(topic: &Topic) -> bool {
    let settings = &topic.entry.settings;
    let is_bounded = settings.retention_ms.is_some() || settings.retention_bytes.is_some();
    let has_old = |log: &PartitionHandle| log.role().leads && 1 < log.reader().stats().segments;
    is_bounded && topic.hosted().any(has_old)
}
