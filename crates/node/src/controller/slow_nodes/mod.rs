//! Finds a node that is much slower than its peers, and holds it out (PROTOCOL E9 to E11). The rules are in
//! [`pilgrimage_core::replication::slow`].
//!
//! `probe` measures this node, `exchange` swaps the results with its peers, and `referee` acts on them at the
//! controller. Nothing is measured or sent while no records are written and no disk is slow or full.

mod exchange;
mod probe;
mod referee;

pub use exchange::ExchangeDelays;
pub use referee::HoldOut;
pub(super) use referee::Referee;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::Controller;
use pilgrimage_core::replication::slow::{Cause, Delays, HUNG_MS};
use pilgrimage_core::telemetry::NODE_SLOW;
use pilgrimage_core::types::NodeId;

/// How often a node measures and sends its delays.
const INTERVAL: Duration = Duration::from_millis(200);
/// For how long delays count, and for how long a node keeps measuring after a write or a peer's request.
const RECENT: Duration = Duration::from_secs(5);
/// A flush that operators are told of, whatever the other disks do.
const SLOW_FLUSH_MS: u32 = 250;
/// The same for a stall that comes three times in a minute.
const LONG_STALL_MS: u32 = 1_000;

/// The latest delays of this node and its peers.
#[derive(Default)]
pub struct SlowNodes(watch::Sender<Known>);

#[derive(Default)]
struct Known {
    /// With the time of their last update.
    delays: BTreeMap<NodeId, (Instant, Delays)>,
    /// When this node last had a reason to measure.
    wanted: Option<Instant>,
    /// When a peer last said that this node is held out.
    held: Option<Instant>,
}

fn is_recent(at: Option<Instant>) -> bool {
    at.is_some_and(|at| at.elapsed() < RECENT)
}

fn millis(duration: Duration) -> u32 {
    duration.as_millis().try_into().unwrap_or(u32::MAX)
}

/// How long the flushes of a node take, if that is too long for any disk.
pub fn slow_flush_ms(delays: &Delays) -> Option<u32> {
    let hung = Some(delays.flushing_ms).filter(|ms| HUNG_MS <= *ms);
    hung.max(Some(delays.flush.sustained).filter(|ms| SLOW_FLUSH_MS <= *ms))
}

/// How long the repeated stalls of a node's disk take, if that is too long for any disk.
pub fn long_stalls_ms(delays: &Delays) -> Option<u32> {
    Some(delays.flush_stalls[2]).filter(|ms| LONG_STALL_MS <= *ms)
}

fn is_disk_slow(delays: &Delays) -> bool {
    slow_flush_ms(delays).or(long_stalls_ms(delays)).is_some()
}

impl SlowNodes {
    /// The recent delays of each node that is measuring.
    pub fn delays(&self) -> BTreeMap<NodeId, Delays> {
        let known = self.0.borrow();
        let recent = known
            .delays
            .iter()
            .filter(|(_, (at, _))| is_recent(Some(*at)));
        recent.map(|(node, (_, it))| (*node, it.clone())).collect()
    }

    /// Whether the node is still there. The delays of one that has just died are recent too.
    fn has_just_reported(&self, node: NodeId) -> bool {
        let known = self.0.borrow();
        (known.delays.get(&node)).is_some_and(|(at, _)| at.elapsed() < 3 * INTERVAL)
    }

    fn of(&self, node: NodeId) -> Option<Delays> {
        let known = self.0.borrow();
        let (at, delays) = known.delays.get(&node)?;
        is_recent(Some(*at)).then(|| delays.clone())
    }

    fn update(&self, node: NodeId, change: impl FnOnce(&mut Delays)) {
        self.0.send_modify(|known| {
            known.delays.retain(|_, (at, _)| is_recent(Some(*at)));
            let mut delays = known.delays.remove(&node).unzip().1.unwrap_or_default();
            change(&mut delays);
            known.delays.insert(node, (Instant::now(), delays));
        });
    }

    fn keep_measuring(&self) {
        self.0
            .send_modify(|known| known.wanted = Some(Instant::now()));
    }

    fn is_measuring(&self) -> bool {
        is_recent(self.0.borrow().wanted)
    }
}

impl Controller {
    /// Sets the metric that says whether this node is slow, and why.
    pub fn publish_slowness(&self) {
        let (own, holds) = (self.node.id(), self.node.store().catalog().holds());
        let held = holds.current().find(|(node, _)| *node == own);
        // A node whose disk hangs cannot apply its own hold.
        let disk = self.slow_nodes.of(own).filter(is_disk_slow);
        let cause = held
            .map(|(_, it)| it.slowness.cause)
            .or(disk.map(|_| Cause::Disk));
        let current = cause.map(|cause| match cause {
            Cause::Disk | Cause::Stalls => "disk",
            Cause::Full => "full",
            Cause::Cpu => "cpu",
            Cause::Network => "network",
        });
        for label in ["disk", "full", "cpu", "network"] {
            metrics::gauge!(NODE_SLOW, "cause" => label).set(f64::from(current == Some(label)));
        }
    }
}

pub(super) fn start(controller: &Arc<Controller>) {
    let tasks = controller.node.tasks();
    let probing = tasks
        .stopping()
        .run_until_cancelled_owned(probe::run(controller.clone()));
    tasks.spawn("delay-probe", async { probing.await.unwrap_or_default() });
    let exchanging = tasks
        .stopping()
        .run_until_cancelled_owned(exchange::run(controller.clone()));
    tasks.spawn("delay-exchange", async {
        exchanging.await.unwrap_or_default()
    });
}
