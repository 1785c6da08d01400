//! How long a consumer that has found nothing may sleep, and what must wake it earlier (PROTOCOL Q28).

use pilgrimage_core::types::{Timestamp, TopicId};

use crate::queue::{Moment, Queue};

/// The longest sleep in milliseconds. It keeps [`Queue::is_polled`] true.
const MAX_SLEEP_MS: u64 = 3_000;
/// The same while the queue is held up, because it does not notice when other queues make room.
const HELD_UP_SLEEP_MS: u64 = 500;
/// A timer may seem to move by this much because the two clocks are rounded separately.
const ROUNDING_MS: u64 = 2;

/// What a sleeping consumer assumes about its queue.
#[derive(Debug)]
pub struct Forecast {
    followed: Vec<(TopicId, u32)>,
    has_messages: bool,
    /// Whether there may be messages that a consumer cannot get yet.
    is_held_up: bool,
    /// When the consumer asks again, by the clock that `now` is read from.
    pub until: u64,
}

impl Queue {
    /// The forecast for a consumer that has just found nothing.
    pub fn forecast(&mut self, now: u64, wall: Timestamp) -> Forecast {
        let has_messages = self.has_messages(now, wall);
        let is_held_up = has_messages || self.is_full() || self.is_rebuilding();
        let longest = match is_held_up {
            true => HELD_UP_SLEEP_MS,
            false => MAX_SLEEP_MS,
        };
        // An expired lock makes room in `max_in_flight` before its message is due again.
        let unlocked = self.agenda.leases.first().map(|it| it.0.since(Moment(now)));
        let timers = self.due_in(now, wall).into_iter().chain(unlocked);
        Forecast {
            followed: self.followed().collect(),
            has_messages,
            is_held_up,
            until: now + timers.fold(longest, u64::min),
        }
    }
}

impl Forecast {
    /// Whether the consumer must be woken, after an event that has stored changes or not.
    pub fn is_outdated_by(&self, newer: &Self, has_changes: bool) -> bool {
        self.followed != newer.followed
            || (newer.has_messages && !self.has_messages)
            || (self.is_held_up && has_changes)
            || newer.until + ROUNDING_MS < self.until
    }
}
