//! Lets a report find the unread messages that wait for their keys, which no worker may be free to find.

use pilgrimage_core::types::Timestamp;

use super::reserve::{max_partitions, turns};
use crate::queue::{Moment, Queue, Reservation};

impl Queue {
    /// Whether a snooze or the order of keys may hold back messages that it has not read.
    pub fn has_held_keys(&self) -> bool {
        let has_unfinished = self.agenda.messages != 0 || !self.agenda.parked.is_empty();
        !self.agenda.rests.is_empty()
            || (self.settings.key_ordered && !self.latest_per_key && has_unfinished)
    }

    /// Reads ahead in an ordered queue that is not fair, and delivers nothing. Like an acquire, it stops in each
    /// partition at the first message that could be delivered, so the next reservation may be the same again.
    pub fn reserve_held(&mut self, now: u64, wall: Timestamp) -> Option<Reservation> {
        // Watching a queue must not take the room that deliveries need.
        let budget = self.agenda.claim.as_ref().map(|it| &it.budget);
        if budget.is_some_and(|it| it.size() / 4 <= it.used()) {
            return None;
        }
        let now = Moment(now);
        let mut looks = self.choose_looks(0, now, wall);
        if looks.is_empty() && self.has_held_keys() && self.room() != 0 && !self.is_looked_at() {
            let turn = self.agenda.turn;
            for slot in turns(&self.agenda.fresh, turn, max_partitions()) {
                if let Some(mut editor) = self.edit(slot) {
                    let most = 1 + u64::from(editor.share.live.ahead);
                    looks.extend(editor.reserve_new(most));
                }
            }
            // The next worker begins where it would have.
            self.agenda.turn = turn;
        }
        self.reservation(looks, 0, now)
    }
}
