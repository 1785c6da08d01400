//! The state of a coordinator, and how the entries of its log apply to it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Subject;
use super::encoded::{Encoded, Kind};
use super::logged::{Logged, parse};
use super::lost::Stale;
use super::subjects::Subjects;
use super::transaction::Transaction;
use super::transactional_ids::{IdIndex, state_of};
use pilgrimage_core::record::{Batch, Record};
use pilgrimage_core::types::{Cutoff, Offset, Timestamp, TopicId, limits};
use pilgrimage_engine::group::{self, Group, Topics};
use pilgrimage_engine::queue::{self, Queue};
use pilgrimage_storage::deduplication::DeduplicationMemory;

/// The state of one subject.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SubjectState {
    /// A consumer group.
    Group(Box<Group>),
    /// A queue.
    Queue(Box<Queue>),
    /// A transaction that is decided.
    Transaction(Transaction),
    /// One that never will be: somebody asked what had become of it when it was not. A decision that comes
    /// later finds this. Since when.
    Aborted(Timestamp),
}

/// Queues are compared without what they keep only in memory, so that a replay of the log equals the live state.
impl PartialEq for SubjectState {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Group(own), Self::Group(other)) => own == other,
            (Self::Queue(own), Self::Queue(other)) => own.stored() == other.stored(),
            (Self::Transaction(own), Self::Transaction(other)) => own == other,
            (Self::Aborted(own), Self::Aborted(other)) => own == other,
            (Self::Group(_) | Self::Queue(_) | Self::Transaction(_) | Self::Aborted(_), _) => false,
        }
    }
}

impl SubjectState {
    /// A copy for the log or the table, without what a queue keeps only in memory.
    pub(super) fn stored(&self) -> Self {
        match self {
            Self::Queue(value) => Self::Queue(Box::new(value.stored())),
            Self::Group(_) | Self::Transaction(_) | Self::Aborted(_) => self.clone(),
        }
    }
}

/// How long the key of a transaction is known, in milliseconds.
const KNOWN_MS: i64 = 24 * 3_600_000;
/// How long it is known that a transaction will never be decided: longer than any request is on its way.
const ABORTED_MS: i64 = 3_600_000;
/// How many keys a coordinator knows at most, as a partition does.
const KNOWN: usize = limits::KEYS_PER_PARTITION;
/// How long such a key is young, in milliseconds: longer than clients repeat a request.
const YOUNG_MS: i64 = pilgrimage_core::producer::memory::MINIMUM_MS;
/// Keys that are forgotten in one go.
const FORGOTTEN: usize = 1_000;
/// How many transactions that are over take as much room as a group, about.
const SMALL: usize = 16;

/// An entry of a coordinator's log, which is about one subject.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// A snapshot, which replaces all earlier entries of the subject.
    Whole(SubjectState),
    /// What happened to a consumer group.
    Group(Vec<group::Change>),
    /// What happened to a queue.
    Queue(Vec<queue::Change>),
    /// The subject is deleted.
    Gone,
}

/// The state of a subject, and where its snapshot is.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Stored {
    pub(super) value: SubjectState,
    /// The offset of its newest committed [`Entry::Whole`]. None until the first one is committed.
    pub(super) snapshot: Option<Offset>,
}

/// The state of a coordinator.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) subjects: Subjects,
    /// The subjects that have changed or were deleted since the last checkpoint.
    pub(super) changed: BTreeSet<Subject>,
    /// The live subjects by the offsets of their snapshots.
    snapshots: BTreeMap<Offset, Subject>,
    /// Transactions of which something is still to be done.
    open: BTreeSet<u128>,
    /// A copy of the ended transaction that [`get`](Self::get) has returned last.
    decoded: Option<Box<SubjectState>>,
    pub(super) stale: Stale,
    pub(super) ids: IdIndex,
}

/// Where the transactions begin among all subjects.
const TRANSACTIONS: Subject = Subject::Transaction(0);

impl State {
    /// An empty one that keeps to a node's memory.
    pub(super) fn within(memory: Option<&Arc<DeduplicationMemory>>) -> Self {
        Self {
            subjects: Subjects::within(memory),
            ids: IdIndex::within(memory.map(|it| it.idle_id_bytes())),
            ..Self::default()
        }
    }

    /// Replaces the state of a subject. Its old snapshot is needed until the new one is committed.
    pub(super) fn put(&mut self, subject: Subject, value: SubjectState) {
        let snapshot = self.extract(&subject);
        self.insert(subject, Stored { value, snapshot });
    }

    /// Adds a subject that is not here.
    pub(super) fn insert(&mut self, subject: Subject, stored: Stored) {
        self.subjects.insert(subject.clone(), stored);
        let Some(stored) = self.subjects.live.get(&subject) else {
            return;
        };
        if let Subject::Transaction(key) = &subject {
            self.ids.replace(*key, None, Some(&stored.value));
            if state_of(&stored.value).is_none() {
                self.open.insert(*key);
            }
        }
        if let Some(snapshot) = stored.snapshot {
            self.snapshots.insert(snapshot, subject);
        }
        self.displace_ids();
    }

    /// Moves the idle ids that exceed their budget to the ended transactions, which can leave memory.
    fn displace_ids(&mut self) {
        while let Some(id) = self.ids.next_displaced()
            && let Some(stored) = self.subjects.live.get(&Subject::Transaction(id))
            && let Some(encoded) = Encoded::of(&stored.value)
        {
            let snapshot = self.extract(&Subject::Transaction(id));
            self.subjects.ended.push(encoded.row(id, snapshot));
        }
    }

    /// Takes in that a snapshot of the subject is committed at this offset.
    pub(super) fn on_snapshot(&mut self, subject: &Subject, at: Offset) {
        if let Some(stored) = self.subjects.live.get_mut(subject) {
            if let Some(before) = stored.snapshot.replace(at) {
                self.snapshots.remove(&before);
            }
            self.snapshots.insert(at, subject.clone());
        } else if let Subject::Transaction(key) = subject {
            self.subjects.ended.set_snapshot(*key, at);
        }
    }

    pub(super) fn remove(&mut self, subject: &Subject) {
        self.extract(subject);
    }

    /// Removes a subject, and returns the offset of its snapshot.
    fn extract(&mut self, subject: &Subject) -> Option<Offset> {
        let gone = self.subjects.live.remove(subject);
        if let Subject::Transaction(key) = subject {
            let Some(gone) = &gone else {
                return self.subjects.ended.remove(*key);
            };
            self.ids.replace(*key, Some(&gone.value), None);
            self.open.remove(key);
        }
        let snapshot = gone?.snapshot?;
        self.snapshots.remove(&snapshot);
        Some(snapshot)
    }

    /// The groups and queues.
    pub(super) fn groups(&self) -> impl Iterator<Item = (&Subject, &SubjectState)> {
        let groups = self.subjects.live.range(..TRANSACTIONS);
        groups.map(|(subject, stored)| (subject, &stored.value))
    }

    /// The transactions of which something is still to be done, by the hash of their keys.
    pub(super) fn open(&self) -> impl Iterator<Item = (u128, &Transaction)> {
        self.open_in(..)
    }

    pub(super) fn open_in(
        &self,
        keys: impl RangeBounds<u128>,
    ) -> impl DoubleEndedIterator<Item = (u128, &Transaction)> {
        self.open.range(keys).filter_map(|key| {
            let stored = self.subjects.live.get(&Subject::Transaction(*key))?;
            match &stored.value {
                SubjectState::Transaction(transaction) => Some((*key, transaction)),
                SubjectState::Group(_) | SubjectState::Queue(_) | SubjectState::Aborted(_) => None,
            }
        })
    }

    /// Applies one entry. It skips the changes of an unknown subject, because a snapshot of that follows in the log.
    fn apply(&mut self, subject: Subject, mut entry: Entry, at: Offset, now: u64) {
        self.drop_dependent_changes(&subject, &mut entry);
        self.changed.insert(subject.clone());
        match entry {
            Entry::Whole(value) => {
                self.put(subject.clone(), value);
                self.on_snapshot(&subject, at);
            }
            Entry::Gone => self.remove(&subject),
            Entry::Group(changes) => {
                if let Some(SubjectState::Group(group)) = self.get(&subject) {
                    changes.iter().for_each(|change| group.apply(change, now));
                }
            }
            Entry::Queue(changes) => {
                if let Some(SubjectState::Queue(queue)) = self.get(&subject) {
                    changes.iter().for_each(|change| queue.apply(change, now));
                }
            }
        }
    }

    /// Applies the entries of these batches from an offset on, and returns the offset after the last one.
    pub(super) fn replay(
        &mut self,
        mut batches: Bytes,
        from: Offset,
        now: u64,
    ) -> Result<Offset, String> {
        let mut next = from;
        while !batches.is_empty() {
            let batch = Batch::take(&mut batches).map_err(|error| error.to_string())?;
            batch.verify().map_err(|error| error.to_string())?;
            let unpacked = batch.unpack().map_err(|error| error.to_string())?;
            for record in unpacked.records() {
                let record = record.map_err(|error| error.to_string())?;
                if record.offset < from {
                    continue;
                }
                let (subject, logged) =
                    parse(&record).map_err(|why| format!("offset {}: {why}", record.offset))?;
                match logged {
                    Logged::Entry(entry) => self.apply(subject, entry, record.offset, now),
                    Logged::Details(details) => self.apply_details(subject, &details),
                    Logged::Exits(record) => self.apply_exits(subject, &record),
                    Logged::Pending(record) => self.apply_pending(subject, &record),
                }
            }
            next = next.max(batch.header.end_offset());
        }
        Ok(next)
    }

    /// A subject of which `other` says something else. Under a memory limit, a transaction that has ended equals one
    /// that is forgotten (PROTOCOL G2), and so does an idle id that `other` may have displaced.
    pub(super) fn differs(&self, other: &Self) -> Option<Subject> {
        let (own, other) = (&self.subjects, &other.subjects);
        let mut live = own.live.keys().chain(other.live.keys());
        let may_be_displaced = |stored: &Stored| {
            own.ended.is_limited() && state_of(&stored.value).is_some_and(|it| !it.is_active())
        };
        let found = live.find(|it| match (own.get(it), other.get(it)) {
            (Some(stored), None) => !may_be_displaced(&stored),
            (one, another) => one != another,
        });
        if found.is_some() || own.ended.is_limited() {
            return found.cloned();
        }
        own.ended.difference(&other.ended).map(Subject::Transaction)
    }

    /// A new coordinator has taken over: sessions and leases restart.
    pub(super) fn resume(&mut self, now: u64, wall: Timestamp) {
        for (_, stored) in self.subjects.live.range_mut(..TRANSACTIONS) {
            match &mut stored.value {
                SubjectState::Group(group) => group.resume(now),
                SubjectState::Queue(queue) => queue.resume(now, wall),
                SubjectState::Transaction(_) | SubjectState::Aborted(_) => {}
            }
        }
    }

    /// Tells each queue the topics of its priorities, which it follows in [`topics_changed`](Self::topics_changed).
    pub(super) fn set_priority_topics(&mut self, view: &pilgrimage_metadata::View) {
        for (subject, stored) in self.subjects.live.range_mut(..TRANSACTIONS) {
            if let (Subject::Group(name), SubjectState::Queue(queue)) = (subject, &mut stored.value)
            {
                queue.set_priority_topics(view.priority_topics(name.as_str()));
            }
        }
    }

    /// What it means for each subject that these topics exist and no others.
    pub(super) fn topics_changed(&mut self, topics: &Topics, now: u64) -> Vec<(Subject, Entry)> {
        let groups = self.subjects.live.range_mut(..TRANSACTIONS);
        let entries = groups.map(|(subject, stored)| {
            let entry = match &mut stored.value {
                SubjectState::Group(group) => Entry::Group(group.topics_changed(topics, now)),
                SubjectState::Queue(queue) => Entry::Queue(queue.follow(topics, &[], now)),
                SubjectState::Transaction(_) | SubjectState::Aborted(_) => Entry::Group(Vec::new()),
            };
            (subject.clone(), entry)
        });
        let mut entries = Vec::from_iter(entries.filter(|(_, entry)| !entry.is_empty()));
        entries.extend(self.forget_emptied_queues());
        entries
    }

    /// The state of a subject; a copy if it is a transaction that has ended.
    pub(super) fn get(&mut self, subject: &Subject) -> Option<&mut SubjectState> {
        if let Subject::Transaction(key) = subject
            && !self.subjects.live.contains_key(subject)
            && let Some(stored) = self.subjects.ended.get(*key)
        {
            self.decoded = Some(Box::new(stored.value));
            return self.decoded.as_deref_mut();
        }
        self.subjects
            .live
            .get_mut(subject)
            .map(|stored| &mut stored.value)
    }

    pub(super) fn queue(&mut self, subject: &Subject) -> Option<&mut Queue> {
        match self.get(subject)? {
            SubjectState::Queue(value) => Some(value),
            SubjectState::Group(_) | SubjectState::Transaction(_) | SubjectState::Aborted(_) => {
                None
            }
        }
    }

    /// What time has brought about, for each subject that it concerns. What is old by `deletes_by` is
    /// forgotten; without such a time nothing is. `keeps` says for how long topics keep records.
    pub(super) fn tick(
        &mut self,
        now: u64,
        wall: Timestamp,
        deletes_by: Option<Timestamp>,
        keeps: impl Fn(TopicId) -> Option<u64>,
    ) -> Vec<(Subject, Entry)> {
        let (mut entries, mut unused) = (Vec::new(), Vec::new());
        let cutoff = deletes_by.map(|counted| Cutoff::held(wall, counted));
        let deletes_by = cutoff.map(|cutoff| cutoff.ago(0));
        for (subject, stored) in self.subjects.live.range_mut(..TRANSACTIONS) {
            let entry = match &mut stored.value {
                SubjectState::Group(group) if group.next_tick() <= now => {
                    if group.is_unused() {
                        unused.push(subject.clone());
                        continue;
                    }
                    Entry::Group(group::tick_by(
                        group,
                        now,
                        cutoff.filter(|_| !subject.lasts()),
                        &keeps,
                    ))
                }
                SubjectState::Queue(queue) if queue.next_tick().is_some_and(|due| due <= now) => {
                    Entry::Queue(queue.tick(now, wall))
                }
                _ => continue,
            };
            if !entry.is_empty() {
                entries.push((subject.clone(), entry));
            }
        }
        for subject in unused {
            self.remove(&subject);
            entries.push((subject, Entry::Gone));
        }
        for _ in 0..FORGOTTEN {
            let keeps_for = match self.subjects.ended.count(Kind::Transaction) {
                known if known <= KNOWN => KNOWN_MS,
                _ => YOUNG_MS,
            };
            let before = deletes_by.map(|now| Timestamp(now.0.saturating_sub(keeps_for)));
            let Some(key) =
                before.and_then(|it| self.subjects.ended.remove_oldest(Kind::Transaction, it))
            else {
                break;
            };
            entries.push((Subject::Transaction(key), Entry::Gone));
        }
        let aborted = self
            .aborted()
            .filter(|(_, since)| deletes_by.is_some_and(|now| since.0 + ABORTED_MS < now.0));
        let aborted: Vec<Subject> = aborted.map(|(subject, _)| subject.clone()).collect();
        for subject in aborted {
            self.remove(&subject);
            entries.push((subject, Entry::Gone));
        }
        entries
    }

    /// The transactions that will never be decided, and since when.
    pub(super) fn aborted(&self) -> impl Iterator<Item = (&Subject, Timestamp)> {
        let aborted = self.subjects.live.range(Subject::Aborted(0)..);
        aborted.filter_map(|(subject, stored)| match &stored.value {
            SubjectState::Aborted(since) => Some((subject, *since)),
            _ => None,
        })
    }

    /// The offset below which no entry is needed. None if there is no subject.
    pub(super) fn oldest_snapshot(&self) -> Option<Offset> {
        let live = self.snapshots.keys().next().copied();
        let ended = self.subjects.ended.first_snapshot();
        live.into_iter().chain(ended).min()
    }

    /// New snapshots of up to `most` subjects whose last one is below `before`, the oldest first. [`SMALL`] ended
    /// transactions count as one.
    pub(super) fn snapshot_older(&self, before: Offset, most: usize) -> Vec<(Subject, Entry)> {
        let mut left = most * SMALL;
        let live = self
            .snapshots
            .range(..before)
            .map(|(at, subject)| (*at, subject.clone()));
        let ended = self.subjects.ended.snapshots(before, left).into_iter();
        let ended = ended.map(|(at, key)| (at, Subject::Transaction(key)));
        let old = BTreeMap::from_iter(live.take(left).chain(ended));
        let old = old.into_values().filter_map(|subject| {
            if left == 0 {
                return None;
            }
            let value = self.subjects.get(&subject)?.value.stored();
            let is_small = matches!(&value, SubjectState::Transaction(known) if known.appends.is_empty())
                || state_of(&value).is_some_and(|it| !it.is_active());
            left = left.saturating_sub(if is_small { 1 } else { SMALL });
            Some((subject, Entry::Whole(value)))
        });
        old.collect()
    }
}

impl Entry {
    /// Bytes that its record takes, about; of small ones nothing.
    pub(super) fn weight(&self) -> usize {
        match self {
            Self::Whole(SubjectState::Transaction(transaction)) => {
                let batches = transaction.appends.iter().map(|append| append.batch.len());
                batches.sum::<usize>() / 3 * 4
            }
            Self::Whole(SubjectState::Group(group)) => group::classic::stored_bytes(group) / 3 * 4,
            Self::Whole(_) | Self::Group(_) | Self::Queue(_) | Self::Gone => 0,
        }
    }

    /// Whether it says nothing.
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Group(changes) => changes.is_empty(),
            Self::Queue(changes) => changes.is_empty(),
            Self::Whole(_) | Self::Gone => false,
        }
    }
}

/// The record of an entry.
pub(super) fn record(subject: &Subject, entry: &impl Serialize) -> Result<Record, String> {
    let record = Record::json(entry).map_err(|error| error.to_string())?;
    Ok(record.with_key(subject.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::TransactionAppend;
    use pilgrimage_core::types::{Partition, TopicId};
    use pilgrimage_engine::group::{Offsets, RETENTION_MS};

    fn ended(decided_at: i64) -> SubjectState {
        SubjectState::Transaction(Transaction {
            id: 1,
            fingerprint: 2,
            decided_at: Timestamp(decided_at),
            sources: Vec::new(),
            before: None,
            spread: Vec::new(),
            appends: Vec::new(),
            holds: None,
            appended: Vec::new(),
            parent: None,
        })
    }

    fn open() -> SubjectState {
        let SubjectState::Transaction(mut transaction) = ended(0) else {
            unreachable!()
        };
        transaction.appends.push(TransactionAppend {
            topic: TopicId(uuid::Uuid::nil()),
            partition: Partition(0),
            batch: Bytes::new(),
        });
        SubjectState::Transaction(transaction)
    }

    #[test]
    fn transactions_are_known_for_a_day_and_only_so_many_but_open_ones_for_ever() {
        let mut state = State::default();
        let keys = 0..KNOWN as u128 + 5;
        for key in keys.clone() {
            state.put(Subject::Transaction(key), ended(7));
        }
        let value: Vec<_> = keys.clone().map(Subject::Transaction).collect();
        state.put(Subject::Transaction(u128::MAX), open());
        let gone = |entries: Vec<(Subject, Entry)>| -> Vec<Subject> {
            entries.into_iter().map(|(subject, _)| subject).collect()
        };
        // Young ones may still be sent again.
        let young = Timestamp(YOUNG_MS + 7);
        assert_eq!(gone(state.tick(0, young, Some(young), |_| Some(0))), []);
        assert_eq!(
            gone(
                state.tick(0, Timestamp(KNOWN_MS), Some(Timestamp(KNOWN_MS)), |_| Some(
                    0
                ))
            ),
            value[..5]
        );
        assert_eq!(
            gone(
                state.tick(0, Timestamp(KNOWN_MS), Some(Timestamp(KNOWN_MS)), |_| Some(
                    0
                ))
            ),
            []
        );
        let mut later = Vec::new();
        while let forgotten @ [_, ..] = &gone(state.tick(
            0,
            Timestamp(KNOWN_MS + 8),
            Some(Timestamp(KNOWN_MS + 8)),
            |_| Some(0),
        ))[..]
        {
            later.extend_from_slice(forgotten);
        }
        assert_eq!(later, value[5..]);
        let left: Vec<u128> = state.open().map(|(key, _)| key).collect();
        assert_eq!(left, [u128::MAX]);
    }

    #[test]
    fn a_transaction_that_was_given_up_is_known_for_an_hour_however_many_end() {
        let mut state = State::default();
        let subject: Subject = "aborted:7".parse().unwrap();
        assert_eq!(subject.to_string().parse(), Ok(subject.clone()));
        state.put(subject.clone(), SubjectState::Aborted(Timestamp(5)));
        for key in 0..KNOWN as u128 + 5 {
            state.put(Subject::Transaction(key), ended(7));
        }
        let later = Timestamp(ABORTED_MS + 5);
        state.tick(0, later, Some(later), |_| Some(0));
        assert_eq!(
            state.get(&subject),
            Some(&mut SubjectState::Aborted(Timestamp(5)))
        );
        state.tick(0, later, None, |_| Some(0));
        let old = Timestamp(ABORTED_MS + 6);
        let entries = state.tick(0, old, Some(old), |_| Some(0));
        assert!(matches!(&entries[..], [(gone, Entry::Gone)] if *gone == subject));
        assert_eq!(state.get(&subject), None);
    }

    #[test]
    fn the_log_is_needed_from_its_oldest_snapshot() {
        let mut state = State::default();
        let subjects = [3, 1, 2].map(Subject::Transaction);
        for (subject, at) in subjects.iter().zip([10, 20, 30]) {
            state.put(subject.clone(), open());
            state.on_snapshot(subject, Offset(at));
        }
        assert_eq!(state.oldest_snapshot(), Some(Offset(10)));
        // Its end is on the way: so long the log must have its beginning.
        state.put(subjects[0].clone(), ended(0));
        assert_eq!(state.oldest_snapshot(), Some(Offset(10)));
        let old = state.snapshot_older(Offset(30), 9);
        let old: Vec<&Subject> = old.iter().map(|(subject, _)| subject).collect();
        assert_eq!(old, [&subjects[0], &subjects[1]]);
        state.on_snapshot(&subjects[0], Offset(40));
        assert_eq!(state.oldest_snapshot(), Some(Offset(20)));
        state.remove(&subjects[1]);
        assert_eq!(state.oldest_snapshot(), Some(Offset(30)));
    }

    #[test]
    fn how_far_dead_letters_are_sent_back_is_not_forgotten() {
        let mut state = State::default();
        let groups = ["jobs", "jobs.redrive"].map(|name| Subject::Group(name.parse().unwrap()));
        for subject in &groups {
            let mut group = Group::default();
            let offsets = BTreeMap::from([(Partition(0), Offset(5))]);
            let offsets = Offsets::from([(TopicId(uuid::Uuid::nil()), offsets)]);
            group.commit_alone(&offsets, 0).unwrap();
            state.put(subject.clone(), SubjectState::Group(Box::new(group)));
        }
        let hour = 3_600_000;
        for hours in 0..=RETENTION_MS / hour + 2 {
            state.tick(
                hours as u64 * hour as u64,
                Timestamp(hours * hour),
                Some(Timestamp(hours * hour)),
                |_| Some(0),
            );
        }
        let left = groups.map(|subject| match state.get(&subject) {
            Some(SubjectState::Group(group)) => {
                group.offset(TopicId(uuid::Uuid::nil()), Partition(0))
            }
            _ => None,
        });
        assert_eq!(left, [None, Some(Offset(5))]);
    }

    #[test]
    fn only_under_a_limit_does_the_replay_check_leave_out_ended_transactions() {
        let (subject, dir) = (Subject::Transaction(1), tempfile::tempdir().unwrap());
        let limited = crate::coordinator::ended::tests::memory(1_000, &dir);
        for limit in [None, Some(&limited)] {
            let (mut memory, mut log) = (State::within(limit), State::default());
            memory.put(subject.clone(), ended(7));
            assert_eq!(memory.get(&subject), Some(&mut ended(7)));
            assert_eq!(memory.differs(&log).is_none(), limit.is_some());
            log.put(subject.clone(), open());
            assert_eq!(memory.differs(&log), Some(subject.clone()));
            log.put(subject.clone(), ended(7));
            assert_eq!(memory.differs(&log), None);
        }
    }
}
