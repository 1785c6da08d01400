//! Stores which keys have had a delivery within a long `key_rate`, for the next coordinator.

use std::num::NonZeroU64;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pilgrimage_core::types::Timestamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::spent::{SPENT_BYTES, ShortKey, shorten};
use crate::queue::bounds::threshold;
use crate::queue::parked::overdraft;
use crate::queue::{Change, Queue};

/// Shorter intervals are not stored. A new coordinator has all keys wait for one instead.
pub(super) const UNSTORED_MS: u64 = 1_000;
/// Deliveries within one of so many parts of the interval share the time of the last.
const PERIODS: u64 = 64;

/// The keys that have had a delivery at this time, or shortly before.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Deliveries(
    Timestamp,
    #[serde(serialize_with = "to_text", deserialize_with = "from_text")] Vec<ShortKey>,
);

fn to_text<S: Serializer>(keys: &[ShortKey], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&STANDARD.encode(keys.as_flattened()))
}

fn from_text<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<ShortKey>, D::Error> {
    let bytes = STANDARD
        .decode(String::deserialize(from)?)
        .map_err(de::Error::custom)?;
    Ok(bytes.as_chunks().0.to_vec())
}

impl Deliveries {
    /// A time far ahead is from a wrong clock.
    fn is_over(&self, interval_ms: u64, wall: Timestamp) -> bool {
        interval_ms <= wall.0.abs_diff(self.0.0)
    }
}

/// The deliveries of the last interval, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RateLog(Vec<Deliveries>);

impl RateLog {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn bytes(&self) -> usize {
        self.0.iter().map(|it| size_of_val(&*it.1)).sum()
    }

    /// Its size as JSON.
    pub(crate) fn stored_bytes(&self) -> usize {
        self.bytes() / 3 * 4
    }
}

impl Queue {
    fn interval_ms(&self) -> u64 {
        self.fairness
            .key_rate
            .map_or(0, |it| it.period_ms.div_ceil(it.deliveries.get()).into())
    }

    /// The fold of [`Change::Delivered`].
    pub(crate) fn log_deliveries(&mut self, deliveries: &Deliveries) {
        let (Deliveries(time, keys), interval) = (deliveries, self.interval_ms());
        let period = |time: Timestamp| time.0 / (interval / PERIODS + 1) as i64;
        let log = &mut self.rate_log.0;
        log.retain(|it| !it.is_over(interval, *time));
        match log.last_mut() {
            _ if keys.is_empty() => {}
            Some(last) if period(*time) <= period(last.0) => {
                last.0 = last.0.max(*time);
                if last.1.capacity() < last.1.len() + keys.len() {
                    last.1.reserve_exact(last.1.len() / 16 + keys.len());
                }
                last.1.extend(keys);
            }
            _ => log.push(deliveries.clone()),
        }
    }

    /// Stores deliveries to these keys if the rate requires it, and forgets those that no longer count.
    pub(crate) fn store_deliveries(&mut self, keys: &[NonZeroU64]) -> Option<Change> {
        let (interval, wall) = (self.interval_ms(), self.agenda.wall);
        let keys = if UNSTORED_MS < interval { keys } else { &[] };
        let has_news =
            !keys.is_empty() || self.rate_log.0.iter().any(|it| it.is_over(interval, wall));
        (has_news && self.agenda.stores_parking()).then(|| {
            let deliveries = Deliveries(wall, keys.iter().copied().map(shorten).collect());
            self.log_deliveries(&deliveries);
            Change::Delivered(deliveries)
        })
    }

    /// Has a new coordinator keep to the rates that the one before has spent.
    pub(crate) fn resume_rates(&mut self, wall: Timestamp) {
        let (interval, now) = (self.interval_ms(), self.agenda.now);
        let Some(turns) = self.agenda.turns.as_mut().filter(|_| 0 < interval) else {
            return;
        };
        if interval <= UNSTORED_MS {
            return turns.spend_burst_of_all();
        }
        let running = self
            .rate_log
            .0
            .iter()
            .filter(|it| !it.is_over(interval, wall));
        turns.inherit(running.flat_map(|Deliveries(time, keys)| {
            let until = now + (interval - wall.0.abs_diff(time.0.min(wall.0)));
            keys.iter().map(move |key| (*key, until))
        }));
    }

    /// Charges the spent rates to the node. If they have no room to grow, the queue's deliveries wait.
    pub(crate) fn charge_rates(&mut self) {
        let keys = self.agenda.turns.as_ref().map_or(0, |it| it.spent_keys());
        let bytes = keys * SPENT_BYTES + self.rate_log.bytes();
        let has_memory = self
            .agenda
            .claim
            .as_mut()
            .is_none_or(|it| it.hold_rates(bytes));
        self.agenda.has_too_many_rates = threshold("spent_keys", 2, usize::MAX) <= keys
            || (!has_memory && overdraft() <= keys)
            || (!self.rate_log.is_empty() && !self.can_store_rates());
    }
}
