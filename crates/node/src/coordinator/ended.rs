//! The transactions that have ended, which are kept only so that a retry has no further effect (PROTOCOL P8), and the
//! idle transactional ids that exceed their budget (Y12).
//!
//! They are divided into buckets by ranges of their keys. When the node has many, the buckets move to its temporary
//! file, and about five bytes of each transaction stay in memory. When even that is too much, the buckets grow larger.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::encoded::{Kind, Row};
use super::state::Stored;
use pilgrimage_account::{Charge, Meter};
use pilgrimage_core::producer::memory::PAGE_BYTES;
use pilgrimage_core::types::{Offset, Timestamp};
use pilgrimage_storage::deduplication::{DeduplicationMemory, Spilled};

/// A smaller bucket joins the one before it.
const MERGE_BYTES: usize = PAGE_BYTES / 2;
/// A larger bucket is split.
const SPLIT_BYTES: usize = 2 * PAGE_BYTES;
/// The same while memory is short. It bounds the work of one lookup.
const CROWDED_SPLIT_BYTES: usize = 32 * PAGE_BYTES;
/// What a bucket takes in the three B-trees.
const INDEX_BYTES: usize = 220;
/// Buckets move to disk once transactions take one of so many parts of the budget for deduplication.
const SPILL_PARTS: usize = 16;
/// Memory is short once they take one of so many parts.
const CROWDED_PARTS: usize = 4;
/// A larger budget, or none, counts as this.
const LARGEST_BUDGET: usize = 1 << 30;

/// The lowest key of a bucket's range. A `u128` would need padding.
type Start = [u8; 16];

type ByKind<T> = [T; Kind::ALL.len()];

#[derive(Debug)]
enum Rows {
    Loaded(Vec<u8>),
    Spilled(Spilled),
}

impl Rows {
    fn heap_bytes(&self) -> usize {
        match self {
            Self::Loaded(bytes) => bytes.capacity(),
            Self::Spilled(spilled) => spilled.heap_bytes(),
        }
    }
}

/// It has at least one row, and its rows are in no order.
#[derive(Debug)]
struct Bucket {
    rows: Rows,
    oldest: ByKind<Option<Timestamp>>,
    first_snapshot: Option<Offset>,
}

/// The ended transactions and displaced ids of one coordinator. The default keeps all in memory.
#[derive(Debug, Default)]
pub(super) struct Ended {
    buckets: BTreeMap<Start, Bucket>,
    by_age: ByKind<BTreeSet<(Timestamp, Start)>>,
    by_snapshot: BTreeSet<(Offset, Start)>,
    /// This bucket stays in memory until another one changes, since the table is loaded in the order of its keys.
    last_changed: Start,
    counts: ByKind<usize>,
    /// Of the transactions only, because which ids are here depends on the order in which they were loaded.
    digest: u64,
    bytes: usize,
    memory: Option<(Arc<DeduplicationMemory>, Charge)>,
    has_failed: AtomicBool,
}

fn hash(row: &Row<'_>) -> u64 {
    match row.kind {
        Kind::Transaction => BuildHasherDefault::<DefaultHasher>::default().hash_one(row),
        Kind::IdleId => 0,
    }
}

impl Ended {
    /// An empty one that shares a node's memory and temporary file.
    pub(super) fn within(memory: Option<&Arc<DeduplicationMemory>>) -> Self {
        Self {
            memory: memory.map(|it| (it.clone(), Charge::new(it.transactions(), 0))),
            ..Self::default()
        }
    }

    pub(super) fn memory(&self) -> Option<&Arc<DeduplicationMemory>> {
        self.memory.as_ref().map(|(memory, _)| memory)
    }

    pub(super) fn is_limited(&self) -> bool {
        self.memory().is_some_and(|it| it.is_limited())
    }

    /// Whether a bucket could not be read, so that a retry may have been taken for a new transaction.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    pub(super) fn len(&self) -> usize {
        self.counts.iter().sum()
    }

    pub(super) fn count(&self, kind: Kind) -> usize {
        self.counts[kind as usize]
    }

    /// The key of a transaction that only one of the two has in this form.
    pub(super) fn difference(&self, other: &Self) -> Option<u128> {
        if self.digest == other.digest {
            return None;
        }
        self.keys_from(0)
            .chain(other.keys_from(0))
            .find(|key| self.get(*key) != other.get(*key))
    }

    /// The keys in ascending order.
    pub(super) fn keys_from(&self, first: u128) -> impl Iterator<Item = u128> {
        let keys = self
            .buckets
            .range(self.start_of(first)..)
            .flat_map(|(start, _)| {
                BTreeSet::from_iter(Row::all_in(&self.read(start)).map(|it| it.key))
            });
        keys.filter(move |key| first <= *key)
    }

    /// Removes the oldest row of a kind if it is from before that time, and returns its key.
    pub(super) fn remove_oldest(&mut self, kind: Kind, before: Timestamp) -> Option<u128> {
        let (_, start) = self.by_age[kind as usize]
            .first()
            .filter(|(time, _)| *time < before)?;
        let (_, key) = Row::all_in(&self.read(start))
            .filter(|it| it.kind == kind)
            .map(|it| (it.time, it.key))
            .min()?;
        self.remove(key);
        Some(key)
    }

    /// The offset of the first record that any of them needs.
    pub(super) fn first_snapshot(&self) -> Option<Offset> {
        self.by_snapshot.first().map(|(at, _)| *at)
    }

    /// The first `most` keys whose records are below an offset, in the order of the log.
    pub(super) fn snapshots(&self, mut before: Offset, most: usize) -> BTreeMap<Offset, u128> {
        if let Some((at, _)) = self.by_snapshot.iter().nth(most) {
            before = before.min(*at);
        }
        let mut snapshots = BTreeMap::new();
        for (_, start) in self.by_snapshot.range(..(before, Start::default())) {
            for row in Row::all_in(&self.read(start)) {
                snapshots.extend(
                    row.snapshot
                        .filter(|at| *at < before)
                        .map(|at| (at, row.key)),
                );
                if most < snapshots.len() {
                    snapshots.pop_last();
                }
            }
        }
        snapshots
    }

    pub(super) fn get(&self, key: u128) -> Option<Stored> {
        Row::all_in(&self.read(&self.start_of(key)))
            .find(|it| it.key == key)?
            .decode()
    }

    /// Adds a row whose key is not here.
    pub(super) fn push(&mut self, row: Row<'_>) {
        let start = self.start_of(row.key);
        let mut bytes = self.read(&start).into_owned();
        self.add(row, &mut bytes);
        self.replace(start, bytes);
    }

    pub(super) fn set_snapshot(&mut self, key: u128, at: Offset) {
        self.move_or_remove(key, Some(at));
    }

    /// Removes a row, and returns the offset of its record.
    pub(super) fn remove(&mut self, key: u128) -> Option<Offset> {
        self.move_or_remove(key, None)
    }

    fn move_or_remove(&mut self, key: u128, to: Option<Offset>) -> Option<Offset> {
        let start = self.start_of(key);
        let old = self.read(&start).into_owned();
        let mut rest = old.as_slice();
        let (mut row, mut bytes) = loop {
            let earlier = &old[..old.len() - rest.len()];
            let row = Row::take(&mut rest)?;
            if row.key == key {
                break (row, [earlier, rest].concat());
            }
        };
        self.counts[row.kind as usize] -= 1;
        self.digest ^= hash(&row);
        let snapshot = std::mem::replace(&mut row.snapshot, to);
        if to.is_some() {
            self.add(row, &mut bytes);
        }
        self.replace(start, bytes);
        snapshot
    }

    fn add(&mut self, row: Row<'_>, bytes: &mut Vec<u8>) {
        self.counts[row.kind as usize] += 1;
        self.digest ^= hash(&row);
        row.write(bytes);
    }

    fn start_of(&self, key: u128) -> Start {
        let bucket = self.buckets.range(..=key.to_be_bytes()).next_back();
        bucket.map(|(start, _)| *start).unwrap_or_default()
    }

    fn read(&self, start: &Start) -> Cow<'_, [u8]> {
        match self.buckets.get(start).map(|it| &it.rows) {
            None => Cow::default(),
            Some(Rows::Loaded(bytes)) => bytes.into(),
            Some(Rows::Spilled(spilled)) => {
                let bytes = spilled.read();
                self.has_failed.fetch_or(bytes.is_none(), Ordering::Relaxed);
                bytes.unwrap_or_default().into()
            }
        }
    }

    /// Whether the node's transactions take more than one of so many parts of the budget.
    fn exceeds(&self, parts: usize) -> bool {
        self.memory()
            .is_some_and(|it| it.available().min(LARGEST_BUDGET) / parts < it.transactions().used())
    }

    /// Gives a bucket new rows, and merges or splits it as their size demands.
    fn replace(&mut self, mut start: Start, mut bytes: Vec<u8>) {
        self.delete(start);
        if bytes.len() < MERGE_BYTES
            && let Some((&earlier, _)) = self.buckets.range(..start).next_back()
        {
            bytes.extend_from_slice(&self.read(&earlier));
            self.delete(earlier);
            start = earlier;
        }
        let most = if self.exceeds(CROWDED_PARTS) {
            CROWDED_SPLIT_BYTES
        } else {
            SPLIT_BYTES
        };
        if most < bytes.len() {
            let mut rows = Vec::from_iter(Row::all_in(&bytes));
            rows.sort_unstable_by_key(|it| it.key);
            for half in rows.chunks(rows.len().div_ceil(2)) {
                let mut bytes = Vec::new();
                half.iter().for_each(|it| it.write(&mut bytes));
                self.insert(half[0].key.to_be_bytes(), bytes);
            }
        } else {
            self.insert(start, bytes);
        }
        if let Some((_, charge)) = &mut self.memory {
            charge.set(self.bytes);
        }
    }

    fn delete(&mut self, start: Start) {
        let Some(bucket) = self.buckets.remove(&start) else {
            return;
        };
        for (by_age, oldest) in self.by_age.iter_mut().zip(bucket.oldest) {
            if let Some(time) = oldest {
                by_age.remove(&(time, start));
            }
        }
        if let Some(at) = bucket.first_snapshot {
            self.by_snapshot.remove(&(at, start));
        }
        self.bytes -= INDEX_BYTES + bucket.rows.heap_bytes();
    }

    fn insert(&mut self, start: Start, bytes: Vec<u8>) {
        if bytes.is_empty() {
            return;
        }
        let oldest = Kind::ALL.map(|kind| {
            Row::all_in(&bytes)
                .filter(|it| it.kind == kind)
                .map(|it| it.time)
                .min()
        });
        let first_snapshot = Row::all_in(&bytes).filter_map(|it| it.snapshot).min();
        let previous = std::mem::replace(&mut self.last_changed, start);
        self.put_aside(previous);
        for (by_age, oldest) in self.by_age.iter_mut().zip(oldest) {
            by_age.extend(oldest.map(|time| (time, start)));
        }
        self.by_snapshot
            .extend(first_snapshot.map(|at| (at, start)));
        let rows = Rows::Loaded(bytes);
        self.bytes += INDEX_BYTES + rows.heap_bytes();
        self.buckets.insert(
            start,
            Bucket {
                rows,
                oldest,
                first_snapshot,
            },
        );
    }

    /// Frees what a bucket does not need until its next change.
    fn put_aside(&mut self, start: Start) {
        let file = self.memory().filter(|_| self.exceeds(SPILL_PARTS)).cloned();
        if let Some(Bucket { rows, .. }) = self.buckets.get_mut(&start)
            && let Rows::Loaded(bytes) = rows
        {
            self.bytes -= bytes.capacity();
            *rows = match file {
                Some(file) => Rows::Spilled(file.spill(bytes)),
                None => Rows::Loaded(bytes.clone()),
            };
            self.bytes += rows.heap_bytes();
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::coordinator::SubjectState;
    use crate::coordinator::encoded::{Encoded, tests::ordinary};

    pub(in crate::coordinator) fn memory(
        bytes: usize,
        dir: &tempfile::TempDir,
    ) -> Arc<DeduplicationMemory> {
        let disk = Arc::new(pilgrimage_storage::StdDisk);
        DeduplicationMemory::new(
            bytes,
            Default::default(),
            disk,
            dir.path(),
            Timestamp::default,
        )
    }

    fn random(seed: u64) -> u64 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one(seed)
    }

    /// A few are larger than a bucket.
    fn push(ended: &mut Ended, key: u128, time: i64, at: u64) -> Stored {
        let mut transaction = ordinary(time);
        transaction.spread = vec![1; if at % 700 == 1 { 5_000 } else { 1 }];
        let (value, snapshot) = (SubjectState::Transaction(transaction), Some(Offset(at)));
        ended.push(Encoded::of(&value).unwrap().row(key, snapshot));
        Stored { value, snapshot }
    }

    #[test]
    fn it_agrees_with_a_map_under_any_budget() {
        let dir = tempfile::tempdir().unwrap();
        for budget in [0, 200_000, usize::MAX] {
            let memory = memory(budget, &dir);
            let (mut ended, mut model) = (
                Ended::within(Some(&memory)),
                BTreeMap::<u128, Stored>::new(),
            );
            let time_of = |key: u128| i64::from(random(key as u64) as u16);
            for step in 0..3_000 {
                let key = u128::from(random(step) % 1_500);
                assert_eq!(ended.get(key).as_ref(), model.get(&key));
                match model.get_mut(&key) {
                    None => drop(model.insert(key, push(&mut ended, key, time_of(key), step))),
                    Some(stored) if step % 2 == 0 => {
                        stored.snapshot = Some(Offset(step));
                        ended.set_snapshot(key, Offset(step));
                    }
                    Some(_) => assert_eq!(ended.remove(key), model.remove(&key).unwrap().snapshot),
                }
            }
            assert_eq!(ended.len(), model.len());
            assert!(ended.keys_from(700).eq(model.range(700..).map(|it| *it.0)));
            let snapshots =
                BTreeMap::from_iter(model.iter().map(|(key, it)| (it.snapshot.unwrap(), *key)));
            assert_eq!(ended.first_snapshot().as_ref(), snapshots.keys().next());
            for most in [3, 100, 2_000] {
                assert!(
                    ended
                        .snapshots(Offset(2_000), most)
                        .iter()
                        .eq(snapshots.range(..Offset(2_000)).take(most))
                );
            }
            for (time, key) in BTreeSet::from_iter(model.keys().map(|it| (time_of(*it), *it))) {
                assert_eq!(
                    ended.remove_oldest(Kind::Transaction, Timestamp(time)),
                    None
                );
                assert_eq!(
                    ended.remove_oldest(Kind::Transaction, Timestamp(time + 1)),
                    Some(key)
                );
            }
            assert_eq!((ended.digest, memory.transactions().used()), (0, 0));
        }
    }

    #[test]
    fn a_budget_of_ten_bytes_for_each_transaction_holds_them_all() {
        let dir = tempfile::tempdir().unwrap();
        let memory = memory(200_000, &dir);
        let mut ended = Ended::within(Some(&memory));
        for at in 0..20_000 {
            push(&mut ended, random(at).into(), 0, at);
            assert!(memory.transactions().used() < 200_000);
        }
        assert_eq!(ended.keys_from(0).count(), 20_000);
    }
}
