//! The embedded API for administration of the cluster.

use std::sync::Arc;

use crate::{
    AbortTransactionError, Asked, Broker, ClusterError, ClusterStatus, HeldPartition,
    ObjectStorage, Process, Recovered, Status, Timekeeping,
};
use pilgrimage_api::v1::{
    Autoscaler, AutoscalerHistory, AutoscalerPolicy, ClusterLevel, KafkaTransactionList,
};
use pilgrimage_core::types::{BrokerId, NodeId, Partition, PartitionRecord, TopicName};
use pilgrimage_node::replica::DamagedRange;

impl Broker {
    /// Whether this node has returned with a new disk, and cannot stand in for its former self yet.
    pub fn is_refilling(&self) -> bool {
        self.features.admin.is_refilling()
    }

    /// The Kafka transactions that hold readers back, the oldest first.
    pub async fn kafka_transactions(&self) -> KafkaTransactionList {
        self.features.kafka_transactions.active().await
    }

    /// Aborts the open transaction of a transactional id, and fences its producer.
    ///
    /// # Errors
    /// It has none, or it is committed.
    pub async fn abort_kafka_transaction(&self, id: &str) -> Result<(), AbortTransactionError> {
        self.features.kafka_transactions.abort(id).await
    }

    /// Its object store, and its backups.
    pub fn object_storage(&self) -> ObjectStorage {
        let mut handle = self.features.object_storage.clone();
        handle.keep_open(Some(self.features.clone()));
        handle
    }

    /// The cluster, as this node knows it and as the others say when they are asked now.
    pub async fn cluster(&self) -> ClusterStatus {
        self.features.admin.cluster().await
    }

    /// The partitions of which a node has a copy, by topic and number, and whether there are more.
    ///
    /// # Errors
    /// [`ClusterError::NodeNotFound`].
    pub async fn held_by(
        &self,
        name: &BrokerId,
        asked: &Asked,
    ) -> Result<(Vec<HeldPartition>, bool), ClusterError> {
        self.features.admin.held_by(name, asked).await
    }

    /// What people call a node: its name, or its number if another node has taken the name since.
    pub fn name_of(&self, node: NodeId) -> String {
        self.features.admin.name_of(node)
    }

    /// The node that people mean by a name, or by a number.
    ///
    /// # Errors
    /// [`ClusterError::NodeNotFound`].
    pub fn node_named(&self, name: &BrokerId) -> Result<NodeId, ClusterError> {
        self.features.admin.node_named(name)
    }

    /// The cluster's level, and the levels that its nodes support.
    pub async fn cluster_level(&self) -> ClusterLevel {
        self.features.admin.cluster_level().await
    }

    /// Raises the cluster to the highest level that this version supports. Afterwards no node can go back to a
    /// version that does not support it. Changes nothing if the cluster is there already.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] unless every node responds and supports that level.
    pub async fn finalize_upgrade(&self) -> Result<ClusterLevel, ClusterError> {
        self.features.admin.finalize_upgrade().await
    }

    /// What this process takes of its machine.
    pub fn process(&self) -> Process {
        self.features.admin.process()
    }

    /// Makes a node give everything away, or keep what it has.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if no other node can take one of its replicas; see [`ClusterError`].
    pub async fn drain_node(&self, name: &BrokerId, drain: bool) -> Result<(), ClusterError> {
        self.features.admin.drain_node(name, drain).await
    }

    /// Drains a node even if its partitions then have fewer replicas.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub async fn force_drain_node(&self, name: &BrokerId) -> Result<(), ClusterError> {
        self.features.admin.force_drain(name).await
    }

    /// Forgets a node that holds nothing and is not running.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub async fn remove_node(&self, name: &BrokerId) -> Result<(), ClusterError> {
        self.features.admin.remove_node(name).await
    }

    /// Gives what a node has to another one, or to whichever nodes placement chooses, and forgets
    /// it once it holds nothing and is not running (PROTOCOL N8). A node whose name another one
    /// has taken is addressed by its number; without a `by`, the older of two of that name is
    /// replaced by the newer one; that succeeds also if the controller has done it already.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub async fn replace_node(
        &self,
        name: &BrokerId,
        by: Option<&BrokerId>,
    ) -> Result<(), ClusterError> {
        self.features.admin.replace_node(name, by).await
    }

    /// Moves a partition's replicas to these nodes, the first of them preferred as leader. There must be as
    /// many as its topic has copies, or there are nodes.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub async fn reassign(
        &self,
        topic: &TopicName,
        partition: Partition,
        nodes: &[BrokerId],
    ) -> Result<Arc<PartitionRecord>, ClusterError> {
        self.features.admin.reassign(topic, partition, nodes).await
    }

    /// Takes back a move of replicas that is under way.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub async fn cancel_reassign(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Result<Arc<PartitionRecord>, ClusterError> {
        self.features.admin.cancel_reassign(topic, partition).await
    }

    /// Moves leadership to an in-sync replica; with `unclean`, to any replica of a partition that
    /// has no leader, giving up what only others have (PROTOCOL E3).
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub async fn elect(
        &self,
        topic: &TopicName,
        partition: Partition,
        node: &BrokerId,
        unclean: bool,
    ) -> Result<Arc<PartitionRecord>, ClusterError> {
        self.features
            .admin
            .elect(topic, partition, node, unclean)
            .await
    }

    /// Has another node end in order.
    ///
    /// # Errors
    /// [`ClusterError::NodeNotFound`]; [`ClusterError::Refused`] if it does not answer, or its final upload fails.
    pub async fn stop_node(&self, name: &BrokerId) -> Result<(), ClusterError> {
        self.features.admin.stop_node(name).await
    }

    /// Gives up what only the lost copies of a topic's partitions had: each goes on, in an epoch that is remembered
    /// as unclean, with the copy that lacks least, or with an empty one. Partitions with a complete copy that may
    /// come back are left alone. Repeating it is safe: it goes on with those that are still lost.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if partitions have no leader and none is lost, or if a node is away that has some
    /// of the records; [`ClusterError::Partly`] if some go on and others do not; see [`ClusterError`].
    pub async fn recover_topic(&self, topic: &TopicName) -> Result<Vec<Recovered>, ClusterError> {
        self.features.admin.recover_topic(topic).await
    }

    /// Whether the cluster can change its topics, leaders and nodes, as far as this node hears.
    pub fn has_majority(&self) -> bool {
        self.features.admin.has_majority()
    }

    /// How it is.
    pub fn status(&self) -> Status {
        self.features.admin.status()
    }

    /// Whether a node of that name is running in the cluster.
    pub fn has_node(&self, id: &BrokerId) -> bool {
        self.features.admin.has_node(id)
    }

    /// Whether the broker of that id, which may be another node of the cluster, is there and takes records.
    pub async fn takes_records(&self, id: &BrokerId) -> bool {
        self.features.admin.takes_records(id).await
    }

    /// Whether it takes records.
    pub fn can_write(&self) -> bool {
        self.features.admin.can_write()
    }

    /// Whether it takes records, has caught up since it started or was fenced, and is in contact with its cluster.
    pub fn is_ready(&self) -> bool {
        self.features.admin.is_ready()
    }

    /// Records of this node's replicas that are, or were, corrupt.
    pub fn damaged(&self) -> Arc<Vec<DamagedRange>> {
        self.features.admin.damaged()
    }

    /// Cluster time, and the hold on deletion by age.
    pub fn time(&self) -> Timekeeping<'_> {
        self.features.admin.time()
    }

    /// The autoscaler's policy, the measured load and the latest decisions.
    pub async fn autoscaler(&self) -> Autoscaler {
        self.features.autoscaling.autoscaler().await
    }

    /// Replaces the autoscaler's policy. The autoscaler itself runs in a server, not in an embedded broker.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] for a contradictory policy.
    pub async fn set_autoscaler(
        &self,
        policy: &AutoscalerPolicy,
    ) -> Result<Autoscaler, ClusterError> {
        self.features.autoscaling.set_autoscaler(policy).await
    }

    /// Load and size of the cluster over about the last hour.
    pub fn autoscaler_history(&self) -> AutoscalerHistory {
        self.features.autoscaling.autoscaler_history()
    }

    /// The number of partitions up to which the autoscaler may grow a topic; none if it may not.
    ///
    /// # Errors
    /// [`ClusterError::TopicNotFound`].
    pub async fn max_partitions(&self, topic: &TopicName) -> Result<Option<u32>, ClusterError> {
        self.features.autoscaling.max_partitions(topic).await
    }

    /// Lets the autoscaler grow a topic up to this many partitions, or with none, no longer. Adding partitions
    /// changes the partition of most keys.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] for an internal or compacted topic, or a number below the topic's partitions.
    pub async fn set_max_partitions(
        &self,
        topic: &TopicName,
        max_partitions: Option<u32>,
    ) -> Result<(), ClusterError> {
        self.features
            .autoscaling
            .set_max_partitions(topic, max_partitions)
            .await
    }
}
