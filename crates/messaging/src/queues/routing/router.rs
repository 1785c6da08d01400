//! The task that reads partitions for all subscribers of a node, and its handle.

mod slicing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::MissedTickBehavior;

use self::slicing::Turn;
use super::read::read;
use super::slice::Compared;
use super::table::{Chunk, Id, Table};
use super::turns::Turns;
use super::{Excluded, Route, Subscriber};
use crate::budget::Share;
use crate::queues::Queues;
use pilgrimage_core::record::{RedrivenCopy, StoredRecord};
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::tuning::{self, RarePath};
use pilgrimage_core::types::{GroupName, LeaderEpoch, Partition, TopicId};
use pilgrimage_engine::queue::{Demand, Position, Restart, Stretch};
use pilgrimage_metadata::{Catalog, View};
use pilgrimage_node::node::rpc::PartitionKey;

const WAITING_REQUESTS: usize = 1_024;
/// Under a memory limit, the most subscribers with `latest_per_key` that have a scan reserved and not read yet.
const SCANNING_SUBSCRIBERS: usize = 16;
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// How often subscribers that have stopped are removed.
const PRUNE_INTERVAL: Duration = Duration::from_secs(10);
/// The least time between two flushes that a burst of records causes.
const BURST_FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// Asks for a subscriber's next stretches.
pub(super) struct Collect {
    pub(super) id: Id,
    pub(super) subscriber: Arc<Subscriber>,
    /// Changes when there are matches, or the subscriber's partitions have changed.
    pub(super) wake: watch::Sender<u64>,
    pub(super) demand: Demand,
    /// Whether stretches without a match are wanted too.
    pub(super) is_flush: bool,
}

#[derive(Default)]
pub(super) struct Collected {
    /// One for each partition that is routed.
    pub(super) stretches: Vec<Stretch>,
    /// The number of topics in which every new match will wake the subscriber.
    pub(super) watched_topics: usize,
}

enum Request {
    Collect(Collect, oneshot::Sender<Collected>),
    Excluded(Vec<GroupName>, oneshot::Sender<Excluded>),
}

/// A handle of the task, which ends when the last one is dropped.
#[derive(Clone)]
pub struct Router {
    requests: mpsc::Sender<Request>,
    next_id: Arc<AtomicU64>,
    scan_turns: Option<Arc<Semaphore>>,
}

impl Router {
    pub fn spawn(queues: Arc<Queues>, tasks: &Tasks) -> Self {
        let (requests, receiver) = mpsc::channel(WAITING_REQUESTS);
        let is_limited = queues.reader.budget.is_counted();
        let task = Task {
            queues,
            members: BTreeMap::new(),
            latest: BTreeMap::new(),
            topics: BTreeMap::new(),
            sources: BTreeMap::new(),
            next_serial: 0,
            subscriptions: None,
            turns: Turns::default(),
            work: FuturesUnordered::new(),
            unflushed_bytes: 0,
        };
        tasks.spawn("router", task.run(receiver));
        Self {
            requests,
            next_id: Arc::default(),
            scan_turns: is_limited.then(|| Arc::new(Semaphore::new(SCANNING_SUBSCRIBERS))),
        }
    }

    /// A route for the feed of this subscriber.
    pub fn subscribe(&self, subscriber: Subscriber) -> Route {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        Route::new(self.clone(), id, subscriber)
    }

    /// What the filters of these queues exclude.
    pub async fn excluded(&self, queues: Vec<GroupName>) -> Excluded {
        self.request(|reply| Request::Excluded(queues, reply)).await
    }

    pub(super) async fn collect(&self, collect: Collect) -> Collected {
        self.request(|reply| Request::Collect(collect, reply)).await
    }

    pub(super) async fn scan_turn(&self) -> Option<OwnedSemaphorePermit> {
        self.scan_turns.clone()?.acquire_owned().await.ok()
    }

    /// The response is empty if the task has ended.
    async fn request<T: Default>(&self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> T {
        let (reply, response) = oneshot::channel();
        let _ = self.requests.send(request(reply)).await;
        response.await.unwrap_or_default()
    }
}

struct Member {
    subscriber: Arc<Subscriber>,
    wake: watch::Sender<u64>,
    partitions: BTreeSet<PartitionKey>,
    /// Whether its next request gets the stretches without a match too.
    must_flush: bool,
}

impl Member {
    fn wake(&self) {
        self.wake.send_modify(|it| *it = it.wrapping_add(1));
    }

    fn is_outdated(&self, catalog: &Catalog) -> bool {
        let stored = catalog.get(&self.subscriber.entry);
        !stored.is_some_and(|text| text.contains(self.subscriber.revision.as_str()))
    }
}

/// A partition that is being read.
struct Source {
    table: Table,
    /// Tells its reads from those of an earlier source of this partition.
    serial: u64,
    /// After another unclean election, the same offsets may hold other records.
    unclean_epoch: Option<LeaderEpoch>,
    may_have_grown: bool,
    is_reading_head: bool,
    is_sweeping: bool,
    /// Whether it has a share in [`Task::unflushed_bytes`].
    is_unflushed: bool,
}

impl Source {
    /// The queues do not read the excluded records, among which may be cancellations in the wrong partition.
    fn note_misplaced(&self, queues: &Queues, key: PartitionKey, chunk: Option<&Chunk>) {
        if let Some(chunk) = chunk.filter(|_| self.table.has_reminders()) {
            let records = chunk.records.iter().flatten();
            let written = records.filter(|it| it.offset.0 < chunk.offsets.end && !is_redriven(it));
            let at = (key.topic, key.partition);
            queues.reminder_topics.note_misplaced(at, written);
        }
    }
}

#[derive(Clone, Copy)]
struct Read {
    key: PartitionKey,
    serial: u64,
    from: u64,
    is_sweep: bool,
}

enum Event {
    /// A topic may have more records or partitions, or be gone. There is no receiver if its channel has closed.
    Changed(TopicId, Option<watch::Receiver<u64>>),
    Read(Read, Option<(Chunk, Share)>),
    /// The records for a slice have been read.
    TurnRead(Turn, Option<(Chunk, Share)>),
    /// That read is slow, and goes on in this future.
    TurnStalled(TopicId, BoxFuture<'static, Event>),
    Sliced(Turn, Option<(Vec<Compared>, Chunk, Share)>),
    /// The backoff after a turn that has failed is over.
    TurnDue(Turn),
}

struct Task {
    queues: Arc<Queues>,
    members: BTreeMap<Id, Member>,
    /// The newest member of each queue.
    latest: BTreeMap<GroupName, Id>,
    /// The topics that are watched, with their numbers of partitions.
    topics: BTreeMap<TopicId, usize>,
    sources: BTreeMap<PartitionKey, Source>,
    next_serial: u64,
    /// The revision of all subscriptions at which the members were last checked.
    subscriptions: Option<Arc<str>>,
    /// The subscribers that are apart. Some may have caught up since, in the turns of others.
    turns: Turns,
    work: FuturesUnordered<BoxFuture<'static, Event>>,
    /// What was read since the last flush for a burst.
    unflushed_bytes: u64,
}

fn unclean_epoch(view: &View, key: PartitionKey) -> Option<LeaderEpoch> {
    let record = view.partition(key.topic, key.partition)?;
    record.unclean_epochs.last().copied()
}

/// Such a copy is written beside its original, wherever that is.
fn is_redriven(stored: &StoredRecord) -> bool {
    let mut headers = stored.record.headers.iter();
    headers.any(|(name, _)| RedrivenCopy::is_header(name))
}

impl Task {
    async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        let mut prune = tokio::time::interval(PRUNE_INTERVAL);
        let mut flush = tokio::time::interval(BURST_FLUSH_INTERVAL);
        flush.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                request = requests.recv() => match request {
                    Some(Request::Collect(collect, reply)) => _ = reply.send(self.collect(collect)),
                    Some(Request::Excluded(queues, reply)) => _ = reply.send(self.excluded(queues)),
                    None => return,
                },
                Some(event) = self.work.next() => match event {
                    Event::Changed(topic, progress) => self.on_change(topic, progress),
                    Event::Read(read, found) => self.on_read(read, found),
                    Event::TurnRead(turn, found) => self.on_turn_read(turn, found),
                    Event::TurnStalled(topic, reading) => {
                        self.turns.stall(topic);
                        self.work.push(reading);
                    }
                    Event::Sliced(turn, found) => self.on_sliced(turn, found),
                    Event::TurnDue(turn) => self.await_turn(turn.key, turn.id),
                },
                _ = prune.tick() => self.prune(),
                _ = flush.tick(), if self.has_read_burst() => self.flush_burst(),
            }
            self.start_turns();
        }
    }

    /// Excluded records count as unfinished work until they are flushed, and must not bring their topic near its limit.
    fn has_read_burst(&self) -> bool {
        self.queues.node.space().held.load().limit / 16 < self.unflushed_bytes
    }

    fn flush_burst(&mut self) {
        self.unflushed_bytes = 0;
        for source in self.sources.values_mut().filter(|it| it.is_unflushed) {
            source.is_unflushed = false;
            for id in source.table.subscribers() {
                if let Some(member) = self.members.get_mut(&id) {
                    member.must_flush = true;
                    member.wake();
                }
            }
        }
    }

    fn collect(&mut self, request: Collect) -> Collected {
        let (id, view) = (request.id, self.queues.node.view());
        let member = self.members.entry(id).or_insert_with(|| {
            self.latest.insert(request.subscriber.queue.clone(), id);
            Member {
                subscriber: request.subscriber,
                wake: request.wake,
                partitions: BTreeSet::new(),
                must_flush: false,
            }
        });
        let is_flush = std::mem::take(&mut member.must_flush) || request.is_flush;
        for restart in &request.demand.restarts {
            self.join(id, restart, &view);
        }
        let partitions = self.members.get(&id).map(|it| it.partitions.clone());
        let (mut stretches, mut watched) = (Vec::new(), BTreeMap::<TopicId, usize>::new());
        for key in partitions.unwrap_or_default() {
            self.discard_if_truncated(key, &view);
            let Some(Source { table, .. }) = self.sources.get_mut(&key) else {
                continue;
            };
            let PartitionKey { topic, partition } = key;
            // A partition without a leader may be about to lose the records that were compared.
            let record = view.partition(topic, partition);
            let has_leader = record.is_some_and(|it| it.leader.is_some());
            // A replay is refused until the queue has finished the records of earlier filters, also the excluded ones.
            let is_due = has_leader
                && (is_flush || table.has_matches(id) || table.has_earlier_filters(id))
                && !request.demand.crowded.contains(&(topic, partition));
            let Some(stretch) = table.stretch(id, (topic, partition), is_due) else {
                continue;
            };
            if has_leader
                && !table.has_earlier_filters(id)
                && table
                    .head()
                    .is_some_and(|head| stretch.offsets.start <= head)
            {
                *watched.entry(topic).or_default() += 1;
            }
            stretches.push(stretch);
            self.start_reads(key);
        }
        watched.retain(|topic, partitions| self.topics.get(topic) == Some(&*partitions));
        Collected {
            stretches,
            watched_topics: watched.len(),
        }
    }

    fn excluded(&self, queues: Vec<GroupName>) -> Excluded {
        let each = queues.into_iter().filter_map(|queue| {
            let (id, mut excluded) = (*self.latest.get(&queue)?, Vec::new());
            for key in &self.members.get(&id)?.partitions {
                let ranges = self.sources.get(key)?.table.excluded(id);
                excluded.extend(ranges.map(|range| (*key, range)));
            }
            Some((queue, excluded))
        });
        each.collect()
    }

    fn join(&mut self, id: Id, restart: &Restart, view: &View) {
        let Position {
            topic, partition, ..
        } = restart.at;
        let key = PartitionKey { topic, partition };
        if !self.topics.contains_key(&topic) && self.watch(topic, None).is_none() {
            return;
        }
        self.discard_if_truncated(key, view);
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        self.next_serial += 1;
        let source = self.sources.entry(key).or_insert_with(|| Source {
            table: Table::new(topic, &self.queues.coordinators.parking),
            serial: self.next_serial,
            unclean_epoch: unclean_epoch(view, key),
            may_have_grown: true,
            is_reading_head: false,
            is_sweeping: false,
            is_unflushed: false,
        });
        member.partitions.insert(key);
        let table = &mut source.table;
        let earlier = member.subscriber.earlier.in_partition(key, view);
        let earlier = earlier.map(|(end, filter)| (end, filter.clone()));
        table.join(id, &member.subscriber, earlier.collect(), restart);
        if member.is_outdated(&view.catalog) {
            table.freeze(id);
        }
    }

    /// Waits for the topic's next change, and returns its number of partitions. None if it does not exist.
    fn watch(&mut self, id: TopicId, progress: Option<watch::Receiver<u64>>) -> Option<usize> {
        let topic = self.queues.node.topic_by_id(id)?;
        let mut progress = progress.unwrap_or_else(|| self.queues.reader.progress_of(&topic));
        self.work.push(Box::pin(async move {
            let changed = progress.changed().await;
            Event::Changed(id, changed.ok().map(|()| progress))
        }));
        self.topics.insert(id, topic.partitions.len());
        Some(topic.partitions.len())
    }

    fn on_change(&mut self, topic: TopicId, progress: Option<watch::Receiver<u64>>) {
        let key = |number| PartitionKey {
            topic,
            partition: Partition(number),
        };
        let sources = self.sources.range(key(0)..=key(u32::MAX));
        let keys = Vec::from_iter(sources.map(|(key, _)| *key));
        let before = self.topics.remove(&topic);
        if keys.is_empty() {
            return;
        }
        let partitions = self.watch(topic, progress);
        for key in keys {
            if partitions.is_none() {
                self.discard(key);
            } else if let Some(source) = self.sources.get_mut(&key) {
                source.may_have_grown = true;
                if partitions != before {
                    let subscribers = source.table.subscribers();
                    let members = subscribers.filter_map(|id| self.members.get(&id));
                    members.for_each(Member::wake);
                }
                self.start_reads(key);
            }
        }
    }

    fn start_reads(&mut self, key: PartitionKey) {
        let Some(source) = self.sources.get_mut(&key) else {
            return;
        };
        let table = &source.table;
        let head = table
            .head()
            .filter(|_| source.may_have_grown && !source.is_reading_head);
        let sweep = table.next_sweep().filter(|_| !source.is_sweeping);
        let (max_bytes, has_head) = (table.read_bytes(), table.head().is_some());
        source.may_have_grown &= head.is_none();
        source.is_reading_head |= head.is_some();
        source.is_sweeping |= sweep.is_some();
        tuning::report(RarePath::RouterSweep, || sweep.is_some());
        for (from, is_sweep) in [(head, false), (sweep, true)] {
            let Some(from) = from else { continue };
            let (queues, serial) = (self.queues.clone(), source.serial);
            self.work.push(Box::pin(async move {
                let mut found = read(&queues, key, from, max_bytes).await;
                // A new leader may not show yet what the head has passed.
                found.take_if(|(chunk, _)| is_sweep && has_head && chunk.offsets.is_empty());
                match found.as_ref().map(|(chunk, _)| chunk.is_last) {
                    None => tokio::time::sleep(RETRY_BACKOFF).await,
                    Some(false) => tokio::task::yield_now().await,
                    Some(true) => {}
                }
                let read = Read {
                    key,
                    serial,
                    from,
                    is_sweep,
                };
                Event::Read(read, found)
            }));
        }
    }

    fn on_read(&mut self, read: Read, mut found: Option<(Chunk, Share)>) {
        // Taken after the read: a record that was written after a change of a filter never meets the old one.
        let view = self.queues.node.view();
        self.freeze_outdated(&view.catalog);
        self.discard_if_truncated(read.key, &view);
        let bytes = self.queues.node.memory().waiting_matches() / self.sources.len().max(1);
        let source = self.sources.get_mut(&read.key);
        let Some(source) = source.filter(|it| it.serial == read.serial) else {
            return;
        };
        source.table.limit(bytes);
        for stored in found.iter().flat_map(|it| it.0.records.iter().flatten()) {
            self.unflushed_bytes += stored.record.size() as u64;
            source.is_unflushed = true;
        }
        let matched = found.as_mut().map(|it| source.table.distribute(&mut it.0));
        let chunk = found.as_ref().map(|it| &it.0);
        if read.is_sweep {
            let end = chunk.map_or(read.from, |it| it.offsets.end);
            source.table.swept(end, chunk.is_none());
            source.is_sweeping = false;
        } else {
            source.may_have_grown |= chunk.is_none_or(|it| !it.is_last);
            source.is_reading_head = false;
        }
        source.note_misplaced(&self.queues, read.key, chunk);
        let members = matched
            .iter()
            .flatten()
            .filter_map(|id| self.members.get(id));
        members.for_each(Member::wake);
        for id in source.table.take_newly_apart() {
            self.await_turn(read.key, id);
        }
        self.start_reads(read.key);
    }

    fn freeze_outdated(&mut self, catalog: &Catalog) {
        let revision = catalog.get(Catalog::SUBSCRIPTIONS);
        if self.subscriptions.as_ref() == revision {
            return;
        }
        self.subscriptions = revision.cloned();
        let members = self.members.iter();
        for (id, member) in members.filter(|(_, it)| it.is_outdated(catalog)) {
            for key in &member.partitions {
                if let Some(source) = self.sources.get_mut(key) {
                    source.table.freeze(*id);
                }
            }
        }
    }

    fn discard_if_truncated(&mut self, key: PartitionKey, view: &View) {
        let source = self.sources.get(&key);
        if source.is_some_and(|it| it.unclean_epoch != unclean_epoch(view, key)) {
            self.discard(key);
        }
    }

    /// Forgets what was found in a partition. Its subscribers start over where their queues are.
    fn discard(&mut self, key: PartitionKey) {
        let Some(source) = self.sources.remove(&key) else {
            return;
        };
        for id in source.table.subscribers() {
            if let Some(member) = self.members.get_mut(&id) {
                member.partitions.remove(&key);
                member.wake();
            }
        }
    }

    fn prune(&mut self) {
        self.members.retain(|id, member| {
            let has_stopped = member.wake.is_closed();
            for key in member.partitions.iter().filter(|_| has_stopped) {
                if let Some(source) = self.sources.get_mut(key) {
                    source.table.leave(*id);
                }
            }
            !has_stopped
        });
        self.latest.retain(|_, id| self.members.contains_key(id));
        self.sources
            .retain(|_, it| it.table.subscribers().next().is_some());
    }
}
