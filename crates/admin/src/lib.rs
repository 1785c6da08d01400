//! Administration: the state of the cluster, and the changes that operators request.
//!
//! This crate is internal to `pilgrimage`, which re-exports the part of it that is public API.
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod autoscaler;
pub mod background;
mod compaction;
mod consumer_health;
mod encryption;
mod health;
mod history;
mod kafka;
mod kafka_cluster;
mod level;
mod load;
mod losses;
mod memory;
mod object_storage;
pub mod peer_server;
mod pressure;
mod reassign;
mod recover;
mod report;
mod restore;
mod status;
mod time;
mod topic_counts;

pub use compaction::Compaction;
pub use encryption::EncryptionKeys;
pub use health::{Finding, Severity};
pub use kafka::{KafkaAddress, KafkaBrokers};
pub use kafka_cluster::{KafkaCluster, Quorum};
pub use load::{Load, Process};
pub use memory::ShownUsers;
pub use object_storage::{
    ObjectStorage, ObjectStoreStatus, PartitionStorage, TopicStorage, restore_backup,
};
pub use recover::Recovered;
pub use report::{MetadataReport, NodeReport, PartitionProgress};
pub use status::Status;
pub use time::Timekeeping;
pub use topic_counts::{ReplicaCounts, TopicCounts};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use self::autoscaler::readings::Readings;
use self::health::{Ailing, of_kind};
use self::history::History;
use self::load::LoadMeter;
use pilgrimage_api::v1::FindingKind;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::telemetry;
use pilgrimage_core::types::{
    BrokerId, Code, NodeId, Offset, PartitionRecord, TopicName, TopicPartition,
};
use pilgrimage_messaging::Messaging;
use pilgrimage_messaging::consumers::Consumers;
use pilgrimage_messaging::kafka_transactions::KafkaTransactions;
use pilgrimage_messaging::queues::Queues;
use pilgrimage_metadata::{ApplyError, NodeEntry, NodeStatus, View};
use pilgrimage_node::controller::Controller;
use pilgrimage_node::membership::Membership;
use pilgrimage_node::node::rpc::PartitionKey;
use pilgrimage_node::node::{Node, UnknownPartition, name_of};
use pilgrimage_node::partition;
use pilgrimage_node::replica::Replicas;
use pilgrimage_push::Subscriptions;
use pilgrimage_schedules::Schedules;
use pilgrimage_sources::Sources;

/// The cluster, as the node knows it that was asked.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterStatus {
    /// Its identity.
    pub cluster_id: Uuid,
    /// The node that was asked.
    pub node: NodeId,
    /// The node that leads the metadata and controls the others; none while there is none.
    pub controller: Option<NodeId>,
    /// The reign of the controller.
    pub term: u64,
    /// Metadata commands that the asked node has applied.
    pub applied: u64,
    /// All nodes, fenced ones too.
    pub nodes: Vec<NodeDescription>,
    /// Partitions, counted.
    pub partitions: PartitionCounts,
    /// Replicas on their way.
    pub moves: Vec<ReplicaMove>,
    /// What is wrong, in words, the worst first; empty when all is well.
    pub findings: Vec<Finding>,
}

/// Partitions of the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PartitionCounts {
    /// All.
    pub total: u64,
    /// That nobody leads.
    pub without_leader: u64,
    /// With fewer in-sync replicas than replicas.
    pub under_replicated: u64,
    /// With fewer in-sync replicas than their topic demands.
    pub under_min_in_sync: u64,
}

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeDescription {
    /// As it registered last.
    pub entry: Arc<NodeEntry>,
    /// What people call it: see `Broker::name_of`.
    pub name: String,
    /// Whether it votes on metadata.
    pub voter: bool,
    /// Whether gossip has heard of it lately; the asked node hears itself.
    pub heard: bool,
    /// For how many milliseconds it has given the controller no sign of life; none if that is not
    /// known.
    pub silent_ms: Option<u64>,
    /// Partitions that it leads.
    pub leads: u64,
    /// Partitions of which it has a copy.
    pub replicas: u64,
    /// Copies that are in sync.
    pub in_sync: u64,
    /// Partitions that it leads of which a copy is not in sync.
    pub under_replicated: u64,
    /// How it is, in its own words; none if it did not answer.
    pub report: Option<NodeReport>,
}

/// A partition whose replicas are being moved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaMove {
    /// The partition.
    pub partition: TopicPartition,
    /// What the cluster agrees on about it.
    pub record: Arc<PartitionRecord>,
    /// How far the copies are that come.
    pub copies: Vec<Copying>,
}

/// A copy that is being made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Copying {
    /// Where.
    pub node: NodeId,
    /// Whether it is in sync.
    pub in_sync: bool,
    /// Records that it has, of how many; none if its leader does not say.
    pub records: Option<(u64, u64)>,
    /// Bytes of the leader's copy, as they are on its disk.
    pub bytes: u64,
}

/// A partition of which a node has a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldPartition {
    /// The partition.
    pub partition: TopicPartition,
    /// What the cluster agrees on about it.
    pub record: Arc<PartitionRecord>,
    /// How far its copies are; none if its leader does not say.
    pub progress: Option<PartitionProgress>,
}

/// Why the cluster did not do what was asked.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ClusterError {
    /// No such node.
    #[error("the cluster has no node {0}")]
    NodeNotFound(BrokerId),
    /// No such topic.
    #[error("there is no topic {0}")]
    TopicNotFound(TopicName),
    /// No such partition.
    #[error(transparent)]
    Partition(#[from] UnknownPartition),
    /// Another copy has more than the one that was to lead without a proof that it has everything.
    #[error(
        "the replica on node {better} has more records than the one on node {chosen} ({most} and \
         {least}): choose that one"
    )]
    BetterCopy {
        /// Who was to lead.
        chosen: String,
        /// Where its copy ends.
        least: Offset,
        /// Who has more.
        better: String,
        /// Where that copy ends.
        most: Offset,
    },
    /// The cluster is not in the state that this needs, in the words of people.
    #[error("{0}")]
    Refused(String, Code),
    /// It was done for so many partitions, and failed for another.
    #[error("the operation succeeded for only {0} of the partitions: {1}")]
    Partly(usize, Box<Self>),
    /// The metadata did not take it.
    #[error("{}", partition::chain(.0))]
    Apply(#[from] ApplyError),
}

impl ClusterError {
    /// The code on the wire.
    pub fn code(&self) -> Code {
        match self {
            Self::NodeNotFound(_) => Code::NodeNotFound,
            Self::TopicNotFound(_) => Code::TopicNotFound,
            Self::Partition(_) => Code::PartitionNotFound,
            Self::BetterCopy { .. } => Code::Conflict,
            Self::Refused(_, code) => *code,
            Self::Partly(_, error) => error.code(),
            Self::Apply(error) => error.code(),
        }
    }
}

/// Which partitions of a node are shown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Asked {
    /// Those after this one, by topic and number.
    pub after: Option<TopicPartition>,
    /// At most so many.
    pub limit: usize,
}

/// The state of the cluster, and the changes that operators request.
pub struct Admin {
    node: Arc<Node>,
    replicas: Arc<Replicas>,
    controller: Arc<Controller>,
    membership: Arc<Membership>,
    messaging: Arc<Messaging>,
    queues: Arc<Queues>,
    consumers: Arc<Consumers>,
    schedules: Arc<Schedules>,
    sources: Arc<Sources>,
    subscriptions: Arc<Subscriptions>,
    kafka_transactions: Arc<KafkaTransactions>,
    readings: Readings,
    sampler: consumer_health::Sampler,
    object_storage: ObjectStorage,
    pub(crate) load: LoadMeter,
    pub(crate) history: History,
}

impl Admin {
    /// Administration of the cluster that `node` belongs to.
    #[expect(
        clippy::too_many_arguments,
        reason = "one for each feature that it uses"
    )]
    pub fn new(
        node: &Arc<Node>,
        replicas: &Arc<Replicas>,
        controller: &Arc<Controller>,
        membership: &Arc<Membership>,
        messaging: &Arc<Messaging>,
        schedules: &Arc<Schedules>,
        sources: &Arc<Sources>,
        subscriptions: &Arc<Subscriptions>,
        object_storage: &ObjectStorage,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            replicas: replicas.clone(),
            controller: controller.clone(),
            membership: membership.clone(),
            messaging: messaging.clone(),
            queues: messaging.queues.clone(),
            consumers: messaging.consumers.clone(),
            schedules: schedules.clone(),
            sources: sources.clone(),
            subscriptions: subscriptions.clone(),
            kafka_transactions: messaging.kafka_transactions.clone(),
            readings: Readings::default(),
            sampler: consumer_health::Sampler::default(),
            object_storage: object_storage.clone(),
            load: LoadMeter::default(),
            history: History::default(),
        })
    }

    /// The cluster, as this node knows it and as the others say when they are asked now.
    #[boxed]
    pub async fn cluster(&self) -> ClusterStatus {
        let local = &self.node;
        let view = local.view();
        let raft = local.store().status();
        let heard: BTreeSet<NodeId> = match local.gossip() {
            Some(gossip) => gossip.live().borrow().keys().copied().collect(),
            None => BTreeSet::new(),
        };
        let hears = |node: NodeId| node == local.id() || heard.contains(&node);
        let lost = lost_nodes(local, &view);
        let (partitions, ailing, moving) = survey(&view, &lost);
        // Whoever is neither at work nor heard of would only be waited for.
        let asked = view.nodes().map(|entry| (entry.id, entry.status.is_live()));
        let asked = asked.filter(|(node, live)| *live || hears(*node));
        let asked = asked.map(|(node, _)| node).collect();
        let mut by_leader: BTreeMap<NodeId, Vec<PartitionKey>> = BTreeMap::new();
        for (key, _, record) in &moving {
            if let Some(leader) = record.leader {
                by_leader.entry(leader).or_default().push(*key);
            }
        }
        let storage = &self.object_storage;
        let (reports, progress) = (self.reports(asked), self.progress_at(by_leader));
        let time = self.time();
        let (mut reports, progress, store, time, open, consumers) = tokio::join!(
            reports,
            progress,
            storage.status(),
            time.finding(),
            self.kafka_transactions.active(),
            self.consumer_health(None, None, true),
        );
        let silent = raft.leader.and_then(|controller| reports.get(&controller));
        let silent = silent.map(|report| report.silent.clone());
        let silent = silent.unwrap_or_default();
        let mut nodes: BTreeMap<NodeId, NodeDescription> = view
            .nodes()
            .map(|entry| {
                let entry = match lost.contains(&entry.id) {
                    true => Arc::new(NodeEntry {
                        status: NodeStatus::Fenced,
                        ..(**entry).clone()
                    }),
                    false => entry.clone(),
                };
                let description = NodeDescription {
                    entry: entry.clone(),
                    name: name_of(&view, entry.id),
                    voter: raft.steady.contains(&entry.id),
                    heard: hears(entry.id),
                    silent_ms: silent.get(&entry.id).copied(),
                    leads: 0,
                    replicas: 0,
                    in_sync: 0,
                    under_replicated: 0,
                    report: reports.remove(&entry.id),
                };
                (entry.id, description)
            })
            .collect();
        for (_, _, record) in view.partitions() {
            for replica in &record.replicas {
                if let Some(node) = nodes.get_mut(&replica.node) {
                    let leads = record.leader == Some(replica.node);
                    node.replicas += 1;
                    node.in_sync += u64::from(record.isr.contains(&replica.node));
                    node.leads += u64::from(leads);
                    let short = record.isr.len() < record.replicas.len();
                    node.under_replicated += u64::from(leads && short);
                }
            }
        }
        let moves = moving.into_iter().map(|(key, partition, record)| {
            let progress = progress.get(&key);
            let copies = record.adding.iter().map(|node| Copying {
                node: *node,
                in_sync: record.isr.contains(node),
                records: progress.and_then(|progress| progress.copied(*node)),
                bytes: progress.map_or(0, |progress| progress.bytes),
            });
            ReplicaMove {
                partition,
                copies: copies.collect(),
                record,
            }
        });
        let mut status = ClusterStatus {
            cluster_id: local.store().identity().cluster_id,
            node: local.id(),
            controller: raft.leader,
            term: raft.term,
            applied: view.applied,
            nodes: nodes.into_values().collect(),
            partitions,
            moves: moves.collect(),
            findings: Vec::new(),
        };
        let (holds, delays) = (view.catalog.holds(), self.controller.slow_nodes.delays());
        let slow = health::slow_nodes::findings(&status.nodes, &holds, &delays);
        // First, because they explain why replicas are not in sync.
        let mut all = Vec::from_iter(of_kind(FindingKind::SlowNode, slow));
        all.extend(health::findings(&status, &ailing));
        let misplaced = self.queues.reminder_topics.topics_with_misplaced_keys();
        let store =
            store.map(|it| health::object_store::findings(&it, storage.restore_point_age()));
        for (kind, found) in [
            (FindingKind::Time, Vec::from_iter(time)),
            (
                FindingKind::Racks,
                health::racks::findings(&status.nodes, &view),
            ),
            (
                FindingKind::Transaction,
                health::transactions::findings(&open.transactions).collect(),
            ),
            (
                FindingKind::MisplacedKeys,
                health::misplaced_keys::findings(misplaced).collect(),
            ),
            (
                FindingKind::Autoscaler,
                autoscaler::findings(&self.node, &self.readings),
            ),
            (
                FindingKind::KafkaListener,
                KafkaBrokers::of(self).findings(&status.nodes),
            ),
            (
                FindingKind::Restore,
                Vec::from_iter(storage.restore_finding()),
            ),
            (
                FindingKind::Mirror,
                health::mirrors::findings(self.messaging.mirrors.known_reports(&|_| true)),
            ),
            (FindingKind::ObjectStore, store.unwrap_or_default()),
        ] {
            all.extend(of_kind(kind, found));
        }
        all.extend(health::consumers::findings(consumers.consumers));
        all.sort_by_key(|it| it.severity);
        status.findings = all;
        status
    }

    /// The partitions of which a node has a copy, by topic and number, and whether there are more.
    pub async fn held_by(
        &self,
        name: &BrokerId,
        asked: &Asked,
    ) -> Result<(Vec<HeldPartition>, bool), ClusterError> {
        let node = self.node_named(name)?;
        let view = self.node.view();
        let (page, more) = held(&view, node, asked);
        let mut by_leader: BTreeMap<NodeId, Vec<PartitionKey>> = BTreeMap::new();
        for (key, _, record) in &page {
            if let Some(leader) = record.leader {
                by_leader.entry(leader).or_default().push(*key);
            }
        }
        let mut progress = self.progress_at(by_leader).await;
        let page = page
            .into_iter()
            .map(|(key, partition, record)| HeldPartition {
                partition,
                record,
                progress: progress.remove(&key),
            });
        Ok((page.collect(), more))
    }

    /// What people call a node: its name, or its number if another node has taken the name since.
    pub fn name_of(&self, node: NodeId) -> String {
        self.node.name_of(node)
    }

    /// A refusal of the metadata, which knows nodes by their numbers, for people.
    fn in_names(&self, error: ApplyError) -> ClusterError {
        let ApplyError::Rejected(rejected) = &error else {
            return error.into();
        };
        let view = self.node.view();
        let told = view.nodes().fold(rejected.to_string(), |text, node| {
            let number = format!("node {}", node.id);
            text.replace(&number, &format!("node {}", name_of(&view, node.id)))
        });
        ClusterError::Refused(told, rejected.code())
    }

    /// The node that people mean by a name, or by a number.
    pub fn node_named(&self, name: &BrokerId) -> Result<NodeId, ClusterError> {
        let view = self.node.store().view();
        let view = view.borrow();
        let named = view.node_by_name(name).map(|node| node.id);
        let numbered = || {
            let number = name.as_str().parse().ok()?;
            view.node(NodeId(number)).map(|node| node.id)
        };
        let found = named.or_else(numbered);
        found.ok_or_else(|| ClusterError::NodeNotFound(name.clone()))
    }
}

/// The partitions of which the node has a copy, and whether there are more.
fn held(view: &View, node: NodeId, asked: &Asked) -> (Vec<Shown>, bool) {
    let mut page = Vec::new();
    let after = asked.after.as_ref();
    let topics = view.topics();
    for topic in topics.skip_while(|topic| after.is_some_and(|after| topic.name < after.topic)) {
        for (partition, record) in view.partitions_of(topic.id) {
            let name = TopicPartition {
                topic: topic.name.clone(),
                partition,
            };
            if record.replica(node).is_none() || after.is_some_and(|after| name <= *after) {
                continue;
            }
            if page.len() == asked.limit {
                return (page, true);
            }
            let key = PartitionKey {
                topic: topic.id,
                partition,
            };
            page.push((key, name, record.clone()));
        }
    }
    (page, false)
}

/// A partition, its name and its record.
type Shown = (PartitionKey, TopicPartition, Arc<PartitionRecord>);

/// Keeps the gauges of the whole cluster, as this node knows it.
async fn publish_gauges(node: Arc<Node>, controller: Arc<Controller>) {
    let local = &*node;
    let (stop, mut views) = (local.tasks().stopping(), local.store().view());
    let mut seen = None;
    loop {
        metrics::gauge!(telemetry::CONTROLLER).set(f64::from(local.store().leads_majority()));
        controller.publish_slowness();
        let view = views.borrow_and_update().clone();
        let lost = lost_nodes(local, &view);
        let looked = Some((view.applied, lost.clone()));
        if seen != looked {
            seen = looked;
            let (counts, ..) = survey(&view, &lost);
            let away = view.nodes();
            let away = away.filter(|node| !node.status.is_live() || lost.contains(&node.id));
            let away = away.count();
            for (gauge, count) in [
                (telemetry::OFFLINE_PARTITIONS, counts.without_leader),
                (telemetry::UNDER_REPLICATED, counts.under_replicated),
                (telemetry::UNDER_MIN_IN_SYNC, counts.under_min_in_sync),
                (telemetry::AWAY_NODES, away as u64),
            ] {
                metrics::gauge!(gauge).set(count as f64);
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(LOOK) => {}
        }
    }
}

/// How often the gauges are brought up to date.
const LOOK: Duration = Duration::from_secs(1);

/// Nodes that the metadata has at work and of which nothing is heard, while there is no majority
/// that could agree on it: nobody else will ever say so.
fn lost_nodes(local: &Node, view: &View) -> BTreeSet<NodeId> {
    let Some(gossip) = local.gossip() else {
        return BTreeSet::new();
    };
    if local.has_majority() {
        return BTreeSet::new();
    }
    let live = gossip.live();
    let live = live.borrow();
    let lost = view.nodes().filter(|node| {
        node.status.is_live() && node.id != local.id() && !live.contains_key(&node.id)
    });
    lost.map(|node| node.id).collect()
}

/// The record as it would be if the cluster knew that these nodes are gone.
fn without(record: &PartitionRecord, lost: &BTreeSet<NodeId>) -> PartitionRecord {
    let mut record = record.clone();
    record.leader = record.leader.filter(|leader| !lost.contains(leader));
    record.elr.extend(record.isr.intersection(lost));
    record.isr.retain(|node| !lost.contains(node));
    record
}

/// Counts partitions, and picks those that have findings and those that are being moved.
fn survey(view: &View, lost: &BTreeSet<NodeId>) -> (PartitionCounts, Vec<Ailing>, Vec<Shown>) {
    let mut counts = PartitionCounts::default();
    let (mut ailing, mut moving) = (Vec::new(), Vec::new());
    let leaving: BTreeSet<NodeId> = view
        .nodes()
        .filter(|node| node.draining)
        .map(|node| node.id)
        .collect();
    for (topic, number, record) in view.partitions() {
        let Some(entry) = view.topic_by_id(topic) else {
            continue;
        };
        let settings = &entry.settings;
        let record = &match lost.is_empty() {
            true => record.clone(),
            false => Arc::new(without(record, lost)),
        };
        counts.total += 1;
        let headless = record.leader.is_none();
        let short = record.isr.len() < record.replicas.len();
        let min_insync = record.min_insync(settings.min_insync_replicas);
        let under_min = record.isr.len() < min_insync as usize;
        counts.without_leader += u64::from(headless);
        counts.under_replicated += u64::from(short);
        counts.under_min_in_sync += u64::from(under_min);
        let moves = !record.adding.is_empty() || !record.removing.is_empty();
        let few = record.replicas.len() < settings.replication_factor as usize;
        let leaves = record
            .replicas
            .iter()
            .any(|replica| leaving.contains(&replica.node));
        if !(headless || short || under_min || moves || few || leaves) {
            continue;
        }
        let name = TopicPartition {
            topic: entry.name.clone(),
            partition: number,
        };
        if moves {
            let key = PartitionKey {
                topic,
                partition: number,
            };
            moving.push((key, name.clone(), record.clone()));
        }
        ailing.push(Ailing {
            partition: name,
            record: record.clone(),
            min_insync,
            replication_factor: settings.replication_factor,
            auto_replication: settings.auto_replication,
            is_lost: view.has_lost(entry.id, record),
        });
    }
    (counts, ailing, moving)
}
