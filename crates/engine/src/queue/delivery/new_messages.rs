//! Decides about messages that a queue without `latest_per_key` sees for the first time.

use std::collections::BTreeSet;
use std::ops::Range;

use pilgrimage_core::types::{Offset, Timestamp};

use crate::queue::bounds::threshold;
use crate::queue::delivery::acquire::{Acquiring, Choice};
use crate::queue::parked::Waiting;
use crate::queue::state::agenda::{Look, Passed};
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{Candidate, Found, Key, Step};

/// Most messages that one read looks at beyond those wanted.
const AHEAD: u32 = 1_000;
/// The same while messages are being parked.
const AHEAD_PARKING: u32 = 5_000;
/// After a read with this many messages, a fair queue expects more.
const FLOOD: usize = 100;

/// Places the messages of one read, in their order.
struct Sorter<'a> {
    acquiring: &'a Acquiring,
    choice: &'a mut Choice,
    /// How many it may hand out.
    room: usize,
    /// How many it may track, including those.
    memory: usize,
    /// The same for the first message of a lane and for preferred ones, which even a full queue reads.
    memory_for_due: usize,
    /// How many it has tracked that wait.
    kept: usize,
    /// The keys whose further messages must wait.
    keys: BTreeSet<Key>,
    /// Delayed messages that cannot be parked are *passed* once it has kept this many. They stay unseen until the first
    /// of them is due, which takes no memory and keeps no consumer from those behind them.
    passes_from: Option<usize>,
    passed: Option<(Timestamp, Range<u64>)>,
    /// In a fair queue, the keys whose lanes it has begun.
    new_lanes: BTreeSet<Key>,
}

impl Sorter<'_> {
    /// Hands out, tracks, parks or passes the message. Returns false if there is no room for it.
    fn place(&mut self, editor: &mut PartitionEditor<'_>, message: &Candidate) -> bool {
        let (offset, due) = (message.offset.0, message.due());
        let (key, is_ordered) = (
            message.key().filter(|_| editor.uses_keys()),
            editor.settings.key_ordered,
        );
        let is_later = self.acquiring.wall < due;
        let is_behind = !editor.share.is_first_of_key(offset, key) || self.keys.contains(&key);
        let waits = is_later || is_behind || editor.agenda.is_begun(key);
        let (waiting, parker) = (Waiting { offset, key, due }, &mut self.choice.parker);
        if let Some(hash) = message.key.filter(|_| editor.lacks_parked_keys()) {
            match self
                .acquiring
                .reserved
                .may_be_parked
                .get(&(editor.slot, hash))
            {
                Some(false) => {}
                // The next read looks its key up.
                None if !is_later && 0 < self.choice.taken.len() + self.kept => return false,
                Some(true) | None => {
                    let is_parked = parker.park(waiting);
                    editor.share.live.needs_index |= !is_parked;
                    return is_parked;
                }
            }
        }
        if is_ordered && parker.has_key(editor.share, key) {
            let is_parked = parker.park(waiting);
            if !is_parked {
                editor.agenda.stalled.insert(editor.slot, key);
            }
            return is_parked;
        }
        if !waits && editor.agenda.turns.is_some() {
            return self.line_up(editor, waiting);
        }
        if waits && parker.offer(waiting, false) {
            return true;
        }
        if is_later && self.passes_from.is_some_and(|kept| kept <= self.kept) {
            let (first, range) = self.passed.get_or_insert((due, offset..offset));
            (*first, range.end) = (due.min(*first), offset + 1);
            return true;
        }
        let taken = self.choice.taken.len();
        if self.memory <= taken + self.kept || (!waits && taken == self.room) {
            if editor.agenda.turns.is_some() {
                editor.agenda.awaiting_room.insert(editor.slot);
            }
            return false;
        }
        let is_deferred = self.choice.deferred.contains(&offset);
        // A lease alone stores no key, and one that counts no delivery needs a tracked message.
        if waits || is_deferred || key.is_some() || !self.acquiring.reserved.is_counted {
            // With a time that is over too: a clock that is ahead may be set right before its turn comes.
            self.choice.step_one(Step::Kept(due, key), offset);
        }
        if is_ordered
            && key.is_some()
            && (waits || is_deferred || !self.acquiring.reserved.has_runs)
        {
            self.keys.insert(key);
        }
        match waits {
            true => self.kept += 1,
            // It takes the room of a delivery, so that later messages do not overtake it.
            false if is_deferred => (self.room, self.memory) = (self.room - 1, self.memory - 1),
            false => self.choice.taken.push(offset),
        }
        true
    }

    /// The same for a message of a fair queue that waits only for its turn.
    fn line_up(&mut self, editor: &mut PartitionEditor<'_>, message: Waiting) -> bool {
        let Waiting { offset, key, due } = message;
        let taken = self.choice.taken.len();
        let can_track = taken + self.kept < self.memory;
        let may_take = can_track && taken < self.room && !self.choice.deferred.contains(&offset);
        let is_taken = may_take && self.choice.try_take(editor.agenda, key, offset);
        if !is_taken {
            let (agenda, parker) = (&*editor.agenda, &mut self.choice.parker);
            let (length, waiting) = agenda
                .turns
                .as_ref()
                .map_or((None, 0), |it| (it.lane_len(key), it.waiting()));
            let is_first =
                (agenda.turns.as_ref()).is_none_or(|it| it.begins_lane(key, editor.slot));
            let begins_lane = is_first && self.new_lanes.insert(key);
            let is_new_key = begins_lane && length.is_none();
            let is_owed = agenda.has_preferred_room(editor.slot, self.kept + parker.len());
            let key_fits = is_owed || !is_new_key || self.new_lanes.len() <= agenda.room_for_keys();
            let tracks_few = can_track && 0 < parker.to_track;
            if key_fits && !tracks_few && parker.park_ahead(message, is_new_key) {
                return true;
            }
            let runs_low = waiting + self.kept + parker.len() < agenda.shortest_read_ahead();
            let is_tracked = match is_owed || begins_lane {
                true => taken + self.kept < self.memory_for_due,
                false => tracks_few || (can_track && runs_low),
            };
            if !(key_fits && is_tracked) {
                editor.agenda.crowded.insert(editor.slot, key);
                return false;
            }
            parker.to_track -= usize::from(tracks_few);
            self.kept += 1;
        }
        self.choice.step_one(Step::Kept(due, key), offset);
        if editor.settings.key_ordered
            && key.is_some()
            && !(is_taken && self.acquiring.reserved.has_runs)
        {
            self.keys.insert(key);
        }
        true
    }

    /// How many messages the next read looks at beyond those wanted.
    fn ahead(&self) -> u32 {
        let (ahead, parked) = (threshold("read_ahead", 1, AHEAD), self.choice.parker.len());
        let waiting = 2 * (self.kept + parked) as u32;
        match self.passed {
            _ if self.room <= self.choice.taken.len() && self.acquiring.reserved.max != 0 => 0,
            _ if 0 < parked => waiting.min(threshold("read_ahead_parking", 1, AHEAD_PARKING)),
            Some(_) => ahead,
            None => waiting.min(ahead),
        }
    }
}

impl PartitionEditor<'_> {
    /// Chooses among new messages. It passes none where the order of keys counts, or what is unseen is in so many
    /// `pieces` already.
    pub(crate) fn choose_new(
        &mut self,
        look: &mut Look,
        found: &Found,
        acquiring: &Acquiring,
        pieces: usize,
        choice: &mut Choice,
    ) {
        let known_end = self.share.live.end;
        self.learn_end(look, found);
        self.cross_gap(look, found, choice);
        // A log that begins later, or has grown, may take the read further than it was sent.
        let beyond = self.share.live.free.beginning_at(look.offsets.end);
        let mut end = beyond.map_or(look.offsets.end, |it| it.end).min(found.to.0);
        // A delayed record that a filter has yet to exclude would be kept until it is due, and hold back its key.
        if let Some(filtered) = &self.share.live.filtered {
            let compared_to = filtered.to.max(look.offsets.end);
            let mut offsets = found.messages.iter().map(|it| it.offset.0);
            end = end.min(offsets.find(|it| compared_to <= *it).unwrap_or(end));
        }
        let memory = self.agenda.limit().saturating_sub(self.agenda.messages);
        let may_pass = !self.settings.key_ordered && self.share.unseen.iter().count() < pieces;
        // What parking has left of a budget is for deliveries.
        let passes_from = match self.agenda.budgeted() {
            Some(_) => choice.parker.to_track,
            None => memory.saturating_sub(self.agenda.limit() / 5),
        };
        let mut sorter = Sorter {
            acquiring,
            choice,
            room: self.room_for_new(found, acquiring),
            memory,
            memory_for_due: self.agenda.room_for_due_in(self.slot),
            kept: 0,
            keys: BTreeSet::new(),
            passes_from: may_pass.then_some(passes_from),
            passed: None,
            new_lanes: BTreeSet::new(),
        };
        let mut next = look.offsets.start;
        for message in &found.messages {
            let offset = message.offset.0;
            if end <= offset {
                break;
            }
            // A look leads across parked messages, and another consumer may have got one of them since.
            if offset < next || !self.share.unseen.contains(offset) {
                continue;
            }
            if !sorter.place(self, message) {
                end = offset;
                break;
            }
            self.share.expire_unseen(next..offset, sorter.choice);
            next = offset + 1;
        }
        self.share.expire_unseen(next..end, sorter.choice);
        next = next.max(end);
        look.offsets = next..look.offsets.end.max(next);
        if sorter.kept + sorter.choice.parker.len() < FLOOD
            && self
                .share
                .unseen
                .within(next..known_end.unwrap_or(found.end.0))
                .next()
                .is_none()
        {
            self.agenda.backlogs.remove(&self.slot);
        }
        self.share.live.ahead = sorter.ahead();
        if let Some((due, range)) = sorter.passed {
            self.agenda.passed.insert(Passed {
                due,
                slot: self.slot,
                start: Offset(range.start),
                end: Offset(range.end),
            });
        }
    }

    /// How many new messages the consumer may get. A fair queue gives it none if it would have to choose among them.
    fn room_for_new(&self, found: &Found, acquiring: &Acquiring) -> usize {
        let (agenda, room) = (&*self.agenda, acquiring.room().min(self.window()));
        let has_choice = || {
            let is_all =
                acquiring.has_one_look && found.end <= found.to && found.messages.len() <= room;
            let is_limited = agenda
                .turns
                .as_ref()
                .is_some_and(|it| it.queue_limit().is_some());
            !is_all || is_limited || agenda.has_deliverable() || agenda.saturated_until().is_some()
        };
        if agenda.turns.is_some() && has_choice() {
            0
        } else {
            room
        }
    }

    fn learn_end(&mut self, look: &Look, found: &Found) {
        let live = &mut self.share.live;
        live.end = match found.end.0 < look.offsets.end {
            // It was longer when this stretch was chosen: an unclean election has cut it off.
            true => Some(found.end.0),
            false => live.end.max(Some(found.end.0)),
        };
    }

    /// Continues a stretch that is all gap behind those that others have reserved. Otherwise concurrent consumers would
    /// cross a long gap a few offsets at a time. Where keys are ordered, nothing may be left out.
    fn cross_gap(&self, look: &mut Look, found: &Found, choice: &mut Choice) {
        let first = found.messages.first().map_or(found.to, |it| it.offset);
        let rest = self.share.live.free.last().map_or(u64::MAX, |it| it.start);
        let is_gap = look.offsets.end <= first.0.min(rest) && rest < found.to.0;
        if is_gap && !self.settings.key_ordered {
            let gap = std::mem::replace(&mut look.offsets, rest..rest);
            self.share.expire_unseen(gap, choice);
        }
    }
}
