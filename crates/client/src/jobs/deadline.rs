//! The deadline at which the node ends a delivery, so that a handler's time limit holds even if its worker hangs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use pilgrimage_core::types::limits;

/// The time that a healthy worker has to stop the handler and report that itself.
const MARGIN: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_millis(limits::QUEUE_DELAY_MS_MAX);
/// A handler that starts so long after its acquire was sent may have too little of the margin left.
const LATE_START: Duration = Duration::from_secs(3);

/// The timeout of an acquire for handlers with this time limit. None if the node takes none as long.
///
/// They share one task, and may block it one after another with no renewal in between.
pub(super) fn node_timeout(limit: Duration, at_once: usize) -> Option<Duration> {
    let busy = limit.checked_mul(u32::try_from(at_once).ok()?)?;
    busy.checked_add(MARGIN).filter(|it| *it <= TIMEOUT_MAX)
}

/// Decides which renewals move the deadline of one delivery.
pub(super) struct Deadline {
    /// None if the delivery has no deadline.
    pub(super) timeout: Option<Duration>,
    late_start: Option<Instant>,
    is_storing: AtomicBool,
}

impl Deadline {
    /// For a handler that starts `now`.
    pub(super) fn running(timeout: Option<Duration>, requested: Instant, now: Instant) -> Self {
        Self {
            timeout,
            late_start: (LATE_START < now - requested).then_some(now),
            is_storing: AtomicBool::new(false),
        }
    }

    /// For a handler that has ended.
    pub(super) fn storing(timeout: Option<Duration>) -> Self {
        Self {
            timeout,
            late_start: None,
            is_storing: AtomicBool::new(true),
        }
    }

    /// The time limit does not cover storing the handler's output.
    pub(super) fn on_handler_end(&self) {
        self.is_storing.store(true, Ordering::Relaxed);
    }

    /// The timeout of a renewal that is sent `now`. None leaves the deadline as it is.
    pub(super) fn moved(&self, now: Instant) -> Option<Duration> {
        if self.is_storing.load(Ordering::Relaxed) {
            return self.timeout;
        }
        Some(
            self.timeout?
                .saturating_sub(now - self.late_start?)
                .max(MARGIN),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_lets_all_handlers_block_in_turn() {
        let seconds = Duration::from_secs;
        assert_eq!(node_timeout(seconds(3), 8), Some(seconds(29)));
        assert_eq!(node_timeout(seconds(3), usize::MAX), None);
        assert_eq!(node_timeout(Duration::MAX, 2), None);
    }

    #[test]
    fn a_deadline_moves_only_for_a_late_start_or_while_output_is_stored() {
        let (origin, seconds) = (Instant::now(), Duration::from_secs);
        for (limit, start, running, storing) in [
            (seconds(10), 2, None, Some(15)),
            (seconds(10), 6, Some(13), Some(15)),
            (TIMEOUT_MAX, 6, None, None),
            (Duration::MAX, 6, None, None),
        ] {
            let timeout = node_timeout(limit, 1);
            let deadline = Deadline::running(timeout, origin, origin + seconds(start));
            assert_eq!(deadline.moved(origin + seconds(8)), running.map(seconds));
            deadline.on_handler_end();
            assert_eq!(deadline.moved(origin + seconds(8)), storing.map(seconds));
        }
    }
}
