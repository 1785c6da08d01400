//! Recovers a topic whose complete replicas are all lost (PROTOCOL S6).

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use super::{Admin, ClusterError};
use pilgrimage_core::replication::control;
use pilgrimage_core::types::{
    Code, NodeId, Offset, Partition, PartitionRecord, TopicName, UncleanElection,
};
use pilgrimage_metadata::{Command, NodeEntry, NodeStatus, Successor, View};
use pilgrimage_node::coordinator;

/// A partition that goes on after a loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recovered {
    /// Which.
    pub partition: Partition,
    /// Who leads it.
    pub leader: NodeId,
    /// Where the records end that are left: the next one gets this offset.
    pub end: Offset,
}

/// Partitions that are recovered at once.
const AT_ONCE: usize = 16;
/// How long it may take until a new copy is there.
const PATIENCE: Duration = Duration::from_secs(10);
/// How soon that is looked at again.
const AGAIN: Duration = Duration::from_millis(50);

impl Admin {
    /// Gives up what only the lost copies of a topic's partitions had: each goes on, in an epoch that is remembered as
    /// unclean, with the copy that lacks least, or with an empty one.
    pub async fn recover_topic(&self, topic: &TopicName) -> Result<Vec<Recovered>, ClusterError> {
        let id = self.topic_to_change(topic).await?.entry.id;
        let view = self.node.view();
        let (mut lost, mut waiting) = (Vec::new(), None);
        for (partition, record) in view.partitions_of(id) {
            if view.has_lost(id, record) {
                // Before anything is given up.
                self.copies_left(&view, topic, partition, record)?;
                lost.push(partition);
            } else if record.leader.is_none() {
                let mut complete = record.isr.union(&record.elr);
                let awaited = complete.find(|node| !view.is_given_up(**node));
                let why = match awaited {
                    Some(node) => Some(self.awaited(topic, partition, *node, "all")),
                    None => self.copies_left(&view, topic, partition, record).err(),
                };
                waiting = waiting.or(why);
            }
        }
        if let Some(why) = waiting.filter(|_| lost.is_empty()) {
            return Err(why);
        }
        let recovered =
            stream::iter(lost).map(|partition| self.recover_partition(topic, partition));
        // None is broken off: that would leave its groups set back for nothing.
        let all: Vec<_> = recovered.buffered(AT_ONCE).collect().await;
        let done: Vec<Recovered> = all.iter().flatten().flatten().copied().collect();
        match all.into_iter().find_map(Result::err) {
            None => Ok(done),
            Some(error) if done.is_empty() => Err(error),
            Some(error) => Err(ClusterError::Partly(done.len(), Box::new(error))),
        }
    }

    /// The nodes whose copies are not lost. One that is being made may have nearly everything, too.
    fn copies_left(
        &self,
        view: &View,
        topic: &TopicName,
        partition: Partition,
        record: &PartitionRecord,
    ) -> Result<Vec<NodeId>, ClusterError> {
        let left = record.replicas.iter().map(|replica| replica.node);
        let left: Vec<NodeId> = left.filter(|node| !view.is_given_up(*node)).collect();
        let is_away = |id: &&NodeId| view.node(**id).is_none_or(|node| !node.status.is_live());
        match left.iter().find(is_away) {
            Some(away) => Err(self.awaited(topic, partition, *away, "some")),
            None => Ok(left),
        }
    }

    /// None if it turns out not to be lost, or not any more.
    async fn recover_partition(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Result<Option<Recovered>, ClusterError> {
        let until = Instant::now() + PATIENCE;
        loop {
            let (found, record) = self.known_partition(topic, partition)?;
            let (id, view) = (found.entry.id, self.node.view());
            if !view.has_lost(id, &record) {
                return Ok(None);
            }
            let left = self.copies_left(&view, topic, partition, &record)?;
            let stepped = if left.is_empty() {
                let anew = self.order(Command::Reassign {
                    topic: id,
                    partition,
                    replicas: new_places(&view, partition, &record),
                    pinned: false,
                    partition_epoch: record.partition_epoch,
                });
                anew.await.map(|_| None)
            } else {
                self.go_on_with(topic, partition, &left).await
            };
            match stepped {
                Ok(Some(recovered)) => return Ok(Some(recovered)),
                // The controller may be moving the same copies just now.
                Err(error) if error.code() != Code::Conflict || until <= Instant::now() => {
                    return Err(error);
                }
                Ok(None) if until <= Instant::now() => {
                    let text = format!(
                        "the replicas of {topic}/{partition} did not report their log end offsets; try again"
                    );
                    return Err(ClusterError::Refused(text, Code::NodeUnreachable));
                }
                Ok(None) | Err(_) => tokio::time::sleep(AGAIN).await,
            }
        }
    }

    /// Lets the copy lead that lacks least; none until all that are `left` have said how far they go.
    async fn go_on_with(
        &self,
        topic: &TopicName,
        partition: Partition,
        left: &[NodeId],
    ) -> Result<Option<Recovered>, ClusterError> {
        let (found, record) = self.known_partition(topic, partition)?;
        let extents = self
            .replicas
            .extents(found.entry.id, partition, &record)
            .await;
        let leader = control::unclean_candidate(&record, UncleanElection::Aggressive, &extents);
        let leader = leader.filter(|_| left.iter().all(|node| extents.contains_key(node)));
        let Some((leader, end)) = leader.and_then(|id| Some((id, *extents.get(&id)?))) else {
            return Ok(None);
        };
        // First, so that nobody passes over what comes in the place of the records that are lost.
        if !topic.is_internal() && !self.consumers.set_back(topic, partition, end.shared).await {
            let text = format!(
                "not all groups and queues could be reset to the end of {topic}/{partition}; try again. \
                 If their own partitions are lost, first run: pilgrimage topic recover {} \
                 --accept-data-loss",
                coordinator::TOPIC
            );
            return Err(ClusterError::Refused(text, Code::NoLeader));
        }
        self.elect_unclean(topic, partition, leader, end, record.partition_epoch)
            .await?;
        Ok(Some(Recovered {
            partition,
            leader,
            end: end.end,
        }))
    }

    fn awaited(
        &self,
        topic: &TopicName,
        partition: Partition,
        node: NodeId,
        has: &str,
    ) -> ClusterError {
        let node = self.name_of(node);
        let text = format!(
            "node {node} has {has} records of {topic}/{partition}, and may come back: start it again. If \
             its disk is lost, first run: pilgrimage node replace {node}"
        );
        ClusterError::Refused(text, Code::Conflict)
    }
}

/// Where a partition begins anew of which no copy is left: on the nodes that have taken the place of the lost ones,
/// else on any, in turn.
fn new_places(view: &View, partition: Partition, record: &PartitionRecord) -> Vec<NodeId> {
    let open = view
        .nodes()
        .filter(|node| node.status == NodeStatus::Active && !node.draining);
    let mut open: Vec<&Arc<NodeEntry>> = open.collect();
    let turn = partition.0 as usize % open.len().max(1);
    open.rotate_left(turn);
    let lost = || {
        record
            .replicas
            .iter()
            .filter_map(|lost| view.node(lost.node))
    };
    open.sort_by_key(|node| {
        !lost()
            .any(|lost| lost.name == node.name || lost.successor == Some(Successor::Node(node.id)))
    });
    let copies = record.replicas.len() - record.adding.len();
    let places = open.into_iter().take(copies.max(1));
    places.map(|node| node.id).collect()
}
