//! Decides whether a node is busy enough for the journal. A file costs more than it saves for a few appends.

use std::time::{Duration, Instant};

/// A node is busy for one window after so many small appends have come within a window.
const BUSY_APPENDS: usize = 16;
const WINDOW: Duration = Duration::from_secs(1);

pub(super) struct Load {
    /// The appends that have come since `counted_from`.
    appends: usize,
    counted_from: Instant,
    busy_until: Instant,
}

impl Load {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            appends: 0,
            counted_from: now,
            busy_until: now,
        }
    }

    pub(super) fn count_append(&mut self, now: Instant) {
        if self.appends == 0 || self.counted_from + WINDOW <= now {
            (self.appends, self.counted_from) = (0, now);
        }
        self.appends += 1;
        if self.appends == BUSY_APPENDS {
            (self.appends, self.busy_until) = (0, now + WINDOW);
        }
    }

    pub(super) fn is_busy(&self, now: Instant) -> bool {
        now < self.busy_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the node is busy just before each of 100 appends, which come so many milliseconds apart.
    fn busy_at_interval(ms: u64) -> Vec<bool> {
        let began = Instant::now();
        let mut load = Load::new(began);
        let times = (1..=100).map(|number| began + Duration::from_millis(number * ms));
        let append = |now| {
            let is_busy = load.is_busy(now);
            load.count_append(now);
            is_busy
        };
        times.map(append).collect()
    }

    #[test]
    fn a_node_is_busy_from_sixteen_appends_a_second() {
        assert_eq!(busy_at_interval(100), [false; 100]);
        let from_the_seventeenth = Vec::from_iter((1..=100).map(|number| 16 < number));
        assert_eq!(busy_at_interval(50), from_the_seventeenth);
    }

    #[test]
    fn a_burst_makes_a_node_busy_for_a_second() {
        let now = Instant::now();
        let mut load = Load::new(now);
        (0..1_000).for_each(|_| load.count_append(now));
        let busy = [0, 999, 1_000].map(|ms| load.is_busy(now + Duration::from_millis(ms)));
        assert_eq!(busy, [true, true, false]);
    }
}
