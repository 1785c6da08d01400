//! The clock by which sessions and locks end.

use std::time::Duration;

use tokio::time::Instant;

/// Counts the time in which the coordinator can keep what it is told. While an append takes long, nobody is
/// answered: a member cannot ask again to show that it lives, and a consumer does not have its message yet.
/// So that time ends neither sessions nor locks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stopwatch {
    began: Instant,
    /// Since when something is being appended.
    appending: Option<Instant>,
    stood: Duration,
}

/// How long an append may take before the watch stands: longer than most do.
const SLOW: Duration = Duration::from_millis(100);

impl Stopwatch {
    pub(super) fn start(now: Instant) -> Self {
        Self {
            began: now,
            appending: None,
            stood: Duration::ZERO,
        }
    }

    /// Milliseconds since the start, at a time after all that were told. Never goes back.
    pub(super) fn read(&self, now: Instant) -> u64 {
        let passed = now.duration_since(self.began);
        passed.saturating_sub(self.stood(now)).as_millis() as u64
    }

    pub(super) fn append_begins(&mut self, now: Instant) {
        self.append_ends(now);
        self.appending = Some(now);
    }

    pub(super) fn append_ends(&mut self, now: Instant) {
        self.stood = self.stood(now);
        self.appending = None;
    }

    fn stood(&self, now: Instant) -> Duration {
        let appending = self.appending.map(|since| now.duration_since(since));
        self.stood + appending.unwrap_or_default().saturating_sub(SLOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_in_which_nothing_can_be_kept_does_not_count() {
        let start = Instant::now();
        let after = |ms| start + Duration::from_millis(ms);
        let mut watch = Stopwatch::start(start);
        watch.append_begins(after(1_000));
        assert_eq!(
            [1_050, 1_100, 9_000].map(|ms| watch.read(after(ms))),
            [1_050, 1_100, 1_100]
        );
        watch.append_ends(after(9_000));
        assert_eq!(watch.read(after(9_500)), 1_600);
        watch.append_begins(after(9_500));
        watch.append_ends(after(9_550));
        assert_eq!(watch.read(after(10_000)), 2_100);
    }
}
