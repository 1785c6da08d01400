//! What a partition stores so that a new coordinator can deliver before it has rebuilt the index of parked messages
//! (PROTOCOL Q22).
//!
//! The earliest due time of each block says which part of the log to read first. With `latest_per_key`, scans go on
//! meanwhile and store the keys of their records, so that the rebuild can finish the parked messages that those replace.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use pilgrimage_core::types::Timestamp;
use serde::{Deserialize, Serialize};

use super::offsets::block_range;
use crate::queue::bounds::threshold;
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{Change, Found, Key, Parking, Queue, Slot};

/// The most due times, and the most keys, in the notes of a queue.
const NOTED: usize = 50_000;

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notes {
    /// By block. It only orders the rebuild, so it may be outdated or missing.
    #[serde(rename = "e", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) earliest: BTreeMap<u64, Timestamp>,
    /// By key, the last record that was scanned while the index was incomplete.
    #[serde(rename = "k", skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) newer: BTreeMap<NonZeroU64, u64>,
}

impl Notes {
    pub(crate) fn is_empty(&self) -> bool {
        self.earliest.is_empty() && self.newer.is_empty()
    }

    pub(crate) fn is_replaced(&self, offset: u64, key: Key) -> bool {
        key.and_then(|key| self.newer.get(&key)) > Some(&offset)
    }

    /// The offsets of the records that may replace parked messages.
    pub(crate) fn replacing(&self) -> impl Iterator<Item = u64> {
        self.newer.values().copied()
    }

    /// The log has lost its records from `end` on. What they have replaced stays finished.
    pub(crate) fn cut(&mut self, end: u64) {
        self.newer.values_mut().for_each(|it| *it = end.min(*it));
    }
}

impl PartitionEditor<'_> {
    /// The fold of [`Change::Parking`].
    pub(crate) fn apply_parking(&mut self, change: &Parking) {
        let (notes, offsets) = (&mut self.share.notes, &self.share.parked.offsets);
        match change {
            Parking::WithState(offsets) => {
                let offsets = offsets.iter().flat_map(Clone::clone);
                offsets.for_each(|offset| self.park_with_state(offset));
            }
            Parking::Earliest(times) => {
                notes.earliest.extend(times);
                // Seldom, so that a replay stays quick.
                if 2 * offsets.blocks().len() < notes.earliest.len() {
                    (notes.earliest).retain(|block, _| 0 < offsets.count(block_range(*block)));
                }
            }
            Parking::Newer(keys) => notes.newer.extend(keys),
            Parking::Indexed => notes.newer.clear(),
            Parking::Unleased(offsets) => self.unlease(offsets),
            Parking::Keys(keys, read_to) => self.set_keys(keys, *read_to),
        }
        self.settle();
    }
}

impl Queue {
    pub(crate) fn change_parking(&mut self, slot: Slot, change: Parking) -> Change {
        let change = Change::Parking(slot, change);
        self.apply(&change, self.agenda.now.0);
        change
    }

    /// Stores the keys of a scan that comes before the index is complete. If they are too many, or a record needs more
    /// than its key to be judged, the partition waits for the index instead.
    pub(crate) fn note_newer(&mut self, slot: Slot, found: &Found) -> Option<Change> {
        let share = self.share(slot).filter(|it| it.parked.lacks_index())?;
        // A redriven copy depends on its key's message, and an unsalted hash would not match that of the rebuild.
        let (mut keys, mut needs_index) = (BTreeMap::new(), !share.live.unsalted.is_empty());
        for record in &found.messages {
            let offset = record.offset.0;
            if let Some(key) = record.key().filter(|_| share.unseen.contains(offset)) {
                needs_index |= record.is_redriven();
                if share.notes.newer.get(&key) < Some(&offset) {
                    keys.insert(key, offset);
                }
            }
        }
        let noted = self.shares_with_parked().map(|it| it.1.notes.newer.len());
        needs_index |= threshold("noted_keys", 1, NOTED) < noted.sum::<usize>() + keys.len();
        let editor = self.edit(slot)?;
        editor.share.live.needs_index |= needs_index;
        let is_noted = !editor.awaits_index() && !keys.is_empty();
        is_noted.then(|| self.change_parking(slot, Parking::Newer(keys)))
    }

    /// Stores what has changed in the indexes.
    pub(crate) fn note_indexes(&mut self) -> Vec<Change> {
        if self.agenda.parked.is_empty() || !self.agenda.stores_parking() {
            return Vec::new();
        }
        let most = self.per_partition(threshold("noted_blocks", 2, NOTED));
        let mut changes = Vec::new();
        for slot in self.agenda.parked.clone() {
            let Some(editor) = self.edit(slot).filter(|it| !it.is_indexed_in_order()) else {
                continue;
            };
            let (parked, notes) = (&mut editor.share.parked, &editor.share.notes);
            let mut times = parked.index.take_earliest(&parked.offsets);
            let mut room = notes.earliest.len()..most;
            times.retain(|block, at| match notes.earliest.get(block) {
                Some(stored) => stored != at,
                None => room.next().is_some(),
            });
            if !notes.newer.is_empty() && !parked.lacks_index() {
                changes.push(self.change_parking(slot, Parking::Indexed));
            }
            if !times.is_empty() {
                changes.push(self.change_parking(slot, Parking::Earliest(times)));
            }
        }
        changes
    }
}
