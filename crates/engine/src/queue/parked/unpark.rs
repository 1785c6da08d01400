//! Tracks parked messages again when they can be delivered, or shortly before.

use pilgrimage_core::types::Timestamp;

use crate::queue::bounds::threshold;
use crate::queue::delivery::acknowledge::Draft;
use crate::queue::delivery::reserve::turns;
use crate::queue::state::agenda::Agenda;
use crate::queue::{Change, Moment, Queue, Slot, Step};

/// The most messages that one call unparks.
const BATCH: usize = 5_000;
/// With `key_ordered`, the most messages of one key that are unparked together.
const RUN: usize = 16;
/// How often a consumer asks while due messages stay parked for lack of room, in milliseconds.
const RETRY_MS: u64 = 100;
/// Messages that are due within these milliseconds are tracked, the nearer ones first, so that a new coordinator
/// delivers them without an index.
const HORIZONS_MS: [i64; 2] = [30_000, 300_000];

impl Queue {
    /// Tracks some of the parked messages that are due, or nearly so. Call it before [`reserve`](Self::reserve).
    pub fn unpark(&mut self, now: u64, wall: Timestamp) -> Vec<Change> {
        let now = Moment(now);
        if self.agenda.parked.is_empty()
            && self.agenda.stalled.is_empty()
            && self.agenda.turns.is_none()
        {
            return Vec::new();
        }
        self.pass(now, wall);
        let claim = self.agenda.claim.as_ref();
        let (parks_from, limit) = (
            claim.map_or(0, |it| it.budget.threshold),
            self.agenda.limit(),
        );
        // Above what `Parker` lets new messages take, so that those cannot keep the parked ones out.
        let usual = limit.min(5 * parks_from);
        let easy = self.agenda.easy_limit().min(2 * parks_from);
        let run = match self.settings.key_ordered {
            true => threshold("unpark_run", 1, RUN),
            false => 1,
        };
        let mut changes = Vec::from_iter(self.store_deliveries(&[]));
        if self.agenda.turns.is_none() {
            changes.extend(self.unpark_due(wall, run, usual, self.agenda.limit_for_due()));
        } else {
            // Only tracked messages form runs.
            if self.settings.key_ordered {
                changes.extend(self.unpark_due(wall, run, easy, easy));
            }
            self.line_up_due();
        }
        for horizon in HORIZONS_MS {
            let until = Timestamp(wall.0.saturating_add(horizon));
            changes.extend(self.unpark_due(until, 1, easy, easy));
        }
        changes.extend(self.note_indexes());
        self.update_claim();
        self.end_stalls();
        self.end_crowding();
        changes
    }

    /// A stall also ends with its key's last parked message, because other queues may never make room.
    fn end_stalls(&mut self) {
        if self.agenda.stalled.is_empty() {
            return;
        }
        let has_room = 0 < self.parking_room(false) + self.room_on_loan();
        for (slot, key) in self.agenda.stalled.clone() {
            let parked = self
                .share(slot)
                .and_then(|it| it.parked.index.first_of(key));
            if has_room || parked.is_none() {
                self.agenda.stalled.remove(&slot);
                self.settle(slot);
            }
        }
    }

    /// Tracks messages that are due by `until`, up to `run` of a key. It stops when the queue tracks `limit` messages,
    /// or `idle_limit` for a partition that has none ready or has begun a round.
    fn unpark_due(
        &mut self,
        until: Timestamp,
        run: usize,
        limit: usize,
        idle_limit: usize,
    ) -> Option<Change> {
        let slots = turns(&self.agenda.parked, self.agenda.turn_parked, usize::MAX);
        let batch = (max_batch() / slots.len().max(1)).max(threshold("unpark_run", 1, RUN));
        let (mut draft, mut tracked) = (Draft::default(), self.agenda.messages);
        for slot in slots {
            let Some(editor) = self.edit(slot) else {
                continue;
            };
            let ready = &mut editor.share.live.ready;
            let limit = match ready.take_new_round() || ready.is_empty() {
                true => idle_limit,
                false => limit,
            };
            let most = limit.saturating_sub(tracked).min(batch).div_ceil(run);
            for first in editor.share.parked.index.pick_due(until, most) {
                let index = &editor.share.parked.index;
                let followers = index.of_key(first.key).take(run).skip(1);
                let followers = followers.take_while(|it| it.due <= until);
                for message in [first].into_iter().chain(followers) {
                    let step = Step::Kept(message.due, message.key);
                    draft.extend([(slot.message(message.offset), step)]);
                    tracked += 1;
                    editor.agenda.turn_parked = Slot(slot.0, slot.1 + 1);
                }
            }
        }
        let change = self.take(&mut draft, self.agenda.now)?;
        self.fill_lanes();
        Some(change)
    }

    /// Whether [`unpark`](Self::unpark) may find a message for a lane, or for a partition that has none ready.
    pub(crate) fn has_due_parked(&self, wall: Timestamp) -> bool {
        self.shares_with_parked().any(|(_, share)| {
            let earliest = || share.parked.index.earliest();
            (share.live.ready.is_empty() || self.agenda.turns.is_some())
                && earliest().is_some_and(|due| due <= wall)
        })
    }

    /// Milliseconds until a consumer may find a message that is not there now. None if no timer brings one.
    pub fn due_in(&self, now: u64, wall: Timestamp) -> Option<u64> {
        if self.is_paused {
            return None;
        }
        let now = Moment(now);
        let shares = self.shares_with_parked();
        let parked = shares
            .filter_map(|(_, it)| it.parked.index.earliest())
            .min();
        let parked = parked.map(|due| match wall < due {
            true => due
                .0
                .abs_diff(wall.0)
                .min(crate::queue::state::queue::WALL_CLOCK_MS),
            false => RETRY_MS,
        });
        let tracked = self.next_tick().map(|due| Moment(due).since(now));
        let turn = self.agenda.next_turn().map(|at| at.since(now));
        parked.into_iter().chain(tracked).chain(turn).min()
    }
}

impl Agenda {
    /// Up to how many messages it tracks those that are due: even a full queue delivers them.
    pub(crate) fn limit_for_due(&self) -> usize {
        let limit = self.limit();
        limit + limit.min(max_batch())
    }

    /// How many more of those it can track.
    pub(crate) fn room_for_due(&self) -> usize {
        self.limit_for_due().saturating_sub(self.messages)
    }
}

fn max_batch() -> usize {
    threshold("unpark_batch", 1, BATCH)
}
