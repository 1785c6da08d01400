//! Keeps a key to one request at a time where the queue's locks cannot: a replay voids them, and a pause gives them back.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::Runner;
use crate::pending::{Delivery, Pending};
use crate::webhook::pacing::History;

#[derive(Default)]
pub(super) struct KeyOrder {
    /// With `key_ordered`, the number of unanswered records for each hash of a key.
    in_flight: BTreeMap<u64, usize>,
    /// The deliveries that wait for one of them.
    blocked: Vec<(Delivery, History)>,
    /// The highest generation of an acquired message.
    generation: u64,
}

impl KeyOrder {
    pub(super) fn start(&mut self, delivery: &Delivery) {
        for key in delivery.messages.iter().filter_map(Pending::ordering_key) {
            *self.in_flight.entry(key).or_default() += 1;
        }
    }

    fn finish(&mut self, delivery: &Delivery) {
        if self.in_flight.is_empty() {
            return;
        }
        for key in delivery.messages.iter().filter_map(Pending::ordering_key) {
            if let Some(count @ 2..) = self.in_flight.remove(&key) {
                self.in_flight.insert(key, count - 1);
            }
        }
    }
}

impl Runner {
    pub(in crate::delivery) fn has_keys_in_flight(&self) -> bool {
        !self.key_order.in_flight.is_empty() || self.key_gate.has_slots_taken()
    }

    /// Replayed messages can arrive before the revision that announces their replay. The older deliveries of their keys
    /// must not follow them.
    pub(super) fn notice_replay(&mut self, acquired: &[Pending], now: Instant) {
        let generations = acquired.iter().map(|it| it.message.token.generation());
        let newest = generations.max().unwrap_or(0);
        if self.key_order.generation < newest {
            self.key_order.generation = newest;
            self.recheck_locks(now);
            self.unblock();
        }
    }

    /// Adds a delivery to the lineup, as soon as none of its keys has an unanswered request.
    pub(super) fn enqueue(&mut self, mut delivery: Delivery, history: History) {
        let in_flight = &self.key_order.in_flight;
        let is_blocked = !in_flight.is_empty()
            && delivery.messages.iter().any(|it| {
                it.ordering_key()
                    .is_some_and(|key| in_flight.contains_key(&key))
                    && self.locks.contains_key(&it.message.token)
            });
        if is_blocked {
            delivery.unload();
            self.key_order.blocked.push((delivery, history));
        } else {
            self.lineup.push((delivery, history));
        }
    }

    /// Lets the deliveries follow that have waited for this one's request.
    pub(super) fn free_keys(&mut self, delivery: &Delivery) {
        self.key_order.finish(delivery);
        delivery.keys().for_each(|key| self.key_gate.finish(key));
        self.unblock();
    }

    fn unblock(&mut self) {
        let untried = self.lineup.untried();
        for (delivery, history) in std::mem::take(&mut self.key_order.blocked) {
            self.enqueue(delivery, history);
        }
        if untried < self.lineup.untried() {
            // Scans for replacements cover only the lineup.
            self.scanned_at = self.scanned_at.and(Some(self.started));
        }
    }
}
