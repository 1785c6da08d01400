//! The last hour of this node's load, kept in memory so that charts are full when a page opens.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Admin;
use pilgrimage_api::v1::{ClusterHistory, LoadPoint, NodeHistory};
use pilgrimage_core::tuning;
use pilgrimage_core::types::NodeId;
use pilgrimage_messaging::consumers::history::{INTERVAL_MS, MAX_POINTS, PEER_TIMEOUT};
use pilgrimage_node::node::rpc::ask;

/// Request: the node's history.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ReadHistory {}

ask!(ReadHistory, "/node/history", Bulk, Vec<LoadPoint>);

/// The points, oldest first.
#[derive(Default)]
pub(crate) struct History(ArcSwap<Vec<LoadPoint>>);

impl History {
    /// Also drops points from the future, so that the order survives a clock that was set back.
    fn push(&self, point: LoadPoint) {
        let hour = point.at - MAX_POINTS as i64 * INTERVAL_MS + 1..point.at;
        let mut points = self.points();
        points.retain(|old| hour.contains(&old.at));
        points.push(point);
        self.0.store(points.into());
    }

    pub(crate) fn points(&self) -> Vec<LoadPoint> {
        Vec::clone(&self.0.load())
    }
}

/// The counters behind a [`LoadPoint`], in the order of its fields.
fn counters(admin: &Admin) -> [f64; 7] {
    let stats = admin.node.stats();
    let [a, b, c, d, e, f] = [
        &stats.records_in,
        &stats.bytes_in,
        &stats.records_out,
        &stats.bytes_out,
        &stats.replicated_bytes,
        &stats.fsyncs,
    ]
    .map(|counter| counter.load(Ordering::Relaxed) as f64);
    [a, b, c, d, e, f, admin.process().cpu_seconds]
}

fn point(at: i64, before: [f64; 7], now: [f64; 7], seconds: f64) -> LoadPoint {
    let rate = |n: usize| ((now[n] - before[n]).max(0.0) / seconds * 1000.0).round() / 1000.0;
    LoadPoint {
        at,
        records_in: rate(0),
        bytes_in: rate(1),
        records_out: rate(2),
        bytes_out: rate(3),
        copied_bytes: rate(4),
        fsyncs: rate(5),
        cpu: rate(6),
    }
}

/// Adds a point at every multiple of the interval, so that the points of all nodes can be summed.
pub(crate) async fn record(weak: Weak<Admin>) {
    let Some(stop) = weak.upgrade().map(|it| it.node.tasks().stopping()) else {
        return;
    };
    let mut previous: Option<(Instant, [f64; 7])> = None;
    while let Some(admin) = weak.upgrade() {
        let (instant, now, clock) = (Instant::now(), counters(&admin), admin.node.now().0);
        let nearest = (clock + INTERVAL_MS / 2).div_euclid(INTERVAL_MS) * INTERVAL_MS;
        if let Some((since, before)) = previous {
            let seconds = instant.duration_since(since).as_secs_f64();
            let point = point(nearest, before, now, seconds);
            admin.history.push(point);
        }
        previous = Some((instant, now));
        drop(admin);
        let until_next = Duration::from_millis((nearest + INTERVAL_MS - clock).unsigned_abs());
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(until_next) => {}
        }
    }
}

impl Admin {
    async fn history_of(&self, node: NodeId, is_live: bool) -> Option<Vec<LoadPoint>> {
        if node == self.node.id() {
            return Some(self.history.points());
        }
        if !is_live {
            return None;
        }
        let request = self.node.peering().ask(node, &ReadHistory {}, &[]);
        let response = tokio::time::timeout(tuning::deadline(PEER_TIMEOUT), request).await;
        Some(response.ok()?.ok()?.0)
    }

    /// The load of every node over the last hour.
    pub async fn cluster_history(&self) -> ClusterHistory {
        let view = self.node.view();
        let members = view.nodes().map(|node| (node.id, node.status.is_live()));
        let members: Vec<_> = members.collect();
        let requests = members.into_iter().map(|(node, is_live)| async move {
            (self.name_of(node), self.history_of(node, is_live).await)
        });
        let mut responses = futures_util::future::join_all(requests).await;
        responses.sort_by(|a, b| a.0.cmp(&b.0));
        let (mut nodes, mut missing) = (Vec::new(), Vec::new());
        for (node, points) in responses {
            match points {
                Some(points) => nodes.push(NodeHistory { node, points }),
                None => missing.push(node),
            }
        }
        ClusterHistory {
            now: self.node.now().0,
            interval_ms: INTERVAL_MS.unsigned_abs(),
            nodes,
            missing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_keeps_one_hour_in_order() {
        let history = History::default();
        let push = |n: i64| history.push(point(n * INTERVAL_MS, [0.0; 7], [5.0; 7], 10.0));
        let kept = || -> Vec<i64> {
            let points = history.points();
            points.iter().map(|point| point.at / INTERVAL_MS).collect()
        };
        (1..=400).for_each(push);
        assert_eq!(kept(), (41..=400).collect::<Vec<_>>());
        // The clock is set back.
        push(43);
        assert_eq!(kept(), [41, 42, 43]);
    }
}
