//! Lines up the consumers that wait for messages on this node, and passes the coordinators' wake-ups on to them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep};

use super::combining::Rounds;
use super::log_ends::LogEnds;
use crate::GroupError;
use crate::coordinators::Coordinators;
use pilgrimage_core::record::partition_for_key;
use pilgrimage_core::types::{GroupName, Partition};
use pilgrimage_node::node::{Node, Topic};

/// How often a consumer asks while it cannot rely on being woken.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A relay ends if no consumer has begun to sleep for this long, which is longer than any sleeps.
const RELAY_TIMEOUT: Duration = Duration::from_secs(10);

/// What the acquires of one queue share.
pub(super) struct Line {
    /// Only its holder watches for messages, so a new one wakes one consumer. It passes the turn on as soon as it has
    /// a reservation, and the next one sees what is left.
    pub(super) turn: Semaphore,
    pub(super) woken: watch::Sender<()>,
    /// The ends that were read last.
    pub(super) ends: ArcSwapOption<LogEnds>,
    pub(super) rounds: Rounds,
    /// The messages that its sleeping acquires ask for.
    wanted: AtomicUsize,
}

/// Counts an acquire as idle until it is dropped.
pub(super) struct Sleeper<'a>(&'a Line, usize);

impl Line {
    pub(super) fn sleep(&self, messages: usize) -> Sleeper<'_> {
        self.wanted.fetch_add(messages, Ordering::Relaxed);
        Sleeper(self, messages)
    }

    pub(super) fn wanted(&self) -> usize {
        self.wanted.load(Ordering::Relaxed)
    }
}

impl Drop for Sleeper<'_> {
    fn drop(&mut self) {
        self.0.wanted.fetch_sub(self.1, Ordering::Relaxed);
    }
}

#[derive(Default)]
struct Table {
    lines: BTreeMap<GroupName, Weak<Line>>,
    /// The coordinators that have a relay, and when it was last needed.
    relays: BTreeMap<Partition, Instant>,
}

#[derive(Clone)]
pub(super) struct Waiters {
    node: Arc<Node>,
    coordinators: Arc<Coordinators>,
    table: Arc<Mutex<Table>>,
}

impl Waiters {
    pub(super) fn new(node: &Arc<Node>, coordinators: &Arc<Coordinators>) -> Self {
        Self {
            node: node.clone(),
            coordinators: coordinators.clone(),
            table: Arc::default(),
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn line(&self, queue: &GroupName) -> Arc<Line> {
        let mut table = self.table();
        if let Some(known) = table.lines.get(queue).and_then(Weak::upgrade) {
            return known;
        }
        table.lines.retain(|_, known| known.strong_count() != 0);
        let line = Arc::new(Line {
            turn: Semaphore::new(1),
            woken: watch::Sender::new(()),
            ends: ArcSwapOption::empty(),
            rounds: Rounds::new(),
            wanted: AtomicUsize::new(0),
        });
        table.lines.insert(queue.clone(), Arc::downgrade(&line));
        line
    }

    /// Makes sure that the queue's wake-ups reach its line. A new relay first wakes all its lines, so none is missed.
    pub(super) async fn listen(&self, queue: &GroupName) -> Result<(), GroupError> {
        let (topic, partition) = self.coordinators.coordinator_of(queue).await?;
        let running = self.table().relays.insert(partition, Instant::now());
        if running.is_none() {
            let (tasks, relay) = (self.node.tasks(), self.clone().relay(topic, partition));
            let stop = tasks.stopping();
            tasks.spawn("queue-wakeups", async move {
                stop.run_until_cancelled(relay).await;
            });
        }
        Ok(())
    }

    async fn relay(self, topic: Arc<Topic>, partition: Partition) {
        let mut after = None;
        while !self.end_idle_relay(partition) {
            // The topic has the handles of the local replicas, which may have been replaced.
            let current = self.node.topic_by_id(topic.entry.id);
            let topic = current.as_ref().unwrap_or(&topic);
            let woken = self.coordinators.wakeups(topic, partition, after).await;
            after = woken.as_ref().map(|it| it.end);
            match woken.and_then(|it| it.queues) {
                Some(queues) => self.wake_each(&queues),
                None => self.wake_all(topic, partition),
            }
            if after.is_none() {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Forgets the relay if it is no longer needed, and returns whether it has.
    fn end_idle_relay(&self, partition: Partition) -> bool {
        let mut table = self.table();
        let needed_at = table.relays.get(&partition);
        let is_idle = needed_at.is_none_or(|at| RELAY_TIMEOUT <= at.elapsed());
        if is_idle {
            table.relays.remove(&partition);
        }
        is_idle
    }

    fn wake_each(&self, queues: &[GroupName]) {
        let table = self.table();
        let lines = queues.iter().filter_map(|it| table.lines.get(it));
        lines.for_each(wake);
    }

    fn wake_all(&self, topic: &Topic, partition: Partition) {
        let (table, partitions) = (self.table(), topic.entry.settings.partitions);
        for (queue, line) in &table.lines {
            if partition_for_key(queue.as_str().as_bytes(), partitions) == partition.0 {
                wake(line);
            }
        }
    }
}

fn wake(line: &Weak<Line>) {
    if let Some(line) = line.upgrade() {
        line.woken.send_replace(());
    }
}
