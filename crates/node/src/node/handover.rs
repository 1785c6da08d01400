//! Planned changes of leadership (PROTOCOL E8). The leader pauses its partitions and proposes the command itself,
//! so it also knows when to resume.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Node;
use super::rpc::{PartitionKey, ask};
use crate::partition::PartitionHandle;
use pilgrimage_core::replication::control::{self, Change};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{LeaderEpoch, NodeId, PartitionRecord, TopicId};
use pilgrimage_metadata::{Applied, ApplyError, Command, Rejected, View};

/// How long partitions stay paused for a command that takes long.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a leader may take before the command is proposed without it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Has a leader apply a command while these partitions are paused. The response is none if the outcome is unknown.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Handover {
    partitions: Vec<PartitionKey>,
    command: Command,
}

ask!(
    Handover,
    "/partition/handover",
    Control,
    Option<Result<Applied, Rejected>>,
    false
);

/// Has a leader pause partitions until these epochs have ended, for a change that several leaders share and another
/// node proposes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Pause(Vec<(PartitionKey, LeaderEpoch)>);

ask!(Pause, "/partition/pause", Control, ());

impl Node {
    /// Pauses the topic's partitions whose leader epochs end with the change that leads to `after`.
    pub(super) async fn pause_until(self: &Arc<Self>, topic: TopicId, after: &View) {
        let mut ending = BTreeMap::<NodeId, Vec<_>>::new();
        for (partition, record) in self.view().partitions_of(topic) {
            let epoch = after.partition(topic, partition).map(|it| it.leader_epoch);
            if let Some(leader) = record.leader.filter(|_| epoch != Some(record.leader_epoch)) {
                let key = PartitionKey { topic, partition };
                (ending.entry(leader).or_default()).push((key, record.leader_epoch));
            }
        }
        let pauses = ending.into_iter().map(|(leader, epochs)| async move {
            match leader == self.id {
                true => self.serve_pause(Pause(epochs)).await,
                false => drop(self.peering.ask(leader, &Pause(epochs), &[]).await),
            }
        });
        // A leader that does not respond must not outlast the pauses of the others.
        let _ = timeout(
            tuning::deadline(PAUSE_TIMEOUT) / 2,
            join_all(Vec::from_iter(pauses)),
        )
        .await;
    }

    /// Serves [`Pause`], and returns once the partitions are paused.
    pub async fn serve_pause(self: &Arc<Self>, Pause(epochs): Pause) {
        let (node, (paused, is_paused)) = (self.clone(), oneshot::channel());
        self.tasks().spawn_for_request("pause", async move {
            let keys = epochs.iter().map(|(key, _)| *key).collect();
            let have_ended = |view: &Arc<View>| {
                epochs.iter().all(|(key, epoch)| {
                    let record = view.partition(key.topic, key.partition);
                    record.is_none_or(|it| *epoch < it.leader_epoch)
                })
            };
            let ending = async {
                let _ = paused.send(());
                let mut views = node.store.view();
                let _ = timeout(PAUSE_TIMEOUT, views.wait_for(have_ended)).await;
            };
            node.while_paused(keys, ending).await;
        });
        let _ = is_paused.await;
    }

    /// Applies a command without failing the appends of the leader epochs that it ends.
    #[boxed]
    pub(crate) async fn apply_planned(&self, command: Command) -> Result<Applied, ApplyError> {
        let Some((leader, partitions)) = ended_epochs(&self.view(), &command) else {
            return self.store.apply(command).await;
        };
        let handover = Handover {
            partitions,
            command,
        };
        if leader == self.id {
            return self.hand_over(handover).await;
        }
        let response = timeout(
            tuning::deadline(REQUEST_TIMEOUT),
            self.peering.ask(leader, &handover, &[]),
        );
        let Ok(Ok((Some(outcome), _))) = response.await else {
            // The leader is unreachable, or runs a version without handovers. Applying twice changes nothing.
            return self.store.apply(handover.command).await;
        };
        // The command is applied, whether or not this node sees it yet.
        let _ = self.store.read_barrier().await;
        Ok(outcome?)
    }

    /// Serves [`Handover`].
    pub async fn serve_handover(&self, handover: Handover) -> Option<Result<Applied, Rejected>> {
        match self.hand_over(handover).await {
            Ok(applied) => Some(Ok(applied)),
            Err(ApplyError::Rejected(rejected)) => Some(Err(rejected)),
            Err(_) => None,
        }
    }

    async fn hand_over(&self, handover: Handover) -> Result<Applied, ApplyError> {
        let applying = self.store.apply(handover.command);
        self.while_paused(handover.partitions, applying).await
    }

    /// Pauses these partitions until `applying` has ended their leader epochs.
    pub(crate) async fn while_paused<T>(
        &self,
        partitions: Vec<PartitionKey>,
        applying: impl Future<Output = T>,
    ) -> T {
        let partitions = partitions.into_iter();
        let partitions: Vec<_> = partitions.filter_map(|key| self.hosted(key)).collect();
        let pauses = join_all(partitions.iter().map(PartitionHandle::pause)).await;
        let mut applying = std::pin::pin!(applying);
        let Ok(applied) = timeout(tuning::deadline(PAUSE_TIMEOUT), &mut applying).await else {
            drop(pauses);
            return applying.await;
        };
        let view = self.view();
        let noticed = partitions.iter().map(|it| notices(it, &view));
        let _ = timeout(tuning::deadline(PAUSE_TIMEOUT), join_all(noticed)).await;
        applied
    }
}

/// Returns once the partition's task can lead in no earlier epoch than that of `view`.
async fn notices(partition: &PartitionHandle, view: &View) {
    let key = PartitionKey::of(partition);
    if let Some(record) = view.partition(key.topic, key.partition) {
        let mut roles = partition.roles();
        let noticed = roles.wait_for(|role| match role.leads {
            true => record.leader_epoch <= role.epoch,
            // A follower that is further behind may still take up a leadership that has ended.
            false => record.leader_epoch.0 <= role.epoch.0.saturating_add(1),
        });
        drop(noticed.await);
    }
}

/// The leader whose epochs `command` may end, and their partitions.
fn ended_epochs(view: &View, command: &Command) -> Option<(NodeId, Vec<PartitionKey>)> {
    match *command {
        Command::DrainNode { id }
        | Command::ReplaceNode { id, .. }
        | Command::FenceNode { id, .. } => {
            // Any in-sync replica may become the leader before the command is applied.
            let in_sync = view.partitions().filter(|(.., it)| it.isr.contains(&id));
            let keys = in_sync.map(|(topic, partition, _)| PartitionKey { topic, partition });
            let keys: Vec<_> = keys.collect();
            (!keys.is_empty()).then_some((id, keys))
        }
        Command::MoveLeader {
            topic, partition, ..
        }
        | Command::Reassign {
            topic, partition, ..
        }
        | Command::CancelReassign {
            topic, partition, ..
        }
        | Command::AlterPartition {
            topic, partition, ..
        } => {
            let record = view.partition(topic, partition)?;
            let min = record.min_insync(view.topic_by_id(topic)?.settings.min_insync_replicas);
            let is_live = |id| view.node(id).is_some_and(|node| node.status.is_live());
            let leader = (record.leader).filter(|_| ends_epoch(command, record, min, is_live))?;
            Some((leader, vec![PartitionKey { topic, partition }]))
        }
        _ => None,
    }
}

/// Tries a command for one partition on a copy of its record.
fn ends_epoch(
    command: &Command,
    record: &PartitionRecord,
    min: u32,
    is_live: impl Fn(NodeId) -> bool,
) -> bool {
    let mut record = record.clone();
    match command {
        Command::MoveLeader { to, .. } => return record.leader != Some(*to),
        Command::CancelReassign { .. } => return !record.adding.is_empty(),
        Command::Reassign { replicas, .. } => {
            drop(control::begin_reassign(&mut record, replicas, 0))
        }
        Command::AlterPartition { alter, .. } => {
            record.isr = alter.new_isr.iter().map(|(node, _)| *node).collect();
        }
        _ => return false,
    }
    control::finish_reassign(&mut record, min, is_live) == Change::Leader
}
