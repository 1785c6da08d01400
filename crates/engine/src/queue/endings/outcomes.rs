//! Remembers how messages ended (PROTOCOL Q23).

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::queue::state::partition::{SharePartition, Stage};
use crate::queue::{Queue, Ranges, Step, bounds};

/// How a message ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It was rejected, or has used up its deliveries.
    Dead,
    /// It was deleted, or outlived the queue's retention period.
    Expired,
    /// With `latest_per_key`, a newer record took its place. Below level 7, that includes the excluded ones.
    Replaced,
    /// The queue started after it, or a reset passed over it.
    Skipped,
    /// A consumer has accepted it. This is not stored, but follows from the lack of another outcome.
    Accepted,
    /// It was cancelled by its offset.
    Cancelled,
    /// It was no message for this queue: filtered, compacted, a tombstone, or redriven for another consumer.
    Excluded,
}

/// The most ranges of excluded offsets that a queue remembers, and the least for each partition. They are few, because
/// each match of each subscription's filter makes one.
const EXCLUDED_RANGES: usize = 128;
const PARTITION_EXCLUDED_RANGES: usize = 4;
/// A range or an end, in a vector or a B-tree that is half full.
pub(crate) const ENTRY_BYTES: usize = 32;

/// The outcomes of one partition.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct Outcomes {
    #[serde(rename = "o", default, skip_serializing_if = "BTreeMap::is_empty")]
    offsets: BTreeMap<Outcome, Ranges>,
    /// Outcomes below this offset may be missing.
    #[serde(rename = "f")]
    pub(crate) known_from: u64,
    /// The same for exclusions.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub(crate) exact_from: Option<u64>,
}

impl Outcomes {
    /// Those of a partition that is consumed from `start` on.
    pub(crate) fn starting_at(start: u64, are_exact: bool) -> Self {
        let mut outcomes = Self {
            exact_from: are_exact.then_some(0),
            ..Self::default()
        };
        outcomes.insert(Outcome::Skipped, 0..start);
        outcomes
    }

    pub(crate) fn get(&self, offset: u64) -> Option<Outcome> {
        let found = self.offsets.iter().find(|(_, it)| it.contains(offset));
        found.map(|(outcome, _)| *outcome)
    }

    pub(crate) fn offsets_of(&self, outcome: Outcome) -> Option<&Ranges> {
        self.offsets.get(&outcome)
    }

    fn insert(&mut self, outcome: Outcome, offsets: Range<u64>) {
        if !offsets.is_empty() {
            self.offsets.entry(outcome).or_default().insert(offsets);
        }
    }

    /// Forgets the lowest offsets, until it has its share as one of so many partitions.
    pub(crate) fn limit(&mut self, partitions: usize) {
        self.keep_last(|are_exclusions, _| match are_exclusions {
            true => (EXCLUDED_RANGES / partitions).max(PARTITION_EXCLUDED_RANGES),
            false => (bounds::outcomes() / partitions).max(1),
        });
    }

    /// `most` gets whether a list is that of exact exclusions, and returns how many of its ranges stay.
    fn keep_last(&mut self, most: impl Fn(bool, &Ranges) -> usize) {
        for (outcome, offsets) in &mut self.offsets {
            let (most, known_from) = match (outcome, &mut self.exact_from) {
                (Outcome::Excluded, Some(exact_from)) => (most(true, offsets), exact_from),
                _ => (most(false, offsets), &mut self.known_from),
            };
            let forgotten = offsets.iter().rev().nth(most).map(|range| range.end);
            if let Some(end) = forgotten {
                offsets.remove(0..end);
                *known_from = end.max(*known_from);
            }
        }
    }

    /// The messages from `end` on are unfinished again.
    pub(crate) fn cut(&mut self, end: u64) {
        for offsets in self.offsets.values_mut() {
            offsets.remove(end..u64::MAX);
        }
        self.known_from = self.known_from.min(end);
        self.exact_from = self.exact_from.min(Some(end));
    }
}

impl SharePartition {
    pub(crate) fn note(&mut self, outcome: Outcome, offset: u64) {
        if let Some(outcomes) = &mut self.outcomes {
            outcomes.insert(outcome, offset..offset + 1);
        }
    }

    /// Notes the outcome of the unfinished messages among `offsets`, which are about to be finished. Below level 7, a
    /// message that a consumer has is accepted rather than replaced.
    pub(crate) fn note_unfinished(&mut self, outcome: Outcome, offsets: Range<u64>) {
        let Some(outcomes) = &mut self.outcomes else {
            return;
        };
        let open = self.open.range(offsets.clone());
        let is_certain = outcome != Outcome::Replaced || outcomes.exact_from.is_some();
        let open = open.filter(|(_, it)| is_certain || it.stage.locked_until().is_none());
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

    /// As [`note_unfinished`](Self::note_unfinished), for an `Accepted` step with `latest_per_key` below level 7.
    pub(crate) fn note_replaced(&mut self, offsets: Range<u64>, unparked: &[u64]) {
        if self
            .outcomes
            .as_ref()
            .is_some_and(|it| it.exact_from.is_some())
        {
            return;
        }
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

    /// The entries that tell how its messages ended. The first of each list is part of a partition's fixed cost.
    pub(crate) fn outcome_entries(&self) -> usize {
        let lists = self.outcomes.iter().flat_map(|it| it.offsets.values());
        let lengths = lists.map(|it| it.iter().count()).chain([self.ends.len()]);
        lengths.map(|it| it.saturating_sub(1)).sum::<usize>() + self.history.entries()
    }

    /// Takes out the outcomes for a reset to `offset`.
    pub(crate) fn outcomes_after_reset(&mut self, offset: u64) -> Option<Outcomes> {
        self.note_unfinished(Outcome::Skipped, 0..offset);
        let mut outcomes = self.outcomes.take()?;
        outcomes.cut(offset);
        Some(outcomes)
    }
}

impl Queue {
    /// Makes a new queue remember outcomes.
    pub fn with_outcomes(mut self) -> Self {
        if self.keep_outcomes() {
            for share in self.topics.values_mut().flat_map(|topic| &mut topic.shares) {
                share.outcomes = Some(Outcomes::starting_at(share.first_unseen(), true));
            }
        }
        self
    }

    /// The same from now on, for a queue that was stored below level 7. Returns whether it has changed, and must then be
    /// written as a whole.
    pub fn keep_outcomes(&mut self) -> bool {
        if self.stores_reasons {
            return false;
        }
        (self.keeps_outcomes, self.stores_reasons) = (true, true);
        for share in self.topics.values_mut().flat_map(|topic| &mut topic.shares) {
            let known_from = share.unseen.last().map_or(0, |rest| rest.start);
            let outcomes = share.outcomes.get_or_insert_with(|| Outcomes {
                known_from,
                ..Outcomes::default()
            });
            outcomes.exact_from = Some(known_from);
        }
        true
    }

    /// The step that finishes a message without a consumer.
    pub(crate) fn ending(&self, outcome: Outcome) -> Step {
        match self.stores_reasons {
            true => Step::Ended(outcome),
            false => Step::Accepted,
        }
    }

    /// The memory of what it knows about how its messages ended.
    pub fn outcome_bytes(&self) -> usize {
        let shares = self.topics.values().flat_map(|topic| &topic.shares);
        shares.map(SharePartition::outcome_entries).sum::<usize>() * ENTRY_BYTES
    }

    /// The memory of its cancellations, which a reset needs and which are therefore not forgotten to make room.
    pub fn cancellation_bytes(&self) -> usize {
        let shares = self.topics.values().flat_map(|topic| &topic.shares);
        shares
            .map(|it| it.cancelled.offsets.iter().count())
            .sum::<usize>()
            * ENTRY_BYTES
    }

    /// Forgets the older half of how its messages ended. No change records that, so the caller writes a checkpoint.
    pub fn halve_outcomes(&mut self) {
        for share in self.topics.values_mut().flat_map(|topic| &mut topic.shares) {
            share.forget_ends(share.ends.len().div_ceil(2));
            share.history.halve();
            if let Some(outcomes) = &mut share.outcomes {
                outcomes.keep_last(|_, offsets| offsets.iter().count().div_ceil(2));
                // A copy has no spare capacity.
                *outcomes = outcomes.clone();
            }
        }
    }
}
