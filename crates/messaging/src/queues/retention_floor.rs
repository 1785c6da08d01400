//! Tells retention from which offsets queues still need records (PROTOCOL Q7).

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::MissedTickBehavior;

use super::Needs;
use crate::Listed;
use crate::coordinators::Coordinators;
use pilgrimage_node::node::rpc::PartitionKey;
use pilgrimage_node::node::{Node, Topic};
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_node::replica::{Needed, Replicas};

/// Keeps retention from deleting what queues need.
pub(crate) struct RetentionFloor {
    pub(crate) node: Arc<Node>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) coordinators: Arc<Coordinators>,
}

/// Asks what queues need, while retention may find something. Of a coordinator that does not answer the
/// last word counts.
pub(crate) async fn run(weak: Weak<RetentionFloor>, every: Duration) {
    let Some(stop) = weak.upgrade().map(|it| it.node.tasks().stopping()) else {
        return;
    };
    let mut every = tokio::time::interval(every);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_needed: Option<Needed> = None;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = every.tick() => {}
        }
        let Some(this) = weak.upgrade() else {
            return;
        };
        let known = this.replicas.retention_floor();
        if !this.node.topics().values().any(|topic| may_delete(topic)) {
            // What was said before tells nothing of queues that are made from now on.
            last_needed = None;
            known.send_replace(None);
            continue;
        }
        // Read before the question, because a queue that is missing from the answer may need any later record.
        let mut floor = this.ends_of_bounded_logs();
        let Some((mut needed, is_whole)) = stop.run_until_cancelled(this.needed_by_queues()).await
        else {
            return;
        };
        match (is_whole, last_needed.take()) {
            (true, _) => {}
            (false, None) => continue,
            (false, Some(before)) => {
                for (key, at) in before {
                    let known = needed.entry(key).or_insert(at);
                    *known = at.min(*known);
                }
            }
        }
        for (key, end) in &mut floor {
            *end = needed.get(key).map_or(*end, |at| *at.min(end));
        }
        last_needed = Some(needed);
        known.send_replace(Some(Arc::new(floor)));
    }
}

fn is_bounded(topic: &Topic) -> bool {
    let settings = &topic.entry.settings;
    settings.retention_ms.is_some() || settings.retention_bytes.is_some()
}

/// Whether retention may find something there.
fn may_delete(topic: &Topic) -> bool {
    let has_old = |log: &PartitionHandle| {
        let has_cold = || log.start() < log.reader().log_start();
        let (stats, limit) = (log.reader().stats(), topic.entry.settings.retention_bytes);
        let is_too_large = limit.is_some_and(|it| it < stats.bytes);
        log.role().leads && (1 < stats.segments || is_too_large || has_cold())
    };
    is_bounded(topic) && topic.hosted().any(has_old)
}

impl RetentionFloor {
    fn ends_of_bounded_logs(&self) -> Needed {
        let topics = self.node.topics();
        let bounded = topics.values().filter(|topic| is_bounded(topic));
        let ends = bounded.flat_map(|topic| topic.hosted()).map(|log| {
            let PartitionKey { topic, partition } = PartitionKey::of(log);
            ((topic, partition), log.reader().high_watermark())
        });
        ends.collect()
    }

    /// From where on queues need the records of partitions, and whether all coordinators have said so.
    async fn needed_by_queues(&self) -> (Needed, bool) {
        let Listed { all, missing, .. } = self.coordinators.request_all(Needs).await;
        let mut needed = Needed::new();
        for at in all.into_iter().flat_map(|(_, positions)| positions) {
            let known = needed.entry((at.topic, at.partition)).or_insert(at.offset);
            *known = at.offset.min(*known);
        }
        (needed, missing.is_none())
    }
}
