//! Tells which topics have just got another replication factor.
//!
//! Below level 6, a Kafka reassignment sets the factor and then names the replicas. A rebalancer that acted in between would copy
//! partitions for nothing, or drop the replicas that were meant to stay.

use std::collections::BTreeMap;

use super::failure_detector::Millis;
use pilgrimage_core::types::TopicId;

/// How long after such a change the rebalancer leaves the topic alone.
const GRACE: Millis = 3_000;

/// Each topic's factor, and when a change of it was noticed.
#[derive(Debug, Default)]
pub(super) struct FactorChanges(BTreeMap<TopicId, (u32, Option<Millis>)>);

impl FactorChanges {
    /// Takes in the current factors of all topics.
    pub(super) fn observe(&mut self, factors: impl Iterator<Item = (TopicId, u32)>, now: Millis) {
        let each = factors.map(|(topic, factor)| match self.0.get(&topic) {
            Some(known) if known.0 == factor => (topic, *known),
            known => (topic, (factor, known.map(|_| now))),
        });
        self.0 = each.collect();
    }

    pub(super) fn is_recent(&self, topic: TopicId, now: Millis) -> bool {
        let changed = self.0.get(&topic).and_then(|(_, changed)| *changed);
        changed.is_some_and(|at| now < at + GRACE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_a_known_topic_starts_the_grace_period() {
        let (mut changes, topic) = (FactorChanges::default(), TopicId(uuid::Uuid::nil()));
        let looks = [(1, 0), (2, 1_000), (2, GRACE + 999), (2, GRACE + 1_000)];
        let recent = looks.map(|(factor, now)| {
            changes.observe([(topic, factor)].into_iter(), now);
            changes.is_recent(topic, now)
        });
        assert_eq!(recent, [false, true, true, false]);
    }
}
