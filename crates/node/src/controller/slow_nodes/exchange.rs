//! Swaps delays with the peers, and measures the round trip of doing so.
//!
//! They do not travel with heartbeats, because a node whose disk hangs cannot learn who the controller is, and a new
//! controller must know them at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, MissedTickBehavior, timeout};

use super::{INTERVAL, is_disk_slow, is_recent, millis};
use crate::controller::Controller;
use crate::controller::peer_probe::{FEW, neighbours};
use crate::node::Node;
use crate::node::rpc::ask;
use pilgrimage_core::replication::slow::{Delays, HUNG_MS, Window};
use pilgrimage_core::types::NodeId;

/// A peer that takes longer is unreachable, not slow.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A node's delays. The response has those of the receiver. It shares the connection of replication, so it waits where
/// records do.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExchangeDelays {
    from: NodeId,
    /// None until the node has measured.
    delays: Option<Delays>,
    /// The nodes that are held out, as far as it knows.
    held: BTreeSet<NodeId>,
}

ask!(ExchangeDelays, "/cluster/delays", Copies, ExchangeDelays);

impl Controller {
    /// Serves [`ExchangeDelays`].
    pub fn exchange_delays(&self, theirs: ExchangeDelays) -> ExchangeDelays {
        self.slow_nodes.keep_measuring();
        self.take_delays(theirs);
        self.own_delays()
    }

    fn own_delays(&self) -> ExchangeDelays {
        ExchangeDelays {
            from: self.node.id(),
            delays: self.slow_nodes.of(self.node.id()),
            held: self.node.store().catalog().holds().nodes(),
        }
    }

    fn take_delays(&self, theirs: ExchangeDelays) {
        if let Some(delays) = theirs.delays {
            self.slow_nodes.update(theirs.from, |it| *it = delays);
        }
        if theirs.held.contains(&self.node.id()) {
            let known = &self.slow_nodes.0;
            known.send_modify(|known| known.held = Some(Instant::now()));
        }
    }
}

pub(super) async fn run(controller: Arc<Controller>) {
    let (local, known) = (&*controller.node, &controller.slow_nodes);
    let mut every = tokio::time::interval(INTERVAL);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut activity, mut peers) = (Activity::default(), Peers::default());
    let (mut responses, mut was_abandoned) = (FuturesUnordered::new(), false);
    loop {
        tokio::select! {
            _ = every.tick() => {}
            Some((peer, sent, response)) = responses.next() => {
                let response: Option<ExchangeDelays> = response;
                peers.responded(peer, sent, response.is_some());
                response.into_iter().for_each(|it| controller.take_delays(it));
                continue;
            }
        }
        activity.look(local);
        let own = controller.own_delays();
        let is_hung = own
            .delays
            .as_ref()
            .is_some_and(|it| HUNG_MS <= it.flushing_ms);
        let is_abandoned = is_hung && is_recent(known.0.borrow().held);
        if std::mem::replace(&mut was_abandoned, is_abandoned) != is_abandoned {
            abandon_partitions(local, is_abandoned);
        }
        let has_fault = own.delays.as_ref().is_some_and(is_disk_slow)
            || local.space().is_short() && 1 < local.view().nodes().len();
        if !is_recent(activity.wrote) && own.held.is_empty() && !has_fault {
            peers.round_trips.clear();
            continue;
        }
        known.keep_measuring();
        if own.delays.is_some() {
            known.update(local.id(), |delays| {
                let round_trips = peers.round_trips.iter();
                delays.round_trips = round_trips.map(|(to, it)| (*to, it.summary())).collect();
                delays.is_busy = is_recent(activity.saturated);
            });
        }
        for peer in peers.due(local) {
            let (request, sent) = (own.clone(), Instant::now());
            responses.push(async move {
                let response = timeout(TIMEOUT, local.peering().ask(peer, &request, &[])).await;
                let response = response.ok().and_then(Result::ok);
                (peer, sent, response.map(|(response, _)| response))
            });
        }
    }
}

/// E10: a node whose disk hangs cannot apply the change that ended its leaderships, so it stops their appends itself.
fn abandon_partitions(local: &Node, is_abandoned: bool) {
    local.contact().set_abandoned(is_abandoned);
    for topic in local.topics().values() {
        for place in &topic.partitions {
            if let Some(handle) = &place.hosted {
                handle.set_abandoned(is_abandoned && 1 < place.record.isr.len());
            }
        }
    }
}

/// What this node has been doing.
#[derive(Default)]
struct Activity {
    writes: u64,
    wrote: Option<Instant>,
    /// For how long each worker of the runtime had been busy, and when that was.
    workers: Option<(Instant, Vec<Duration>)>,
    /// When a worker was last busy for more than half of the time.
    saturated: Option<Instant>,
}

impl Activity {
    fn look(&mut self, local: &Node) {
        let (stats, now) = (local.stats(), Instant::now());
        let counters = [
            &stats.fsyncs_begun,
            &stats.bytes_in,
            &stats.replicated_bytes,
        ];
        let writes = counters.map(|it| it.load(Ordering::Relaxed)).iter().sum();
        if std::mem::replace(&mut self.writes, writes) != writes {
            self.wrote = Some(now);
        }
        let runtime = tokio::runtime::Handle::current().metrics();
        let workers = 0..runtime.num_workers();
        let busy = Vec::from_iter(workers.map(|it| runtime.worker_total_busy_duration(it)));
        if let Some((then, before)) = &self.workers {
            let mut spent = busy
                .iter()
                .zip(before)
                .map(|(now, then)| now.saturating_sub(*then));
            if spent.any(|spent| (now - *then) / 2 < spent) {
                self.saturated = Some(now);
            }
        }
        self.workers = Some((now, busy));
    }
}

/// The nodes with which this one exchanges delays.
#[derive(Default)]
struct Peers {
    /// The nodes that share partitions with this one, as of this number of applied commands.
    near: (u64, BTreeSet<NodeId>),
    /// Those whose response is outstanding.
    asked: BTreeSet<NodeId>,
    round_trips: BTreeMap<NodeId, Window>,
    ticks: usize,
    /// The ticks between two requests to a peer.
    period: usize,
}

impl Peers {
    /// The peers that get a request now. The controller exchanges delays with every node.
    fn due(&mut self, local: &Node) -> Vec<NodeId> {
        let (view, controller) = (local.view(), *local.store().leader().borrow());
        if self.near.0 != view.applied {
            self.near = (view.applied, neighbours(&view, local.id()));
        }
        let live = view
            .nodes()
            .filter(|it| it.status.is_live() && it.id != local.id());
        let mut peers = Vec::from_iter(live.map(|it| it.id).filter(|id| {
            [Some(local.id()), Some(*id)].contains(&controller) || self.near.1.contains(id)
        }));
        self.round_trips.retain(|id, _| peers.contains(id));
        (self.ticks, self.period) = (self.ticks + 1, peers.len().div_ceil(FEW).max(1));
        peers.retain(|id| self.ticks.is_multiple_of(self.period) && self.asked.insert(*id));
        peers
    }

    fn responded(&mut self, peer: NodeId, sent: Instant, is_success: bool) {
        self.asked.remove(&peer);
        if is_success {
            let took = millis(sent.elapsed());
            let interval = took
                .next_multiple_of(millis(INTERVAL))
                .max(millis(INTERVAL) * self.period as u32);
            self.round_trips
                .entry(peer)
                .or_default()
                .push(took, interval);
        }
    }
}
