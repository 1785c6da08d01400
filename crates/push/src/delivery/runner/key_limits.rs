//! Makes `key_concurrency` and `key_rate` hold at the endpoint. The queue limits only leases, and a runner may send a
//! leased record late, several times or never.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Runner;
use crate::pending::Delivery;
use crate::webhook::lineup::Turn;
use pilgrimage_engine::queue::{Action, Token};

/// The keys that are remembered besides two for each message, which that message's memory covers.
const SPARE_KEYS: usize = 32;

/// The records of a waiting delivery that have a key, and have had a request.
fn idle_tokens(delivery: &Delivery) -> impl Iterator<Item = Token> {
    let tried = delivery
        .messages
        .iter()
        .filter(|it| it.was_sent && it.key.is_some());
    tried.map(|it| it.message.token)
}

impl Runner {
    /// Lines up the deliveries that their keys' limits allow again.
    pub(super) fn unblock_keys(&mut self, elapsed: Duration) {
        while let Some((turn, delivery)) = self.key_gate.unblock(elapsed) {
            self.lineup.put_back(turn, delivery);
        }
    }

    /// Takes the records that would exceed a limit out of the next delivery, and returns whether there were any.
    pub(super) fn block_keys(&mut self, turn: Turn, elapsed: Duration) -> bool {
        if !self.definition.settings.fairness.has_limits() {
            return false;
        }
        let keys = self
            .lineup
            .peek(turn)
            .into_iter()
            .flat_map(|it| it.0.keys());
        let exceeded = self.key_gate.exceeded(keys, elapsed);
        if exceeded.is_empty() {
            return false;
        }
        if let Some((mut rest, history)) = self.lineup.take(turn) {
            let most = self.key_gate.max_batch();
            for key in exceeded {
                for mut part in rest.take_key(key).split(most) {
                    part.unload();
                    let records = part.messages.len();
                    self.key_gate.block(key, records, (turn, (part, history)));
                }
            }
            if !rest.messages.is_empty() {
                self.lineup.put_back(turn, (rest, history));
            }
        }
        true
    }

    /// Counts a request towards the limits of its keys.
    pub(super) fn count_keys(&mut self, delivery: &Delivery, elapsed: Duration) {
        if !self.definition.settings.fairness.has_limits() {
            return;
        }
        for pending in &delivery.messages {
            let spent = pending
                .key
                .and_then(|key| self.key_gate.start(key, elapsed));
            self.spent_rates
                .extend(spent.map(|until| (pending.message.token, until)));
        }
        if 2 * self.locks.len() + SPARE_KEYS < self.key_gate.remembered() {
            let mut waiting = BTreeSet::new();
            self.lineup.retain(|(other, _)| {
                waiting.extend(other.keys());
                true
            });
            self.key_gate.forget_idle(&waiting);
        }
    }

    /// Whether other records of a key may take the slot of one that waits for its next attempt.
    fn frees_slots(&self) -> bool {
        let settings = &self.definition.settings;
        settings.fairness.key_concurrency.is_some() && !settings.key_ordered
    }

    /// Lets the queue hand out other records of a held delivery's keys. A release would do that too, but uses an attempt.
    pub(super) fn free_slots(&mut self, held: &Delivery) {
        if self.frees_slots() {
            self.idle.extend(idle_tokens(held));
        }
        // Its attempts could otherwise take the key's whole rate. The gate remembers what they have spent while it waits.
        self.refund_rates(&Vec::from_iter(idle_tokens(held)));
    }

    /// The same for all records between attempts, because a renewed lock takes its slot again.
    pub(super) fn free_renewed_slots(&mut self) {
        if self.frees_slots() {
            self.idle.clear();
            let mut note = |delivery: &Delivery| {
                self.idle.extend(idle_tokens(delivery));
                true
            };
            self.lineup.retain(|(delivery, _)| note(delivery));
            self.key_gate.retain(|(_, (delivery, _))| note(delivery));
        }
    }

    /// Gives back the rate of messages that end without a request. Otherwise a key whose backlog is older than
    /// `give_up_after` would spend its whole rate on dead letters.
    pub(super) fn refund_rates(&mut self, unsent: &[Token]) {
        if self.definition.settings.fairness.key_rate.is_some() {
            self.spent_rates
                .extend(unsent.iter().map(|it| (*it, Duration::ZERO)));
        }
    }

    /// What the queue has yet to hear about the rates, in milliseconds from now.
    pub(super) fn take_spent_rates(&mut self, elapsed: Duration) -> Vec<(Token, u64)> {
        let all = std::mem::take(&mut self.spent_rates).into_iter();
        all.map(|(token, until)| (token, until.saturating_sub(elapsed).as_millis() as u64))
            .collect()
    }

    pub(super) fn follow_key_limits(&mut self, elapsed: Duration) {
        self.spent_rates.clear();
        let blocked = self
            .key_gate
            .configure(self.definition.settings.fairness, elapsed);
        for (turn, delivery) in blocked {
            match turn {
                Turn::Held => self.lineup.hold(delivery, Duration::ZERO),
                Turn::Oldest | Turn::Search(_) => self.lineup.push(delivery),
            }
        }
        self.return_untried();
    }

    /// In an outage, one key's records can take all of a runner's memory. Under a new limit they would keep other keys
    /// out for long, so they wait in the queue instead. In a key mode, a key has only one here.
    fn return_untried(&mut self) {
        let settings = &self.definition.settings;
        if settings.fairness.has_limits() && !(settings.key_ordered || settings.latest_per_key) {
            let earlier = self.actions.len();
            self.end_waiting(|it| {
                (it.key.is_some() && !it.was_sent).then_some(Action::Release { delay_ms: None })
            });
            self.returned
                .extend(self.actions.drain(earlier..).map(|(token, _)| token));
        }
    }
}
