//! When a runner renews its locks. Pure.

use std::time::Duration;

/// The longest time between two renewals, which is half a lock.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// A lock with more time left waits for the next renewal, so a prompt endpoint causes hardly any.
pub(super) const RENEW_BELOW: Duration = Duration::from_millis(5_500);

/// The node's uptime at the next renewal. It is a whole second, so that many runners share one wakeup of the node and
/// one confirmation that it still leads.
pub(super) fn next_renewal(uptime: Duration) -> Duration {
    Duration::from_secs(uptime.as_secs()) + RENEW_INTERVAL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runners_renew_together_and_do_not_drift_apart() {
        let next = [7_000, 7_001, 7_999, 10_002].map(|it| next_renewal(Duration::from_millis(it)));
        assert_eq!(next, [10, 10, 10, 13].map(Duration::from_secs));
    }
}
