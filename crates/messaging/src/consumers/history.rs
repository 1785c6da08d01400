//! The last hour of each group's lag and each queue's counts, kept in memory by the node that coordinated it then.
#![allow(missing_docs, reason = "exported only to our other crates")]

mod charts;

use std::sync::{Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use self::charts::Charts;
use super::Consumers;
use crate::QueuePartition;
use pilgrimage_api::v1::{GroupHistory, GroupPoint, QueueHistory, QueuePoint};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{GroupName, Offset};
use pilgrimage_node::node::rpc::ask;

pub const INTERVAL_MS: i64 = 10_000;
/// One hour.
pub const MAX_POINTS: usize = 360;
/// How long a node may take to send its history.
pub const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// The charts of a node's groups, and those of its queues, each have up to so many units of memory.
const UNITS: usize = 1000;
const UNIT_BYTES: usize = 16 * 1024;

/// Request: the node's points of the group or queue of this name.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadConsumerHistory {
    name: GroupName,
}

ask!(
    ReadConsumerHistory,
    "/node/consumer-history",
    Bulk,
    (Vec<GroupPoint>, Vec<QueuePoint>)
);

/// The points of several nodes in order. Two nodes may have one for the time at which the coordinator moved.
fn merge<P>(lists: Vec<Vec<P>>, at: fn(&P) -> i64) -> Vec<P> {
    let mut points = Vec::from_iter(lists.into_iter().flatten());
    points.sort_by_key(at);
    points.dedup_by_key(|point| at(point));
    points
}

fn group_counts(partitions: &[(u64, Offset)]) -> [u64; 3] {
    [
        partitions.iter().map(|(lag, _)| lag).sum(),
        partitions.iter().map(|(_, end)| end.0).sum(),
        partitions.len() as u64,
    ]
}

fn group_point((at, [lag, end, partitions]): charts::Point) -> GroupPoint {
    GroupPoint {
        at,
        lag,
        end,
        partitions,
    }
}

fn queue_counts(partitions: &[QueuePartition]) -> [u64; 3] {
    let sum = |of: fn(&QueuePartition) -> u64| partitions.iter().map(of).sum();
    [
        sum(|it| it.unseen() + it.standing.counts.waiting),
        sum(|it| it.standing.counts.in_flight),
        sum(|it| it.standing.counts.delayed),
    ]
}

fn queue_point((at, [ready, in_flight, delayed]): charts::Point) -> QueuePoint {
    QueuePoint {
        at,
        ready,
        in_flight,
        delayed,
    }
}

/// One node's points.
#[derive(Debug, Default)]
pub(crate) struct ConsumerHistory {
    groups: Mutex<Charts>,
    queues: Mutex<Charts>,
}

fn lock(charts: &Mutex<Charts>) -> MutexGuard<'_, Charts> {
    charts.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Consumers {
    /// The points that the live nodes have of a group.
    pub async fn group_history(&self, name: &GroupName) -> GroupHistory {
        let points = merge(self.gather_history(name).await.0, |it| it.at);
        let now = self.node.now().0;
        GroupHistory { now, points }
    }

    /// The points that the live nodes have of a queue.
    pub async fn queue_history(&self, name: &GroupName) -> QueueHistory {
        let points = merge(self.gather_history(name).await.1, |it| it.at);
        let now = self.node.now().0;
        QueueHistory { now, points }
    }

    async fn gather_history(
        &self,
        name: &GroupName,
    ) -> (Vec<Vec<GroupPoint>>, Vec<Vec<QueuePoint>>) {
        let (node, request) = (&self.node, &ReadConsumerHistory { name: name.clone() });
        let view = node.view();
        let peers = view
            .nodes()
            .filter(|it| it.status.is_live() && it.id != node.id());
        let peers = Vec::from_iter(peers.map(|it| it.id));
        let requests = peers.into_iter().map(|peer| async move {
            let response = tokio::time::timeout(
                tuning::deadline(PEER_TIMEOUT),
                node.peering().ask(peer, request, &[]),
            );
            Some(response.await.ok()?.ok()?.0)
        });
        let responses = join_all(requests).await.into_iter().flatten();
        responses.chain([self.history.serve(request)]).unzip()
    }
}

impl ConsumerHistory {
    pub(crate) fn serve(
        &self,
        request: &ReadConsumerHistory,
    ) -> (Vec<GroupPoint>, Vec<QueuePoint>) {
        let group = lock(&self.groups).points(&request.name);
        let queue = lock(&self.queues).points(&request.name);
        (
            group.into_iter().map(group_point).collect(),
            queue.into_iter().map(queue_point).collect(),
        )
    }

    async fn sample(&self, consumers: &Consumers, at: i64) {
        let budget = consumers.node.memory().concurrency(2 * UNIT_BYTES, UNITS) * UNIT_BYTES;
        let groups = consumers.progress_here().await.into_iter();
        let groups = groups.map(|(name, partitions)| (name, group_counts(&partitions)));
        lock(&self.groups).advance(at, groups, budget);

        let mut queues = consumers.queues_here().await;
        queues.retain(|queue| queue.partitions.iter().all(|it| it.end.is_some()));
        let queues = queues
            .into_iter()
            .map(|it| (it.name, queue_counts(&it.partitions)));
        lock(&self.queues).advance(at, queues, budget);
    }
}

/// Adds points at every multiple of the interval, so that those of different nodes fit together.
pub(crate) async fn record(weak: Weak<Consumers>) {
    let Some(stop) = weak.upgrade().map(|it| it.node.tasks().stopping()) else {
        return;
    };
    let recording = async {
        while let Some(now) = weak.upgrade().map(|consumers| consumers.node.now().0) {
            let at = (now.div_euclid(INTERVAL_MS) + 1) * INTERVAL_MS;
            tokio::time::sleep(Duration::from_millis((at - now).unsigned_abs())).await;
            if let Some(consumers) = weak.upgrade() {
                consumers.history.sample(&consumers, at).await;
            }
        }
    };
    stop.run_until_cancelled(recording).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_points_of_successive_coordinators_form_one_series() {
        assert_eq!(merge(vec![vec![2, 3], vec![1, 2]], |it| *it), [1, 2, 3]);
    }
}
