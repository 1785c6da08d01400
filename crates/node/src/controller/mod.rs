//! The controller: the node that leads the metadata detects failures, elects partition leaders
//! and rebalances replicas. Every node runs this layer: it sends heartbeats, and may become the controller.
#![allow(missing_docs, reason = "exported only to our other crates")]

mod auto_replication;
mod control_loop;
mod failure_detector;
mod heartbeat;
mod leader_health;
mod leaderless;
mod node_removal;
mod peer_probe;
mod readiness;
mod rebalance;
mod slow_nodes;
mod takeover;
mod time;
mod voters;
mod wiped;

pub use auto_replication::spread;
pub use heartbeat::Heartbeat;
pub use slow_nodes::{ExchangeDelays, HoldOut, SlowNodes, long_stalls_ms, slow_flush_ms};

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

use self::control_loop::News;
use self::readiness::Readiness;
use crate::node::Node;
use crate::replica::Replicas;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{NodeId, Partition, TopicName};

/// How long the control loop may take to report its view of the nodes.
const SILENCES_TIMEOUT: Duration = Duration::from_millis(500);

/// This node's part in controlling the cluster.
pub struct Controller {
    node: Arc<Node>,
    replicas: Arc<Replicas>,
    news: mpsc::Sender<News>,
    /// Leaderless partitions whose topics allow an unclean election. Those elections also reset groups
    /// and queues, so the layer above runs them.
    elections: mpsc::Sender<(TopicName, Partition)>,
    /// Whether the cluster knew a former self of this node when this process registered.
    was_wiped: AtomicBool,
    readiness: Mutex<Readiness>,
    pub slow_nodes: SlowNodes,
}

/// The controller's tasks, which start once the node has joined its cluster.
pub struct Startup {
    controller: Arc<Controller>,
    news: mpsc::Receiver<News>,
}

impl Controller {
    pub fn new(
        node: &Arc<Node>,
        replicas: &Arc<Replicas>,
        elections: mpsc::Sender<(TopicName, Partition)>,
    ) -> (Arc<Self>, Startup) {
        let (sender, news) = mpsc::channel(1024);
        let controller = Arc::new(Self {
            node: node.clone(),
            replicas: replicas.clone(),
            news: sender,
            elections,
            was_wiped: AtomicBool::new(false),
            readiness: Mutex::default(),
            slow_nodes: SlowNodes::default(),
        });
        (controller.clone(), Startup { controller, news })
    }

    /// Notes whether this node has a former self. Called after registration, when the metadata is current.
    pub fn look_for_former_self(&self) {
        let view = self.node.view();
        let mut former = wiped::predecessors(&view, self.node.id());
        self.was_wiped
            .store(former.next().is_some(), Ordering::Relaxed);
    }

    /// Whether this process replaces a former self of the node, or has done so.
    pub fn was_wiped(&self) -> bool {
        self.was_wiped.load(Ordering::Relaxed)
    }

    /// Milliseconds since each node's last heartbeat; empty unless this node is the controller.
    pub async fn silences(&self) -> BTreeMap<NodeId, u64> {
        if !self.node.store().is_leader() {
            return BTreeMap::new();
        }
        let (reply, response) = oneshot::channel();
        // A controller that is far behind reports nothing.
        let _ = self.news.try_send(News::Silences(reply));
        let response = tokio::time::timeout(tuning::deadline(SILENCES_TIMEOUT), response).await;
        response.ok().and_then(Result::ok).unwrap_or_default()
    }
}

impl Startup {
    pub fn start(self) {
        let (controller, node) = (&self.controller, &self.controller.node);
        let (probed, missed) = watch::channel(BTreeMap::new());
        let tasks = node.tasks();
        tasks.spawn("reach", peer_probe::run(node.clone(), probed));
        tasks.spawn(
            "heartbeat",
            heartbeat::run(controller.clone(), missed.clone()),
        );
        tasks.spawn(
            "controller",
            control_loop::run(controller.clone(), self.news, missed),
        );
        slow_nodes::start(controller);
        tasks.spawn("succession", takeover::watch(node.clone()));
    }
}
