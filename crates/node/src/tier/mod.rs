//! Object storage on a node: uploads, retention, restore points, sweeps, restoring and backups (PROTOCOL 2.22).
#![allow(missing_docs, reason = "exported only to our other crates")]

mod backup;
mod claim;
mod cut;
mod final_upload;
mod heartbeat;
mod incomplete_restore;
mod repair;
mod restore;
mod restore_point;
mod retention;
mod round;
mod source;
mod sweep;
mod untiered;
mod upload;

pub use backup::{Backup, ReadStored};
pub use claim::{CheckClaim, open_bucket};
pub(crate) use claim::{IS_OUTDATED, LACKS_STORE, reclaim};
pub use cut::Cut;
pub use final_upload::FinalUpload;
pub use incomplete_restore::IncompleteRestore;
pub(crate) use restore::random_skip;
pub use restore::{RestoredBackup, SkipIds, restore_backup};
pub use round::{RoundStatus, Scope};
pub use upload::UploadLed;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, Semaphore, watch};

use self::claim::Confirmation;
use self::cut::Holds;
use self::heartbeat::Heartbeat;
use self::repair::Incomplete;
use self::upload::Undelivered;
use crate::coordinator;
use crate::node::Node;
use crate::node::rpc::{PartitionKey, ask};
use crate::partition::{ColdStore, PartitionHandle};
use crate::replica::Replicas;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tier::Pointer;
use pilgrimage_core::types::TopicName;
use pilgrimage_tier::{Bucket, ObjectStoreOptions, StoreError};

/// Partitions that upload at once, and how many of them may hold a large object in memory.
const UPLOADS: usize = 16;
const LARGE_OBJECTS: usize = 4;
/// Backups that one node streams at once.
const BACKUPS: usize = 2;
/// Uploads that are remembered after their requests have ended.
const UNDELIVERED: usize = 1024;
/// How long another node may take for a request that moves no records.
const PEER_TIMEOUT: Duration = Duration::from_secs(8);

/// Returns the objects that a node has found corrupt or missing.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ListCorrupt {}

ask!(ListCorrupt, "/tier/corrupt", Control, Vec<String>);

/// This node's part in object storage. Without a store, it serves only backups.
pub struct Tiering {
    node: Arc<Node>,
    replicas: Arc<Replicas>,
    options: Option<ObjectStoreOptions>,
    pub(crate) skip_ids: SkipIds,
    confirmation: Confirmation,
    heartbeat: Heartbeat,
    uploads: Semaphore,
    large_objects: Semaphore,
    /// One round at a time, of those that this node runs.
    rounds: Semaphore,
    /// One restore point at a time, of those that trims write.
    trim_saves: Semaphore,
    /// The digest of the metadata in the last restore point that this node wrote.
    saved: AtomicU64,
    /// Wakes the task for retention and uploads before its next tick.
    wake: Notify,
    holds: Holds,
    backups: Arc<Semaphore>,
    /// Set once the tasks run.
    started: OnceLock<()>,
    incomplete: Incomplete,
    undelivered: Cache<PartitionKey, Undelivered>,
    final_verdict: watch::Sender<Option<Result<(), StoreError>>>,
}

fn is_groups(topic: &TopicName) -> bool {
    topic.as_str() == coordinator::TOPIC
}

impl Tiering {
    pub fn new(
        node: &Arc<Node>,
        replicas: &Arc<Replicas>,
        options: Option<ObjectStoreOptions>,
        skip_ids: SkipIds,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            replicas: replicas.clone(),
            options,
            skip_ids,
            confirmation: Confirmation::default(),
            heartbeat: Heartbeat::default(),
            uploads: Semaphore::new(node.memory().concurrency(1 << 20, UPLOADS)),
            large_objects: Semaphore::new(node.memory().concurrency(16 << 20, LARGE_OBJECTS)),
            rounds: Semaphore::new(1),
            trim_saves: Semaphore::new(1),
            saved: AtomicU64::new(0),
            wake: Notify::new(),
            holds: Holds::default(),
            backups: Arc::new(Semaphore::new(BACKUPS)),
            started: OnceLock::new(),
            incomplete: Incomplete::default(),
            undelivered: Cache::new(UNDELIVERED),
            final_verdict: watch::Sender::default(),
        })
    }

    pub fn options(&self) -> Option<&ObjectStoreOptions> {
        self.options.as_ref()
    }

    /// Starts the tasks, once the node is active.
    pub fn start(self: &Arc<Self>) {
        let _ = self.started.set(());
        self.spawn("tier-upkeep", self.clone().run_upkeep());
        if let Some(options) = &self.options {
            self.spawn("rounds", self.clone().run_rounds(options.upload_interval));
            self.spawn(
                "tier-heartbeats",
                self.clone().run_heartbeats(options.upload_interval),
            );
            self.spawn("sweeps", self.clone().run_sweeps(options.upload_interval));
        }
    }

    /// Whether the store has everything; none until the [`FinalUpload`] has ended.
    pub fn final_verdict(&self) -> watch::Receiver<Option<Result<(), StoreError>>> {
        self.final_verdict.subscribe()
    }

    /// Serves [`ListCorrupt`].
    pub fn corrupt_here(&self) -> Vec<String> {
        let store = self.node.cold_store();
        let mut all = store.map_or_else(Vec::new, |store| store.corrupt_objects());
        let catalog = self.node.store().catalog();
        all.extend(
            self.incomplete
                .lost(|key| catalog.tier_of(key.topic).tiered && self.led(key).is_ok()),
        );
        all
    }

    /// The same of all nodes that respond, in order.
    #[boxed]
    pub async fn corrupt_objects(&self) -> Vec<String> {
        let (node, view) = (&self.node, self.node.view());
        let others = view.nodes().filter(|other| {
            view.catalog.has_object_store() && other.status.is_live() && other.id != node.id()
        });
        let others: Vec<_> = others.map(|other| other.id).collect();
        let each = others.into_iter().map(|id| async move {
            let response = node.peering().ask(id, &ListCorrupt {}, &[]);
            Some(
                tokio::time::timeout(Duration::from_secs(1), response)
                    .await
                    .ok()?
                    .ok()?
                    .0,
            )
        });
        let mut all = self.corrupt_here();
        all.extend(join_all(each).await.into_iter().flatten().flatten());
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Runs `task` until it ends or the node stops.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let tasks = self.node.tasks();
        let running = tasks.stopping().run_until_cancelled_owned(Box::pin(task));
        tasks.spawn(name, async { running.await.unwrap_or_default() });
    }

    fn cold_store(&self) -> Result<&Arc<ColdStore>, StoreError> {
        let missing = || StoreError::Refused("the node was started without --object-store".into());
        self.node.cold_store().ok_or_else(missing)
    }

    fn bucket(&self) -> Result<&Bucket, StoreError> {
        Ok(self.cold_store()?.reader.bucket())
    }

    fn pointer(&self, handle: &PartitionHandle) -> Pointer {
        let dir = handle.dir();
        self.node
            .store()
            .catalog()
            .pointer(dir.topic, dir.partition)
    }
}
