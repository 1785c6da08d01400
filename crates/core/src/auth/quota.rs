//! Limits on a user's requests and bytes per second.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A user's limits on each node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Quota {
    /// Requests per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<u64>,
    /// Bytes of request and response bodies per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
}

/// A user's bytes per second as Kafka divides them. The node applies their sum to both directions together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KafkaRates {
    pub producer: Option<u64>,
    pub consumer: Option<u64>,
}

impl KafkaRates {
    /// A limit that was set in another way, in halves.
    pub fn halves(total: Option<u64>) -> Self {
        Self {
            producer: total.map(|it| it.div_ceil(2)),
            consumer: total.map(|it| it / 2).filter(|it| *it != 0),
        }
    }

    pub fn total(self) -> Option<u64> {
        let rates = self.producer.into_iter().chain(self.consumer);
        rates.reduce(u64::saturating_add)
    }
}

/// A rate limit that allows bursts (the generic cell rate algorithm).
///
/// Its whole state is one number, `paid_until`: the time at which everything used so far will have been paid
/// for. Times are nanoseconds on any monotonic clock.
#[derive(Debug, Clone, Copy)]
pub struct Rate {
    pub per_second: u64,
    /// How far use may run ahead of the clock.
    pub burst: Duration,
}

impl Rate {
    /// How long to wait before the next use; none if it may happen now.
    pub fn wait(self, paid_until: u64, now: u64) -> Option<Duration> {
        Duration::from_nanos(paid_until.saturating_sub(now)).checked_sub(self.burst)
    }

    /// `paid_until` after `amount` has been used. A large use is never refused; it delays the next ones.
    pub fn charge(self, paid_until: u64, now: u64, amount: u64) -> u64 {
        let cost = u128::from(amount) * 1_000_000_000 / u128::from(self.per_second.max(1));
        let cost = u64::try_from(cost).unwrap_or(u64::MAX);
        paid_until.max(now).saturating_add(cost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const RATE: Rate = Rate {
        per_second: 10,
        burst: Duration::from_secs(1),
    };

    #[test]
    fn a_burst_is_one_second_of_the_rate_however_long_the_pause_was() {
        let (mut paid_until, now) = (0, 3600 * SECOND);
        let mut admitted = 0;
        while RATE.wait(paid_until, now).is_none() {
            paid_until = RATE.charge(paid_until, now, 1);
            admitted += 1;
        }
        assert_eq!(admitted, 10);
        assert_eq!(RATE.wait(paid_until, now + 1), None);
    }

    #[test]
    fn a_large_use_is_paid_for_by_waiting() {
        let paid_until = RATE.charge(0, 0, 50);
        assert_eq!(RATE.wait(paid_until, SECOND), Some(Duration::from_secs(3)));
        assert_eq!(RATE.charge(paid_until, 0, u64::MAX), u64::MAX);
    }
}
