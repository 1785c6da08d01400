//! Shares the time of a fair queue's consumers between deliveries and reading ahead.

use crate::queue::Moment;

/// The longest that reading ahead goes before deliveries, which then go first for as long. In milliseconds.
const SLICE_MS: u64 = 500;
/// The shortest pause between two slices. Each partition adds a millisecond, because a slice reads them all.
const PAUSE_MS: u64 = 20;

/// Reading ahead happens in *slices*, each of which lasts until the queue has caught up with its logs.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct ReadAhead {
    began: Option<Moment>,
    pauses_until: Moment,
}

impl ReadAhead {
    /// Begins a slice if it is time for one.
    pub(super) fn try_begin(&mut self, now: Moment) -> bool {
        let begins = self.began.is_none() && self.pauses_until <= now;
        if begins {
            self.began = Some(now);
        }
        begins
    }

    /// Whether the slice goes on. It ends if it has lasted too long, or the queue is no longer behind.
    pub(super) fn continues(&mut self, is_behind: bool, partitions: usize, now: Moment) -> bool {
        let spent = |began: &Moment| now.since(*began).min(SLICE_MS);
        if let Some(began) = self.began.take_if(|it| !is_behind || spent(it) == SLICE_MS) {
            self.pauses_until = now + spent(&began).max(PAUSE_MS + partitions as u64);
        }
        self.began.is_some()
    }
}
