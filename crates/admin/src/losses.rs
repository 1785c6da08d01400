//! What an operator's change of a node or a partition would give up now, or why it would be refused.

use super::{Admin, ClusterError};
use pilgrimage_api::v1::{Loss, ObjectKind, ObjectName};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{BrokerId, NodeId, Partition, PartitionRecord, TopicName};
use pilgrimage_metadata::Command;

/// The nodes that hold a partition once its reassignment is complete.
fn staying(record: &PartitionRecord) -> impl Iterator<Item = NodeId> {
    let all = record.replicas.iter().map(|it| it.node);
    all.filter(|it| !record.removing.contains(it))
}

impl Admin {
    /// The replicas of a node that no other node can take, because each that could has one already.
    pub fn loss_of_drain(&self, node: NodeId) -> Option<Loss> {
        let view = self.node.view();
        let others = view.nodes().filter(|it| it.id != node && !it.draining);
        let others = Vec::from_iter(others.filter(|it| it.status.is_live()).map(|it| it.id));
        let stuck = view.partitions().filter(|(_, _, record)| {
            let holds = |id: NodeId| staying(record).any(|it| it == id);
            holds(node) && others.iter().copied().all(holds)
        });
        let count = stuck.count() as u64;
        let loss = Loss::new("gives up the replicas that no other node can take");
        (count != 0).then(|| loss.counting(Some(count), "replicas"))
    }

    /// What a drain loses, and each partition that only this node has in full, if it is offline.
    pub fn losses_of_replacement(&self, node: NodeId) -> Vec<Loss> {
        let (view, mut losses) = (self.node.view(), Vec::from_iter(self.loss_of_drain(node)));
        if view.node(node).is_some_and(|it| it.status.is_live()) {
            return losses;
        }
        for topic in view.topics() {
            for (partition, record) in view.partitions_of(topic.id) {
                let mut complete = record.isr.union(&record.elr);
                if record.replica(node).is_some() && complete.all(|it| *it == node) {
                    let name = topic.name.as_str();
                    let loss = Loss::new(format!(
                        "gives up the only complete replica of {name}/{partition}, unless the node returns"
                    ));
                    losses.push(loss.of_object(ObjectName::new(ObjectKind::Topic, name)));
                }
            }
        }
        losses
    }

    /// What [`reassign`](Self::reassign) would give up.
    pub fn losses_of_reassignment(
        &self,
        topic: &TopicName,
        partition: Partition,
        nodes: &[BrokerId],
    ) -> Result<Vec<Loss>, ClusterError> {
        let replicas = self.replicas_named(topic, partition, nodes)?;
        let (found, record) = self.known_partition(topic, partition)?;
        self.rehearse(&Command::Reassign {
            topic: found.entry.id,
            partition,
            replicas: replicas.clone(),
            pinned: true,
            partition_epoch: record.partition_epoch,
        })?;
        let going = staying(&record).filter(|it| !replicas.contains(it));
        let mut details = Vec::from_iter(going.map(|it| {
            let node = self.name_of(it);
            format!("deletes the replica on node {node}, once the others are in sync")
        }));
        if replicas.len() < staying(&record).count() {
            details.push("keeps fewer replicas".into());
        }
        if !record.pinned {
            details.push("takes the partition out of the balancing of replicas and leaders".into());
        }
        Ok(details.into_iter().map(Loss::new).collect())
    }

    /// What [`elect`](Self::elect) would give up, or that its choice may not last.
    #[boxed]
    pub async fn loss_of_election(
        &self,
        topic: &TopicName,
        partition: Partition,
        node: &BrokerId,
        unclean: bool,
    ) -> Result<Option<Loss>, ClusterError> {
        let leader = self.node_named(node)?;
        let (found, record) = self.known_partition(topic, partition)?;
        if !unclean {
            self.rehearse(&Command::MoveLeader {
                topic: found.entry.id,
                partition,
                to: leader,
                partition_epoch: record.partition_epoch,
            })?;
            let detail = "may be undone within seconds, because the controller balances the leaders; \
                a reassignment that prefers this node lasts";
            return Ok((!record.pinned).then(|| Loss::new(detail)));
        }
        let (record, end) = self.check_furthest(topic, partition, leader).await?;
        self.rehearse(&Command::ElectUnclean {
            topic: found.entry.id,
            partition,
            leader,
            end: (end.last_epoch, end.shared),
            partition_epoch: record.partition_epoch,
        })?;
        let detail = format!(
            "gives up what only offline replicas have, from offset {} on",
            end.end
        );
        Ok(Some(Loss::new(detail).counting(None, "records")))
    }

    fn rehearse(&self, command: &Command) -> Result<(), ClusterError> {
        let tried = command.rehearse(&self.node.view());
        tried.map_err(|rejected| self.in_names(rejected.into()))
    }
}
