//! The last hour of each group's lag and each queue's counts, kept in memory by the node that coordinated it then.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::Consumers;
use crate::QueuePartition;
use pilgrimage_api::v1::{
    GroupHistory, GroupHistoryFields, GroupPoint, GroupPointFields, QueueHistory,
    QueueHistoryFields, QueuePoint, QueuePointFields,
};
use pilgrimage_core::types::{GroupName, Offset};
use pilgrimage_node::node::rpc::ask;

pub const INTERVAL_MS: i64 = 10_000;
/// One hour.
pub const MAX_POINTS: usize = 360;
/// How long a node may take to send its history.
pub const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// Most groups, and most queues, of which one node keeps points. Each takes 11 KiB.
const MAX_SERIES: usize = 1000;

/// Request: the node's points of the group or queue of this name. Older nodes refuse it, and have none.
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

trait Point: Copy {
    fn at(&self) -> i64;
}

impl Point for GroupPoint {
    fn at(&self) -> i64 {
        self.at
    }
}

impl Point for QueuePoint {
    fn at(&self) -> i64 {
        self.at
    }
}

/// Points by name, oldest first.
type Series<P> = BTreeMap<GroupName, Vec<P>>;

/// `old` without what is outside the hour before `at`, and with the points of that time. If there are too many
/// names, those with a new point come first.
fn advance<P: Point>(old: &Series<P>, at: i64, new: Vec<(GroupName, P)>, most: usize) -> Series<P> {
    let hour = at - MAX_POINTS as i64 * INTERVAL_MS + 1..at;
    let recent = |name: &GroupName, latest: Option<P>| {
        let points = old.get(name).map_or(&[][..], Vec::as_slice);
        let mut kept = Vec::with_capacity(points.len() + 1);
        kept.extend(points.iter().filter(|it| hour.contains(&it.at())).copied());
        kept.extend(latest);
        kept
    };
    let mut series = Series::new();
    for (name, point) in new.into_iter().take(most) {
        let points = recent(&name, Some(point));
        series.insert(name, points);
    }
    for name in old.keys() {
        if series.len() < most && !series.contains_key(name) {
            let points = Some(recent(name, None)).filter(|points| !points.is_empty());
            series.extend(points.map(|points| (name.clone(), points)));
        }
    }
    series
}

/// The points of several nodes in order. Two nodes may have one for the time at which the coordinator moved.
fn merge<P: Point>(lists: Vec<Vec<P>>) -> Vec<P> {
    let mut points = lists.concat();
    points.sort_by_key(Point::at);
    points.dedup_by_key(|point| point.at());
    points
}

fn group_point(at: i64, partitions: &[(u64, Offset)]) -> GroupPoint {
    GroupPoint::from(GroupPointFields {
        at,
        lag: partitions.iter().map(|(lag, _)| lag).sum(),
        end: partitions.iter().map(|(_, end)| end.0).sum(),
        partitions: partitions.len() as u64,
    })
}

fn queue_point(at: i64, partitions: &[QueuePartition]) -> QueuePoint {
    let sum = |of: fn(&QueuePartition) -> u64| partitions.iter().map(of).sum();
    QueuePoint::from(QueuePointFields {
        at,
        ready: sum(|it| it.unseen() + it.standing.counts.waiting),
        in_flight: sum(|it| it.standing.counts.in_flight),
        delayed: sum(|it| it.standing.counts.delayed),
    })
}

/// One node's points.
#[derive(Debug, Default)]
pub(crate) struct ConsumerHistory {
    groups: ArcSwap<Series<GroupPoint>>,
    queues: ArcSwap<Series<QueuePoint>>,
}

impl Consumers {
    /// The points that the live nodes have of a group.
    pub async fn group_history(&self, name: &GroupName) -> GroupHistory {
        let points = merge(self.gather_history(name).await.0);
        let now = self.node.now().0;
        GroupHistory::from(GroupHistoryFields { now, points })
    }

    /// The points that the live nodes have of a queue.
    pub async fn queue_history(&self, name: &GroupName) -> QueueHistory {
        let points = merge(self.gather_history(name).await.1);
        let now = self.node.now().0;
        QueueHistory::from(QueueHistoryFields { now, points })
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
            let response =
                tokio::time::timeout(PEER_TIMEOUT, node.peering().ask(peer, request, &[]));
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
        let group = self.groups.load().get(&request.name).cloned();
        let queue = self.queues.load().get(&request.name).cloned();
        (group.unwrap_or_default(), queue.unwrap_or_default())
    }

    async fn sample(&self, consumers: &Consumers, at: i64) {
        // A sample has the series of groups and of queues, and a copy of one of them.
        let bytes = 3 * MAX_POINTS * size_of::<QueuePoint>();
        let most = consumers.node.memory().concurrency(bytes, MAX_SERIES);
        let groups = consumers.progress_here().await.into_iter();
        let groups = groups.map(|(name, partitions)| (name, group_point(at, &partitions)));
        let groups = advance(&self.groups.load(), at, groups.collect(), most);
        self.groups.store(Arc::new(groups));

        let mut queues = consumers.queues_here().await;
        queues.retain(|queue| queue.partitions.iter().all(|it| it.end.is_some()));
        let queues = queues
            .into_iter()
            .map(|it| (it.name, queue_point(at, &it.partitions)));
        let queues = advance(&self.queues.load(), at, queues.collect(), most);
        self.queues.store(Arc::new(queues));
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

    /// Advances to step `n` with a point for each name.
    fn step(series: &Series<GroupPoint>, n: i64, names: &[String]) -> Series<GroupPoint> {
        let at = n * INTERVAL_MS;
        let new = names
            .iter()
            .map(|name| (name.parse().unwrap(), group_point(at, &[])));
        advance(series, at, new.collect(), MAX_SERIES)
    }

    fn steps(points: &[GroupPoint]) -> Vec<i64> {
        points.iter().map(|point| point.at / INTERVAL_MS).collect()
    }

    #[test]
    fn points_are_kept_for_an_hour_even_after_their_group_has_moved_away() {
        let names = ["a".to_owned()];
        let series = (1..=400).fold(Series::new(), |series, n| step(&series, n, &names));
        let kept = |series: Series<GroupPoint>| Vec::from_iter(series.values().map(|it| steps(it)));
        assert_eq!(kept(step(&series, 758, &[])), [[399, 400]]);
        assert!(step(&series, 760, &[]).is_empty());
        // The clock is set back.
        assert_eq!(kept(step(&series, 43, &names)), [[41, 42, 43]]);
        assert_eq!(kept(series), [Vec::from_iter(41..=400)]);
    }

    #[test]
    fn groups_that_are_gone_make_room_for_new_ones() {
        let many = Vec::from_iter((0..=MAX_SERIES).map(|n| format!("gone-{n}")));
        let series = step(&step(&Series::new(), 1, &many), 2, &["new".to_owned()]);
        assert_eq!(series.len(), MAX_SERIES);
        assert_eq!(steps(&series[&"new".parse::<GroupName>().unwrap()]), [2]);
    }

    #[test]
    fn the_points_of_successive_coordinators_form_one_series() {
        let of = |all: [i64; 2]| all.map(|n| group_point(n * INTERVAL_MS, &[])).to_vec();
        assert_eq!(steps(&merge(vec![of([2, 3]), of([1, 2])])), [1, 2, 3]);
    }
}
