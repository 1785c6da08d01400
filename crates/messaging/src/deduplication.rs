//! Has the largest holders of idempotency keys, producers and ended transactions shrink when memory is full (PROTOCOL P8).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};

use crate::coordinators::Coordinators;
use pilgrimage_account::{Exhausted, Meter, Part};
use pilgrimage_core::producer::memory::Kind;
use pilgrimage_core::producer::shares::largest_share;
use pilgrimage_core::types::Partition;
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
/// A table that has not changed since it was told to shrink may hold only what it must keep. It is told again after this time.
const RETRY_BACKOFF: Duration = Duration::from_secs(5);

/// Who has a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Log(LogId),
    Coordinator(Partition),
}

/// A table, its bytes, and how many it may keep.
type Eviction = (Owner, usize, usize);

/// The tables that must shrink for all to fit into `bytes`. Topics have equal shares, and so have the logs of a topic.
fn plan(
    logs: &[(LogId, usize)],
    coordinators: &[(Partition, usize)],
    bytes: usize,
) -> Vec<Eviction> {
    fn sizes<T>(tables: &[(T, usize)]) -> impl Iterator<Item = usize> {
        tables.iter().map(|(_, bytes)| *bytes)
    }
    // Young transactions cannot move to disk, so the logs make do with what those leave.
    let for_transactions = bytes.saturating_sub(sizes(logs).sum()).max(bytes / 2);
    let for_logs = bytes
        .saturating_sub(sizes(coordinators).sum())
        .max(bytes / 4);
    let mut evictions = Vec::new();
    if let Some(share) = largest_share(sizes(coordinators), for_transactions) {
        evictions.extend(
            coordinators
                .iter()
                .map(|&(it, held)| (Owner::Coordinator(it), held, share)),
        );
    }
    let topics = logs.chunk_by(|((one, _), _), ((other, _), _)| one == other);
    let for_topic = largest_share(topics.clone().map(|it| sizes(it).sum()), for_logs);
    let spared = SPARED_BYTES.min(for_logs / 2 / logs.len().max(1));
    for topic in topics {
        if let Some(share) = for_topic.and_then(|it| largest_share(sizes(topic), it)) {
            evictions.extend(
                topic
                    .iter()
                    .map(|&(it, held)| (Owner::Log(it), held, share.max(spared))),
            );
        }
    }
    evictions.retain(|(_, held, share)| share < held);
    evictions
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
        let (mut told, mut told_since) = (BTreeMap::new(), Instant::now());
        loop {
            let transactions = objects.ended_transactions();
            let ended = transactions.iter().map(|(_, bytes)| bytes).sum();
            gauge.exchange(std::mem::replace(&mut charged, ended), ended);

            let lent = objects
                .usage()
                .and_then(|it| self.node.memory().deduplication(it.used));
            let size = gauge.size().min(lent.unwrap_or(usize::MAX));
            self.memory.set_available(size);
            if RETRY_BACKOFF < told_since.elapsed() {
                (told, told_since) = (BTreeMap::new(), Instant::now());
            }
            if size < gauge.used() {
                let logs = Vec::from_iter(self.memory.logs());
                let mut evictions = plan(&logs, &transactions, size - size / FREED_PARTS);
                evictions.retain(|(owner, held, _)| told.insert(*owner, *held) != Some(*held));
                let evict = |(owner, _, share): Eviction| async move {
                    // It still runs when its turn comes.
                    let _ = timeout(EVICTION_TIMEOUT, self.evict(owner, share)).await;
                };
                stream::iter(evictions)
                    .for_each_concurrent(CONCURRENT_EVICTIONS, evict)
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

    async fn evict(&self, owner: Owner, bytes: usize) {
        let partition = match owner {
            Owner::Log(log) => return self.node.shrink_producers(log, bytes).await,
            Owner::Coordinator(partition) => partition,
        };
        let (objects, memory) = (self.coordinators.objects.clone(), self.memory.clone());
        if let Some((_, coordinator)) = self.coordinators.hosted().get(&partition) {
            let evicted = coordinator.begin(move |desk| {
                if let Some(through) = desk.evict_transactions(bytes) {
                    memory.note_forgotten(Kind::Transactions, through);
                }
                objects.count_desk(partition, desk);
            });
            // A coordinator that has moved is missing from the next count.
            let _ = evicted.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::TopicId;

    #[test]
    fn a_wide_topic_gives_way_before_the_larger_log_of_a_smaller_topic() {
        let log = |topic, partition| (TopicId(uuid::Uuid::from_u128(topic)), Partition(partition));
        let wide = (0..10).map(|it| (log(1, it), 100));
        let logs = Vec::from_iter(wide.clone().chain([(log(2, 0), 300)]));
        let expected = wide.map(|(it, held)| (Owner::Log(it), held, 60));
        assert_eq!(
            plan(&logs, &[(Partition(0), 100)], 1_000),
            Vec::from_iter(expected)
        );
    }
}
