//! The controller's loop: fences dead nodes, activates live ones, and moves replicas and leaderships.
//! The metadata validates every decision again (PROTOCOL M6), so the proposals of a deposed controller
//! are rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::failure_detector::{Act, Detector, Known, Patience, Probed};
use super::leader_health::{Connectivity, Report};
use super::leaderless::Unled;
use super::node_removal::Forgetting;
use super::peer_probe::Missed;
use super::rebalance::Balance;
use super::slow_nodes::Referee;
use super::{Controller, auto_replication, voters};
use crate::node::rpc::Peering;
use crate::node::{Node, is_active};
use crate::partition;
use pilgrimage_cluster::{Lane, Link, Live, Probe};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Incarnation, NodeId, PartitionRecord, RoundTrip};
use pilgrimage_metadata::{Applied, ApplyError, Command, NodeStatus, Store, View};

/// What the controller is told.
#[derive(Debug)]
pub(super) enum News {
    Heard(NodeId, Incarnation, Report),
    Probed(NodeId, Probed),
    /// Somebody wants to know for how many milliseconds each node has been silent.
    Silences(oneshot::Sender<BTreeMap<NodeId, u64>>),
}

/// How often the controller looks.
const LOOK: Duration = Duration::from_millis(50);

/// How long a probe may take (E4).
pub(super) fn probe_patience(local: &Node) -> Duration {
    tuning::deadline(local.options().cluster.round_trip.get() * 3 / 4)
}

/// Works whenever this node leads the metadata.
pub(super) async fn run(
    controller: Arc<Controller>,
    mut news: mpsc::Receiver<News>,
    missed: watch::Receiver<Missed>,
) {
    let local = &*controller.node;
    let tasks = local.tasks().clone();
    let stop = tasks.stopping();
    let began = Instant::now();
    let mut every = tokio::time::interval(LOOK);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut reign: Option<Reign> = None;
    loop {
        let heard = tokio::select! {
            () = stop.cancelled() => return,
            heard = news.recv() => heard,
            _ = every.tick() => None,
        };
        // M4: what its own metadata says is not to be acted on.
        // E10: a node whose disk hangs cannot learn that it has been replaced.
        if !local.store().is_leader() || !local.store().is_sound() || local.contact().is_abandoned()
        {
            reign = None;
            continue;
        }
        let now = began.elapsed().as_millis() as u64;
        let reign = reign.get_or_insert_with(|| Reign::begin(local.options().cluster.round_trip));
        match heard {
            Some(News::Heard(node, incarnation, report)) => {
                reign.detector.heard(node, incarnation, now);
                match report.full {
                    true => reign.roomy.remove(&node),
                    false => reign.roomy.insert(node),
                };
                reign.connectivity.heard(node, report, now);
                // Signs of life come often; the look comes with the clock.
                continue;
            }
            Some(News::Probed(node, found)) => reign.detector.probed(node, found),
            Some(News::Silences(reply)) => {
                // Who asked may have gone.
                let _ = reply.send(reign.detector.silences(now));
                continue;
            }
            None => {}
        }
        let view = local.view();
        if let Some(gossip) = local.gossip() {
            let heard = gossip.live();
            reign.suspect_lost(&view, (local.peering(), &heard.borrow()), local.id(), now);
        }
        let known = known(&view, local.id(), &missed.borrow());
        let acts = reign.detector.tick(&known, now);
        if reign.detector.is_deaf(&known, now) && reign.step_aside(&controller, &view) {
            reign.detector.dismiss(&acts);
            continue;
        }
        for act in acts {
            reign.carry_out(act, &controller, &view, now);
        }
        for command in reign.relieve(&view, now) {
            reign.propose(command, local.store(), &tasks);
        }
        reign.referee.look(&controller, &view, now);
        // A slow node gets no new replicas either.
        let full = &reign.connectivity.full(now) | &reign.referee.held;
        let is_calm = reign.connectivity.is_calm() && reign.referee.held.is_empty();
        for command in reign.balance.plan(&view, &full, is_calm, now) {
            if reign.is_welcome(&command, &view, now) {
                let node = controller.node.clone();
                reign.run_proposal(async move { node.apply_planned(command).await }, &tasks);
            }
        }
        if reign.balance.is_settled(now) {
            for command in auto_replication::adapt(&view, local.now()) {
                reign.propose(command, local.store(), &tasks);
            }
        }
        for partition in reign.unled.due(&view, now) {
            // What does not fit is due again later.
            let _ = controller.elections.try_send(partition);
        }
        reign.keep_voters(&view, local, &tasks, now);
    }
}

fn known(view: &View, own: NodeId, missed: &Missed) -> Vec<Known> {
    let nodes = view.nodes().map(|node| Known {
        id: node.id,
        incarnation: node.incarnation,
        serving: node.status.is_live(),
        starting: node.status == NodeStatus::Registered,
        missed_pings: match node.id == own {
            true => Some(0),
            false => missed.get(&(node.id, node.incarnation)).copied(),
        },
    });
    nodes.collect()
}

/// What a controller knows, from when it became it.
struct Reign {
    detector: Detector,
    connectivity: Connectivity,
    referee: Referee,
    relieved_at: u64,
    balance: Balance,
    /// Connections whose loss was counted already.
    lost: BTreeMap<NodeId, bool>,
    /// Nodes that gossip has told of since it last missed them.
    heard_of: BTreeSet<NodeId>,
    /// Nodes that have said that there is room on their disks.
    roomy: BTreeSet<NodeId>,
    /// One proposal at a time for each node, and one move at a time.
    proposals: Arc<tokio::sync::Semaphore>,
    /// One change of the voters at a time.
    voting: Arc<tokio::sync::Semaphore>,
    voters_at: u64,
    forgetting: Forgetting,
    unled: Unled,
}

/// How often the voters are looked at, in milliseconds.
const VOTERS: u64 = 500;
/// How often leaders that cannot do their work are looked for, in milliseconds.
const RELIEVE: u64 = 250;
/// Commands of the controller that may be on their way at once.
const PROPOSALS: usize = 64;

impl Reign {
    fn begin(round_trip: RoundTrip) -> Self {
        Self {
            detector: Detector::new(Patience::of(round_trip)),
            connectivity: Connectivity::default(),
            referee: Referee::default(),
            relieved_at: 0,
            balance: Balance::default(),
            lost: BTreeMap::new(),
            heard_of: BTreeSet::new(),
            roomy: BTreeSet::new(),
            proposals: Arc::new(tokio::sync::Semaphore::new(PROPOSALS)),
            voting: Arc::new(tokio::sync::Semaphore::new(1)),
            voters_at: 0,
            forgetting: Forgetting::default(),
            unled: Unled::default(),
        }
    }

    /// A connection that breaks is the first sign of a process that was killed; of one that is cut off
    /// gossip may be.
    fn suspect_lost(
        &mut self,
        view: &View,
        (peering, gossip): (&Peering, &Live),
        own: NodeId,
        now: u64,
    ) {
        for node in view
            .nodes()
            .filter(|node| node.status.is_live() && node.id != own)
        {
            let is_heard_of = gossip.contains_key(&node.id);
            let missed = !is_heard_of && self.heard_of.remove(&node.id);
            if is_heard_of {
                self.heard_of.insert(node.id);
            }
            let broke = peering.peer(node.id).is_some_and(|peer| {
                let lost = matches!(&*peer.link(Lane::Control).borrow(), Link::Lost(_));
                let before = self.lost.insert(node.id, lost).unwrap_or(false);
                lost && !before
            });
            if missed || broke {
                self.detector.suspect(node.id, node.incarnation, now);
            }
        }
    }

    fn carry_out(&mut self, act: Act, controller: &Controller, view: &View, now: u64) {
        let local = &*controller.node;
        let tasks = local.tasks();
        match act {
            Act::Probe(node) => {
                let Some(address) = local.peering().address(node) else {
                    return self.detector.probed(node, Probed::Silent);
                };
                let (peers, news) = (local.peering().peers.clone(), controller.news.clone());
                let patience = probe_patience(local);
                tasks.spawn("probe", async move {
                    let found = match peers.probe(node, &address, patience).await {
                        Probe::Alive(_) => Probed::Alive,
                        // Somebody else has its address: it is not there.
                        Probe::Refused | Probe::Other(_) => Probed::Refused,
                        // It may be the node, which takes no more connections just now.
                        Probe::Unproven => Probed::Unclear,
                        Probe::Http | Probe::Silent => Probed::Silent,
                    };
                    // The controller may be gone.
                    let _ = news.send(News::Probed(node, found)).await;
                });
            }
            Act::Fence(id, incarnation) => {
                let name = view.node(id).map(|node| node.name.to_string());
                tracing::warn!(node = %id, name, "node declared dead");
                metrics::counter!(pilgrimage_core::telemetry::NODES_FENCED).increment(1);
                let (replicas, held_down) =
                    (controller.replicas.clone(), self.detector.held_down(now));
                let store = local.store().clone();
                let fence = async move {
                    store
                        .apply(replicas.fencing(id, incarnation, &held_down).await)
                        .await
                };
                self.run_proposal(fence, tasks);
            }
            Act::Activate(id, incarnation) => {
                self.propose(
                    Command::ActivateNode { id, incarnation },
                    local.store(),
                    tasks,
                );
            }
        }
    }

    /// E4: fences this node, which the others cannot reach, and makes another voter the controller. False if there
    /// is none.
    fn step_aside(&self, controller: &Controller, view: &View) -> bool {
        let (local, replicas) = (controller.node.clone(), controller.replicas.clone());
        let voters = local.store().status().voters.into_iter();
        let mut others = voters.filter(|id| *id != local.id());
        let Some(heir) = others.find(|id| view.node(*id).is_some_and(|it| it.status.is_live()))
        else {
            return false;
        };
        if let Ok(turn) = self.voting.clone().try_acquire_owned() {
            tracing::warn!(
                "no heartbeats arrive: check that other nodes reach this node's peer port"
            );
            begin(controller.node.tasks(), "step-aside", async move {
                let _turn = turn;
                let fence = replicas.fencing(local.id(), local.incarnation(), &[]).await;
                // What fails is decided again at the next look.
                let _ = local.store().apply(fence).await;
                let _ = local.store().transfer_leadership(heir).await;
                tokio::time::sleep(local.options().cluster.round_trip.get()).await;
            });
        }
        true
    }

    /// E5, E6: leaderships that others can exercise better.
    fn relieve(&mut self, view: &View, now: u64) -> Vec<Command> {
        if self.connectivity.is_calm() || now.saturating_sub(self.relieved_at) < RELIEVE {
            return Vec::new();
        }
        self.relieved_at = now;
        let active = |id: NodeId| is_active(view, id) && !self.referee.held.contains(&id);
        let mut commands = Vec::new();
        for (topic, partition, record) in view.partitions() {
            let Some(entry) = view.topic_by_id(topic) else {
                continue;
            };
            let min = record.min_insync(entry.settings.min_insync_replicas);
            if let Some(to) = self.connectivity.better(record, min, active, now) {
                tracing::warn!(
                    topic = %entry.name, %partition, from = ?record.leader, %to,
                    "the leader cannot reach its followers, or its disk is slow or failing"
                );
                commands.push(Command::MoveLeader {
                    topic,
                    partition,
                    to,
                    partition_epoch: record.partition_epoch,
                });
            }
            if commands.len() == PROPOSALS / 2 {
                break;
            }
        }
        commands
    }

    /// Whether a plan of the balancer gives leadership to a node that should have it now.
    fn is_welcome(&mut self, command: &Command, view: &View, now: u64) -> bool {
        let Command::MoveLeader {
            topic,
            partition,
            to,
            ..
        } = command
        else {
            return true;
        };
        if self.connectivity.is_shunned(*to, now)
            || self.detector.is_held_down(*to, now)
            || self.referee.held.contains(to)
        {
            return false;
        }
        let (Some(entry), Some(record)) =
            (view.topic_by_id(*topic), view.partition(*topic, *partition))
        else {
            return false;
        };
        // Nor one that would have to give it up again at once.
        let mut then = PartitionRecord::clone(record);
        then.leader = Some(*to);
        let min = record.min_insync(entry.settings.min_insync_replicas);
        let better = self
            .connectivity
            .better(&then, min, |id| is_active(view, id), now);
        better.is_none()
    }

    /// Lets nodes vote on the metadata, or no more, one at a time (M9).
    fn keep_voters(
        &mut self,
        view: &View,
        local: &Node,
        tasks: &pilgrimage_core::tasks::Tasks,
        now: u64,
    ) {
        if now.saturating_sub(self.voters_at) < VOTERS {
            return;
        }
        let Ok(turn) = self.voting.clone().try_acquire_owned() else {
            return;
        };
        self.voters_at = now;
        let status = local.store().status();
        let store = local.store().clone();
        if !store.has_room() {
            // Nothing can be decided here, not even that a node is dead.
            let able = |id: &NodeId| {
                let stays = view
                    .node(*id)
                    .is_some_and(|node| node.status.is_live() && !node.draining);
                stays && *id != local.id() && self.roomy.contains(id)
            };
            if let Some(heir) = status.voters.iter().copied().find(able) {
                begin(tasks, "hand-over", async move {
                    let _turn = turn;
                    let handed = store.transfer_leadership(heir).await;
                    tracing::warn!(%heir, ok = handed.is_ok(), "the disk is full: transferring the controller role to \
                                                                another node");
                });
            }
            return;
        }
        let change = match status.is_changing {
            // A change whose driver went away half way: nothing else can begin before it ends.
            true => Some(voters::Change::Finish),
            false => voters::change(view, &status),
        };
        let Some(change) = change else {
            if let Some(forget) = self.forgetting.next(view, &status, now) {
                begin(tasks, "forget-node", async move {
                    let _turn = turn;
                    forget.carry_out(&store).await;
                });
            }
            return;
        };
        let address = match change {
            voters::Change::Send(node) => local.peering().address(node),
            _ => None,
        };
        begin(tasks, "voters", async move {
            let _turn = turn;
            let told = format!("{change:?}");
            let changed = match change {
                voters::Change::Send(node) => {
                    let address = address.unwrap_or_default();
                    store.add_learner(node, &address).await
                }
                voters::Change::Voters(nodes) => store.set_voters(nodes).await,
                voters::Change::HandOver(node) => store.transfer_leadership(node).await,
                voters::Change::Finish => store.finish_change().await,
            };
            match changed {
                Ok(()) => tracing::info!(change = told, "the voters have changed"),
                Err(error) => {
                    tracing::debug!(
                        error = partition::chain(&error),
                        change = told,
                        "the voters"
                    );
                }
            }
        });
    }

    /// Proposes without waiting: what is lost is decided anew at the next look.
    fn propose(&self, command: Command, store: &Store, tasks: &pilgrimage_core::tasks::Tasks) {
        let store = store.clone();
        self.run_proposal(async move { store.apply(command).await }, tasks);
    }

    fn run_proposal(
        &self,
        proposal: impl Future<Output = Result<Applied, ApplyError>> + Send + 'static,
        tasks: &pilgrimage_core::tasks::Tasks,
    ) {
        let Ok(turn) = self.proposals.clone().try_acquire_owned() else {
            return;
        };
        begin(tasks, "propose", async move {
            let _turn = turn;
            if let Err(error) = proposal.await {
                tracing::debug!(
                    error = partition::chain(&error),
                    "the controller's proposal"
                );
            }
        });
    }
}

/// Begins what needs the other nodes. It is left when this one ends: they may have ended before it, and the
/// next controller decides anew.
pub(super) fn begin(
    tasks: &pilgrimage_core::tasks::Tasks,
    name: &'static str,
    work: impl Future<Output = ()> + Send + 'static,
) {
    let stop = tasks.stopping();
    tasks.spawn(name, async move {
        stop.run_until_cancelled(work).await;
    });
}
