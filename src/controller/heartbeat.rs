//! Signs of life, to whoever is the controller.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::broker::lifecycle::Inner;
use crate::broker::past::note_older;
use crate::broker::peer::wire::{Heartbeat, HeartbeatAnswer};
use crate::broker::reach::Pace;
use crate::broker::{Broker, Fatal};
use crate::types::{Incarnation, NodeId};

/// How often a node gives a sign of life (N4).
const BEAT: Duration = Duration::from_millis(200);
/// How often a node looks whether its disk keeps up (E6).
const PACE: Duration = Duration::from_secs(1);

/// Tells whoever is the controller that this node lives.
pub(in crate::broker) async fn run(broker: Weak<Inner>) {
    let Some(stop) = broker.upgrade().map(|inner| inner.tasks.stopping()) else {
        return;
    };
    let mut every = tokio::time::interval(BEAT);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut pace, mut slow, mut looked) = (Pace::default(), false, Instant::now());
    let mut whom = Whom::default();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = every.tick() => {}
        }
        let Some(inner) = broker.upgrade() else {
            return;
        };
        if PACE <= looked.elapsed() {
            looked = Instant::now();
            slow = pace.look(&inner.stats);
        }
        if inner.store.has_reverted() {
            let cluster = inner.store.identity().cluster_id;
            note_older(inner.options.storage.clone(), cluster).await;
            inner.fatal.send_replace(Some(Fatal::Older));
            return;
        }
        let incarnation = inner.own.borrow().incarnation;
        // M4: who cannot trust its metadata leads nothing.
        let silent = inner.leaving.load(Ordering::Relaxed) || !inner.store.is_sound();
        if incarnation == Incarnation::default() || silent {
            continue;
        }
        let beat = Heartbeat {
            node: inner.node,
            incarnation,
            applied: inner.store.view().borrow().applied,
            can_write: !inner.space.is_short(),
            unreachable: inner.unreachable.borrow().clone(),
            slow,
            wall: inner.clock.now(),
        };
        let Some(controller) = whom.next(&inner) else {
            continue;
        };
        let answer = if controller == inner.node {
            Broker::of(&inner).heard(&beat)
        } else {
            let asked = inner.peering.ask(controller, &beat, &[]);
            let patience = inner.options.cluster.round_trip.get() * 5 / 2;
            match tokio::time::timeout(patience, asked).await {
                Ok(Ok((answer, _))) => answer,
                Ok(Err(_)) | Err(_) => {
                    whom.told = whom.another(&inner);
                    continue;
                }
            }
        };
        match answer {
            HeartbeatAnswer::Heard(behind) => inner.cluster_time.learn(beat.wall, behind),
            HeartbeatAnswer::NotController(other) => whom.told = other,
            HeartbeatAnswer::Replaced => {
                inner.fatal.send_replace(Some(Fatal::Replaced));
                return;
            }
        }
    }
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
    fn next(&mut self, inner: &Inner) -> Option<NodeId> {
        let leader = *inner.store.leader().borrow();
        if self.leader != leader {
            (self.leader, self.told) = (leader, None);
        }
        let known = self.told.filter(|told| *told != inner.node).or(leader);
        known.or_else(|| self.another(inner))
    }

    fn another(&mut self, inner: &Inner) -> Option<NodeId> {
        let view = inner.store.view().borrow().clone();
        let nodes: Vec<NodeId> = view.nodes().map(|node| node.id).collect();
        self.turn = self.turn.wrapping_add(1);
        let next = nodes.get(self.turn % nodes.len().max(1)).copied();
        next.filter(|next| *next != inner.node)
    }
}
