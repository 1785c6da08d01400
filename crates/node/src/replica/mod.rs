//! This node's replicas: opened as the metadata says, replicated from their leaders, repaired,
//! scrubbed, compacted and cut by retention.

mod assignments;
mod compaction;
mod fetch_messages;
mod log_dirs;
mod log_ends;
mod nonempty_marker;
mod pipelines;
mod proposals;
mod reconcile;
mod repair;
mod repair_source;
mod replication_stream;
mod retention;
mod scrub;
mod seeding;
#[doc(hidden)]
pub mod testing;
mod trims;

pub use compaction::CompactReplica;
pub use compaction::FirstNeeded;
pub use compaction::GetHorizon;
pub(crate) use log_dirs::{log_options, segment_ms};
pub use log_ends::AskExtent;
pub use log_ends::FollowerEnds;
pub use repair::open_range;
pub use repair::{DamageState, DamagedRange};
pub use repair_source::Lacking;
pub use replication_stream::REPLICATE;
pub use retention::{Floor, Needed};
pub use scrub::Compare;
pub use scrub::CompareRecords;

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc, watch};

use self::log_dirs::{Host, Hosting};
use self::nonempty_marker::Witness;
use self::reconcile::{Reconciler, Shows};
use self::repair::{Damaged, Discovery};
use self::replication_stream::{Following, Live};
use self::retention::Known;
use crate::node::{Node, OpenError, blocking, topics_dir};
use crate::partition::{self, Executor, Forbidden, GroupCommit, Proposal};
use pilgrimage_account::{Account, Budget, Exhausted, Part};
use pilgrimage_core::types::{Partition, Timestamp, TopicId};
use pilgrimage_metadata::View;
use pilgrimage_storage::{Journal, KnownKeys, Replayed, StdDisk};

/// Logs that write at once; beyond that, more threads only take turns on the same disk.
const WRITERS: usize = 32;
/// How long the reconciler may take to finish a change when the node closes.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(10);

/// The replicas on this node.
pub struct Replicas {
    node: Arc<Node>,
    keys: Arc<KnownKeys>,
    forbidden: Option<Arc<Forbidden>>,
    /// The large producer snapshots that are being sent to followers.
    snapshots: Budget,
    group_commit: GroupCommit,
    /// Reports of unreadable records, for the repair task.
    discoveries: mpsc::Sender<Discovery>,
    /// What the repair task knows of such records.
    damaged: watch::Receiver<Damaged>,
    /// Memory budget for batches that were fetched from leaders and are not written yet, in KiB.
    copying: Arc<Semaphore>,
    /// Whether producers wait for followers of partitions that are led here.
    live: Live,
    retention_floor: watch::Sender<Known>,
    first_needed: OnceLock<FirstNeeded>,
    /// The one permit for compaction and recompression.
    compressors: Arc<Semaphore>,
}

/// The start of the replicas, whose steps alternate with the node's registration.
pub struct Startup {
    replicas: Arc<Replicas>,
    host: Arc<Host>,
    reconciler: Reconciler,
    following: watch::Receiver<Following>,
    proposed: mpsc::Receiver<Proposal>,
    discovered: mpsc::Receiver<Discovery>,
    damaged: watch::Sender<Damaged>,
}

/// Replays the journal that an earlier process has left in `storage`, which must be locked.
pub async fn open_journal(storage: &Path) -> Result<(Journal, Replayed), OpenError> {
    let path = storage.to_owned();
    blocking(move || {
        Journal::open(Arc::new(StdDisk), &topics_dir(&path)).map_err(|error| {
            let reason = partition::chain(&error);
            OpenError::Unusable { path, reason }
        })
    })
    .await
}

impl Replicas {
    /// Opens no log yet: see [`Startup`].
    pub fn new(
        node: &Arc<Node>,
        settled: watch::Sender<Arc<View>>,
        journal: (Journal, Replayed),
    ) -> (Arc<Self>, Startup) {
        let (proposals, proposed) = mpsc::channel(1024);
        let (discoveries, discovered) = mpsc::channel(repair::DISCOVERIES);
        let damaged = watch::Sender::default();
        let replicas = Arc::new(Self {
            node: node.clone(),
            keys: Arc::new(KnownKeys::with_key_source(node.keyring().clone())),
            forbidden: Forbidden::within(node.memory()),
            snapshots: Budget::new(
                pilgrimage_core::tuning::chosen("producer_snapshots", node.memory().replication()),
                Exhausted::Responses,
            ),
            group_commit: GroupCommit::start(journal, node.stats().clone(), node.files().clone()),
            discoveries: discoveries.clone(),
            damaged: damaged.subscribe(),
            copying: Arc::new(Semaphore::new(node.memory().replication() / 1024)),
            live: Live::default(),
            retention_floor: watch::Sender::default(),
            first_needed: OnceLock::new(),
            compressors: Arc::new(Semaphore::new(1)),
        });
        let storage = &node.options().storage;
        let host = Arc::new(Host {
            root: topics_dir(storage),
            disk: Arc::new(StdDisk),
            files: node.files().clone(),
            keys: replicas.keys.clone(),
            forbidden: replicas.forbidden.clone(),
            key_source: Some(node.keyring().clone()),
            cold_store: node.cold_store().cloned(),
            group_commit: Some(replicas.group_commit.clone()),
            executor: Executor::default(),
            hosting: Hosting {
                tasks: node.tasks().clone(),
                clock: node.clock().clone(),
                stats: node.stats().clone(),
                writers: Arc::new(Semaphore::new(WRITERS)),
                compressors: replicas.compressors.clone(),
                proposals,
                discoveries,
            },
        });
        let shows = Shows {
            topics: node.topic_table().clone(),
            settled,
            following: watch::Sender::default(),
        };
        let following = shows.following.subscribe();
        let witness = Witness::open(storage, node.id(), node.tasks());
        let (store, hello) = (node.store().clone(), node.hello());
        let startup = Startup {
            replicas: replicas.clone(),
            reconciler: Reconciler::new(host.clone(), store, node.id(), hello, shows, witness),
            host,
            following,
            proposed,
            discovered,
            damaged,
        };
        (replicas, startup)
    }

    /// Adds what the replicas share to the node's account.
    pub fn add_parts(&self, account: &Account) {
        let part = |name| Part::memory(name, Exhausted::Requests);
        account.add(part("recent_keys"), self.keys.clone());
        account.add(part("producer_snapshots"), Arc::new(self.snapshots.clone()));
        if let Some(forbidden) = &self.forbidden {
            account.add(part("overtaken_keys"), forbidden.clone());
        }
    }

    /// The idempotency keys in the logs here.
    pub fn keys(&self) -> &KnownKeys {
        &self.keys
    }

    /// Takes the offsets from which queues still need records; retention and compaction stop there.
    pub fn retention_floor(&self) -> &watch::Sender<Known> {
        &self.retention_floor
    }

    /// Flushes and closes every log, after the node's tasks were told to stop. Returns whether
    /// everything is on disk.
    pub async fn close(&self) -> bool {
        // The reconciler ends first, or it could open a log after the table was emptied.
        let mut settled = self.node.settled();
        let reconciler_ended = async { while settled.changed().await.is_ok() {} };
        let mut is_flushed = tokio::time::timeout(RECONCILE_TIMEOUT, reconciler_ended)
            .await
            .is_ok();
        if !is_flushed {
            tracing::error!("a topic change did not finish in time");
        }
        let topics = self.node.topic_table().swap(Arc::default());
        let mut closing = tokio::task::JoinSet::new();
        for partition in topics.values().flat_map(|topic| topic.hosted()) {
            let partition = partition.clone();
            closing.spawn(async move {
                let closed = partition.close().await;
                closed.inspect_err(|error| {
                    tracing::error!(error = partition::chain(error), "close");
                })
            });
        }
        while let Some(closed) = closing.join_next().await {
            is_flushed &= matches!(closed, Ok(Ok(())));
        }
        is_flushed &= self.group_commit.close().await;
        topics.values().for_each(|topic| topic.wake());
        is_flushed
    }
}

impl Startup {
    /// Recovers the logs on disk. Returns the replicas that may have lost acknowledged records.
    pub(crate) async fn open_logs(&mut self) -> Vec<(TopicId, Partition)> {
        self.reconciler.reconcile(&self.replicas.node.view()).await;
        std::mem::take(&mut self.reconciler.lossy)
    }

    /// The latest append time of the logs on disk.
    pub(crate) fn last_append_time(&self) -> Option<Timestamp> {
        let topics = self.replicas.node.topics();
        let replicas = topics.values().flat_map(|topic| topic.hosted());
        let times = replicas.filter_map(|replica| replica.reader().last_append_time());
        times.max()
    }

    /// Records that the cluster knows of the loss on these replicas.
    pub(crate) async fn loss_is_known(&self, lossy: Vec<(TopicId, Partition)>) {
        self.host.loss_is_known(lossy).await;
    }

    /// Gives every replica its role and starts the tasks of this layer.
    pub async fn start(mut self) {
        let (replicas, node) = (&self.replicas, &self.replicas.node);
        let view = node.view();
        self.reconciler.reconcile(&view).await;
        self.reconciler.sweep(&view).await;
        let tasks = node.tasks();
        tasks.spawn("topics", self.reconciler.run(tasks.stopping()));
        tasks.spawn(
            "replication",
            replication_stream::run(replicas.clone(), self.following),
        );
        tasks.spawn("in-sync", proposals::run(node.clone(), self.proposed));
        let proposals = self.host.hosting.proposals.clone();
        tasks.spawn(
            "repair",
            repair::run(replicas.clone(), self.discovered, proposals, self.damaged),
        );
        tasks.spawn("scrub", scrub::run(replicas.clone()));
        tasks.spawn("compaction", compaction::run(replicas.clone()));
        tasks.spawn("maintenance", retention::run(replicas.clone()));
    }
}
