//! Decides which due messages of a fair queue are tracked, and moves a key's overflow up.

use std::collections::BTreeMap;

use crate::queue::delivery::acknowledge::Draft;
use crate::queue::parked::Waiting;
use crate::queue::state::agenda::Agenda;
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{Change, Key, Queue, Step};

/// The room in the lanes, while one call adds messages that have not reached them yet.
#[derive(Debug, Default)]
pub(crate) struct LaneRoom {
    added: BTreeMap<Key, usize>,
    total: usize,
}

impl LaneRoom {
    /// How many more messages the key's lane takes. The keys share one capacity, but each gets at least one message.
    fn left(&self, agenda: &Agenda, key: Key) -> usize {
        let Some(turns) = &agenda.turns else {
            return usize::MAX;
        };
        let length = turns.lane_len(key) + self.added.get(&key).unwrap_or(&0);
        let capacity = agenda.parking_threshold().min(agenda.easy_limit() / 4);
        let share = capacity / turns.active_keys().max(self.added.len()).max(1);
        // The lanes of earlier keys are longer than their share.
        let free = (2 * capacity).saturating_sub(turns.waiting() + self.total);
        share
            .saturating_sub(length)
            .min(free)
            .max(usize::from(length == 0))
    }

    /// Whether a due message can join its key's lane, instead of its overflow.
    pub(crate) fn fits(&self, editor: &PartitionEditor<'_>, key: Key) -> bool {
        !editor.can_overflow(key)
            || editor.share.parked.index.overflow_len(key) == 0 && 0 < self.left(editor.agenda, key)
    }

    pub(crate) fn add(&mut self, key: Key) {
        *self.added.entry(key).or_default() += 1;
        self.total += 1;
    }
}

impl PartitionEditor<'_> {
    /// In the other modes, a key has only one message that can be delivered.
    pub(crate) fn can_overflow(&self, key: Key) -> bool {
        let has_key_mode = self.settings.key_ordered || self.latest_per_key;
        self.agenda.turns.is_some() && (key.is_none() || !has_key_mode)
    }

    /// Whether a message that is being indexed belongs to its key's overflow.
    pub(crate) fn overflows(&self, message: Waiting) -> bool {
        message.due <= self.agenda.wall && !LaneRoom::default().fits(self, message.key)
    }

    pub(crate) fn add_overflow(&mut self, message: Waiting) {
        self.share.parked.index.insert_overflow(message);
        self.agenda.refill_if_empty(message.key);
    }
}

impl Agenda {
    /// A key with an overflow must have a message in its lane, or be listed for a refill.
    pub(crate) fn refill_if_empty(&mut self, key: Key) {
        if let Some(turns) = self.turns.as_mut().filter(|it| it.lane_len(key) == 0) {
            turns.to_refill.insert(key);
        }
    }

    #[cfg(test)]
    pub(crate) fn will_refill(&self, key: Key) -> bool {
        (self.turns.as_ref()).is_some_and(|it| 0 < it.lane_len(key) || it.to_refill.contains(&key))
    }
}

impl Queue {
    /// Lets the due messages that were just tracked reach their lanes.
    pub(crate) fn fill_lanes(&mut self) {
        if self.agenda.turns.is_some() {
            self.pass(self.agenda.now, self.agenda.wall);
        }
    }

    fn has_overflow(&self, key: Key) -> bool {
        let mut shares = self.shares_with_parked();
        shares.any(|(_, it)| 0 < it.parked.index.overflow_len(key))
    }

    /// Whether a refill would bring a message that can be delivered.
    pub(crate) fn can_refill(&self) -> bool {
        self.agenda.turns.as_ref().is_some_and(|turns| {
            let mut keys = turns.to_refill.iter();
            keys.any(|key| turns.limit(*key).is_none() && self.has_overflow(*key))
        })
    }

    /// Tracks overflow for the lanes that have room, until the queue tracks `limit` messages.
    pub(crate) fn refill_lanes(&mut self, limit: usize) -> Option<Change> {
        let (mut draft, mut room) = (Draft::default(), LaneRoom::default());
        let most = limit.saturating_sub(self.agenda.messages);
        while room.total < most
            && let Some(key) = self.agenda.turns.as_mut()?.to_refill.pop_first()
        {
            let shares = self.shares_with_parked();
            let shares = shares.filter(|(_, it)| 0 < it.parked.index.overflow_len(key));
            let slots = Vec::from_iter(shares.map(|(slot, _)| slot));
            // At least one, or retries could fill the lane for ever.
            let wanted = room.left(&self.agenda, key).clamp(1, most - room.total);
            for slot in &slots {
                let index = &mut self.edit(*slot)?.share.parked.index;
                for message in index.pick_overflow(key, wanted.div_ceil(slots.len())) {
                    draft.extend([(slot.message(message.offset), Step::Kept(message.due, key))]);
                    room.add(key);
                }
            }
        }
        let change = self.take(&mut draft, self.agenda.now)?;
        self.fill_lanes();
        // The wall clock may have gone back, so that the messages are no longer due.
        for key in room.added.into_keys() {
            self.agenda.refill_if_empty(key);
        }
        Some(change)
    }

    /// Reads on in the partitions whose next message had no room, once there is enough to be worth a read.
    pub(crate) fn end_crowding(&mut self) {
        let can_park = self.has_room_ahead();
        for (slot, key) in self.agenda.crowded.clone() {
            let Some(mut editor) = self.edit(slot) else {
                continue;
            };
            let length = editor
                .agenda
                .turns
                .as_ref()
                .map_or(0, |it| it.lane_len(key));
            let room = LaneRoom::default();
            if can_park || room.fits(&editor, key) && length <= room.left(editor.agenda, key) {
                editor.agenda.crowded.remove(&slot);
                editor.settle();
            }
        }
    }
}
