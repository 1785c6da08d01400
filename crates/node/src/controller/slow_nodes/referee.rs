//! The controller's part: holds slow nodes out and lets them return, or gives up its role if it is slow itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{INTERVAL, millis};
use crate::controller::Controller;
use crate::controller::control_loop::begin;
use crate::node::rpc::{PartitionKey, ask};
use crate::node::{Node, is_active};
use pilgrimage_core::replication::slow::{self, Cause, Delays, HUNG_MS, Holds, Recovery, Slowness};
use pilgrimage_core::tuning;
use pilgrimage_core::types::NodeId;
use pilgrimage_metadata::{CatalogEdit, NodeEntry, View};

/// How long a slow leader may take to hand over, before the hold is proposed without it.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// Has a slow leader pause its partitions and store these holds, so that no append fails (E8). The response says
/// whether they are stored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HoldOut(CatalogEdit);

ask!(HoldOut, "/cluster/hold-out", Control, bool, false);

impl Controller {
    /// Serves [`HoldOut`].
    pub async fn hold_out(&self, HoldOut(edit): HoldOut) -> bool {
        let (local, view) = (&self.node, self.node.view());
        let own = BTreeSet::from([local.id()]);
        let moving = view.partitions().filter(|(topic, _, record)| {
            record.leader == Some(local.id()) && view.without_held(*topic, record, &own).is_some()
        });
        let moving = moving.map(|(topic, partition, _)| PartitionKey { topic, partition });
        let storing = local.store().set_holds(edit);
        let stored = local.while_paused(moving.collect(), storing).await;
        stored.unwrap_or(false)
    }
}

/// What one controller knows about slow nodes.
pub(in crate::controller) struct Referee {
    recovery: Recovery,
    /// The nodes that are held out.
    pub(in crate::controller) held: BTreeSet<NodeId>,
    /// The number of applied commands at which no partition had a node to take out.
    settled_at: u64,
    /// One change is in flight at a time.
    changing: Arc<Semaphore>,
}

impl Default for Referee {
    fn default() -> Self {
        Self {
            recovery: Recovery::default(),
            held: BTreeSet::new(),
            settled_at: 0,
            changing: Arc::new(Semaphore::new(1)),
        }
    }
}

impl Referee {
    pub(in crate::controller) fn look(
        &mut self,
        controller: &Controller,
        view: &View,
        now_ms: u64,
    ) {
        let local = controller.node.clone();
        let (holds, delays) = (view.catalog.holds(), controller.slow_nodes.delays());
        self.held = holds.nodes();
        if holds.is_empty() && delays.len() < 2 {
            return;
        }
        let verdicts = self.verdicts(&local, view, &delays);
        let members = view.nodes().map(|node| node.id).collect();
        let now = (now_ms, local.now());
        let next = self.recovery.next_holds(&holds, &members, &verdicts, now);
        let Ok(permit) = self.changing.clone().try_acquire_owned() else {
            return;
        };
        let tasks = local.tasks().clone();
        if let Some(successor) = self.successor(controller, view, &delays, &verdicts) {
            let name = local.name_of(successor);
            tracing::warn!(
                to = name,
                "this node is slow: transferring the controller role"
            );
            return begin(&tasks, "hand-over", async move {
                let _permit = permit;
                // What fails is decided again at the next look.
                let _ = local.store().transfer_leadership(successor).await;
                tokio::time::sleep(2 * INTERVAL).await;
            });
        }
        if next == holds && self.settled_at == view.applied {
            return;
        }
        // A held node gets into ISRs with new topics, and while another node is offline.
        let (held, mut leaders) = (next.nodes(), BTreeSet::new());
        for (topic, _, record) in view.partitions() {
            if let Some(without) = view.without_held(topic, record, &held) {
                leaders.insert(record.leader.filter(|_| without.leader != record.leader));
            }
        }
        if next == holds && leaders.is_empty() {
            self.settled_at = view.applied;
            return;
        }
        log_changes(&local, &self.held, &next);
        // A leader whose disk hangs cannot finish its appends, so there is nothing to wait for.
        let can_finish = |id: &NodeId| {
            delays
                .get(id)
                .is_some_and(|it| it.flushing_ms < HUNG_MS / 2)
        };
        let leader = (leaders.into_iter().flatten()).find(|id| *id != local.id() && can_finish(id));
        let request = HoldOut(view.catalog.replace_holds(&next));
        begin(&tasks, "hold-out", async move {
            let _permit = permit;
            if let Some(leader) = leader {
                let response =
                    timeout(HANDOVER_TIMEOUT, local.peering().ask(leader, &request, &[]));
                if let Ok(Ok((true, _))) = response.await {
                    // The next look must see the change.
                    let _ = local.store().read_barrier().await;
                    return;
                }
            }
            if local.store().set_holds(request.0).await.is_err() {
                tokio::time::sleep(INTERVAL).await;
            }
        });
    }

    /// The verdict on each live or hung node that has reported its delays.
    fn verdicts(
        &self,
        local: &Node,
        view: &View,
        delays: &BTreeMap<NodeId, Delays>,
    ) -> BTreeMap<NodeId, Option<Slowness>> {
        let round_trip_ms = millis(local.options().cluster.round_trip.get());
        // A node that catches up fills its own link.
        let is_catching_up = |id| {
            let mut records = view.partitions().map(|(.., record)| record);
            !self.held.contains(&id)
                && records.any(|it| it.replica(id).is_some() && !it.isr.contains(&id))
        };
        // A node whose disk hangs may be fenced first. Only a hold tells it to let its clients go.
        let is_judged = |node: &&Arc<NodeEntry>| {
            let delays = delays.get(&node.id);
            delays.is_some_and(|it| node.status.is_live() || HUNG_MS <= it.flushing_ms)
        };
        let judged = view.nodes().filter(is_judged);
        let verdict = |id| {
            let slowness = slow::judge(id, delays, round_trip_ms);
            let slowness = slowness.filter(|it| it.cause != Cause::Network || !is_catching_up(id));
            let slowness = slowness.or_else(|| slow::disk_fault(id, delays));
            slowness.filter(|it| it.cause == Cause::Full || tuning::has_deadlines())
        };
        judged.map(|node| (node.id, verdict(node.id))).collect()
    }

    /// A voter that should take the controller role, because this node is slow. The role moves before a flush counts as
    /// hung: that harms no write, and this node could not store its own hold.
    fn successor(
        &self,
        controller: &Controller,
        view: &View,
        delays: &BTreeMap<NodeId, Delays>,
        verdicts: &BTreeMap<NodeId, Option<Slowness>>,
    ) -> Option<NodeId> {
        let local = &controller.node;
        let own = verdicts.get(&local.id()).copied().flatten();
        let hangs = slow::hangs_alone(local.id(), delays, HUNG_MS / 2);
        own.or(hangs.filter(|_| tuning::has_deadlines()))?;
        let is_fast =
            |id| id != local.id() && is_active(view, id) && verdicts.get(&id) == Some(&None);
        let can_vote = |id| {
            let flushes = delays
                .get(&id)
                .is_some_and(|it| it.flushing_ms < HUNG_MS / 2);
            flushes && controller.slow_nodes.has_just_reported(id)
        };
        slow::next_controller(
            &local.store().status().voters,
            &self.held,
            is_fast,
            can_vote,
        )
    }
}

fn log_changes(local: &Node, before: &BTreeSet<NodeId>, next: &Holds) {
    for (id, hold) in next.current().filter(|(id, _)| !before.contains(id)) {
        let (node, slowness) = (local.name_of(id), hold.slowness);
        tracing::warn!(node, ?slowness, "holding a slow node out");
    }
    for id in before.difference(&next.nodes()) {
        tracing::info!(node = local.name_of(*id), "a node is no longer held out");
    }
}
