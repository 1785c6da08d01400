//! How long a listener at its limit may wait before it closes a connection that nobody has claimed.

use std::time::{Duration, Instant};

/// The time that a new connection gets for its handshake and its first request.
const GRACE: Duration = Duration::from_millis(500);
/// Listeners wait for at most one part in so many of their time, so that silent connections cannot keep others out.
const PARTS: u32 = 4;
/// How long they may wait in all after a quiet time.
const BURST: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Grace {
    /// When the earlier waits will be paid off.
    paid_at: Option<Instant>,
}

impl Grace {
    /// How much longer a connection that has `arrived` then is spared.
    pub(super) fn left(&self, arrived: Instant, now: Instant) -> Duration {
        let debt = self.paid_at.map_or(Duration::ZERO, |at| at - now) / PARTS;
        (arrived + GRACE - now).min(BURST.saturating_sub(debt))
    }

    pub(super) fn count_wait(&mut self, began: Instant, ended: Instant) {
        let from = self.paid_at.map_or(began, |at| at.max(began));
        self.paid_at = Some(from + (ended - began) * PARTS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_silent_connections_holds_a_listener_up_for_a_quarter_of_the_time() {
        let (mut grace, start) = (Grace::default(), Instant::now());
        assert_eq!(grace.left(start, start + GRACE / 5), GRACE * 4 / 5);
        assert_eq!(grace.left(start, start + 2 * GRACE), Duration::ZERO);
        let (mut now, mut waited) = (start, Duration::ZERO);
        while now < start + Duration::from_secs(100) {
            let wait = grace.left(now, now);
            grace.count_wait(now, now + wait);
            (now, waited) = (now + wait + Duration::from_millis(1), waited + wait);
        }
        assert!((25..=26).contains(&waited.as_secs()), "{waited:?}");
        let later = now + PARTS * BURST;
        assert_eq!(grace.left(later, later), GRACE);
    }
}
