//! The controller's measurements, of which every node keeps a copy in memory.
//!
//! They change too often for the Raft log. With a copy on each node, any of them serves the status, and the history
//! survives a change of controller.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Autoscaling;
use pilgrimage_api::v1::AutoscalerPoint;
use pilgrimage_core::types::NodeId;
use pilgrimage_node::node::rpc::ask;

const MAX_POINTS: usize = 720;
/// The least time between two points of the same size: a little under the usual five seconds between samples.
const POINT_INTERVAL: Duration = Duration::from_millis(4_500);
/// A reading is current for this long.
const MAX_AGE: Duration = Duration::from_secs(20);
const SHARE_TIMEOUT: Duration = Duration::from_secs(1);

/// One measurement and the controller's conclusion.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Reading {
    pub point: AutoscalerPoint,
    pub provider: String,
    pub reason: String,
    /// Whether a load is above its target and the autoscaler cannot lower it.
    pub is_stuck: bool,
}

/// Request: keep this reading. The response is true if the node has no earlier ones.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ShareReading {
    reading: Reading,
    /// Replaces the node's history.
    history: Option<VecDeque<AutoscalerPoint>>,
}

ask!(ShareReading, "/autoscaler/reading", Control, bool);

struct Kept {
    latest: Reading,
    received: Instant,
    history: Arc<VecDeque<AutoscalerPoint>>,
    /// When the last point of the history was added.
    extended: Instant,
}

#[derive(Default)]
pub(crate) struct Readings(ArcSwapOption<Kept>);

impl Readings {
    pub(super) fn current(&self) -> Option<Reading> {
        let kept = self.0.load_full()?;
        (kept.received.elapsed() < MAX_AGE).then(|| kept.latest.clone())
    }

    pub(super) fn history(&self) -> VecDeque<AutoscalerPoint> {
        let kept = self.0.load_full();
        kept.map_or_else(VecDeque::new, |kept| VecDeque::clone(&kept.history))
    }

    /// Returns whether it is the first.
    fn keep(&self, shared: ShareReading) -> bool {
        let (before, now) = (self.0.load_full(), Instant::now());
        let (mut history, mut extended) = match (shared.history, &before) {
            (None, Some(before)) => (before.history.clone(), before.extended),
            (given, _) => (Arc::new(given.unwrap_or_default()), now),
        };
        let point = &shared.reading.point;
        let sizes = |point: &AutoscalerPoint| (point.nodes, point.desired);
        if history.back().map(sizes) != Some(sizes(point)) || POINT_INTERVAL <= now - extended {
            let points = Arc::make_mut(&mut history);
            points.drain(..(points.len() + 1).saturating_sub(MAX_POINTS));
            points.push_back(point.clone());
            extended = now;
        }
        self.0.store(Some(Arc::new(Kept {
            latest: shared.reading,
            received: now,
            history,
            extended,
        })));
        before.is_none()
    }
}

impl Autoscaling {
    /// Serves [`ShareReading`].
    pub(crate) async fn keep_reading(&self, shared: ShareReading) -> bool {
        self.admin.readings.keep(shared)
    }

    /// Gives a reading to every live node, this one included.
    pub async fn share_reading(&self, reading: Reading) {
        let shared = ShareReading {
            reading,
            history: None,
        };
        self.keep_reading(shared.clone()).await;
        let members = self.cluster_members();
        let others = members
            .iter()
            .filter(|node| node.status.is_live() && node.id != self.node.id());
        let sent: Vec<_> = others
            .map(|node| self.send_reading(node.id, shared.clone()))
            .collect();
        // A node that misses one gets the next.
        let _ = tokio::time::timeout(SHARE_TIMEOUT, futures_util::future::join_all(sent)).await;
    }

    async fn send_reading(&self, to: NodeId, mut shared: ShareReading) {
        let peering = self.node.peering();
        if let Ok((true, _)) = peering.ask(to, &shared, &[]).await {
            shared.history = Some(self.admin.readings.history());
            let _ = peering.ask(to, &shared, &[]).await;
        }
    }
}
