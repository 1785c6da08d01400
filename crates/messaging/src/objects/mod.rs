//! The part of a node's account for what users create: topics, partitions, queues, groups, subscriptions, schedules,
//! schemas and users.
//!
//! Its use is counted from the metadata and the coordinators, so it is right after a start, a failover or a deletion,
//! and none of these is ever refused. A request is charged an estimate before it runs, which the next count replaces.
//! Creators are kept only in memory. Without a memory limit, nothing is counted.

mod entries;
mod groups;
mod metadata;
mod outcomes;
#[cfg(test)]
mod tests;

pub use entries::EntryCost;
pub use groups::Growth;
pub(crate) use metadata::{Reserve, Reserved};
pub(crate) use pilgrimage_account::objects::Creator;
pub use pilgrimage_account::objects::Purpose;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::join;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::entries::EntryCosts;
use crate::budget::{Exhausted, Holder, Part, PartUsage};
use pilgrimage_account::objects::{Lack, Ledger, Source, Tally};
use pilgrimage_account::{Account, Gauge, Meter};
use pilgrimage_core::tuning;
use pilgrimage_core::types::memory::cost;
use pilgrimage_core::types::{Incarnation, NodeId, Partition};
use pilgrimage_node::coordinator::Coordinator;
use pilgrimage_node::node::{Node, TopicError, name_of};
use pilgrimage_node::partition::PartitionHandle;

/// Coordinators by their partition of `__groups`.
pub(crate) type Hosted = BTreeMap<Partition, (PartitionHandle, Coordinator)>;

const PART: Part = Part::memory("objects", Exhausted::Requests);
const OUTCOMES: Part = Part::memory("outcomes", Exhausted::Requests);
const IDLE_IDS: Part = Part::memory("transactional_ids", Exhausted::Requests);
/// The shortest time between two counts in the background.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// After a count, the node waits at least so many times as long as it took.
const REST_FACTOR: u32 = 20;

/// The user on whose behalf this runs.
pub(crate) fn creator() -> Creator {
    Holder::current().user_name().cloned()
}

/// A node has no room for an object.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct NoRoom {
    node: String,
    /// What was asked for, such as `topic orders`.
    object: String,
    bytes: usize,
    lack: Lack,
}

impl NoRoom {
    /// Whether the same request may succeed shortly.
    pub(crate) fn is_temporary(&self) -> bool {
        self.lack == Lack::Pressure
    }

    /// The cause and the remedy, as a sentence about the setting.
    pub(crate) fn explain(&self) -> String {
        format!("memory_limit {}", self.why())
    }

    /// That sentence without the name of the setting.
    pub(crate) fn why(&self) -> String {
        let Self { node, object, .. } = self;
        let mib = |bytes: usize| format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20));
        let cause = match self.lack {
            Lack::Pressure => return nearly_reached(node),
            Lack::Full { used, size } => {
                format!("{} of the {} for objects are in use", mib(used), mib(size))
            }
            Lack::Share { held, size } => format!(
                "your objects take {} of {}, and some room is kept for other users",
                mib(held),
                mib(size)
            ),
        };
        format!(
            "of node {node} leaves no room for {object}, which needs {} KiB: {cause}; delete topics, queues, groups, \
             subscriptions, schedules or schemas, or raise the limit",
            self.bytes.div_ceil(1024)
        )
    }
}

/// Why a node takes no new work under high pressure.
pub(crate) fn nearly_reached(node: &str) -> String {
    format!("of node {node} is nearly reached, so it takes no new work; try again shortly")
}

impl From<NoRoom> for TopicError {
    fn from(no_room: NoRoom) -> Self {
        match no_room.is_temporary() {
            true => Self::MemoryPressure(no_room.why()),
            false => Self::LimitReached(no_room.explain()),
        }
    }
}

/// All that is known of the objects, under one lock, so that concurrent requests cannot share the last room.
struct Books {
    ledger: Ledger,
    metadata: metadata::Claims,
    coordinators: BTreeMap<Partition, groups::Counted>,
}

struct SharedBooks(Mutex<Books>);

impl SharedBooks {
    fn lock(&self) -> MutexGuard<'_, Books> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Meter for SharedBooks {
    fn size(&self) -> usize {
        self.lock().ledger.size
    }

    fn used(&self) -> usize {
        self.lock().ledger.used()
    }

    fn users(&self) -> Vec<(Arc<str>, usize)> {
        self.lock().ledger.users().into_iter().collect()
    }
}

/// Counts the objects of a node, and refuses those that do not fit.
pub(crate) struct Objects {
    node: Arc<Node>,
    hosted: Arc<ArcSwap<Hosted>>,
    /// None without a memory limit.
    books: Option<Arc<SharedBooks>>,
    idle_ids: Gauge,
    outcomes: Gauge,
    costs: ArcSwap<EntryCosts>,
    /// Whether groups or queues may have changed since their last count.
    is_stale: AtomicBool,
    /// Counts take turns, and all who wait for one share it.
    counting: Semaphore,
    counts_begun: AtomicU64,
    /// The processes of other nodes that have reported no memory limit. They refuse nothing, so no request waits for them.
    unlimited: ArcSwap<BTreeMap<NodeId, Incarnation>>,
}

impl Objects {
    pub(crate) fn new(
        node: &Arc<Node>,
        hosted: &Arc<ArcSwap<Hosted>>,
        account: &Account,
    ) -> Arc<Self> {
        let books = node.memory().objects().map(|size| Books {
            ledger: Ledger::new(tuning::chosen(PART.name, size)),
            metadata: metadata::Claims::default(),
            coordinators: BTreeMap::new(),
        });
        let books = books.map(|it| Arc::new(SharedBooks(it.into())));
        let idle_ids = Gauge::new(node.memory().idle_id_bytes().unwrap_or(0));
        let outcomes = Gauge::new(node.memory().outcomes().unwrap_or(0));
        if let Some(books) = &books {
            account.add(PART, books.clone());
            account.add(IDLE_IDS, Arc::new(idle_ids.clone()));
            account.add(OUTCOMES, Arc::new(outcomes.clone()));
        }
        let objects = Arc::new(Self {
            node: node.clone(),
            hosted: hosted.clone(),
            books,
            idle_ids,
            outcomes,
            costs: ArcSwap::default(),
            is_stale: AtomicBool::new(true),
            counting: Semaphore::new(1),
            counts_begun: AtomicU64::new(0),
            unlimited: ArcSwap::default(),
        });
        objects.count_metadata();
        node.check_catalog_with(metadata::catalog_check(Arc::downgrade(&objects)));
        objects
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.books.is_some()
    }

    fn books(&self) -> Option<MutexGuard<'_, Books>> {
        Some(self.books.as_ref()?.lock())
    }

    fn no_room(&self, object: String, bytes: usize, lack: Lack) -> NoRoom {
        NoRoom {
            node: name_of(&self.node.view(), self.node.id()),
            object,
            bytes,
            lack,
        }
    }

    /// Notes that a coordinator has been asked something.
    pub(crate) fn touch(&self) {
        self.is_stale.store(true, Ordering::Relaxed);
    }

    /// Counts everything again.
    pub(crate) async fn count(self: &Arc<Self>) {
        if !self.is_limited() {
            return;
        }
        let begun = self.counts_begun.load(Ordering::Relaxed);
        let _turn = self.counting.acquire().await;
        if self.counts_begun.load(Ordering::Relaxed) == begun {
            self.counts_begun.fetch_add(1, Ordering::Relaxed);
            self.count_coordinators().await;
        }
        self.count_metadata();
    }

    fn count_segments(&self) {
        let (topics, mut tally) = (self.node.topics(), Tally::default());
        for replica in topics.values().flat_map(|topic| topic.hosted()) {
            let sealed = replica.reader().stats().segments.saturating_sub(1);
            tally.add(None, sealed as usize * cost::SEGMENT);
        }
        if let Some(mut books) = self.books() {
            books.ledger.replace(Source::Segments, tally);
        }
    }

    /// Keeps the counts current for as long as the node runs.
    pub(crate) async fn keep_counted(self: Arc<Self>) {
        let (stop, mut seen) = (self.node.tasks().stopping(), self.node.view());
        let counting = async {
            while self.is_limited() {
                let (started, view) = (Instant::now(), self.node.view());
                // New partitions and new leaders change what the coordinators hold.
                let has_changed = !view.same_topics(&seen) || !view.same_partitions(&seen);
                seen = view;
                match self.is_stale.swap(false, Ordering::Relaxed) || has_changed {
                    true => self.count().await,
                    false => self.count_metadata(),
                }
                self.count_segments();
                let rest = REST_FACTOR * started.elapsed();
                tokio::time::sleep(rest.clamp(COUNT_INTERVAL, 10 * COUNT_INTERVAL)).await;
            }
        };
        (stop.run_until_cancelled(join(counting, self.watch_arrivals()))).await;
    }

    /// The use as of the last count; none without a memory limit.
    pub(crate) fn usage(&self) -> Option<PartUsage> {
        let ledger = &self.books()?.ledger;
        Some(PartUsage {
            part: PART,
            size: ledger.size,
            used: ledger.used(),
            users: ledger.users().into_iter().collect(),
        })
    }
}
