//! A time for which a lane remembers what it has learnt.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// At first it does not run.
pub(super) struct Period {
    origin: Instant,
    /// Milliseconds after the origin.
    end: AtomicU64,
}

impl Default for Period {
    fn default() -> Self {
        Self {
            origin: Instant::now(),
            end: AtomicU64::new(0),
        }
    }
}

impl Period {
    /// Lets it run for at least this long from now.
    pub(super) fn extend(&self, length: Duration) {
        let end = (self.origin.elapsed() + length).as_millis() as u64;
        self.end.fetch_max(end, Ordering::Relaxed);
    }

    pub(super) fn is_running(&self) -> bool {
        let end = self.end.load(Ordering::Relaxed);
        end != 0 && self.origin.elapsed() < Duration::from_millis(end)
    }
}
