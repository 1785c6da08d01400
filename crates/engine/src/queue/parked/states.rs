//! Parks tracked messages, so that those that wait never fill a queue.
//!
//! Where the log does not tell all that the queue knows of such a message, such as its attempts, it is parked *with
//! its state*. That is stored in a few bytes, and any later step tracks the message again as it was.

use std::collections::BTreeMap;
use std::ops::Range;

use pilgrimage_core::types::Timestamp;

use super::Waiting;
use super::budget::STATE_WEIGHT;
use super::index::LATEST;
use crate::queue::bounds::threshold;
use crate::queue::bytes::packed;
use crate::queue::delivery::acknowledge::Draft;
use crate::queue::delivery::read::AT_ONCE;
use crate::queue::state::partition::{Entry, Stage};
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{Change, Moment, Parking, Queue, Ranges, Step};

/// The most messages that one call parks.
const BATCH: usize = 5_000;
/// A message that is due within this many milliseconds is not worth parking. It is also the pause after a search that
/// has found less than a batch.
const SOON_MS: u64 = 1_000;

/// The states of parked messages, by offset.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct States {
    entries: BTreeMap<u64, Entry>,
    /// The sum of their packed lengths.
    bytes: usize,
}

impl States {
    pub(crate) fn entries(&self) -> &BTreeMap<u64, Entry> {
        &self.entries
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// For changes of what is not stored.
    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.entries.values_mut()
    }

    /// Their size as JSON.
    pub(super) fn stored_bytes(&self) -> usize {
        self.bytes.div_ceil(3) * 4
    }

    pub(crate) fn insert(&mut self, offset: u64, mut entry: Entry) {
        // Only an expired lock is parked, and its stored form has no timeout.
        if let Stage::Leased { timeout_ms, .. } = &mut entry.stage {
            *timeout_ms = None;
        }
        self.bytes += packed::length(&entry);
        let before = self.entries.insert(offset, entry);
        debug_assert!(before.is_none(), "a message is parked only once");
    }

    pub(crate) fn remove(&mut self, offsets: Range<u64>) -> Vec<(u64, Entry)> {
        let removed = Vec::from_iter(self.entries.extract_if(offsets, |_, _| true));
        let lengths = removed.iter().map(|(_, entry)| packed::length(entry));
        self.bytes -= lengths.sum::<usize>();
        removed
    }
}

impl Queue {
    /// Parks some of the tracked messages that wait, if the queue is nearly full. Call it before
    /// [`reserve`](Self::reserve).
    pub fn make_room(&mut self, now: u64, wall: Timestamp) -> Vec<Change> {
        let now = Moment(now);
        let is_crowded = self.room() <= self.agenda.limit() / 5;
        if !is_crowded || now < self.agenda.parks_from || !self.agenda.stores_parking() {
            return Vec::new();
        }
        self.pass(now, wall);
        let batch = threshold("park_batch", 1, BATCH);
        let mut left = batch.min(self.parking_room(true) / STATE_WEIGHT);
        let mut changes = Vec::new();
        for slot in Vec::from_iter(self.slots()) {
            let Some(mut editor) = self.edit(slot) else {
                continue;
            };
            let (mut draft, mut with_state) = (Draft::default(), Ranges::default());
            let mut in_lanes = Vec::new();
            for (message, form) in editor.parkable(left).into_iter().rev() {
                // First, so that the fold does not let a later message of its key fall due.
                let is_blocked = !editor.share.is_first_of_key(message.offset, message.key);
                editor.index_waiting(message, is_blocked);
                if !is_blocked && editor.share.live.ready.contains(message.offset) {
                    in_lanes.push(message);
                }
                match form {
                    Form::Offset => draft.extend([(slot.message(message.offset), Step::Parked)]),
                    Form::State => with_state.insert(message.offset..message.offset + 1),
                }
                left -= 1;
            }
            changes.extend(self.take(&mut draft, now));
            if with_state.first().is_some() {
                changes.push(self.change_parking(slot, Parking::WithState(with_state)));
            }
            self.return_to_lanes(slot, in_lanes);
        }
        self.update_claim();
        if 0 < left || changes.is_empty() {
            self.agenda.parks_from = now + SOON_MS;
        }
        changes
    }
}

/// What is stored of a parked message.
enum Form {
    Offset,
    State,
}

impl PartitionEditor<'_> {
    /// Up to `most` tracked messages that can be parked together, from the last one.
    fn parkable(&self, most: usize) -> Vec<(Waiting, Form)> {
        let (mut parkable, mut lowest_of_key) = (Vec::new(), BTreeMap::new());
        if self.share.parked.lacks_index() {
            return parkable;
        }
        for (&offset, entry) in self.share.open.iter().rev() {
            if parkable.len() == most {
                break;
            }
            // The parked messages of a key come after its tracked ones.
            let next = self.share.followers(entry.key, offset).next();
            if next == lowest_of_key.get(&entry.key).copied()
                && let Some(form) = self.parking_form(offset, entry)
            {
                if entry.key.is_some() && self.settings.key_ordered {
                    lowest_of_key.insert(entry.key, offset);
                }
                parkable.push((self.waiting(offset, entry), form));
            }
        }
        parkable
    }

    /// How a tracked message is parked. None if it does not wait for long, or must stay tracked.
    fn parking_form(&self, offset: u64, entry: &Entry) -> Option<Form> {
        let (share, agenda) = (&*self.share, &*self.agenda);
        let is_first = share.is_first_of_key(offset, entry.key);
        let waits = match entry.stage {
            Stage::Kept { .. } if 0 < entry.attempt => false,
            Stage::Leased { lock_ms: 1.., .. } | Stage::Held => false,
            // Parking would pass its key to another partition, whose message could be parked in turn.
            Stage::Kept { .. }
                if is_first
                    && agenda.begun.contains(&(entry.key, self.slot))
                    && share.live.ready.contains(offset) =>
            {
                false
            }
            // It can wait for its turn among the parked messages as well.
            _ if agenda.turns.is_some() && share.live.ready.contains(offset) => true,
            Stage::Kept { at } => !is_first || agenda.wall.0.saturating_add(SOON_MS as i64) < at.0,
            _ => agenda.now + SOON_MS < self.due(entry),
        };
        let marks = [
            &share.replaced,
            &share.interrupted,
            &share.redriven,
            &share.live.replaced_ahead,
        ];
        if !waits || marks.iter().any(|it| it.contains(&offset)) {
            return None;
        }
        // A queue that has become fair learns the missing keys only of messages that have a state.
        let lacks_key = entry.key.is_none() && share.has_unread_key(offset);
        match entry.stage {
            // With `latest_per_key`, it may have the due time of an original, or a hash from before the salt.
            Stage::Kept { .. } if !self.latest_per_key && !lacks_key => Some(Form::Offset),
            _ => is_first.then_some(Form::State),
        }
    }

    /// What the index holds of a message. One that waits by the monotonic clock is woken by its timer.
    pub(crate) fn waiting(&self, offset: u64, entry: &Entry) -> Waiting {
        let due = match entry.stage {
            Stage::Kept { at } => at,
            _ if self.due(entry) <= self.agenda.now => AT_ONCE,
            _ => LATEST,
        };
        let key = entry.key;
        Waiting { offset, key, due }
    }

    /// The fold of [`Parking::WithState`]. The message keeps its key's turn.
    pub(super) fn park_with_state(&mut self, offset: u64) {
        if let Some(entry) = self.untrack(offset) {
            self.share.parked.offsets.insert(offset);
            self.share.states.insert(offset, entry);
            self.attach_parked(offset, &entry);
        }
    }

    pub(crate) fn attach_parked(&mut self, offset: u64, entry: &Entry) {
        if !matches!(entry.stage, Stage::Kept { .. }) {
            self.attach(offset, entry);
        }
    }

    /// Tracks the messages again that are parked with their state, and returns their offsets.
    pub(crate) fn restore(&mut self, offsets: Range<u64>) -> Vec<u64> {
        if self.share.states.is_empty() {
            return Vec::new();
        }
        let states = self.share.states.remove(offsets);
        for &(offset, entry) in &states {
            self.remove_parked(offset..offset + 1);
            if self.latest_per_key && entry.key.is_some() {
                // The same change may have stored its replacement.
                let latest = self.share.latest().entry(entry.key).or_insert(offset);
                *latest = offset.max(*latest);
            }
            self.track(offset, entry);
        }
        states.into_iter().map(|(offset, _)| offset).collect()
    }
}
