//! The `concurrency` and the `rate` of a whole queue.

use super::turns::BURST_NS;
use super::{Fairness, KeyLimit};

/// The limits of all keys together, and what they have used. Times are nanoseconds of the monotonic clock.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct QueueLimits {
    concurrency: Option<u32>,
    interval_ns: u64,
    pub(super) locked: u32,
    /// When the deliveries so far would end if they were evenly spaced.
    spent_until_ns: u64,
}

impl QueueLimits {
    /// Starts over with these limits, and without locks. A higher rate takes effect at once.
    pub(super) fn restart(&mut self, fairness: Fairness, now_ns: u64) {
        let interval_ns = fairness
            .rate
            .map_or(0, |it| it.interval().as_nanos() as u64);
        let latest = fairness
            .rate
            .map_or(0, |_| now_ns + interval_ns.max(BURST_NS));
        *self = Self {
            concurrency: fairness.concurrency.map(u32::from),
            interval_ns,
            locked: 0,
            spent_until_ns: self.spent_until_ns.min(latest),
        };
    }

    pub(super) fn has_limits(&self) -> bool {
        self.concurrency.is_some() || 0 < self.interval_ns
    }

    /// Whether there is a slot beside the locks and so many `unlocked` messages.
    pub(super) fn has_slot(&self, unlocked: u32) -> bool {
        self.concurrency
            .is_none_or(|most| self.locked + unlocked < most)
    }

    /// When the rate allows a delivery after so many that have not spent it yet.
    pub(super) fn allowed_ns(&self, unspent: u32, now_ns: u64) -> u64 {
        let spent = self.spent_until_ns.max(now_ns) + u64::from(unspent) * self.interval_ns;
        spent.saturating_sub(BURST_NS.saturating_sub(self.interval_ns))
    }

    /// What forbids another delivery. The numbers are as above.
    pub(super) fn reached(&self, unlocked: u32, unspent: u32, now_ns: u64) -> Option<KeyLimit> {
        match self.has_slot(unlocked) {
            true => (now_ns < self.allowed_ns(unspent, now_ns)).then_some(KeyLimit::QueueRate),
            false => Some(KeyLimit::QueueConcurrency),
        }
    }

    /// Spends the rate on a delivery, unless a limit forbids it.
    pub(super) fn try_deliver(&mut self, unlocked: u32, now_ns: u64) -> bool {
        let is_allowed = self.reached(unlocked, 0, now_ns).is_none();
        if is_allowed && 0 < self.interval_ns {
            self.spent_until_ns = self.spent_until_ns.max(now_ns) + self.interval_ns;
        }
        is_allowed
    }
}
