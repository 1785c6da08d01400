//! How long retention still spares the messages of a queue that has no consumer (PROTOCOL Q7).

use super::Queue;
use super::describe::FORGOTTEN_MS;

impl Queue {
    /// Restarts that time. A subscription whose endpoint is unreachable only renews a lock, and acquires nothing.
    #[doc(hidden)]
    pub fn note_consumer(&mut self, now: u64) {
        self.agenda.wanted = now;
    }

    /// The milliseconds that are left; none without `keep_unfinished`.
    #[doc(hidden)]
    pub fn kept_for(&self, now: u64) -> Option<u64> {
        let left = (self.agenda.wanted + FORGOTTEN_MS).saturating_sub(now);
        self.settings.keep_unfinished.then_some(left)
    }
}
