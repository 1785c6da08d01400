//! The settings of a fair queue, and the pause of any queue.

use std::num::NonZeroU32;
use std::time::Duration;

use pilgrimage_core::types::InvalidSettings;
use serde::{Deserialize, Serialize};

use super::RateLog;
use crate::queue::Queue;

const LONGEST_PERIOD_MS: u32 = 3_600_000;

/// How a queue shares its consumers among keys. Every other setting implies `fair`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Fairness {
    /// Whether the key with the fewest messages in flight goes next.
    pub fair: bool,
    /// The most messages of one key in flight.
    pub key_concurrency: Option<NonZeroU32>,
    /// How often one key gets a delivery.
    pub key_rate: Option<KeyRate>,
    /// The most messages of the whole queue in flight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<NonZeroU32>,
    /// How often the whole queue has a delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<KeyRate>,
    /// Whether the queue has [urgent topics](Queue::urgent), or [those of priorities](Queue::set_priority_topics).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_urgent: bool,
}

/// So many deliveries in a period, evenly spaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRate {
    /// The number of deliveries.
    pub deliveries: NonZeroU32,
    /// The period in milliseconds.
    pub period_ms: u32,
}

/// The limit that holds a key back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyLimit {
    /// `key_concurrency`.
    Concurrency,
    /// `key_rate`.
    Rate,
    /// One of its messages was snoozed for the whole key.
    Rest,
    /// The queue's `concurrency`.
    QueueConcurrency,
    /// The queue's `rate`.
    QueueRate,
}

impl KeyRate {
    /// A key may get this much of its rate at once.
    pub const BURST: Duration = Duration::from_millis(100);

    /// The deliveries that an autoscaler should provide for: those of one second, and at least one. Workers with long jobs
    /// may be far below the rate, so it lets `busy` ones double, as far as half a minute's deliveries allow.
    pub(crate) fn headroom(self, busy: u64) -> u64 {
        let within = |ms: u64| {
            (u64::from(self.deliveries.get()) * ms).div_ceil(self.period_ms.max(1).into())
        };
        busy.clamp(within(1_000), within(30_000))
    }

    /// The time between two deliveries.
    pub fn interval(self) -> Duration {
        let period_ns = u64::from(self.period_ms) * 1_000_000;
        Duration::from_nanos(period_ns.div_ceil(self.deliveries.get().into()))
    }
}

impl Fairness {
    /// Whether keys take no turns.
    pub fn is_off(&self) -> bool {
        *self == Self::default()
    }

    /// Whether it can hold a key back.
    pub fn has_limits(&self) -> bool {
        self.limits_locks() || self.key_rate.is_some() || self.rate.is_some()
    }

    /// Whether a lock takes a slot.
    pub(crate) fn limits_locks(&self) -> bool {
        self.key_concurrency.is_some() || self.concurrency.is_some()
    }

    /// # Errors
    /// The first setting that is out of its bounds, or contradicts `key_ordered`.
    pub fn check(&self, key_ordered: bool) -> Result<(), InvalidSettings> {
        let has_valid_period = |it: KeyRate| (1..=LONGEST_PERIOD_MS).contains(&it.period_ms);
        let (setting, why) = if key_ordered && Some(NonZeroU32::MIN) < self.key_concurrency {
            (
                "key_concurrency",
                "must be at most 1 with key_ordered, which delivers a key's messages one at a time",
            )
        } else if !self.key_rate.is_none_or(has_valid_period) {
            ("key_rate", "must have a period between 1ms and 1h")
        } else if !self.rate.is_none_or(has_valid_period) {
            ("rate", "must have a period between 1ms and 1h")
        } else {
            return Ok(());
        };
        let (setting, why) = (setting.into(), why.into());
        Err(InvalidSettings { setting, why })
    }
}

impl Queue {
    /// Its fairness and its limits for each key.
    pub fn fairness(&self) -> Fairness {
        self.fairness
    }

    /// Sets them, once they are [checked](Fairness::check). Returns whether the queue has changed, and must then be
    /// written as a whole.
    pub fn set_fairness(&mut self, mut fairness: Fairness) -> bool {
        fairness.has_urgent |= !self.priority_topics.is_empty();
        if self.fairness == fairness {
            return false;
        }
        let needs_keys = !self.knows_keys();
        (self.fairness, self.is_provisional) = (fairness, false);
        if fairness.key_rate.is_none() {
            self.rate_log = RateLog::default();
        }
        let learns_keys = self.learns_keys();
        self.withdraw_tracked();
        for slot in Vec::from_iter(self.slots()) {
            match self.edit(slot) {
                Some(mut editor) if needs_keys => {
                    editor.restart_index();
                    if learns_keys {
                        editor.share.mark_unread_keys();
                    }
                }
                Some(editor) if fairness.is_off() => {
                    editor.share.parked.index.release_lined_up();
                    editor.share.unread_keys = None;
                }
                _ => {}
            }
        }
        self.arrange_tracked();
        true
    }

    /// Whether it remembers the keys of its messages.
    pub fn knows_keys(&self) -> bool {
        self.settings.key_ordered || self.latest_per_key || !self.fairness.is_off()
    }

    /// Whether it hands out no messages.
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Pauses or resumes it. Returns whether the queue has changed, and must then be written as a whole.
    pub fn set_paused(&mut self, is_paused: bool) -> bool {
        if is_paused {
            self.end_reservations();
        }
        let is_changed = std::mem::replace(&mut self.is_paused, is_paused) != is_paused;
        self.is_provisional &= !is_changed;
        is_changed
    }
}
