//! This node: its identity, its replica of the metadata, its topic table, and RPC to the
//! other nodes. Every layer above works through [`Node`].
#![allow(missing_docs, reason = "exported only to our other crates")]

mod catalog;
mod catch_up;
mod clock;
mod contact;
pub(crate) mod copy_marker;
mod dir_lock;
mod disk_space;
mod encryption;
mod error;
mod fatal;
mod handover;
mod keyring;
mod open;
mod options;
mod others;
mod read_index;
mod routing;
pub mod rpc;
mod shutdown_marker;
mod topic_change;
mod topics;
pub mod windows;

pub use crate::space::{Claim, Held, HeldTopic, Holder, Space, kept_free};
pub use catalog::{CatalogCheck, CatalogError};
pub use catch_up::CatchUp;
pub use clock::{ClusterClock, Hold, HoldCause, SharedTime};
pub(crate) use clock::{mark_restored, wall_clock};
pub(crate) use dir_lock::claim as lock_directory;
pub use encryption::ListMasterKeys;
pub use error::{OpenError, TopicError, UnknownPartition};
pub use fatal::Fatal;
pub use handover::{Handover, Pause};
pub(crate) use keyring::Keyring;
pub use open::Opened;
pub(crate) use open::{Endpoint, blocking, has_copies, listen, topics_dir};
pub use options::{ClusterOptions, ExtraOptions, Options, Scrub};
pub(crate) use others::is_active;
pub use others::name_of;
pub use read_index::Round;
pub use routing::Route;
pub use routing::RouteError;
pub use routing::Site;
pub(crate) use shutdown_marker::{Past, is_whole, note_boot, note_break, note_older, replace_file};
pub use topic_change::EntryEdit;
pub use topics::Place;
pub use topics::STICKY_BYTES;
pub use topics::Topic;
pub(crate) use topics::TopicMap;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use self::contact::Contact;
use self::rpc::Peering;
use crate::partition::ColdStore;
use pilgrimage_cluster::{Gossip, Hello};
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::telemetry::Stats;
use pilgrimage_core::types::memory::{MemoryPlan, Pressure};
use pilgrimage_core::types::{Clock, Incarnation, NodeId, Timestamp};
use pilgrimage_metadata::{Store, View};
use pilgrimage_storage::FileCache;
use pilgrimage_storage::deduplication::{DeduplicationMemory, LogId};

/// What all parts of a running node share. Tasks may hold it: they end when [`tasks`](Self::tasks)
/// is stopped, and the directory is released with the last reference.
pub struct Node {
    options: Options,
    id: NodeId,
    started_at: OnceLock<Timestamp>,
    clock: Arc<ClusterClock>,
    stats: Arc<Stats>,
    hello: watch::Sender<Hello>,
    store: Store,
    keyring: Arc<Keyring>,
    cold_store: Option<Arc<ColdStore>>,
    peering: Peering,
    gossip: Option<Gossip>,
    topics: Arc<ArcSwap<TopicMap>>,
    settled: watch::Receiver<Arc<View>>,
    /// Requests that wait for the next read index round.
    confirms: mpsc::Sender<read_index::Waiting>,
    contact: Contact,
    space: Arc<Space>,
    memory: MemoryPlan,
    is_short_of_memory: AtomicBool,
    catalog_check: OnceLock<CatalogCheck>,
    leaving: AtomicBool,
    fatal: watch::Sender<Option<Fatal>>,
    stop_request: CancellationToken,
    tasks: Tasks,
    files: Arc<FileCache>,
    deduplication: Arc<DeduplicationMemory>,
}

/// How long the node's tasks may take to end.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

impl Node {
    /// How it divides its memory.
    pub fn memory(&self) -> MemoryPlan {
        self.memory
    }

    /// Whether the process is too near its memory limit for new work.
    pub fn pressure(&self) -> Pressure {
        match self.is_short_of_memory.load(Ordering::Relaxed) {
            true => Pressure::High,
            false => Pressure::Normal,
        }
    }

    pub fn set_pressure(&self, pressure: Pressure) {
        (self.is_short_of_memory).store(pressure == Pressure::High, Ordering::Relaxed);
    }

    /// Frees what the logs can read again from the disk or the object store.
    pub fn drop_caches(&self) {
        self.files.drop_caches();
        if let Some(cold) = &self.cold_store {
            cold.reader.drop_cache();
        }
    }

    /// None without a memory limit.
    pub fn deduplication(&self) -> Option<&Arc<DeduplicationMemory>> {
        Some(&self.deduplication).filter(|it| it.is_limited())
    }

    /// As [`deduplication`](Self::deduplication), also without a limit.
    pub fn deduplication_memory(&self) -> &Arc<DeduplicationMemory> {
        &self.deduplication
    }

    /// Has a log shrink the memory of its keys and producers to about `bytes`.
    pub async fn shrink_producers(&self, (topic, partition): LogId, bytes: usize) {
        let topic = self.topic_by_id(topic);
        if let Some(replica) = topic.and_then(|it| it.place(partition).ok()?.hosted.clone()) {
            let evicted = replica.with_log(move |log| {
                log.shrink_producers(bytes);
                Ok(())
            });
            // A replica that is closed or offline has nothing to free.
            let _ = evicted.await;
        }
    }

    pub fn id(&self) -> NodeId {
        self.id
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    /// When the node was opened. Fixed by the first call after the node has cluster time.
    pub fn started_at(&self) -> Timestamp {
        let start = || Timestamp(self.now().0 - self.clock.uptime().as_millis() as i64);
        match self.clock.shared() {
            Some(_) => *self.started_at.get_or_init(start),
            None => start(),
        }
    }

    pub fn clock(&self) -> &Arc<ClusterClock> {
        &self.clock
    }

    /// Cluster time.
    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }

    pub fn stats(&self) -> &Arc<Stats> {
        &self.stats
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    pub fn keyring(&self) -> &Arc<Keyring> {
        &self.keyring
    }

    /// None if the node has no object store.
    pub(crate) fn cold_store(&self) -> Option<&Arc<ColdStore>> {
        self.cold_store.as_ref()
    }

    /// The newest metadata that this node has applied.
    pub fn view(&self) -> Arc<View> {
        self.store.view().borrow().clone()
    }

    /// The newest metadata for which the local logs are open.
    pub fn settled(&self) -> watch::Receiver<Arc<View>> {
        self.settled.clone()
    }

    pub fn peering(&self) -> &Peering {
        &self.peering
    }

    /// None for a node without a peer listener.
    pub fn gossip(&self) -> Option<&Gossip> {
        self.gossip.as_ref()
    }

    pub fn contact(&self) -> &Contact {
        &self.contact
    }

    pub fn space(&self) -> &Arc<Space> {
        &self.space
    }

    /// Holds the lock on the directory, as every log and its readers do.
    pub fn files(&self) -> &Arc<FileCache> {
        &self.files
    }

    pub fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// How this process introduces itself to other nodes.
    pub fn hello(&self) -> watch::Receiver<Hello> {
        self.hello.subscribe()
    }

    /// The default value until the cluster has registered this process.
    pub fn incarnation(&self) -> Incarnation {
        self.hello.borrow().incarnation
    }

    /// Records that the cluster has registered this process.
    pub(crate) fn set_registered(&self, incarnation: Incarnation) {
        self.hello.send_modify(|hello| {
            hello.incarnation = incarnation;
            hello.cluster = Some(self.store.identity().cluster_id);
        });
    }

    /// Cancelled when an operator asks this node to shut down.
    pub fn stop_request(&self) -> &CancellationToken {
        &self.stop_request
    }

    /// Called before the node announces its shutdown; stops heartbeats.
    pub(crate) fn set_leaving(&self) {
        self.leaving.store(true, Ordering::Relaxed);
    }

    pub fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed)
    }

    /// Whether the node's tasks have been told to stop.
    pub fn is_closing(&self) -> bool {
        self.tasks.stopping().is_cancelled()
    }

    /// Joins all tasks and closes the metadata. Records a graceful shutdown only if that worked and
    /// all logs were flushed. Returns the tasks that were still running after `timeout`.
    pub async fn close(&self, logs_flushed: bool, timeout: Duration) -> Vec<&'static str> {
        let mut late = Vec::new();
        // A process that the cluster never registered cannot vouch for the one before it.
        let mut is_graceful = logs_flushed && self.incarnation() != Incarnation::default();
        if let Err(error) = self.tasks.shutdown(SHUTDOWN_TIMEOUT.min(timeout)).await {
            tracing::error!(%error, "close");
            is_graceful = false;
            late = error.late;
        }
        self.store.clone().close().await;
        is_graceful &= self.tasks.first_panic().is_none();
        if is_graceful && *self.fatal.borrow() != Some(Fatal::Storage) {
            shutdown_marker::note_end(self.options.storage.clone()).await;
        }
        late
    }
}
