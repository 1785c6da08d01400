//! Sends partition leaders' proposals (a new in-sync set, a resignation) to the controller.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::node::{self, Node};
use crate::partition::{self, Proposal};
use pilgrimage_core::types::Durability;
use pilgrimage_metadata::{Applied, Command};

/// Proposals that may be in flight at once.
const PROPOSALS: usize = 64;

/// Puts leaders' wishes for other in-sync sets to the controller, and brings back its answers.
pub(super) async fn run(local: Arc<Node>, mut proposals: mpsc::Receiver<Proposal>) {
    let tasks = local.tasks();
    let stop = tasks.stopping();
    let turns = Arc::new(tokio::sync::Semaphore::new(PROPOSALS));
    loop {
        let proposal = tokio::select! {
            () = stop.cancelled() => return,
            proposal = proposals.recv() => proposal,
        };
        let (Some(proposal), Ok(turn)) = (proposal, turns.clone().acquire_owned().await) else {
            return;
        };
        let (store, storage) = (local.store().clone(), local.options().storage.clone());
        let (node, incarnation) = (local.id(), local.incarnation());
        let local = local.clone();
        tasks.spawn("alter-partition", async move {
            match proposal {
                Proposal::Alter { from, request } => {
                    let attempt = request.attempt;
                    let command = Command::AlterPartition {
                        topic: from.reader().topic_id(),
                        partition: from.name().partition,
                        alter: request,
                    };
                    // No answer is an answer, too: the leader asks again (I4).
                    if let Ok(Applied::PartitionAltered(answer, _)) =
                        local.apply_planned(command).await
                    {
                        from.alter_answered(attempt, answer);
                    }
                }
                Proposal::Resign { from, poisoned } => {
                    let topic = from.reader().topic_id();
                    let entry = store.view().borrow().topic_by_id(topic).cloned();
                    // D1: what it has acknowledged from memory may never reach its disk now.
                    let lossy = poisoned
                        && entry.is_some_and(|entry| {
                            entry.settings.durability == Durability::Replicated
                        });
                    let command = Command::ResignReplica {
                        topic,
                        partition: from.name().partition,
                        node,
                        incarnation,
                        lossy,
                    };
                    if let Err(error) = store.apply(command).await {
                        let error = partition::chain(&error);
                        tracing::warn!(partition = %from.name(), error, "resigning");
                    }
                    // The disk may hang: nothing waits for it.
                    drop(turn);
                    if lossy {
                        node::note_break(storage).await;
                    }
                }
            }
        });
    }
}
