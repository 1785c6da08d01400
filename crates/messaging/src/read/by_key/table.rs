//! Which new records of a topic concern which readers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use tokio::sync::Notify;

use crate::FetchError;
use crate::budget::{Budget, Holder, Share};
use pilgrimage_core::record::{BatchError, Header, RecordRef, Records, Span};
use pilgrimage_core::types::{FetchPosition, Offset, Partition};
use pilgrimage_schema::wire::{Framed, KEY_HEADER};

/// Most recent records of a topic whose keys are remembered.
const MARKS: usize = 128 * 1024;
/// Most records that are kept for one reader, and the size of the largest.
const COPIES: usize = 64;
const COPY_BYTES: usize = 16 * 1024;
/// A key that recurs within this many records is cheaper to scan for than to read batch by batch.
const DENSE_MARKS: usize = 64;

pub(super) type ReaderId = u64;
/// The hash of a key. None stands for all keys in the schema registry's wire format, which may decode to any key.
type KeyHash = Option<u32>;

/// What a reader does next in one partition.
#[derive(Debug)]
pub enum NextRead {
    /// It waits. The error says why the partition may have more records.
    Nothing(Option<FetchError>),
    /// It takes this batch of one record.
    Copy(Bytes),
    /// It reads one batch from the log.
    Batch,
    /// It scans the log.
    Scan,
}

/// A recent record.
#[derive(Clone, Copy)]
struct Mark {
    key: KeyHash,
    at: FetchPosition,
}

/// The end of a partition that is being followed.
struct Tail {
    /// Every record before it has been distributed.
    head: FetchPosition,
    high_watermark: Offset,
    open_end: Option<FetchError>,
    /// Every record with a key from here to `head` has a mark.
    marked_from: Offset,
    marks: VecDeque<Mark>,
    memory: Share,
}

impl Tail {
    fn mark(&mut self, mark: Mark, most: usize, memory: &Budget) {
        let len = self.marks.len();
        if len == self.marks.capacity() {
            let grown = (2 * len).max(16).min(most);
            let bytes = grown * size_of::<Mark>();
            if len < grown && memory.cover(&mut self.memory, bytes).is_ok() {
                self.marks.reserve_exact(grown - len);
            } else {
                let oldest = self.marks.pop_front();
                self.marked_from = Offset(oldest.unwrap_or(mark).at.offset.0 + 1);
                if oldest.is_none() {
                    return;
                }
            }
        }
        self.marks.push_back(mark);
    }
}

/// The state of a reader in a partition whose end it has reached at least once.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// It relies on the marks and the log.
    Reading,
    /// It has a copy of each of its records before the head.
    Waiting,
    /// The same, but only before this position.
    Missed(FetchPosition),
}

struct Waiter {
    keys: [KeyHash; 2],
    wake: Arc<Notify>,
    places: BTreeMap<Partition, Place>,
    copies: Vec<(Partition, Offset, Bytes)>,
}

/// The readers of one topic on this node, and the ends of its partitions.
pub(super) struct Table {
    partitions: usize,
    hasher: RandomState,
    marks_memory: Budget,
    copies_memory: Budget,
    tails: BTreeMap<Partition, Tail>,
    next_id: ReaderId,
    waiters: BTreeMap<ReaderId, Waiter>,
    by_key: BTreeSet<(KeyHash, ReaderId)>,
}

impl Table {
    pub(super) fn new(partitions: usize, memory: &Budget) -> Self {
        Self {
            partitions,
            hasher: RandomState::default(),
            marks_memory: memory.of(&Holder::default().task("marks")),
            copies_memory: memory.of(&Holder::default().task("copies")),
            tails: BTreeMap::new(),
            next_id: 0,
            waiters: BTreeMap::new(),
            by_key: BTreeSet::new(),
        }
    }

    pub(super) fn join(&mut self, key: &[u8], decodes: bool, wake: Arc<Notify>) -> ReaderId {
        let (id, hash) = (self.next_id, hash(&self.hasher, key));
        self.next_id += 1;
        let keys = [hash, hash.filter(|_| !decodes)];
        self.by_key.extend(keys.map(|key| (key, id)));
        let waiter = Waiter {
            keys,
            wake,
            places: BTreeMap::new(),
            copies: Vec::new(),
        };
        self.waiters.insert(id, waiter);
        id
    }

    pub(super) fn leave(&mut self, id: ReaderId) {
        for key in self.waiters.remove(&id).into_iter().flat_map(|it| it.keys) {
            self.by_key.remove(&(key, id));
        }
    }

    pub(super) fn has_readers(&self) -> bool {
        !self.waiters.is_empty()
    }

    /// The number of partitions in which the reader's position follows the head.
    pub(super) fn waiting_in(&self, id: ReaderId) -> usize {
        let places = self.waiters.get(&id).into_iter().flat_map(|it| &it.places);
        places.filter(|(_, it)| **it == Place::Waiting).count()
    }

    /// Moves `at` past the records that do not concern the reader, and raises `high_watermark` to the one last seen.
    pub(super) fn next(
        &mut self,
        (id, partition): (ReaderId, Partition),
        at: &mut FetchPosition,
        high_watermark: &mut Offset,
    ) -> NextRead {
        let Some(waiter) = self.waiters.get_mut(&id) else {
            return NextRead::Scan;
        };
        let tail = self.tails.get(&partition);
        if let Some(tail) = tail {
            *high_watermark = tail.high_watermark.max(*high_watermark);
        }
        // A copy stays until the reader has passed it, because this call may only be for the position.
        let copies = &mut waiter.copies;
        copies.retain(|(of, offset, _)| *of != partition || at.offset <= *offset);
        if let Some((_, _, copy)) = copies.iter().find(|(of, ..)| *of == partition) {
            return NextRead::Copy(copy.clone());
        }
        copies.shrink_to(4);
        let mut place = waiter.places.get_mut(&partition);
        if let Some(place) = &mut place
            && let Place::Missed(first) = **place
        {
            advance(at, first);
            **place = Place::Reading;
        }
        let Some(tail) = tail else {
            return NextRead::Scan;
        };
        let nothing = || NextRead::Nothing(tail.open_end.clone());
        if place.as_deref() == Some(&Place::Waiting) {
            advance(at, tail.head);
            return nothing();
        }
        if tail.head.offset < at.offset {
            return place.map_or(NextRead::Scan, |_| nothing());
        }
        let first = tail.marks.partition_point(|it| it.at.offset < at.offset);
        let following = tail.marks.get(first).map_or(tail.head, |it| it.at);
        // With another epoch, an unclean election may have replaced what either has read. Only the leader can tell.
        if at.offset < tail.marked_from || (at.epoch.is_some() && at.epoch != following.epoch) {
            return NextRead::Scan;
        }
        let (mut marks, keys) = (tail.marks.range(first..), waiter.keys);
        if let Some(mark) = marks.find(|it| keys.contains(&it.key)) {
            advance(at, mark.at);
            return match marks.take(DENSE_MARKS).any(|it| keys.contains(&it.key)) {
                true => NextRead::Scan,
                false => NextRead::Batch,
            };
        }
        advance(at, tail.head);
        // The head may lag, so a new reader finds the end itself: it must see all that was acknowledged before it came.
        place.map_or(NextRead::Scan, |place| {
            *place = Place::Waiting;
            nothing()
        })
    }

    /// Notes that the reader's own read has ended at the partition's `end`, and whether the reader `is_there` already.
    /// Returns true if the partition must be followed from now on.
    pub(super) fn on_end(
        &mut self,
        (id, partition): (ReaderId, Partition),
        end: FetchPosition,
        is_there: bool,
    ) -> bool {
        let is_new = !self.tails.contains_key(&partition);
        let tail = self.tails.entry(partition).or_insert_with(|| Tail {
            head: end,
            high_watermark: end.offset,
            open_end: None,
            marked_from: end.offset,
            marks: VecDeque::new(),
            memory: Share::default(),
        });
        let mut place = Place::Reading;
        if is_there && tail.head.offset == end.offset {
            tail.head.epoch = tail.head.epoch.or(end.epoch);
            place = Place::Waiting;
        }
        if let Some(waiter) = self.waiters.get_mut(&id) {
            waiter.places.insert(partition, place);
        }
        is_new
    }

    pub(super) fn head(&self, partition: Partition) -> Option<FetchPosition> {
        self.tails.get(&partition).map(|tail| tail.head)
    }

    pub(super) fn set_open_end(&mut self, partition: Partition, open_end: Option<FetchError>) {
        if let Some(tail) = self.tails.get_mut(&partition) {
            tail.open_end = open_end;
        }
    }

    /// Wakes all readers if the topic has grown.
    pub(super) fn set_partitions(&mut self, partitions: usize) {
        if self.partitions < partitions {
            self.partitions = partitions;
            self.waiters.values().for_each(|it| it.wake.notify_one());
        }
    }

    /// Distributes the next batch of a partition, and returns the number of copies that readers got.
    pub(super) fn on_batch(
        &mut self,
        partition: Partition,
        (header, records): (&Header, Records<'_>),
        high_watermark: Offset,
    ) -> Result<u64, BatchError> {
        let Some(tail) = self.tails.get_mut(&partition) else {
            return Ok(0);
        };
        tail.high_watermark = high_watermark;
        let position = |offset| FetchPosition {
            offset,
            epoch: Some(header.leader_epoch),
        };
        let mut given = 0;
        for record in records.skip_to(tail.head.offset) {
            let record = record?;
            advance(&mut tail.head, position(record.offset));
            let at = std::mem::replace(&mut tail.head, position(Offset(record.offset.0 + 1)));
            let Some(key) = record.key else { continue };
            let (hash, mut copy) = (hash(&self.hasher, key), None);
            for key in std::iter::once(hash).chain(is_encoded(&record).then_some(None)) {
                let most = MARKS / self.partitions.max(1);
                tail.mark(Mark { key, at }, most, &self.marks_memory);
                for (_, id) in self.by_key.range((key, 0)..=(key, ReaderId::MAX)) {
                    let Some(waiter) = self.waiters.get_mut(id) else {
                        continue;
                    };
                    waiter.wake.notify_one();
                    let Some(place @ Place::Waiting) = waiter.places.get_mut(&partition) else {
                        continue;
                    };
                    match copy.get_or_insert_with(|| copy_of(header, record, &self.copies_memory)) {
                        Some(copy) if waiter.copies.len() < COPIES => {
                            waiter.copies.push((partition, record.offset, copy.clone()));
                            given += 1;
                        }
                        _ => *place = Place::Missed(at),
                    }
                }
            }
        }
        advance(&mut tail.head, position(header.end_offset()));
        Ok(given)
    }

    /// Forgets a partition that is no longer followed. Its readers go on by themselves from its head.
    pub(super) fn stop(&mut self, partition: Partition) {
        let Some(tail) = self.tails.remove(&partition) else {
            return;
        };
        for waiter in self.waiters.values_mut() {
            if let Some(place @ Place::Waiting) = waiter.places.get_mut(&partition) {
                *place = Place::Missed(tail.head);
            }
            waiter.wake.notify_one();
        }
    }
}

fn hash(hasher: &RandomState, key: &[u8]) -> KeyHash {
    Some(hasher.hash_one(key) as u32)
}

fn advance(at: &mut FetchPosition, to: FetchPosition) {
    if at.offset < to.offset {
        *at = to;
    }
}

fn is_encoded(record: &RecordRef<'_>) -> bool {
    let header = record.headers().filter(|(name, _)| *name == KEY_HEADER);
    let header = header.last().map(|(_, value)| value);
    let framed = record.key.map(|key| Framed::parse(key, header));
    matches!(framed, Some(Ok(Some(_))))
}

/// The record as a batch of its own, so that its readers need not read its neighbours. None if there is no memory for it.
fn copy_of(header: &Header, record: RecordRef<'_>, memory: &Budget) -> Option<Bytes> {
    if COPY_BYTES < record.size() {
        return None;
    }
    let mut span = Span::new(header, record.offset);
    span.add(header, &[record]);
    span.end_at(Offset(record.offset.0 + 1));
    let copy = span.build(None, None).ok()?.bytes().clone();
    Some(memory.try_take(copy.len()).ok()?.attach(copy))
}

#[cfg(test)]
mod tests;
