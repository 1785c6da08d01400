//! Lets a Kafka producer continue in a partition that has forgotten it (P5).
//!
//! Its batch cannot be accepted at once, or after a wait: a new producer's first batch may have failed at another leader
//! while its second arrives here. But Kafka's producers retry their oldest unacknowledged batch first. So the batch is
//! refused once, and its retry shows that no earlier one is left.

use std::collections::BTreeMap;

use super::draft::{SEQUENCES, distance};
use crate::record::Producer;
use crate::types::limits;

/// How long a refused batch is remembered. If its producer has given it up, the next one then gets its turn.
const RETRY_MS: u64 = 60_000;

/// The earliest refused batch of each unknown producer, and when it is forgotten. Only the leader's memory has it.
#[derive(Debug, Default)]
pub struct Resumptions(BTreeMap<u64, (Producer, u64)>);

impl Resumptions {
    /// Notes that a batch was refused because its producer is unknown. `now` is in monotonic milliseconds.
    pub fn on_refused(&mut self, batch: Producer, now: u64) {
        self.0.retain(|_, (_, until)| now < *until);
        let is_earliest = match self.0.get(&batch.id) {
            None => self.0.len() < limits::PRODUCERS_PER_PARTITION,
            Some((known, _)) if known.epoch != batch.epoch => known.epoch < batch.epoch,
            Some((known, _)) => SEQUENCES / 2 < distance(known.base_sequence, batch.base_sequence),
        };
        if is_earliest {
            self.0.insert(batch.id, (batch, now + RETRY_MS));
        }
    }

    /// Whether a batch that arrives is the retry that may begin its producer's sequence.
    pub fn on_batch(&mut self, batch: Producer, now: u64) -> bool {
        let known = self.0.get(&batch.id);
        let is_retry = known.is_some_and(|(known, until)| *known == batch && now < *until);
        is_retry && self.0.remove(&batch.id).is_some()
    }

    /// Whether no retry is expected.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(base_sequence: u32) -> Producer {
        Producer {
            id: 7,
            epoch: 0,
            base_sequence,
        }
    }

    #[test]
    fn only_the_retry_of_the_earliest_refused_batch_resumes() {
        let mut resumptions = Resumptions::default();
        assert!(!resumptions.on_batch(batch(5), 0));
        for sequence in [6, 5, 7] {
            resumptions.on_refused(batch(sequence), 0);
        }
        let resumed = [7, 6, 5, 5].map(|sequence| resumptions.on_batch(batch(sequence), 1));
        assert_eq!(resumed, [false, false, true, false]);
    }

    #[test]
    fn a_batch_that_is_never_retried_does_not_block_the_next_for_ever() {
        let mut resumptions = Resumptions::default();
        resumptions.on_refused(batch(5), 0);
        for (now, resumes) in [(RETRY_MS - 1, false), (RETRY_MS, true)] {
            resumptions.on_refused(batch(6), now);
            assert_eq!(resumptions.on_batch(batch(6), now), resumes);
        }
    }
}
