//! Describes topics and their partitions.

mod changes;
pub(crate) mod growth;
mod health;
pub(crate) mod letters;
pub(crate) mod mirror_reports;
mod mirrors;
mod priorities;
mod rehearsal;
pub(crate) mod reminders;
pub(crate) mod sqs;
mod trim;

pub use changes::Alongside;
pub(crate) use changes::tier_to_propose;
pub use sqs::{MoveStatus, SqsEntry, SqsStore};
pub(crate) use trim::Trim;
#[cfg(test)]
pub(crate) use trim::TrimError;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::coordinators::Coordinators;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{
    CleanupPolicy, CleanupSettings, LeaderEpoch, NodeId, Offset, Partition, PartitionRecord,
    Timestamp, TopicConfig, TopicId, TopicName, TopicSettings,
};
use pilgrimage_node::node::rpc::ask;
use pilgrimage_node::node::{Node, Topic, TopicError};
use pilgrimage_node::partition::{ReplicaProgress, State};
use pilgrimage_node::tier::Tiering;
use pilgrimage_storage::LogStats;

/// A topic, its settings and its size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicDescription {
    /// Its name.
    pub name: TopicName,
    /// Its identity.
    pub id: TopicId,
    /// When it was created.
    pub created_at: Timestamp,
    /// Its effective settings.
    pub settings: TopicSettings,
    /// Records that readers can see, over all partitions. In a compacted topic, removed records count too.
    pub records: u64,
    /// Bytes on disk, over all partitions.
    pub bytes: u64,
    /// Bytes that the same batches had when they were appended.
    pub unpacked_bytes: u64,
    /// Partitions whose leaders do not answer: what they have is not counted.
    pub unknown: u32,
}

/// One partition: who has it, from where to where it goes, and how it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStatus {
    /// Its index.
    pub partition: Partition,
    /// What the cluster agrees on about it.
    pub record: Arc<PartitionRecord>,
    /// First offset that can be read.
    pub log_start: Offset,
    /// Offset after the last record that readers can see.
    pub high_watermark: Offset,
    /// Offset that the next record gets.
    pub log_end: Offset,
    /// Sizes of the leader's copy.
    pub stats: LogStats,
    /// Whether it takes records.
    pub state: State,
    /// How far the followers are.
    pub replicas: Vec<ReplicaProgress>,
}

impl PartitionStatus {
    /// Records that a node's copy lacks, as the leader says; none if it was not heard of.
    pub fn lag(&self, node: NodeId) -> Option<u64> {
        let replica = self.replicas.iter().find(|replica| replica.node == node)?;
        Some(self.log_end.0.saturating_sub(replica.log_end?.0))
    }
}

/// How the partitions of these topics stand that the node leads.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Describe {
    pub(super) topics: Vec<TopicId>,
}

ask!(
    Describe,
    "/partition/describe",
    Bulk,
    Vec<(TopicId, Vec<PartitionStatus>)>
);

type Statuses = BTreeMap<(TopicId, Partition), PartitionStatus>;

fn describe(topic: &Topic, partitions: &[PartitionStatus]) -> TopicDescription {
    let mut description = TopicDescription {
        name: topic.entry.name.clone(),
        id: topic.entry.id,
        created_at: topic.entry.created_at,
        settings: topic.entry.settings.clone(),
        records: 0,
        bytes: 0,
        unpacked_bytes: 0,
        unknown: 0,
    };
    for status in partitions {
        let is_known = !matches!(status.state, State::Offline(_));
        description.unknown += u32::from(!is_known);
        let records = status.high_watermark.0.saturating_sub(status.log_start.0);
        description.records += records;
        description.bytes += status.stats.bytes;
        description.unpacked_bytes += status.stats.unpacked_bytes;
    }
    description
}

/// How a partition stands whose leader does not say.
fn unheard(topic: &Topic, partition: Partition, reason: &str) -> PartitionStatus {
    let place = topic.partitions.get(partition.0 as usize);
    PartitionStatus {
        partition,
        record: place.map(|place| place.record.clone()).unwrap_or_default(),
        log_start: Offset::ZERO,
        high_watermark: Offset::ZERO,
        log_end: Offset::ZERO,
        stats: LogStats::default(),
        state: State::Offline(reason.to_owned()),
        replicas: Vec::new(),
    }
}

/// A leader may apply a change later than this node, whose responses must not contradict its own readiness.
fn with_newer_record(
    mut status: PartitionStatus,
    own: Option<&Arc<PartitionRecord>>,
) -> PartitionStatus {
    if let Some(own) = own.filter(|own| status.record.partition_epoch < own.partition_epoch) {
        status.record = own.clone();
        if own.leader.is_none() {
            status.state = State::Offline("it has no leader".to_owned());
        }
    }
    status
}

/// How the partitions stand that are led here.
async fn led_here(topic: &Topic) -> Vec<PartitionStatus> {
    let mut led = Vec::new();
    let until = Instant::now() + SETTLING;
    for (index, place) in topic.partitions.iter().enumerate() {
        let Some(handle) = place.hosted.as_ref().filter(|handle| handle.role().leads) else {
            continue;
        };
        // A new leader learns in a moment what is committed.
        let mut roles = handle.roles();
        let knows = roles.wait_for(|role| role.caught_up || !role.leads);
        let _ = tokio::time::timeout_at(until, knows).await;
        let replicas = match place.record.replicas.len() {
            1 => Vec::new(),
            _ => handle.replicas().await,
        };
        led.push(PartitionStatus {
            partition: Partition(index as u32),
            record: place.record.clone(),
            log_start: handle.start(),
            high_watermark: handle.reader().high_watermark(),
            log_end: handle.reader().log_end(),
            stats: handle.reader().stats(),
            state: handle.state(),
            replicas,
        });
    }
    led
}

/// Creates, changes, describes and trims topics.
pub struct Topics {
    node: Arc<Node>,
    tiering: Arc<Tiering>,
    coordinators: Arc<Coordinators>,
    /// Set once the queues exist, which build on the topics.
    expire_backlog: OnceLock<sqs::ExpireBacklog>,
}

impl Topics {
    pub(crate) fn new(
        node: &Arc<Node>,
        tiering: &Arc<Tiering>,
        coordinators: &Arc<Coordinators>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            tiering: tiering.clone(),
            coordinators: coordinators.clone(),
            expire_backlog: OnceLock::new(),
        })
    }

    /// A topic, its settings and its size.
    pub async fn topic(&self, name: &TopicName) -> Result<TopicDescription, TopicError> {
        let topic = self.node.existing_topic(name).await?;
        let statuses = self.statuses(std::slice::from_ref(&topic)).await;
        let partitions = statuses.first().map_or(&[][..], Vec::as_slice);
        Ok(describe(&topic, partitions))
    }

    /// The cleanup settings of a topic that was described; the defaults if it has been deleted since.
    pub fn cleanup_settings(&self, topic: &TopicDescription) -> CleanupSettings {
        self.node.view().cleanup_of(topic.id)
    }

    /// The cleanup policy of a topic, from this node's metadata.
    pub fn cleanup_policy(&self, name: &TopicName) -> Option<CleanupPolicy> {
        let view = self.node.view();
        Some(view.cleanup_of(view.topic(name)?.id).cleanup)
    }

    /// All settings of a topic that was described.
    pub fn topic_config(&self, topic: &TopicDescription) -> TopicConfig {
        let mut config = TopicConfig::from((topic.settings.clone(), self.cleanup_settings(topic)));
        config.tier = self.node.store().catalog().tier_of(topic.id);
        config
    }

    /// Up to `limit` topics by name, those after `after` whose names begin with `prefix`, and whether there are more.
    pub async fn topics(
        &self,
        after: Option<&TopicName>,
        prefix: &str,
        limit: usize,
    ) -> (Vec<TopicDescription>, bool) {
        let is_listed = |name: &TopicName| name.as_str().starts_with(prefix);
        self.topics_where(after, is_listed, limit).await
    }

    /// As [`topics`](Self::topics), for any condition on the name.
    pub async fn topics_where(
        &self,
        after: Option<&TopicName>,
        is_listed: impl Fn(&TopicName) -> bool,
        limit: usize,
    ) -> (Vec<TopicDescription>, bool) {
        let topics = self.node.topics();
        let mut page: Vec<Arc<Topic>> = {
            let rest: &mut dyn Iterator<Item = &Arc<Topic>> = match after {
                Some(name) => &mut topics.values_after(name),
                None => &mut topics.values(),
            };
            let listed = rest.filter(|topic| is_listed(&topic.entry.name));
            listed.take(limit.saturating_add(1)).cloned().collect()
        };
        let more = limit < page.len();
        page.truncate(limit);
        let statuses = self.statuses(&page).await;
        let described = page.iter().zip(&statuses);
        (
            described
                .map(|(topic, partitions)| describe(topic, partitions))
                .collect(),
            more,
        )
    }

    /// The partitions of a topic, in order.
    pub async fn partitions(&self, name: &TopicName) -> Result<Vec<PartitionStatus>, TopicError> {
        let topic = self.node.existing_topic(name).await?;
        let mut statuses = self.statuses(&[topic]).await;
        Ok(statuses.pop().unwrap_or_default())
    }

    /// How the partitions of these topics stand that are led here.
    pub(super) async fn led(&self, topics: Vec<TopicId>) -> Vec<(TopicId, Vec<PartitionStatus>)> {
        let mut led = Vec::with_capacity(topics.len());
        for id in topics {
            if let Some(topic) = self.node.topic_by_id(id) {
                led.push((id, led_here(&topic).await));
            }
        }
        led
    }

    /// How all partitions of these topics stand, as their leaders say.
    async fn statuses(&self, topics: &[Arc<Topic>]) -> Vec<Vec<PartitionStatus>> {
        let until = Instant::now() + SETTLING;
        let mut heard = self.heard_of(topics).await;
        // Who has just been made a leader may not have heard of that.
        let lacks = |heard: &Statuses| {
            let led = topics.iter().flat_map(|topic| {
                let places = topic
                    .partitions
                    .iter()
                    .zip(0..)
                    .filter(|(p, _)| p.record.leader.is_some());
                places.map(|(_, number)| (topic.entry.id, Partition(number)))
            });
            led.into_iter().any(|key| !heard.contains_key(&key))
        };
        while lacks(&heard) && Instant::now() < until {
            tokio::time::sleep(AGAIN).await;
            heard = self.heard_of(topics).await;
        }
        let view = self.node.view();
        let all = topics.iter().map(|topic| {
            let partitions = (0..topic.partitions.len() as u32).map(Partition);
            partitions
                .map(|partition| {
                    let heard = heard.remove(&(topic.entry.id, partition));
                    let status = heard
                        .unwrap_or_else(|| unheard(topic, partition, "it has no reachable leader"));
                    with_newer_record(status, view.partition(topic.entry.id, partition))
                })
                .collect()
        });
        all.collect()
    }

    /// What the leaders say when they are asked now.
    async fn heard_of(&self, topics: &[Arc<Topic>]) -> Statuses {
        let mut heard = Statuses::new();
        let mut elsewhere: BTreeMap<NodeId, BTreeSet<TopicId>> = BTreeMap::new();
        for topic in topics {
            for status in led_here(topic).await {
                heard.insert((topic.entry.id, status.partition), status);
            }
            let leaders = topic
                .partitions
                .iter()
                .filter_map(|place| place.record.leader);
            for leader in leaders.filter(|leader| *leader != self.node.id()) {
                elsewhere.entry(leader).or_default().insert(topic.entry.id);
            }
        }
        let asks = elsewhere.into_iter().map(|(node, topics)| async move {
            let topics = topics.into_iter().collect();
            let describe = Describe { topics };
            let asked = self.node.peering().ask(node, &describe, &[]);
            // Who does not say how its partitions stand is shown so.
            match tokio::time::timeout(tuning::deadline(DESCRIBE), asked).await {
                Ok(Ok((led, _))) => led,
                _ => Vec::new(),
            }
        });
        for led in futures_util::future::join_all(asks).await {
            for (id, partitions) in led {
                for status in partitions {
                    heard.insert((id, status.partition), status);
                }
            }
        }
        heard
    }

    /// Base URL of the node that leads the partition, if that is another one that clients can reach; and its epoch.
    pub fn leader_elsewhere(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Option<(String, LeaderEpoch)> {
        let topic = self.node.find_topic(topic)?;
        let record = &topic.place(partition).ok()?.record;
        let leader = record.leader?;
        let view = self.node.view();
        let node = view.node(leader).filter(|node| node.id != self.node.id())?;
        (!node.http.is_empty()).then(|| (node.http.clone(), record.leader_epoch))
    }
}

/// How long it is waited for a new leader to know that it is one, and what is committed.
pub(super) const SETTLING: Duration = Duration::from_millis(500);
/// How long it is waited between two questions to leaders.
const AGAIN: Duration = Duration::from_millis(20);
/// How long another node may take to say how its partitions stand.
const DESCRIBE: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::PartitionEpoch;

    #[test]
    fn a_partition_is_listed_with_the_newer_of_the_leaders_record_and_this_nodes() {
        let record = |epoch| {
            Arc::new(PartitionRecord {
                leader: Some(NodeId(1)),
                partition_epoch: PartitionEpoch(epoch),
                ..PartitionRecord::default()
            })
        };
        let status = |epoch| PartitionStatus {
            partition: Partition(0),
            record: record(epoch),
            log_start: Offset::ZERO,
            high_watermark: Offset(7),
            log_end: Offset(7),
            stats: LogStats::default(),
            state: State::Online,
            replicas: Vec::new(),
        };
        assert_eq!(with_newer_record(status(2), Some(&record(3))), status(3));
        assert_eq!(with_newer_record(status(2), Some(&record(1))), status(2));
    }
}
