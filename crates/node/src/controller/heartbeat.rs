//! Heartbeats: sent by every node, received by the controller.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Controller;
use super::control_loop::News;
use super::leader_health::Report;
use super::peer_probe::{self, Missed, Pace};
use crate::node::rpc::ask;
use crate::node::{Fatal, Node, SharedTime, note_older};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Incarnation, NodeId, Timestamp};
use pilgrimage_metadata::level::Levels;

/// A sign of life (PROTOCOL N4). The answer grants no lease.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Heartbeat {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    /// Number of metadata commands that the node has applied.
    pub(crate) applied: u64,
    /// Whether its disk takes records.
    pub(crate) can_write: bool,
    /// Nodes with copies of what it holds that it cannot reach (E5).
    #[serde(default)]
    pub(super) unreachable: BTreeSet<NodeId>,
    /// Whether its disk takes seconds to sync (E6).
    #[serde(default)]
    pub(super) slow: bool,
    /// What its own clock says (C2).
    #[serde(default)]
    pub(crate) wall: Timestamp,
    /// The cluster levels that its binary supports.
    #[serde(default)]
    pub(super) levels: Levels,
    /// Cluster time as it has it, for a controller that has just started. Older versions ignore this and the next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) time: Option<SharedTime>,
    /// Whether an operator ends the hold on deletion by age (C6).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) ends_hold: bool,
}

impl Heartbeat {
    /// A heartbeat that only exchanges the time, and activates no process. `Controller::send` adds the clocks.
    pub(super) fn of_no_process(local: &Node) -> Self {
        Self {
            node: local.id(),
            incarnation: Incarnation::default(),
            applied: 0,
            can_write: false,
            unreachable: BTreeSet::new(),
            slow: false,
            wall: Timestamp::default(),
            levels: Levels::OWN,
            time: None,
            ends_hold: false,
        }
    }
}

ask!(Heartbeat, "/cluster/heartbeat", Control, HeartbeatAnswer);

/// Whether the node that was asked is the controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "nearly every answer is a status")]
pub enum HeartbeatAnswer {
    /// It is. The sender's clock is so many milliseconds behind cluster time.
    Heard(Option<i64>),
    NotController(Option<NodeId>),
    /// It is, and the cluster does not count on the sender any more: it was removed, or a later process has
    /// its place.
    Replaced,
    /// As `Heard`, for a sender that supports level 3.
    Status {
        clock_behind: Option<i64>,
        /// Number of commands that the controller has applied; none if it has lost its quorum.
        applied: Option<u64>,
        /// None from an older version, and from a controller that has no time yet.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        time: Option<SharedTime>,
    },
}

/// How often a node gives a sign of life (N4).
const BEAT: Duration = Duration::from_millis(200);
/// How often a node looks whether its disk keeps up (E6).
const PACE: Duration = Duration::from_secs(1);

/// Tells whoever is the controller that this node lives.
pub(super) async fn run(own: Arc<Controller>, missed: watch::Receiver<Missed>) {
    let local = &*own.node;
    let stop = local.tasks().stopping();
    let mut every = tokio::time::interval(BEAT);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut pace, mut slow, mut looked) = (Pace::default(), false, Instant::now());
    let mut whom = Whom::default();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = every.tick() => {}
        }
        if PACE <= looked.elapsed() {
            looked = Instant::now();
            slow = pace.look(local.stats());
        }
        if local.store().has_reverted() {
            let cluster = local.store().identity().cluster_id;
            note_older(local.options().storage.clone(), cluster).await;
            local.fail(Fatal::Older);
            return;
        }
        look_at_metadata(local);
        // Noticed now, or a replica that falls behind later would count as not having caught up.
        own.syncing();
        let incarnation = local.incarnation();
        // M4: who cannot trust its metadata leads nothing.
        let silent = local.is_leaving() || !local.store().is_sound();
        if incarnation == Incarnation::default() || silent {
            continue;
        }
        // A borrow of a watch is a read lock. Taking the view's twice deadlocks if a writer comes in between.
        let view = local.view();
        let unreachable = peer_probe::unreachable(&missed.borrow(), &view);
        let beat = Heartbeat {
            incarnation,
            applied: view.applied,
            can_write: !local.space().is_short(),
            unreachable,
            slow,
            ..Heartbeat::of_no_process(local)
        };
        let sent = Instant::now();
        let Some(controller) = whom.next(local) else {
            continue;
        };
        let Some(answer) = own.send(controller, beat).await else {
            whom.told = whom.another(local);
            continue;
        };
        match answer {
            HeartbeatAnswer::Heard(_) => local.contact().reached(sent, 0),
            HeartbeatAnswer::Status { applied, .. } => {
                if let Some(applied) = applied {
                    local.contact().reached(sent, applied);
                }
            }
            HeartbeatAnswer::NotController(other) => whom.told = other,
            HeartbeatAnswer::Replaced => {
                local.fail(Fatal::Replaced);
                return;
            }
        }
        look_at_metadata(local);
    }
}

fn look_at_metadata(local: &Node) {
    let view = local.view();
    let applied = local.store().is_sound().then_some(view.applied);
    let is_live = view
        .node(local.id())
        .is_some_and(|own| own.status.is_live());
    local.contact().look(applied, is_live);
}

/// Whom a node takes for the controller. Nobody tells one that was removed that another leads the metadata by
/// now: then whoever it knows is asked.
#[derive(Default)]
struct Whom {
    /// What the metadata said when last looked at.
    leader: Option<NodeId>,
    /// What one who did not lead has said since.
    told: Option<NodeId>,
    turn: usize,
}

impl Whom {
    fn next(&mut self, local: &Node) -> Option<NodeId> {
        let leader = *local.store().leader().borrow();
        if self.leader != leader {
            (self.leader, self.told) = (leader, None);
        }
        let known = self.told.filter(|told| *told != local.id()).or(leader);
        known.or_else(|| self.another(local))
    }

    fn another(&mut self, local: &Node) -> Option<NodeId> {
        let view = local.view();
        let nodes: Vec<NodeId> = view.nodes().map(|node| node.id).collect();
        self.turn = self.turn.wrapping_add(1);
        let next = nodes.get(self.turn % nodes.len().max(1)).copied();
        next.filter(|next| *next != local.id())
    }
}

impl Controller {
    /// Sends a heartbeat with this node's clocks, and takes the time from the response. None if there is no response.
    pub(super) async fn send(&self, to: NodeId, mut beat: Heartbeat) -> Option<HeartbeatAnswer> {
        let (local, clock) = (&*self.node, self.node.clock());
        #[expect(clippy::disallowed_methods, reason = "the controller compares clocks")]
        let sent = clock.read();
        (beat.wall, beat.time) = (sent.wall, clock.shared());
        if to == local.id() {
            return Some(self.heard(&beat));
        }
        let timeout = tuning::deadline(local.options().cluster.round_trip.get() * 5 / 2);
        let response = tokio::time::timeout(timeout, local.peering().ask(to, &beat, &[]));
        let (answer, _) = response.await.ok()?.ok()?;
        match answer {
            HeartbeatAnswer::Status {
                time: Some(time), ..
            } => clock.adopt(time, sent),
            HeartbeatAnswer::Heard(Some(behind))
            | HeartbeatAnswer::Status {
                clock_behind: Some(behind),
                ..
            } => clock.compare(behind),
            _ => {}
        }
        Some(answer)
    }

    /// A sign of life of another node.
    pub fn heard(&self, beat: &Heartbeat) -> HeartbeatAnswer {
        if !self.node.store().is_leader() {
            return HeartbeatAnswer::NotController(*self.node.store().leader().borrow());
        }
        if beat.incarnation == Incarnation::default() {
            return self.status_for(beat, None);
        }
        let view = self.node.view();
        let known = view.node(beat.node).map(|node| node.incarnation);
        // An incarnation is the number of the command that began it: whoever has applied that, and does not find
        // it, knows what came after it.
        let has_begun = beat.incarnation.0 <= view.applied;
        if has_begun && known.is_none_or(|known| beat.incarnation < known) {
            return HeartbeatAnswer::Replaced;
        }
        // A node that was down during `cluster finalize` has not migrated its directory, which an old binary opens.
        if let Err(reason) = beat.levels.check(view.catalog.level()) {
            tracing::error!(
                node = self.node.name_of(beat.node),
                reason,
                "a node is refused"
            );
            return HeartbeatAnswer::Replaced;
        }
        let report = Report {
            unreachable: beat.unreachable.clone(),
            slow: beat.slow,
            full: !beat.can_write,
        };
        let news = News::Heard(beat.node, beat.incarnation, report);
        // Full means that the controller is far behind; the next one comes in a moment.
        let _ = self.news.try_send(news);
        let applied = self.node.store().leads_majority().then_some(view.applied);
        self.status_for(beat, applied)
    }

    fn status_for(&self, beat: &Heartbeat, applied: Option<u64>) -> HeartbeatAnswer {
        let (clock, voters) = (self.node.clock(), self.node.store().status().voters.len());
        let mut time = clock.hear((beat.node, beat.wall), beat.time, voters);
        if beat.ends_hold {
            clock.end_hold();
            time = clock.shared();
        }
        let agreed = time.filter(|time| time.is_agreed);
        let clock_behind = agreed.map(|time| time.now.0.saturating_sub(beat.wall.0));
        match beat.levels.max {
            ..3 => HeartbeatAnswer::Heard(clock_behind),
            3.. => HeartbeatAnswer::Status {
                clock_behind,
                applied,
                time,
            },
        }
    }
}
