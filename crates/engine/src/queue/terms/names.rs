//! The unfinished records of each unique name, and which of them is the newest.

use std::num::NonZeroU64;

use pilgrimage_core::record::{Terms, hash_key};
use pilgrimage_core::types::Timestamp;

use super::{Name, QueueTerms};
use crate::queue::state::partition::SharePartition;
use crate::queue::{Candidate, Key, MessageId, Moment, Queue, Slot};

/// How many of a name's first records in a partition are looked at together. It has more only while the queue cannot
/// store further gaps among its unseen messages.
const WINDOW: usize = 8;

/// One record with a unique name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Submit {
    pub(super) name: Name,
    slot: Slot,
    offset: u64,
    timestamp: u64,
    /// None for a redriven copy.
    due: Option<NonZeroU64>,
    pub(super) key: Key,
}

impl Submit {
    pub(super) fn new(name: Name, slot: Slot, message: &Candidate, terms: &Terms) -> Self {
        let due = message.due().0.unsigned_abs().max(1);
        Self {
            name,
            slot,
            offset: message.offset.0,
            timestamp: terms.submitted_at.0.unsigned_abs(),
            due: due.try_into().ok().filter(|_| !terms.is_copy),
            key: message.key(),
        }
    }

    /// The least one from this partition on.
    fn first_in(name: Name, slot: Slot) -> Self {
        Self {
            name,
            slot,
            ..Self::default()
        }
    }

    pub(super) fn id(&self) -> MessageId {
        self.slot.message(self.offset)
    }

    pub(super) fn timestamp(&self) -> Timestamp {
        Timestamp(self.timestamp as i64)
    }

    pub(super) fn due(&self) -> Timestamp {
        Timestamp(self.due.map_or(0, |it| it.get() as i64))
    }

    /// Partitions share no order but that of their clocks.
    pub(super) fn is_newer_than(&self, other: &Self) -> bool {
        match (self.due.is_some(), other.due.is_some()) {
            (is_fresh, is_other_fresh) if is_fresh != is_other_fresh => is_fresh,
            _ if self.slot == other.slot => other.offset < self.offset,
            _ => (other.timestamp, other.slot) < (self.timestamp, self.slot),
        }
    }
}

/// Where a job stands, as far as terms care.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Undelivered,
    /// It waits for another attempt.
    Begun,
    Running,
    Finished,
}

impl SharePartition {
    pub(super) fn progress(&self, offset: u64, now: Moment) -> Progress {
        match self.entry(offset) {
            Some(entry) if Some(now) < entry.stage.locked_until() => Progress::Running,
            Some(_) if self.is_withdrawn(offset) => Progress::Finished,
            Some(entry) if 0 < entry.attempt => Progress::Begun,
            Some(_) => Progress::Undelivered,
            None if self.unseen.contains(offset) || self.parked.offsets.contains(offset) => {
                Progress::Undelivered
            }
            None => Progress::Finished,
        }
    }
}

/// The records of one name.
#[derive(Debug, Default)]
pub(super) struct Submits {
    pub(super) running: Option<MessageId>,
    /// The one whose value runs next.
    pub(super) newest: Option<Submit>,
    /// The others that wait, each with whether it is undelivered.
    pub(super) older: Vec<(Submit, bool)>,
    pub(super) finished: Vec<Submit>,
    /// Whether `older` lacks some.
    pub(super) is_partial: bool,
}

impl Submits {
    pub(super) fn waiting(&self) -> impl Iterator<Item = &Submit> {
        self.older.iter().map(|it| &it.0).chain(&self.newest)
    }
}

impl QueueTerms {
    pub(super) fn add(&mut self, submit: Submit) {
        self.submit_count += usize::from(self.submits.insert(submit));
    }

    pub(super) fn remove(&mut self, submit: Submit) {
        self.submit_count -= usize::from(self.submits.remove(submit));
    }

    fn of_name(&self, first: Submit) -> impl Iterator<Item = Submit> {
        (self.submits.starting_at(first)).take_while(move |it| it.name == first.name)
    }

    /// The entry of a message.
    pub(super) fn find(&self, name: Name, id: MessageId) -> Option<Submit> {
        let first = Submit {
            offset: id.offset.0,
            ..Submit::first_in(name, id.slot)
        };
        self.of_name(first).next().filter(|it| it.id() == id)
    }
}

impl Queue {
    /// The salt keeps a producer from choosing a name that replaces the job of another.
    pub(super) fn name_of(&self, terms: &Terms) -> Option<Name> {
        let ([low, high], salt) = (terms.name?, self.name_salt?);
        let input = [&salt[..], &low.to_le_bytes(), &high.to_le_bytes()].concat();
        Some(u128::from_le_bytes(hash_key(&input)) as u64)
    }

    pub(super) fn progress(&self, id: MessageId, now: Moment) -> Progress {
        (self.share(id.slot)).map_or(Progress::Finished, |it| it.progress(id.offset.0, now))
    }

    /// The first few and the last record that the name has in each partition.
    pub(super) fn submits(&self, name: Name, now: Moment) -> Submits {
        let (terms, mut found) = (&self.agenda.terms, Submits::default());
        let mut from = Submit::first_in(name, Slot::default());
        while let Some(first) = terms.of_name(from).next() {
            from = Submit::first_in(name, Slot(first.slot.0, first.slot.1 + 1));
            let mut rest = terms.of_name(first).take_while(|it| *it < from);
            let mut count = 0;
            while count < WINDOW
                && let Some(submit) = rest.next()
            {
                count += usize::from(found.add(submit, self.progress(submit.id(), now)));
            }
            if let Some(next) = rest.next() {
                let mut last = terms.submits.below(from).take_while(|it| next <= *it);
                let last = last.find(|it| found.add(*it, self.progress(it.id(), now)));
                found.is_partial |= last.is_some_and(|it| it != next);
            }
        }
        let waiting = found.older.iter().map(|it| it.0);
        found.newest = waiting.reduce(|it, next| if next.is_newer_than(&it) { next } else { it });
        found.older.retain(|it| Some(it.0) != found.newest);
        found
    }
}

impl Submits {
    /// Returns whether it is unfinished.
    fn add(&mut self, submit: Submit, progress: Progress) -> bool {
        match progress {
            Progress::Finished => self.finished.push(submit),
            Progress::Running => self.running = Some(submit.id()),
            _ => self.older.push((submit, progress == Progress::Undelivered)),
        }
        progress != Progress::Finished
    }
}
