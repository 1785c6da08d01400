//! Evicts the oldest idempotency keys, producers and keys of transactions when they outgrow their memory (PROTOCOL P8).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use futures_util::{StreamExt, stream};
use tokio::time::{sleep, timeout};

use crate::coordinators::Coordinators;
use pilgrimage_account::{Exhausted, Meter, Part};
use pilgrimage_core::producer::memory::{Eviction, Extent, Kind};
use pilgrimage_core::types::{Partition, Timestamp};
use pilgrimage_node::node::{Node, windows};
use pilgrimage_storage::deduplication::{DeduplicationMemory, LogId};

const PART: Part = Part::memory("deduplication", Exhausted::Requests);
/// The time between two checks while at least half of the memory is in use.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// How long the others wait for a log or a coordinator that is busy.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(1);
const CONCURRENT_EVICTIONS: usize = 8;
/// An eviction frees one of so many parts of the memory, so that it is rare.
const FREED_PARTS: usize = 32;
/// What each log keeps if possible: some dozens of keys, with which an interrupted redrive is resumed however late.
const SPARED_BYTES: usize = 5 * 1024;
/// How far the clock of another leader may be ahead.
const CLOCK_TOLERANCE_MS: i64 = 60_000;

/// Who has a table.
#[derive(Clone, Copy)]
enum Owner {
    Log(LogId),
    Coordinator(Partition),
}

type Tables = Vec<(Owner, Extent)>;

fn bytes_of(tables: &Tables) -> usize {
    tables.iter().map(|(_, it)| it.bytes).sum()
}

pub(crate) struct Evictor {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    memory: Arc<DeduplicationMemory>,
}

impl Evictor {
    /// Runs for as long as the node does, if that has a memory limit.
    pub(crate) fn start(node: &Arc<Node>, coordinators: &Arc<Coordinators>) {
        let Some(memory) = node.deduplication().cloned() else {
            return;
        };
        coordinators
            .account
            .add(PART, Arc::new(memory.gauge().clone()));
        let (stop, coordinators) = (node.tasks().stopping(), coordinators.clone());
        let evictor = Self {
            node: node.clone(),
            coordinators,
            memory,
        };
        node.tasks().spawn("deduplication", async move {
            let storing = windows::keep_stored(&evictor.node, &evictor.memory);
            join(stop.run_until_cancelled(evictor.run()), storing).await;
        });
    }

    async fn run(&self) {
        let (gauge, objects, mut charged) = (self.memory.gauge(), &self.coordinators.objects, 0);
        loop {
            self.memory.set_time(self.node.now());
            let ended = objects.ended_transactions().into_iter();
            let transactions: Tables = ended.map(|(at, it)| (Owner::Coordinator(at), it)).collect();
            gauge.exchange(charged, bytes_of(&transactions));
            charged = bytes_of(&transactions);

            let lent = objects
                .usage()
                .and_then(|it| self.node.memory().deduplication(it.used));
            let size = gauge.size().min(lent.unwrap_or(usize::MAX));
            if size < gauge.used() {
                self.shrink_to(size - size / FREED_PARTS, transactions)
                    .await;
            }
            sleep(if size / 2 <= gauge.used() {
                BUSY_INTERVAL
            } else {
                IDLE_INTERVAL
            })
            .await;
        }
    }

    /// Takes from the kind that has the most, so that a flood of keys makes no idle producer unknown.
    async fn shrink_to(&self, bytes: usize, transactions: Tables) {
        let logs = self.memory.logs();
        let [keys, producers] = [0, 1]
            .map(|at| Tables::from_iter(logs.iter().map(|(log, it)| (Owner::Log(*log), it[at]))));
        let mut kinds = [
            (Kind::Keys, keys),
            (Kind::Producers, producers),
            (Kind::Transactions, transactions),
        ];
        let used: usize = kinds.iter().map(|(_, tables)| bytes_of(tables)).sum();
        let spared = SPARED_BYTES.min(bytes / 2 / logs.len().max(1));
        for (_, table) in &mut kinds[0].1 {
            table.bytes = table.bytes.saturating_sub(spared);
        }
        kinds.sort_by_key(|(_, tables)| bytes_of(tables));
        let [.., (kind, tables)] = kinds;
        let excess = used.saturating_sub(bytes).min(bytes_of(&tables) / 4);
        let (owners, extents): (Vec<_>, Vec<_>) = tables.into_iter().unzip();
        let latest = Timestamp(self.node.now().0 + CLOCK_TOLERANCE_MS);
        let evictions = owners
            .into_iter()
            .zip(Eviction::plan(&extents, excess, latest));
        let evict = |(owner, eviction): (Owner, Eviction)| async move {
            if eviction.bytes != 0 {
                // It still runs when its turn comes.
                let _ = timeout(EVICTION_TIMEOUT, self.evict(owner, kind, eviction)).await;
            }
        };
        stream::iter(evictions)
            .for_each_concurrent(CONCURRENT_EVICTIONS, evict)
            .await;
    }

    async fn evict(&self, owner: Owner, kind: Kind, eviction: Eviction) {
        let partition = match owner {
            Owner::Log(log) => return self.node.evict(log, kind, eviction).await,
            Owner::Coordinator(partition) => partition,
        };
        let (objects, memory) = (self.coordinators.objects.clone(), self.memory.clone());
        if let Some((_, coordinator)) = self.coordinators.hosted().get(&partition) {
            let evicted = coordinator.begin(move |desk| {
                if let Some(through) = desk.evict_transactions(eviction) {
                    memory.note_forgotten(kind, through);
                }
                objects.count_desk(partition, desk);
            });
            // A coordinator that has moved is missing from the next count.
            let _ = evicted.await;
        }
    }
}
