//! Object storage for callers of a broker: offloading, sizes, the state of the store, and backups.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::health::{Finding, incomplete_restore};
use pilgrimage_core::types::{Code, Offset, Partition, Timestamp, TopicId, TopicName};
use pilgrimage_messaging::schemas;
use pilgrimage_metadata::MasterKeys;
use pilgrimage_metadata::tier::STATUS;
use pilgrimage_node::node::Node;
use pilgrimage_node::shutdown::Step;
use pilgrimage_node::shutdown::{KeepOpen, Shutdown};
use pilgrimage_node::tier::{
    self, Backup, IncompleteRestore, RestoredBackup, RoundStatus, Scope, Tiering,
};
use pilgrimage_tier::{ObjectStoreError, StoreError};

/// A broker's object store, and its backups. Made by `Broker::object_storage`.
#[derive(Clone)]
pub struct ObjectStorage {
    node: Arc<Node>,
    tiering: Arc<Tiering>,
    shutdown: Arc<Shutdown>,
    _open: KeepOpen,
}

/// What the object store holds of a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicStorage {
    /// Bytes of records in the store, over all partitions.
    pub remote_bytes: u64,
    /// One for each partition, in order.
    pub partitions: Vec<PartitionStorage>,
}

/// What the object store holds of a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionStorage {
    /// Its index.
    pub partition: Partition,
    /// Bytes of records in the store.
    pub remote_bytes: u64,
    /// Records below are uploaded.
    pub uploaded_to: Offset,
    /// Records below have left the disks.
    pub local_start: Offset,
}

/// The state of a cluster's object store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObjectStoreStatus {
    /// Its address, as this node has it.
    pub url: String,
    /// False until all nodes have the store; `error` says what is missing.
    pub in_use: bool,
    /// Another cluster was restored from it, and this one no longer writes to it.
    pub taken_over: bool,
    /// Everything that was committed before this time is restorable.
    pub restorable_at: Option<Timestamp>,
    /// The time between restore points.
    pub upload_interval_ms: u64,
    /// Bytes of records in the store, over all topics.
    pub remote_bytes: u64,
    /// Why the last round of uploads was incomplete.
    pub error: Option<String>,
    /// The objects that were found corrupt or missing, and cannot be uploaded again.
    pub corrupt_objects: Vec<String>,
    /// The generation of this cluster's claim, which each restore raises; 0 until the store is in use.
    pub generation: u64,
}

impl std::fmt::Debug for ObjectStorage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ObjectStorage")
    }
}

impl ObjectStorage {
    #[doc(hidden)]
    pub fn keep_open(&mut self, broker: KeepOpen) {
        self._open = broker;
    }

    /// The operations on the object store, for this node.
    pub fn new(node: &Arc<Node>, tiering: &Arc<Tiering>, shutdown: &Arc<Shutdown>) -> Self {
        Self {
            node: node.clone(),
            tiering: tiering.clone(),
            shutdown: shutdown.clone(),
            _open: None,
        }
    }

    /// What to tell the person who has just started this node: which topics lack records after a restore within the
    /// last week.
    pub fn restore_warnings(&self) -> Vec<String> {
        Vec::from_iter(self.restore_finding().map(|it| it.text))
    }

    pub(crate) fn restore_finding(&self) -> Option<Finding> {
        let restore = IncompleteRestore::stored(&self.node.store().catalog())?;
        incomplete_restore::finding_of(&restore, self.node.now())
    }

    fn round_status(&self) -> RoundStatus {
        self.node
            .store()
            .catalog()
            .parsed(STATUS)
            .unwrap_or_default()
    }

    /// Uploads now, and applies the topic's local limits. When this returns, the topic's records, the group offsets
    /// and the metadata from before the call are restorable.
    ///
    /// # Errors
    /// If the topic does not exist or is not tiered, or if the store or a leader is unavailable. A retry is harmless.
    pub async fn offload(&self, topic: &TopicName) -> Result<TopicStorage, ObjectStoreError> {
        let id = self.node.existing_topic(topic).await?.entry.id;
        let catalog = self.node.latest_catalog().await;
        let why = match (catalog.has_object_store(), catalog.tier_of(id).tiered) {
            (false, _) => {
                "the cluster has no object store: start every node with --object-store".into()
            }
            (true, false) => format!("topic {topic} is not tiered: set `tiered` to true first"),
            (true, true) => {
                self.tiering.round(Scope::Offload(id)).await?;
                return Ok(self.usage(id));
            }
        };
        Err(ObjectStoreError::new(Code::Conflict, why))
    }

    /// What the store holds of a topic, as far as this node has heard.
    pub fn usage(&self, topic: TopicId) -> TopicStorage {
        let view = self.node.view();
        let partitions = view.partitions_of(topic).map(|(partition, _)| {
            let pointer = view.catalog.pointer(topic, partition);
            PartitionStorage {
                partition,
                remote_bytes: pointer.upload.bytes,
                uploaded_to: pointer.upload.end,
                local_start: pointer.local_start.max(pointer.start),
            }
        });
        let partitions: Vec<_> = partitions.collect();
        let remote_bytes = partitions.iter().map(|it| it.remote_bytes).sum();
        TopicStorage {
            remote_bytes,
            partitions,
        }
    }

    /// How much would be lost with all disks now. None without a store, and until everything was uploaded once.
    pub fn restore_point_age(&self) -> Option<Duration> {
        let age = self
            .node
            .now()
            .0
            .saturating_sub(self.round_status().restorable_at?.0);
        Some(Duration::from_millis(age.max(0).unsigned_abs()))
    }

    /// As [`restore_point_age`](Self::restore_point_age), but the node's uptime while there is no restore point.
    pub fn loss_window(&self) -> Option<Duration> {
        self.tiering.options()?;
        Some(
            self.restore_point_age()
                .unwrap_or(self.node.clock().uptime()),
        )
    }

    /// None if this node has no store.
    pub async fn status(&self) -> Option<ObjectStoreStatus> {
        let options = self.tiering.options()?;
        let (view, round) = (self.node.view(), self.round_status());
        let pointers = view
            .topics()
            .flat_map(|topic| view.catalog.pointers(topic.id));
        let remote_bytes = pointers.map(|(_, pointer)| pointer.upload.bytes).sum();
        Some(ObjectStoreStatus {
            url: options.url.to_string(),
            in_use: view.catalog.has_object_store(),
            taken_over: round.error == Some(StoreError::TakenOver) || self.tiering.is_taken_over(),
            restorable_at: round.restorable_at,
            upload_interval_ms: round
                .interval_ms
                .unwrap_or(options.upload_interval.as_millis() as u64),
            generation: self
                .tiering
                .current_claim()
                .map_or(0, |claim| claim.generation),
            remote_bytes,
            error: round.error.map(|error| error.to_string()),
            corrupt_objects: self.tiering.corrupt_objects().await,
        })
    }

    /// Starts a consistent backup of the whole cluster, with or without a store. Compaction waits until it ends.
    ///
    /// # Errors
    /// If a partition has no leader.
    pub async fn backup(&self) -> Result<Backup, ObjectStoreError> {
        self.tiering.backup().await
    }

    /// Why the store may lack something of this node after `Broker::close`. Its storage must then be kept.
    pub fn final_upload_error(&self) -> Option<ObjectStoreError> {
        self.tiering
            .final_verdict()
            .borrow()
            .clone()?
            .err()
            .map(Into::into)
    }

    /// Waits for the final upload of a broker that was asked to stop, and describes its failure.
    pub async fn await_final_upload(&self) -> Option<String> {
        self.tiering.options()?;
        let mut verdict = self.tiering.final_verdict();
        let ended = async { verdict.wait_for(Option::is_some).await.ok()?.clone() };
        let cause = match tokio::time::timeout(self.shutdown.timeout(), ended).await {
            // The brokers that `/start` added close first.
            Ok(Some(Ok(()))) if self.shutdown.late().contains(&Step::FINAL_UPLOAD.name) => {
                "a broker of this process did not complete it; see the log".into()
            }
            Ok(Some(verdict)) => verdict.err()?.to_string(),
            _ => "it did not finish in time".into(),
        };
        Some(format!(
            "the final upload to the object store failed, so keep the data directory: {cause}"
        ))
    }
}

/// Restores the files of a [`Backup`] into `storage`, which must be empty or absent. A broker can then be opened
/// there. `progress` is told the bytes that are done, and their total.
///
/// # Errors
/// If the backup is incomplete or corrupt, its master key is missing, or `storage` cannot be used.
pub async fn restore_backup(
    backup: &Path,
    storage: &Path,
    master_keys: Option<MasterKeys>,
    progress: impl Fn(u64, u64) + Send + Sync,
) -> Result<RestoredBackup, ObjectStoreError> {
    tier::restore_backup(backup, storage, master_keys, &progress, schemas::skip_ids).await
}
