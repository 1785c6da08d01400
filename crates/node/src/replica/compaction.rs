//! Schedules key compaction, and agrees with the other replicas on removing tombstones (PROTOCOL 2.19).
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, MissedTickBehavior, timeout};
use tokio_util::sync::CancellationToken;

use super::Replicas;
use crate::node::Node;
use crate::node::rpc::{PartitionKey, ask};
use crate::partition::{MaintainError, PartitionHandle, chain};
use pilgrimage_core::tasks::{boxed, wait_while_held};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Capability, CleanupSettings, NodeId, Offset, Timestamp};
use pilgrimage_storage::{
    CompactionRules, CompactionStats, Horizon, INDEX_BYTES, LogOwner, ReadError, Recompressed,
    StorageError,
};

/// How long a replica may take to report its horizon.
const HORIZON_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a requested run waits for the records of the segment that it sealed to become stable.
const STABLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a requested run waits for a backup or an upload of the log.
const KEPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest backoff after a failed background run.
const RETRY_BACKOFF: Duration = Duration::from_secs(30);
/// Attempts of a run that is interrupted or meets corrupt records.
const ATTEMPTS: usize = 3;

/// Finds the offset from which queues need the records of a replica. None if that is unknown.
pub type FirstNeeded =
    Box<dyn Fn(PartitionHandle) -> BoxFuture<'static, Option<Offset>> + Send + Sync>;

/// Requests a replica's horizon.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetHorizon {
    key: PartitionKey,
}

ask!(GetHorizon, "/partition/horizon", Bulk, Option<Horizon>);

/// Has a follower compact now.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CompactReplica {
    key: PartitionKey,
    /// Only older versions use these.
    settings: CleanupSettings,
    seals: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    force: bool,
}

ask!(CompactReplica, "/partition/compact-replica", Bulk, ());

/// Why a run takes place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trigger {
    Due,
    Requested,
    /// As `Requested`, and it does not spare what queues need.
    Forced,
}

impl Trigger {
    fn of_request(force: bool) -> Self {
        if force { Self::Forced } else { Self::Requested }
    }
}

/// The present settings of the partition's topic, if it is compacted.
fn settings_of(node: &Node, partition: &PartitionHandle) -> Option<CleanupSettings> {
    let settings = node.view().cleanup_of(partition.reader().topic_id());
    Some(settings).filter(|it| it.compacts())
}

/// Whether these are still the settings, by everything that any node has acknowledged.
async fn is_confirmed(node: &Node, partition: &PartitionHandle, used: CleanupSettings) -> bool {
    node.confirmed_catalog().await.1 && settings_of(node, partition) == Some(used)
}

/// Compacts the replicas on this node that are due, one at a time.
pub(super) async fn run(replicas: Arc<Replicas>) {
    let stop = replicas.node.tasks().stopping();
    stop.run_until_cancelled(schedule(&replicas)).await;
}

async fn schedule(replicas: &Replicas) {
    let mut ticks = tokio::time::interval(replicas.node.options().maintenance);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut failed = BTreeMap::new();
    loop {
        ticks.tick().await;
        wait_while_held("compaction").await;
        failed.retain(|_, retry_at| Instant::now() < *retry_at);
        let topics = replicas.node.topics();
        let compacted = topics.values().filter(|topic| topic.cleanup.compacts());
        let partitions: Vec<_> = compacted
            .flat_map(|topic| topic.hosted().cloned())
            .collect();
        drop(topics);
        for partition in partitions {
            let key = PartitionKey::of(&partition);
            if failed.contains_key(&key) || partition.reader().stats().bytes == 0 {
                continue;
            }
            let started = Instant::now();
            if let Err(error @ (MaintainError::Storage { .. } | MaintainError::NoSpace(_))) =
                replicas.compact(&partition, Trigger::Due).await
            {
                tracing::warn!(%error, "compaction failed");
                let backoff = RETRY_BACKOFF.max(10 * started.elapsed());
                failed.insert(key, Instant::now() + backoff);
            }
        }
    }
}

impl Replicas {
    /// Has compaction spare what queues need (PROTOCOL Q7).
    pub fn spare_needed(&self, lookup: FirstNeeded) {
        self.first_needed.get_or_init(|| lookup);
    }

    /// Seals and compacts a partition here and on its in-sync followers. Returns this replica's totals.
    /// With `force`, it does not spare what queues need.
    #[boxed]
    pub async fn compact_now(
        &self,
        partition: &PartitionHandle,
        force: bool,
    ) -> Result<CompactionStats, MaintainError> {
        let key = PartitionKey::of(partition);
        if let Some(settings) = settings_of(&self.node, partition) {
            self.seal(partition).await?;
            // Tombstones can go only after every replica has compacted, which takes a second round.
            for seals in [true, false] {
                let request = CompactReplica {
                    key,
                    settings,
                    seals,
                    force,
                };
                let view = self.node.view();
                let record = view.partition(key.topic, key.partition);
                let in_sync = record.iter().flat_map(|record| record.isr.iter().copied());
                let followers: Vec<_> = in_sync.filter(|node| *node != self.node.id()).collect();
                // A follower that fails or is slow catches up in the background.
                let requests = followers.into_iter();
                let requests = requests.map(|node| self.node.peering().ask(node, &request, &[]));
                let own = self.compact(partition, Trigger::of_request(force));
                tokio::join!(own, join_all(requests)).0?;
            }
        }
        Ok(partition.reader().compaction_stats())
    }

    #[boxed]
    pub async fn compact_replica(&self, request: CompactReplica) {
        let Some(partition) = self.node.hosted(request.key) else {
            return;
        };
        let compacted = async {
            // This node may not know yet that the topic is compacted.
            self.node.latest_catalog().await;
            if request.seals {
                self.seal(&partition).await?;
            }
            self.compact(&partition, Trigger::of_request(request.force))
                .await
        };
        if let Err(error) = compacted.await {
            tracing::warn!(%error, "compaction failed");
        }
    }

    pub async fn horizon(&self, request: GetHorizon) -> Option<Horizon> {
        Some(self.node.hosted(request.key)?.reader().horizon())
    }

    async fn seal(&self, partition: &PartitionHandle) -> Result<(), MaintainError> {
        let end = partition.with_log(|log| log.seal_now()).await?;
        if let Some(topic) = self.node.find_topic(&partition.name().topic) {
            let mut progress = topic.progress.subscribe();
            let is_stable = progress.wait_for(|_| end <= partition.reader().last_stable_offset());
            // What is not stable by then is left for a later run.
            let _ = timeout(STABLE_TIMEOUT, is_stable).await;
        }
        Ok(())
    }

    /// Compacts this node's replica, if that is requested or due.
    async fn compact(
        &self,
        partition: &PartitionHandle,
        trigger: Trigger,
    ) -> Result<(), MaintainError> {
        let mut failure = ReadError::Closed;
        for _ in 0..ATTEMPTS {
            failure = match self.attempt(partition, trigger).await? {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            match failure {
                ReadError::Closed => {}
                ReadError::Corrupt { offset } => drop(self.see_to(partition, offset).await),
                _ => break,
            }
        }
        let partition = partition.name().clone();
        Err(match failure {
            ReadError::Closed => MaintainError::Closed(partition),
            ReadError::Io(error) if error.is_full() => MaintainError::storage(&partition, &error),
            error => MaintainError::Storage {
                partition,
                reason: chain(&error),
            },
        })
    }

    async fn attempt(
        &self,
        partition: &PartitionHandle,
        trigger: Trigger,
    ) -> Result<Result<(), ReadError>, MaintainError> {
        let Some(settings) = settings_of(&self.node, partition) else {
            return Ok(Ok(()));
        };
        let is_requested = trigger != Trigger::Due;
        // C3: without an agreed time, nothing has reached any age but 0.
        let cutoff = self.node.clock().cutoff();
        let aged = |ms: u64| match (ms, cutoff) {
            (0, _) => Timestamp(i64::MAX),
            (ms, Some(cutoff)) => cutoff.ago(ms),
            (_, None) => Timestamp(i64::MIN),
        };
        let appended_until = aged(settings.min_compaction_lag_ms);
        let mut compaction = partition
            .with_log(move |log| log.compaction(cutoff))
            .await?;
        if !is_requested {
            if let Some(floor) = self.last_compaction_floor(PartitionKey::of(partition)) {
                compaction.stop_before(floor);
            }
            if !compaction.is_due(appended_until, self.node.now()) {
                return Ok(Ok(()));
            }
        }
        if trigger != Trigger::Forced {
            let lookup = self.first_needed.get().map(|it| it(partition.clone()));
            let Some(first) = OptionFuture::from(lookup).await.flatten() else {
                return Ok(Ok(()));
            };
            compaction.stop_before(first);
        }
        // Only now: a copy that starts later includes all that this run looks at.
        let deadline = Instant::now() + KEPT_TIMEOUT;
        while partition.is_kept() {
            if !is_requested {
                return Ok(Ok(()));
            }
            if deadline <= Instant::now() {
                return Err(MaintainError::Kept(partition.name().clone()));
            }
            tokio::time::sleep(KEPT_TIMEOUT / 100).await;
        }
        if !is_confirmed(&self.node, partition, settings).await {
            return Ok(Err(ReadError::Closed));
        }
        let expired = compaction.tombstones_compacted_by(aged(settings.tombstone_retention_ms));
        let purge_below = match expired {
            Some(expired) => expired.min(self.purge_limit(partition).await.unwrap_or(Offset::ZERO)),
            None => Offset::ZERO,
        };
        // One rewrite per node at a time, which also bounds the memory of key indexes.
        // The other replicas have responded by now, so a slow one does not hold the permit.
        let permit = self.compressors.clone().acquire_owned().await;
        if settings_of(&self.node, partition) != Some(settings) {
            return Ok(Err(ReadError::Closed));
        }
        let rules = CompactionRules {
            appended_until,
            tombstone_retention_ms: settings.tombstone_retention_ms,
            purge_below,
            index_bytes: self.node.memory().cache(INDEX_BYTES),
            is_requested,
        };
        let owner = Owner {
            partition: partition.clone(),
            node: self.node.clone(),
            settings,
            stop: self.node.tasks().stopping(),
            runtime: tokio::runtime::Handle::current(),
        };
        let run = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            compaction.run(rules, &owner)
        });
        Ok(run.await.unwrap_or(Err(ReadError::Closed)))
    }

    /// K3: the offset below which the other replicas allow removing tombstones; none if they allow nothing.
    async fn purge_limit(&self, partition: &PartitionHandle) -> Option<Offset> {
        let (key, view) = (PartitionKey::of(partition), self.node.view());
        // In a topic that grew, a key's older records may be in another partition.
        let mut partitions = view.partitions_of(key.topic);
        if partitions.any(|(_, record)| record.added_at.is_some()) {
            return None;
        }
        let record = view.partition(key.topic, key.partition)?;
        let compacted_on = |node: NodeId| {
            let is_complete = record.isr.contains(&node) || record.elr.contains(&node);
            let is_live = view.node(node).is_some_and(|node| node.status.is_live());
            async move {
                let request = GetHorizon { key };
                let response = self.node.peering().ask(node, &request, &[]);
                if is_live
                    && let Ok(Ok((Some(of), _))) =
                        timeout(tuning::deadline(HORIZON_TIMEOUT), response).await
                {
                    return of.compacted;
                }
                Offset(if is_complete { 0 } else { u64::MAX })
            }
        };
        let others = record.replicas.iter().map(|replica| replica.node);
        let others: Vec<_> = others.filter(|node| *node != self.node.id()).collect();
        let compacted = join_all(others.into_iter().map(compacted_on)).await;
        // The object store is one more replica: it must get a tombstone before that goes.
        let is_tiered = view.catalog.tier_of(key.topic).tiered;
        let uploaded = is_tiered.then(|| view.catalog.pointer(key.topic, key.partition).end());
        let limit = compacted.into_iter().chain(uploaded).min();
        Some(limit.unwrap_or(Offset(u64::MAX)))
    }
}

/// Connects a run on a blocking thread to the partition's task.
struct Owner {
    partition: PartitionHandle,
    node: Arc<Node>,
    /// The run removes nothing more once these have changed.
    settings: CleanupSettings,
    stop: CancellationToken,
    runtime: tokio::runtime::Handle,
}

impl LogOwner for Owner {
    fn now(&self) -> Timestamp {
        self.node.now()
    }

    fn topic(&self) -> &str {
        self.partition.name().topic.as_str()
    }

    fn is_stopping(&self) -> bool {
        self.stop.is_cancelled()
    }

    fn needs_append_times(&self) -> bool {
        let topic = self.node.find_topic(&self.partition.name().topic);
        let has_several = topic.is_some_and(|it| 1 < it.partitions.len());
        has_several && self.node.allows(Capability::KeptAppendTimes)
    }

    fn install(&self, segment: Recompressed) -> Result<bool, StorageError> {
        let is_current = is_confirmed(&self.node, &self.partition, self.settings);
        let is_current = self.stop.run_until_cancelled(is_current);
        if self.runtime.block_on(is_current) != Some(true) {
            return Ok(false);
        }
        let installed = self
            .partition
            .with_log(|log| Ok(log.install_rewritten(segment)));
        self.runtime.block_on(installed).unwrap_or(Ok(false))
    }
}
