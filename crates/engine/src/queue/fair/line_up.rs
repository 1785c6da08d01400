//! Moves the parked messages of a fair queue into and out of their lanes, within the room for keys.

use std::ops::Range;

use super::{KEY_WEIGHT, Precedence};
use crate::queue::bounds::threshold;
use crate::queue::delivery::acknowledge::Draft;
use crate::queue::delivery::reserve::turns;
use crate::queue::parked::{Waiting, overdraft};
use crate::queue::state::agenda::{Agenda, Look};
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{Change, Found, Queue, Slot, Step};

/// The most messages that one call lines up.
const BATCH: usize = 20_000;

impl Agenda {
    /// How many more keys can have a lane.
    pub(crate) fn room_for_keys(&self) -> usize {
        let keys = self.turns.as_ref().map_or(0, |it| it.active_keys());
        self.limit().max(self.budgeted_keys).saturating_sub(keys)
    }

    /// How many due messages the queue tracks if it cannot park them. Each key may have one beyond that.
    pub(crate) fn shortest_read_ahead(&self) -> usize {
        (self.easy_limit().max(overdraft()) / 4).min(self.parking_threshold())
    }

    /// The memory of what it has read ahead, counted in parked messages.
    pub(crate) fn weight_ahead(&self) -> usize {
        self.turns
            .as_ref()
            .map_or(0, |it| it.waiting() + KEY_WEIGHT * it.active_keys())
    }
}

impl PartitionEditor<'_> {
    /// Whether a message that is being indexed can join its lane at once. In a key mode, it may rather be tracked.
    pub(crate) fn can_line_up(&self, message: Waiting) -> bool {
        let turns = self.agenda.turns.as_ref();
        let turns = turns.filter(|_| message.due <= self.agenda.wall && !self.has_key_mode());
        turns
            .is_some_and(|it| 0 < self.agenda.room_for_keys() || it.lane_len(message.key).is_some())
    }

    /// Puts a message into its lane that the index has marked so.
    pub(crate) fn join_lane(&mut self, message: Waiting, was_reserved: bool) {
        let state = self.share.states.entries().get(&message.offset);
        let precedence = Precedence::of(state.is_some_and(|it| it.was_leased()), was_reserved);
        if let Some(turns) = &mut self.agenda.turns {
            turns.on_ready(message.key, self.slot.message(message.offset), precedence);
        }
    }

    /// Ends the reservation of these messages. Tracked ones return to their lane by their timer.
    pub(crate) fn return_turns(&mut self, offsets: &Range<u64>) {
        while let Some(turns) = &mut self.agenda.turns
            && let Some((id, key)) = turns.first_reserved(self.slot, offsets)
        {
            match self.share.parked.index.get_lined_up(id.offset.0) {
                Some(message) => self.join_lane(message, true),
                None => turns.on_unready(key, id),
            }
        }
    }
}

impl Queue {
    /// Lets the due messages that were just tracked reach their lanes.
    pub(crate) fn fill_lanes(&mut self) {
        if self.agenda.turns.is_some() {
            self.pass(self.agenda.now, self.agenda.wall);
        }
    }

    /// Lines up some of the parked messages that have fallen due.
    pub(crate) fn line_up_due(&mut self) {
        let (mut left, wall) = (threshold("line_up_batch", 1, BATCH), self.agenda.wall);
        for slot in turns(&self.agenda.parked, self.agenda.turn_parked, usize::MAX) {
            let Some(mut editor) = self.edit(slot) else {
                continue;
            };
            loop {
                let most = left.min(editor.agenda.room_for_keys());
                let due = editor.share.parked.index.pick_due(wall, most);
                if due.is_empty() {
                    break;
                }
                left -= due.len();
                for message in due {
                    editor.share.parked.index.line_up(message.offset);
                    editor.join_lane(message, false);
                }
                editor.agenda.turn_parked = Slot(slot.0, slot.1 + 1);
                editor.settle();
            }
        }
    }

    /// Lines up the messages that were just parked out of their lanes. Otherwise one could be tracked and parked again
    /// before each of its turns, and would join the next round every time.
    pub(crate) fn return_to_lanes(&mut self, slot: Slot, messages: Vec<Waiting>) {
        if let Some(mut editor) = self.edit(slot).filter(|it| it.agenda.turns.is_some()) {
            for message in messages {
                editor.share.parked.index.line_up(message.offset);
                editor.join_lane(message, false);
            }
            editor.settle();
        }
    }

    /// Whether due messages wait because there is no room for their keys, or to track them.
    pub(crate) fn has_keys_without_turn(&self) -> bool {
        let agenda = &self.agenda;
        agenda.turns.as_ref().is_some_and(|turns| {
            (self.room() == 0 && 0 < turns.waiting())
                || (self.has_parked() && agenda.room_for_due() == 0)
                || (agenda.room_for_keys() == 0 && self.has_due_parked(agenda.wall))
        })
    }

    /// Puts the parked messages back into lanes that were cleared.
    pub(crate) fn restore_lanes(&mut self) {
        for slot in self.agenda.parked.clone() {
            let mut start = 0;
            while let Some(mut editor) = self.edit(slot)
                && let messages =
                    Vec::from_iter(editor.share.parked.index.lined_up(start).take(BATCH))
                && let Some(last) = messages.last()
            {
                start = last.offset + 1;
                messages
                    .into_iter()
                    .for_each(|it| editor.join_lane(it, false));
            }
        }
    }

    /// Takes all but the parked messages out of the turns.
    pub(crate) fn withdraw_tracked(&mut self) {
        self.end_reservations();
        for slot in Vec::from_iter(self.slots()) {
            if let Some(mut editor) = self.edit(slot) {
                for offset in Vec::from_iter(editor.share.live.ready.iter()) {
                    editor.set_ready(offset, editor.share.open[&offset], false);
                }
            }
        }
    }

    /// Tracks the parked messages whose turn has come, as far as their reads have got.
    pub(crate) fn track_reserved(
        &mut self,
        looks: &[Look],
        found: &[Option<Found>],
    ) -> Option<Change> {
        let mut draft = Draft::default();
        for (look, found) in looks.iter().zip(found.iter().flatten()) {
            let index = &self.share(look.slot)?.parked.index;
            let read = look.offsets.start..look.offsets.end.min(found.to.0);
            let parked = read.filter_map(|offset| index.get_lined_up(offset));
            draft.extend(
                parked.map(|it| (look.slot.message(it.offset), Step::Kept(it.due, it.key))),
            );
        }
        self.take(&mut draft, self.agenda.now)
    }

    /// Reads on in the partitions whose next message had no room, once there is enough to be worth a read.
    pub(crate) fn end_crowding(&mut self) {
        let can_track = 0 < self.room();
        if can_track {
            for slot in std::mem::take(&mut self.agenda.awaiting_room) {
                self.settle(slot);
            }
        }
        for (slot, key) in self.agenda.crowded.clone() {
            let (agenda, Some(turns)) = (&self.agenda, &self.agenda.turns) else {
                return;
            };
            let length = turns.lane_len(key);
            let key_fits = length.is_some() || turns.active_keys() / 64 < agenda.room_for_keys();
            let runs_low = turns.begins_lane(key, slot)
                || (can_track && turns.waiting() < agenda.shortest_read_ahead() / 2);
            let is_owed = agenda.has_preferred_room(slot, agenda.shortest_read_ahead() / 2);
            if is_owed || (key_fits && (runs_low || self.has_room_ahead())) {
                self.agenda.crowded.remove(&slot);
                self.settle(slot);
            }
        }
    }
}
