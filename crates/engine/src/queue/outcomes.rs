//! Remembers which finished messages were not accepted, and why (PROTOCOL Q23). From cluster level 6.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::share::{Share, Stage};
use super::{Queue, Ranges};

/// How a message ended that was neither accepted nor cancelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It was rejected, or has used up its deliveries.
    Dead,
    /// It was deleted, or outlived the queue's retention period.
    Expired,
    /// With `latest_per_key`, it was finished without a consumer. That includes tombstones and excluded records.
    Replaced,
    /// The queue started after it, or a reset passed over it.
    Skipped,
}

/// The outcomes of one partition.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Outcomes {
    #[serde(rename = "o", default, skip_serializing_if = "BTreeMap::is_empty")]
    offsets: BTreeMap<Outcome, Ranges>,
    /// Outcomes below this offset may be missing.
    #[serde(rename = "f")]
    pub(super) known_from: u64,
}

impl Outcomes {
    /// Those of a partition that is consumed from `start` on.
    pub(super) fn starting_at(start: u64) -> Self {
        let mut outcomes = Self::default();
        outcomes.insert(Outcome::Skipped, 0..start);
        outcomes
    }

    pub(super) fn get(&self, offset: u64) -> Option<Outcome> {
        let found = self.offsets.iter().find(|(_, it)| it.contains(offset));
        found.map(|(outcome, _)| *outcome)
    }

    fn insert(&mut self, outcome: Outcome, offsets: Range<u64>) {
        if !offsets.is_empty() {
            self.offsets.entry(outcome).or_default().insert(offsets);
        }
    }

    /// Forgets the lowest offsets until each outcome has at most `most` ranges.
    pub(super) fn limit(&mut self, most: usize) {
        for offsets in self.offsets.values_mut() {
            let forgotten = offsets.iter().rev().nth(most).map(|range| range.end);
            if let Some(end) = forgotten {
                offsets.remove(0..end);
                self.known_from = self.known_from.max(end);
            }
        }
    }

    /// The messages from `end` on are unfinished again.
    pub(super) fn cut(&mut self, end: u64) {
        for offsets in self.offsets.values_mut() {
            offsets.remove(end..u64::MAX);
        }
        self.known_from = self.known_from.min(end);
    }
}

impl Share {
    pub(super) fn note(&mut self, outcome: Outcome, offset: u64) {
        if let Some(outcomes) = &mut self.outcomes {
            outcomes.insert(outcome, offset..offset + 1);
        }
    }

    /// Notes the outcome of the unfinished messages among `offsets`, which are about to be finished. A message that a
    /// consumer has is accepted rather than replaced.
    pub(super) fn note_unfinished(&mut self, outcome: Outcome, offsets: Range<u64>) {
        let Some(outcomes) = &mut self.outcomes else {
            return;
        };
        let open = self.open.range(offsets.clone());
        let open = open
            .filter(|(_, it)| outcome != Outcome::Replaced || it.stage.locked_until().is_none());
        let single = open.map(|(offset, _)| *offset);
        let single = single.chain(self.parked.offsets.within(offsets.clone()));
        for range in self
            .unseen
            .within(offsets)
            .chain(single.map(|it| it..it + 1))
        {
            outcomes.insert(outcome, range);
        }
    }

    /// As [`note_unfinished`](Self::note_unfinished), for an `Accepted` step with `latest_per_key`.
    pub(super) fn note_replaced(&mut self, offsets: Range<u64>, unparked: &[u64]) {
        self.note_unfinished(Outcome::Replaced, offsets);
        // If a parked message has an expired lock, the step does not tell a replacement from a late acknowledgement.
        let is_leased = |offset: &&u64| {
            let entry = self.open.get(*offset);
            entry.is_some_and(|it| matches!(it.stage, Stage::Leased { .. }))
        };
        let ambiguous = unparked.iter().rfind(is_leased);
        if let Some((outcomes, offset)) = self.outcomes.as_mut().zip(ambiguous) {
            outcomes.known_from = outcomes.known_from.max(offset + 1);
        }
    }

    /// Takes out the outcomes for a reset to `offset`.
    pub(super) fn outcomes_after_reset(&mut self, offset: u64) -> Option<Outcomes> {
        self.note_unfinished(Outcome::Skipped, 0..offset);
        let mut outcomes = self.outcomes.take()?;
        outcomes.cut(offset);
        Some(outcomes)
    }
}

impl Queue {
    /// Makes a new queue remember outcomes.
    pub fn with_outcomes(mut self) -> Self {
        self.begin_outcomes(Outcomes::starting_at);
        self
    }

    /// Makes a queue from an earlier cluster level remember outcomes from now on. Returns whether it has changed, and must
    /// then be written as a whole.
    pub fn keep_outcomes(&mut self) -> bool {
        let is_change = !self.keeps_outcomes;
        if is_change {
            self.begin_outcomes(|known_from| Outcomes {
                known_from,
                ..Outcomes::default()
            });
        }
        is_change
    }

    /// The memory that its outcomes have grown by. The first range of each is part of a partition's fixed cost.
    pub fn outcome_bytes(&self) -> usize {
        let shares = self.topics.values().flat_map(|topic| &topic.shares);
        let outcomes = shares.filter_map(|share| share.outcomes.as_ref());
        let lists = outcomes.flat_map(|outcomes| outcomes.offsets.values());
        let ranges: usize = lists.map(|it| it.iter().count().saturating_sub(1)).sum();
        // A vector may have room for twice its length.
        2 * ranges * size_of::<Range<u64>>()
    }

    /// `begin` gets the offset from which all messages of a partition are unseen.
    fn begin_outcomes(&mut self, begin: impl Fn(u64) -> Outcomes) {
        self.keeps_outcomes = true;
        for share in self.topics.values_mut().flat_map(|topic| &mut topic.shares) {
            share.outcomes = Some(begin(share.unseen.last().map_or(0, |rest| rest.start)));
        }
    }
}
