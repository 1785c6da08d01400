//! Key compaction for operators: running it now, and describing what it has done.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use pilgrimage_api::v1::{Compacted, CompactedPartition, CompactionStatus};
use pilgrimage_cluster::Lane;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{InvalidSettings, NodeId, Partition, TopicId, TopicName, limits};
use pilgrimage_node::node::TopicError;
use pilgrimage_node::node::rpc::{
    Ask, AskError, NotLeader, PartitionKey, Peering, SentMaintainError, ask, ask_at,
};
use pilgrimage_node::node::{Node, Topic};
use pilgrimage_node::partition::{MaintainError, PartitionHandle};
use pilgrimage_node::replica::Replicas;
use pilgrimage_node::tier::Tiering;
use pilgrimage_storage::CompactionStats;

/// How long the leader of some partitions may take to describe them.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Partitions of one request that are under way at once. Each node still rewrites one at a time.
const CONCURRENT_PARTITIONS: usize = 8;

/// Has a partition's leader seal and compact it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct CompactPartition {
    key: PartitionKey,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    force: bool,
}

type Outcome = Result<Result<CompactedPartition, SentMaintainError>, NotLeader>;

impl Ask for CompactPartition {
    const PATH: &'static str = "/partition/compact";
    const LANE: Lane = Lane::Bulk;
    type Answer = Outcome;

    /// A large partition takes longer than the usual timeout.
    async fn at(
        &self,
        peering: &Peering,
        node: NodeId,
        bytes: &[Bytes],
    ) -> Result<(Outcome, Bytes), AskError> {
        let unknown = || AskError::NotSent("its address is not known".into());
        let peer = peering.peer(node).ok_or_else(unknown)?;
        ask_at(&peer, self, bytes, limits::COMPACTION_TIMEOUT).await
    }
}

/// Returns the statistics of the topic's partitions that a node leads.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct DescribeCompaction {
    topic: TopicId,
}

ask!(
    DescribeCompaction,
    "/partition/compaction",
    Bulk,
    Vec<(Partition, CompactionStats)>
);

/// Compaction on request, and what it has saved.
pub struct Compaction {
    node: Arc<Node>,
    replicas: Arc<Replicas>,
    tiering: Arc<Tiering>,
}

impl Compaction {
    /// Compaction on request, for this node.
    pub fn new(node: &Arc<Node>, replicas: &Arc<Replicas>, tiering: &Arc<Tiering>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            replicas: replicas.clone(),
            tiering: tiering.clone(),
        })
    }

    /// Seals the active segments of a compacted topic and compacts all its partitions, wherever they are led.
    pub async fn compact_topic(&self, name: &TopicName) -> Result<Compacted, TopicError> {
        self.compact_topic_with(name, false).await
    }

    /// As [`compact_topic`](Self::compact_topic). With `force`, it does not spare what queues need.
    #[boxed]
    pub async fn compact_topic_with(
        &self,
        name: &TopicName,
        force: bool,
    ) -> Result<Compacted, TopicError> {
        let topic = self.node.existing_topic(name).await?;
        if !topic.cleanup.compacts() {
            let why = format!(
                r#"of topic {name} is "delete"; set it to "compact" or "compact,delete" first"#
            );
            let setting = "cleanup".into();
            return Err(InvalidSettings { setting, why }.into());
        }
        let started = Instant::now();
        let runs = (0..topic.partitions.len() as u32)
            .map(|index| self.compact_partition(&topic, Partition(index), force));
        let runs = stream::iter(runs.collect::<Vec<_>>()).buffered(CONCURRENT_PARTITIONS);
        let results: Vec<_> = runs.collect().await;
        let partitions = results.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(Compacted {
            saved_bytes: partitions.iter().map(|it| it.saved_bytes).sum(),
            removed_records: partitions.iter().map(|it| it.removed_records).sum(),
            duration_ms: started.elapsed().as_millis() as u64,
            partitions,
        })
    }

    async fn compact_partition(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        force: bool,
    ) -> Result<CompactedPartition, TopicError> {
        let compacted = self.node.at_leader(
            topic,
            partition,
            |key| CompactPartition { key, force },
            &[],
            |handle| async move { Ok((self.compact_led(&handle, force).await?, Bytes::new())) },
        );
        Ok(compacted.await?.0.map_err(SentMaintainError::into_error)?)
    }

    /// Serves [`CompactPartition`].
    pub(super) async fn serve_compact(&self, request: CompactPartition) -> Outcome {
        let (_, handle) = self.node.led_partition(request.key)?;
        self.compact_led(&handle, request.force).await
    }

    async fn compact_led(&self, handle: &PartitionHandle, force: bool) -> Outcome {
        let before = handle.reader().compaction_stats();
        self.tiering.upload_compacted(handle, false).await;
        let compacted = self.replicas.compact_now(handle, force).await;
        if compacted.is_ok() {
            self.tiering.upload_compacted(handle, true).await;
        }
        match compacted {
            Err(MaintainError::NotLeader(_) | MaintainError::Closed(_)) => {
                Err(NotLeader::default())
            }
            Err(error) => Ok(Err(SentMaintainError::Typed(error))),
            Ok(after) => Ok(Ok(CompactedPartition {
                partition: handle.name().partition.0,
                saved_bytes: after.saved_bytes.saturating_sub(before.saved_bytes),
                removed_records: after.removed_records.saturating_sub(before.removed_records),
                bytes: handle.reader().stats().bytes,
                compacted_to: after.compacted_to.0,
            })),
        }
    }

    /// What compaction has done to a topic; none if the topic is not compacted.
    #[boxed]
    pub async fn compaction_status(
        &self,
        name: &TopicName,
    ) -> Result<Option<CompactionStatus>, TopicError> {
        let topic = self.node.existing_topic(name).await?;
        if !topic.cleanup.compacts() {
            return Ok(None);
        }
        let request = DescribeCompaction {
            topic: topic.entry.id,
        };
        let leaders = topic.partitions.iter();
        let leaders: BTreeSet<NodeId> = leaders.filter_map(|at| at.record.leader).collect();
        let each = leaders.into_iter().map(|leader| async move {
            if leader == self.node.id() {
                return Some(self.serve_describe_compaction(request).await);
            }
            let response = self.node.peering().ask(leader, &request, &[]);
            let response = tokio::time::timeout(tuning::deadline(DESCRIBE_TIMEOUT), response).await;
            Some(response.ok()?.ok()?.0)
        });
        let responses = join_all(each).await;
        // While leadership moves, two nodes may describe a partition.
        let known: BTreeMap<_, _> = responses.into_iter().flatten().flatten().collect();
        let unknown_partitions = topic.partitions.len().saturating_sub(known.len()) as u32;
        let total = known.into_values().fold(CompactionStats::default(), add);
        Ok(Some(CompactionStatus {
            saved_bytes: total.saved_bytes,
            removed_records: total.removed_records,
            last_run: total.last_run.map(|at| at.rfc3339()),
            last_run_ms: total.last_run_ms,
            unknown_partitions,
        }))
    }

    /// Serves [`DescribeCompaction`].
    pub(super) async fn serve_describe_compaction(
        &self,
        request: DescribeCompaction,
    ) -> Vec<(Partition, CompactionStats)> {
        let Some(topic) = self.node.topic_by_id(request.topic) else {
            return Vec::new();
        };
        let led = topic.hosted().filter(|handle| handle.role().leads);
        led.map(|handle| (handle.name().partition, handle.reader().compaction_stats()))
            .collect()
    }
}

/// The sums of two partitions, with the later of their runs.
fn add(a: CompactionStats, b: CompactionStats) -> CompactionStats {
    CompactionStats {
        saved_bytes: a.saved_bytes + b.saved_bytes,
        removed_records: a.removed_records + b.removed_records,
        ..std::cmp::max_by_key(a, b, |stats| stats.last_run)
    }
}
