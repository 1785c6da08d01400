//! Counts the attempts of records. The queue counts deliveries, and also raises that number for every record that a
//! runner held when it stopped. During an outage that is the whole backlog, so the next runner counts from zero.

use std::collections::BTreeMap;

use pilgrimage_core::tuning::threshold;
use pilgrimage_engine::queue::Token;
use pilgrimage_messaging::Message;

/// Most records that are remembered. Beyond them, the queue's count applies.
const REMEMBERED: usize = 20_000;

pub(super) struct Attempts {
    began_in_outage: bool,
    /// The attempts that records have used under this runner.
    used: BTreeMap<Token, u32>,
    /// Whether the node had no memory to remember the last record that failed.
    lacks_memory: bool,
}

impl Attempts {
    pub(super) fn new(began_in_outage: bool) -> Self {
        Self {
            began_in_outage,
            used: BTreeMap::new(),
            lacks_memory: false,
        }
    }

    pub(super) fn remembered(&self) -> usize {
        self.used.len()
    }

    fn is_full(&self) -> bool {
        self.lacks_memory || threshold("push_attempts", 1, REMEMBERED) <= self.used.len()
    }

    /// Whether this runner has seen the record fail. Otherwise its failure says something about the endpoint.
    pub(super) fn is_retry(&self, message: &Message) -> bool {
        self.used.contains_key(&message.token.without_attempt())
            || (self.is_full() && 1 < message.attempt)
    }

    /// Counts a failed attempt, and returns how many the record has used.
    pub(super) fn fail(&mut self, message: &Message, has_memory: bool) -> u32 {
        self.lacks_memory = !has_memory;
        let token = message.token.without_attempt();
        if self.is_full() && !self.used.contains_key(&token) {
            return message.attempt;
        }
        let used = self.used.entry(token).or_default();
        *used += 1;
        if self.began_in_outage {
            *used
        } else {
            message.attempt
        }
    }

    pub(super) fn forget(&mut self, token: Token) {
        self.used.remove(&token.without_attempt());
    }
}
