//! Operator changes to nodes and partitions: drain, remove, replace, reassign and elect.

use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::{Admin, ClusterError};
use pilgrimage_core::replication::control::{self, Extent};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{
    BrokerId, Code, NodeId, Offset, Partition, PartitionEpoch, PartitionRecord, TopicId, TopicName,
};
use pilgrimage_metadata::{Applied, ApplyError, Command, NodeEntry, NodeStatus, Rejected};
use pilgrimage_node::node::rpc::ask;
use pilgrimage_node::node::{Topic, TopicError};
use pilgrimage_node::partition;

/// End in order, as somebody has asked this node for.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct End {}

// The response says why the final upload failed. Older versions respond with `()`, which has the form of `None`.
ask!(End, "/node/end", Control, Option<String>);

/// Request: whether the node's process has returned with a new disk, to replace its former self.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct WasWiped {}

ask!(WasWiped, "/node/was-wiped", Control, bool);

const WAS_WIPED_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a change is decided while its partition keeps changing.
const DECISIONS: usize = 8;

/// Makes the command for a partition from its record.
type Decision<'a> = &'a (dyn Fn(TopicId, Partition, &PartitionRecord) -> Command + Sync);

/// Repeats `decide` if the partition has changed since it was read (PROTOCOL M6), because operators name no epoch.
/// A node that has received that refusal knows the newer state.
async fn decide_on_latest<T, F>(decide: impl Fn() -> F) -> Result<T, ClusterError>
where
    F: Future<Output = Result<T, ClusterError>>,
{
    for _ in 1..DECISIONS {
        match decide().await {
            Err(ClusterError::Apply(ApplyError::Rejected(Rejected::StalePartition { .. }))) => {}
            decided => return decided,
        }
    }
    decide().await
}

impl Admin {
    /// Makes a node give everything away, or keep what it has. A drain is refused if no other node can take a replica.
    pub async fn drain_node(&self, name: &BrokerId, drain: bool) -> Result<(), ClusterError> {
        // A node that has just joined counts too.
        self.node.latest_catalog().await;
        let id = self.node_named(name)?;
        if !drain {
            return self.order(Command::UndrainNode { id }).await.map(drop);
        }
        self.check_drain(id)?;
        self.force_drain(name).await
    }

    /// Drains a node even if its partitions then have fewer replicas.
    pub async fn force_drain(&self, name: &BrokerId) -> Result<(), ClusterError> {
        let id = self.node_named(name)?;
        self.order(Command::DrainNode { id }).await.map(drop)
    }

    /// Refuses a drain that needs force. One that is under way may be repeated, as after a lost response.
    pub fn check_drain(&self, id: NodeId) -> Result<(), ClusterError> {
        let is_draining = self.node.view().node(id).is_some_and(|it| it.draining);
        let Some(loss) = self.loss_of_drain(id).filter(|_| !is_draining) else {
            return Ok(());
        };
        let text = format!(
            "draining node {} {loss}. Add or start a node first, or use --force (force=true) to accept that",
            self.name_of(id)
        );
        Err(ClusterError::Refused(text, Code::Conflict))
    }

    /// Forgets a node that holds nothing and is not running.
    pub async fn remove_node(&self, name: &BrokerId) -> Result<(), ClusterError> {
        self.forget_node(self.node_named(name)?).await
    }

    /// Removes a node from the metadata.
    pub async fn forget_node(&self, id: NodeId) -> Result<(), ClusterError> {
        self.order(Command::RemoveNode { id }).await?;
        // The controller sends it nothing any more. Elsewhere that is found out in time.
        if let Err(error) = self.node.store().remove_learner(id).await {
            tracing::debug!(error = partition::chain(&error), "a removed node");
        }
        Ok(())
    }

    /// Gives what a node has to another one, or to whichever nodes placement chooses, and forgets it once it holds
    /// nothing and is not running (PROTOCOL N8).
    pub async fn replace_node(
        &self,
        name: &BrokerId,
        by: Option<&BrokerId>,
    ) -> Result<(), ClusterError> {
        let mut id = self.node_named(name)?;
        let mut by = by.map(|by| self.node_named(by)).transpose()?;
        let (older, is_live) = {
            let view = self.node.store().view();
            let view = view.borrow();
            let is_live = view.node(id).is_some_and(|node| node.status.is_live());
            let namesakes = view
                .nodes()
                .filter(|node| node.name == *name && node.id != id);
            let newest = namesakes.max_by_key(|node| node.incarnation);
            (newest.map(|node| node.id), is_live)
        };
        if let Some(older) = older.filter(|_| by.is_none_or(|by| by == id)) {
            by = Some(id);
            id = older;
        } else if by.is_none_or(|by| by == id) && is_live && self.was_wiped(id).await {
            return Ok(());
        } else if by.is_none() && is_live {
            // The same again, after the old one of that name has gone, would empty the new one.
            let text = format!(
                "node {name} is active, and there is no older node of that name to replace. If it has just failed, retry in a moment; to move its replicas away, drain it"
            );
            return Err(ClusterError::Refused(text, Code::Conflict));
        }
        self.order(Command::ReplaceNode { id, by }).await?;
        Ok(())
    }

    /// False if the node does not respond: it may have just died.
    async fn was_wiped(&self, id: NodeId) -> bool {
        if id == self.node.id() {
            return self.controller.was_wiped();
        }
        let request = self.node.peering().ask(id, &WasWiped {}, &[]);
        let response = tokio::time::timeout(tuning::deadline(WAS_WIPED_TIMEOUT), request).await;
        matches!(response, Ok(Ok((true, _))))
    }

    /// The nodes of these names, if they are as many as the partition needs.
    pub(super) fn replicas_named(
        &self,
        topic: &TopicName,
        partition: Partition,
        nodes: &[BrokerId],
    ) -> Result<Vec<NodeId>, ClusterError> {
        let nodes: Result<Vec<NodeId>, _> =
            nodes.iter().map(|node| self.node_named(node)).collect();
        let replicas = nodes?;
        let (found, _) = self.known_partition(topic, partition)?;
        let active = |node: &&Arc<NodeEntry>| node.status == NodeStatus::Active;
        let nodes = self
            .node
            .store()
            .view()
            .borrow()
            .nodes()
            .filter(active)
            .count();
        let copies = found.entry.settings.replication_factor as usize;
        if replicas.len() < copies.min(nodes) || copies < replicas.len() {
            // The cluster would go on to make it so.
            let text = format!(
                "topic {topic} has {copies} replicas of each partition, not {}: name as many nodes, or change its replication_factor",
                replicas.len()
            );
            return Err(ClusterError::Refused(text, Code::InvalidRequest));
        }
        Ok(replicas)
    }

    /// Moves a partition's replicas to these nodes, the first of them preferred as leader.
    #[boxed]
    pub async fn reassign(
        &self,
        topic: &TopicName,
        partition: Partition,
        nodes: &[BrokerId],
    ) -> Result<Arc<PartitionRecord>, ClusterError> {
        let replicas = self.replicas_named(topic, partition, nodes)?;
        self.change_partition(topic, partition, |topic, partition, record| {
            Command::Reassign {
                topic,
                partition,
                replicas: replicas.clone(),
                pinned: true,
                partition_epoch: record.partition_epoch,
            }
        })
        .await
    }

    /// Takes back a move of replicas that is under way.
    pub async fn cancel_reassign(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Result<Arc<PartitionRecord>, ClusterError> {
        self.change_partition(topic, partition, |topic, partition, record| {
            Command::CancelReassign {
                topic,
                partition,
                partition_epoch: record.partition_epoch,
            }
        })
        .await
    }

    /// Moves leadership to an in-sync replica; with `unclean`, to any replica of a partition that has no leader, giving
    /// up what only others have (PROTOCOL E3).
    #[boxed]
    pub async fn elect(
        &self,
        topic: &TopicName,
        partition: Partition,
        node: &BrokerId,
        unclean: bool,
    ) -> Result<Arc<PartitionRecord>, ClusterError> {
        let node = self.node_named(node)?;
        if unclean {
            let elect = move || async move {
                let (record, end) = self.check_furthest(topic, partition, node).await?;
                // First, so that nobody passes over what comes in the place of the records that are lost.
                self.consumers.set_back(topic, partition, end.shared).await;
                self.elect_unclean(topic, partition, node, end, record.partition_epoch)
                    .await
            };
            return decide_on_latest(elect).await;
        }
        let elected = self.change_partition(topic, partition, |topic, partition, record| {
            Command::MoveLeader {
                topic,
                partition,
                to: node,
                partition_epoch: record.partition_epoch,
            }
        });
        let elected = elected.await?;
        let first = elected.replicas.first().map(|replica| replica.node);
        if elected.pinned && first != Some(node) {
            // Or the one that was chosen before would get the lead back.
            return self.prefer(topic, partition, node).await;
        }
        Ok(elected)
    }

    /// The copy that ends at `end` is the partition from now on, if that still is as it was when this was
    /// decided.
    pub(super) async fn elect_unclean(
        &self,
        topic: &TopicName,
        partition: Partition,
        leader: NodeId,
        end: Extent,
        partition_epoch: PartitionEpoch,
    ) -> Result<Arc<PartitionRecord>, ClusterError> {
        let command: Decision<'_> = &|topic, partition, _| Command::ElectUnclean {
            topic,
            partition,
            leader,
            end: (end.last_epoch, end.shared),
            partition_epoch,
        };
        let elected = self
            .change_partition_once(topic, partition, command)
            .await?;
        let node = self.name_of(leader);
        tracing::warn!(%topic, %partition, node, end = %end.end, "unclean election: records that only other replicas have are lost");
        metrics::counter!(pilgrimage_core::telemetry::UNCLEAN_ELECTIONS).increment(1);
        Ok(elected)
    }

    /// Chooses a leader for a partition that has none, if its topic leaves that to the cluster, and if
    /// all groups and queues can be told.
    async fn elect_by_policy(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Result<(), ClusterError> {
        let (found, record) = self.known_partition(topic, partition)?;
        let extents = self
            .replicas
            .extents(found.entry.id, partition, &record)
            .await;
        let policy = found.entry.settings.unclean_election;
        let leader = control::unclean_candidate(&record, policy, &extents);
        let Some((leader, end)) = leader.and_then(|id| Some((id, *extents.get(&id)?))) else {
            return Ok(());
        };
        if !self.consumers.set_back(topic, partition, end.shared).await {
            return Ok(());
        }
        let elected = self.elect_unclean(topic, partition, leader, end, record.partition_epoch);
        elected.await.map(drop)
    }

    async fn prefer(
        &self,
        topic: &TopicName,
        partition: Partition,
        node: NodeId,
    ) -> Result<Arc<PartitionRecord>, ClusterError> {
        self.change_partition(topic, partition, |topic, partition, record| {
            let stays = |id: &NodeId| !record.removing.contains(id);
            let replicas = record.replicas.iter().map(|replica| replica.node);
            let mut replicas: Vec<NodeId> = replicas.filter(stays).collect();
            replicas.sort_by_key(|id| *id != node);
            Command::Reassign {
                topic,
                partition,
                replicas,
                pinned: true,
                partition_epoch: record.partition_epoch,
            }
        })
        .await
    }

    /// Has another node end in order.
    pub async fn stop_node(&self, name: &BrokerId) -> Result<(), ClusterError> {
        let asked = self
            .node
            .peering()
            .ask(self.node_named(name)?, &End {}, &[]);
        let error = match asked.await {
            Ok((None, _)) => return Ok(()),
            Ok((Some(failure), _)) => failure,
            Err(error) => error.to_string(),
        };
        Err(ClusterError::Refused(
            format!("node {name}: {error}"),
            Code::NodeUnreachable,
        ))
    }

    /// Changes the metadata as somebody has asked for it.
    pub(super) async fn order(&self, command: Command) -> Result<Applied, ClusterError> {
        let changed = self.node.change(command).await;
        changed.map_err(|error| match error {
            ApplyError::Rejected(Rejected::StalePartition { .. }) => error.into(),
            error => self.in_names(error),
        })
    }

    /// Refuses to give more up than must be: of the copies that can be asked, the one that goes
    /// furthest is to lead. Answers where it ends, and the record by which that was decided.
    pub(super) async fn check_furthest(
        &self,
        topic: &TopicName,
        partition: Partition,
        chosen: NodeId,
    ) -> Result<(Arc<PartitionRecord>, Extent), ClusterError> {
        let (found, record) = self.known_partition(topic, partition)?;
        if record.leader.is_some() {
            // Nobody is elected, and nothing given up: the metadata says so.
            let nowhere = Offset(u64::MAX);
            let end = Extent {
                shared: nowhere,
                ..Extent::default()
            };
            return Ok((record, end));
        }
        let extents = self
            .replicas
            .extents(found.entry.id, partition, &record)
            .await;
        let Some(own) = extents.get(&chosen) else {
            let node = self.name_of(chosen);
            let text = format!("node {node} did not report its log end offset; try again");
            return Err(ClusterError::Refused(text, Code::NodeUnreachable));
        };
        match extents.iter().max_by_key(|(_, extent)| **extent) {
            Some((better, most)) if own < most => Err(ClusterError::BetterCopy {
                chosen: self.name_of(chosen),
                least: own.end,
                better: self.name_of(*better),
                most: most.end,
            }),
            _ => Ok((record, *own)),
        }
    }

    pub(super) fn known_partition(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Result<(Arc<Topic>, Arc<PartitionRecord>), ClusterError> {
        let found = self.node.find_topic(topic);
        let found = found.ok_or_else(|| ClusterError::TopicNotFound(topic.clone()))?;
        let record = found.place(partition)?.record.clone();
        Ok((found, record))
    }

    pub(super) async fn topic_to_change(
        &self,
        topic: &TopicName,
    ) -> Result<Arc<Topic>, ClusterError> {
        let found = self.node.existing_topic(topic).await;
        found.map_err(|error| match error {
            TopicError::NotFound(name) => ClusterError::TopicNotFound(name),
            TopicError::Apply(error) => ClusterError::Apply(error),
            _ => ClusterError::Apply(ApplyError::Closed(pilgrimage_metadata::Closed)),
        })
    }

    async fn change_partition(
        &self,
        topic: &TopicName,
        partition: Partition,
        command: impl Fn(TopicId, Partition, &PartitionRecord) -> Command + Sync,
    ) -> Result<Arc<PartitionRecord>, ClusterError> {
        let command: Decision<'_> = &command;
        decide_on_latest(|| self.change_partition_once(topic, partition, command)).await
    }

    async fn change_partition_once(
        &self,
        topic: &TopicName,
        partition: Partition,
        command: Decision<'_>,
    ) -> Result<Arc<PartitionRecord>, ClusterError> {
        let found = self.topic_to_change(topic).await?;
        let record = |topic: &Topic| topic.place(partition).map(|place| place.record.clone());
        let command = command(found.entry.id, partition, &*record(&found)?);
        match self.order(command).await? {
            Applied::PartitionChanged(record) | Applied::PartitionAltered(_, record) => Ok(record),
            _ => Ok(record(
                &self.node.existing_topic(topic).await.unwrap_or(found),
            )?),
        }
    }
}

/// Runs the elections that the controller finds due, each in a task of its own.
pub(crate) async fn run_elections(
    admin: Weak<Admin>,
    mut leaderless: mpsc::Receiver<(TopicName, Partition)>,
) {
    let Some(stop) = admin.upgrade().map(|it| it.node.tasks().stopping()) else {
        return;
    };
    while let Some(Some((topic, partition))) = stop.run_until_cancelled(leaderless.recv()).await
        && let Some(admin) = admin.upgrade()
    {
        let (tasks, stop) = (admin.node.tasks().clone(), stop.clone());
        tasks.spawn("elect-by-policy", async move {
            // Abandoned on shutdown: the next controller decides again.
            let elected = stop.run_until_cancelled(admin.elect_by_policy(&topic, partition));
            if let Some(Err(error)) = elected.await {
                tracing::warn!(%topic, %partition, %error, "no leader was elected");
            }
        });
    }
}
