//! Tracks parked messages again when they can be delivered.

use pilgrimage_core::types::Timestamp;

use crate::queue::acknowledge::Draft;
use crate::queue::bounds::{self, threshold};
use crate::queue::{Change, Queue, Step};

/// The most messages that one call unparks.
const BATCH: usize = 5_000;
/// With `key_ordered`, the most messages of one key that are unparked together.
const RUN: usize = 16;
/// How often a consumer asks while due messages stay parked for lack of room, in milliseconds.
const RETRY_MS: u64 = 100;

impl Queue {
    /// Tracks some of the parked messages that are due. Call it before [`reserve`](Self::reserve).
    pub fn unpark(&mut self, now: u64, wall: Timestamp) -> Vec<Change> {
        if self.agenda.parked.is_empty() && self.agenda.stalled.is_empty() {
            return Vec::new();
        }
        self.pass(now, wall);
        let slots = self.agenda.parked.clone();
        let (max_batch, max_run) = (
            threshold("unpark_batch", 1, BATCH),
            threshold("unpark_run", 1, RUN),
        );
        let batch = (max_batch / slots.len().max(1)).max(max_run);
        // Above what `Parker` lets new messages take, so that those cannot keep the parked ones out.
        let usual = self
            .agenda
            .claim
            .as_ref()
            .map_or(0, |it| 5 * it.budget.threshold);
        let (mut draft, mut tracked) = (Draft::default(), self.agenda.messages);
        for slot in slots {
            let Some(bench) = self.bench(slot) else {
                continue;
            };
            // Even a full queue delivers what falls due.
            let limit = match bench.share.live.ready.is_empty() {
                true => bounds::messages() + max_batch,
                false => usual,
            };
            let run = if bench.settings.key_ordered {
                max_run
            } else {
                1
            };
            let most = limit.saturating_sub(tracked).min(batch).div_ceil(run);
            let index = &mut bench.share.parked.index;
            for first in index.pick_due(wall, most) {
                let followers = index.of_key(first.key).take(run).skip(1);
                let followers = followers.take_while(|it| it.due <= wall);
                for message in [first].into_iter().chain(followers) {
                    draft.extend([(slot, Step::Kept(message.due, message.key), message.offset)]);
                    tracked += 1;
                }
            }
        }
        let changes = Vec::from_iter(self.take(&mut draft, now));
        self.update_claim();
        if 0 < self.parking_room() {
            for slot in std::mem::take(&mut self.agenda.stalled) {
                self.settle(slot);
            }
        }
        changes
    }

    /// Whether [`unpark`](Self::unpark) may find a message for a partition that has none ready.
    pub(in crate::queue) fn has_due_parked(&self, wall: Timestamp) -> bool {
        self.shares_with_parked().any(|(_, share)| {
            let earliest = || share.parked.index.earliest();
            share.live.ready.is_empty() && earliest().is_some_and(|due| due <= wall)
        })
    }

    /// Milliseconds until a consumer may find a message that is not there now. None if no timer brings one.
    pub fn due_in(&self, now: u64, wall: Timestamp) -> Option<u64> {
        let shares = self.shares_with_parked();
        let parked = shares
            .filter_map(|(_, it)| it.parked.index.earliest())
            .min();
        let parked = parked.map(|due| match wall < due {
            true => due
                .0
                .abs_diff(wall.0)
                .min(crate::queue::state::WALL_CLOCK_MS),
            false => RETRY_MS,
        });
        let tracked = self.next_tick().map(|due| due.saturating_sub(now));
        parked.into_iter().chain(tracked).min()
    }
}
