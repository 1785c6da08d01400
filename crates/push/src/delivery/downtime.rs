//! Measures the time that counts towards `pause_after`. Times are durations since the runner started.

use std::time::Duration;

/// The count is stored about this many times before it reaches `pause_after`, but not more often than the minimum.
const CHECKPOINTS: u64 = 16;
const CHECKPOINT_MIN_MS: u64 = 5_000;
/// Without `pause_after`, which may be set later, it is stored after this time and whenever it has doubled.
const FIRST_CHECKPOINT_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct Downtime {
    /// When the last request ended.
    counted_until: Option<Duration>,
    /// Whether the runner has been without records since.
    was_idle: bool,
}

impl Downtime {
    pub(super) fn note_idle(&mut self) {
        self.was_idle = true;
    }

    /// The time that a request adds if it has failed. The wait before it counts only if a record was waiting, either in
    /// the runner or for its retry.
    pub(super) fn count(&mut self, now: Duration, took: Duration, is_retry: bool) -> Duration {
        let last = self.counted_until.replace(now);
        let elapsed = last.map_or(took, |last| now.saturating_sub(last));
        match std::mem::take(&mut self.was_idle) && !is_retry {
            true => elapsed.min(took),
            false => elapsed,
        }
    }
}

/// The count to store for the next runner. It changes rarely, because each change is a write to the metadata.
pub(super) fn checkpoint(stored_ms: u64, down_ms: u64, limit_ms: Option<u64>) -> u64 {
    let step = match limit_ms {
        Some(limit) => (limit / CHECKPOINTS).max(CHECKPOINT_MIN_MS),
        None => stored_ms.max(FIRST_CHECKPOINT_MS),
    };
    match (stored_ms..stored_ms + step).contains(&down_ms) {
        true => stored_ms,
        false => down_ms,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_and_the_waits_of_their_records_count() {
        let mut downtime = Downtime::default();
        // The second at which a request of two seconds ends, whether the runner was idle, and whether it is a retry.
        let requests = [
            (100, false, true),
            (101, false, false),
            (131, false, false),
            (900, true, false),
            (960, true, true),
        ];
        let counted = requests.map(|(end, was_idle, is_retry)| {
            if was_idle {
                downtime.note_idle();
            }
            let [end, took] = [end, 2].map(Duration::from_secs);
            downtime.count(end, took, is_retry).as_secs()
        });
        assert_eq!(counted, [2, 1, 30, 2, 60]);
    }

    #[test]
    fn the_count_is_stored_in_steps_and_when_it_starts_over() {
        let stored = [0, 29_999, 30_000].map(|it| checkpoint(20_000, it, Some(160_000)));
        assert_eq!(stored, [0, 20_000, 30_000]);
        let stored = [199_999, 200_000].map(|it| checkpoint(100_000, it, None));
        assert_eq!(stored, [100_000, 200_000]);
    }
}
