//! The dead letters that were redriven or discarded one by one (PROTOCOL Q10). They are kept with the offsets of the
//! queue's [`REDRIVE`](super::REDRIVE) group, which say how far all letters are redriven.

use std::collections::BTreeMap;

use pilgrimage_core::types::{Offset, Partition, TopicId};
use serde::{Deserialize, Serialize};

use super::{Group, Offsets, Refusal};
use crate::ranges::Ranges;

/// Most runs of removed letters. The group is written whole with each change of them.
pub const REMOVED_RUNS: usize = 100_000;

/// The removed letters of one dead-letter topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removed(BTreeMap<Partition, Ranges>);

impl Removed {
    /// Whether the letter was removed.
    pub fn contains(&self, partition: Partition, offset: Offset) -> bool {
        let offsets = self.0.get(&partition);
        offsets.is_some_and(|offsets| offsets.contains(offset.0))
    }

    /// How many letters among these offsets were not removed.
    pub fn remaining(&self, partition: Partition, from: Offset, to: Offset) -> u64 {
        let offsets = self.0.get(&partition).filter(|_| from < to);
        let runs = offsets.into_iter().flat_map(|it| it.within(from.0..to.0));
        to.0.saturating_sub(from.0 + runs.map(|run| run.end - run.start).sum::<u64>())
    }

    /// The first offset from `from` on that was not removed.
    pub fn next_remaining(&self, partition: Partition, from: Offset) -> Offset {
        let offsets = self.0.get(&partition);
        let run = offsets.and_then(|it| it.within(from.0..u64::MAX).next());
        run.filter(|it| it.start == from.0)
            .map_or(from, |it| Offset(it.end))
    }

    /// Counts these letters as removed too.
    pub fn add(&mut self, partition: Partition, offsets: &Ranges) {
        for run in offsets.iter() {
            self.0.entry(partition).or_default().insert(run.clone());
        }
    }

    /// The number of separate runs.
    pub fn runs(&self) -> usize {
        self.0.values().map(|offsets| offsets.iter().count()).sum()
    }

    /// Whether no more letters should be removed.
    pub fn is_full(&self) -> bool {
        REMOVED_RUNS <= self.runs()
    }

    /// Whether these letters may be removed. Those that join its runs always may.
    pub fn has_room_for(&self, letters: &[(Partition, Offset)]) -> bool {
        if !self.is_full() {
            return true;
        }
        let mut after = self.clone();
        for (partition, offset) in letters {
            let offsets = after.0.entry(*partition).or_default();
            offsets.insert(offset.0..offset.0.saturating_add(1));
        }
        after.runs() <= self.runs()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Forgets the letters that these log starts have passed.
    pub fn trim(&mut self, starts: &BTreeMap<Partition, Offset>) {
        for (partition, start) in starts {
            self.forget(*partition, 0..start.0);
        }
    }

    fn forget(&mut self, partition: Partition, range: std::ops::Range<u64>) {
        if let Some(offsets) = self.0.get_mut(&partition) {
            offsets.remove(range);
            if offsets.iter().next().is_none() {
                self.0.remove(&partition);
            }
        }
    }
}

/// The removed letters of a dead-letter topic.
pub fn removed_letters(group: &Group, topic: TopicId) -> Removed {
    let finished = group.offsets.get(&topic);
    finished.map_or_else(Removed::default, |it| it.removed.clone())
}

/// Forgets the removed letters at and beyond these offsets.
pub fn forget_letters_from(group: &mut Group, offsets: &Offsets) {
    for (topic, finished) in &mut group.offsets {
        for (partition, offset) in offsets.get(topic).into_iter().flatten() {
            finished.removed.forget(*partition, offset.0..u64::MAX);
        }
    }
}

/// Removes letters of a topic whose logs begin at `starts`. Returns how many were neither removed nor behind
/// the group's offset before. The group must then be written whole.
///
/// # Errors
/// [`Refusal::NotEmpty`].
pub fn remove_letters(
    group: &mut Group,
    topic: TopicId,
    starts: &BTreeMap<Partition, Offset>,
    letters: &[(Partition, Offset)],
    now: u64,
) -> Result<usize, Refusal> {
    group.commit_alone(&Offsets::from([(topic, starts.clone())]), now)?;
    let finished = group.offsets.entry(topic).or_default();
    finished.removed.trim(starts);
    let mut count = 0;
    for (partition, offset) in letters {
        let is_passed = Some(offset) < finished.offsets.get(partition);
        count += usize::from(!is_passed && !finished.removed.contains(*partition, *offset));
        let offsets = finished.removed.0.entry(*partition).or_default();
        offsets.insert(offset.0..offset.0.saturating_add(1));
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: TopicId = TopicId(uuid::Uuid::nil());
    const P0: Partition = Partition(0);

    fn remove(group: &mut Group, start: u64, offsets: impl IntoIterator<Item = u64>) -> usize {
        let letters: Vec<_> = offsets.into_iter().map(|at| (P0, Offset(at))).collect();
        let starts = [(P0, Offset(start))].into();
        remove_letters(group, TOPIC, &starts, &letters, 0).unwrap()
    }

    fn removed(group: &Group) -> Vec<u64> {
        let removed = removed_letters(group, TOPIC);
        let offsets = (0..10).filter(|at| removed.contains(P0, Offset(*at)));
        offsets.collect()
    }

    fn at(offset: u64) -> Offsets {
        [(TOPIC, [(P0, Offset(offset))].into())].into()
    }

    #[test]
    fn a_letter_counts_once_and_is_remembered_until_a_trim_or_a_reset_passes_it() {
        let mut group = Group::default();
        assert_eq!(remove(&mut group, 0, [1, 5, 5, 8]), 3);
        group.commit_alone(&at(4), 0).unwrap();
        assert_eq!(remove(&mut group, 0, [3, 5, 6]), 1);
        let stored = serde_json::to_string(&group).unwrap();
        let mut group: Group = serde_json::from_str(&stored).unwrap();
        assert_eq!(removed(&group), [1, 3, 5, 6, 8]);
        assert_eq!(remove(&mut group, 2, []), 0);
        forget_letters_from(&mut group, &at(7));
        assert_eq!(removed(&group), [3, 5, 6]);
        group.reset(&at(6), 0);
        assert_eq!(removed(&group), [3, 5]);
    }

    #[test]
    fn only_separate_runs_use_up_the_room() {
        let (mut group, runs) = (Group::default(), REMOVED_RUNS as u64);
        remove(&mut group, 0, (0..runs).map(|run| 2 * run));
        assert!(removed_letters(&group, TOPIC).is_full());
        let has_room = |at| removed_letters(&group, TOPIC).has_room_for(&[(P0, Offset(at))]);
        assert_eq!(
            [1, 2 * runs - 1, 2 * runs].map(has_room),
            [true, true, false]
        );
        remove(&mut group, 0, [1]);
        assert!(!removed_letters(&group, TOPIC).is_full());
    }
}
