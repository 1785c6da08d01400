//! Whether a queue has a consumer, and how long retention spares the messages of one that has none (PROTOCOL Q7).

use crate::queue::reports::counts::FORGOTTEN_MS;
use crate::queue::{Moment, Queue};

/// A consumer that has asked within this many milliseconds is still there.
const POLLED_MS: u64 = 5_000;

impl Queue {
    /// Whether a consumer has asked for messages lately, even if it got none.
    pub fn is_polled(&self, now: u64) -> bool {
        let now = Moment(now);
        now < self.agenda.wanted + POLLED_MS
    }

    /// Restarts that time. A subscription whose endpoint is unreachable only renews a lock, and acquires nothing.
    pub fn note_consumer(&mut self, now: u64) {
        let now = Moment(now);
        self.agenda.wanted = now;
    }

    /// The milliseconds that are left; none without `keep_unfinished`, and none during a pause, which has no limit.
    pub fn kept_for(&self, now: u64) -> Option<u64> {
        let now = Moment(now);
        let left = (self.agenda.wanted + FORGOTTEN_MS).since(now);
        (self.settings.keep_unfinished && !self.is_paused).then_some(left)
    }
}
