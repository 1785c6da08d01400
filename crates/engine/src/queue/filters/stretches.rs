//! Finishes the records that a consumer's filter excludes, without leasing them (PROTOCOL Q19).

use std::collections::BTreeMap;
use std::ops::Range;

use pilgrimage_core::types::{Offset, Partition, TopicId};
use serde::{Deserialize, Serialize};

use crate::queue::bounds::threshold;
use crate::queue::filters::replacements::Replacements;
use crate::queue::state::partition::SharePartition;
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{Change, Moment, Outcome, Position, Queue, Ranges, Slot, Standing};

/// A partition with more separate ranges of waiting matches gets no further ones.
const WAITING_RANGES: usize = 256;
/// The most excluded records that one read crosses to reach further matches.
const CROSSED: u64 = 1_000;
/// The most keys in the restarts of all partitions together.
const LISTED_KEYS: usize = 250_000;

/// Offsets of a partition that were compared with the filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stretch {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: Partition,
    /// That of the [`Restart`] from which they were compared.
    pub round: u64,
    /// They begin where the previous stretch ended.
    pub offsets: Range<u64>,
    /// Those that the consumer may want, in ascending order.
    pub matches: Vec<Range<u64>>,
    /// With `latest_per_key`, the excluded ones that may have the key of an unfinished message.
    pub replacing: Vec<Range<u64>>,
    /// The records from the end of `offsets` up to here are in neither list. None while the comparison is catching up.
    pub clear_to: Option<u64>,
}

impl Stretch {
    /// Returns the stretch, and leaves an empty one at its end.
    pub fn take(&mut self) -> Self {
        let rest = Self {
            offsets: self.offsets.end..self.offsets.end,
            matches: Vec::new(),
            replacing: Vec::new(),
            ..*self
        };
        std::mem::replace(self, rest)
    }

    fn skipped(&self, unseen: &Ranges) -> Ranges {
        let mut skipped = Ranges::default();
        for range in unseen.within(self.offsets.clone()) {
            skipped.insert(range);
        }
        for range in self.matches.iter().chain(&self.replacing) {
            skipped.remove(range.clone());
        }
        skipped
    }
}

/// Where filtering must start over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restart {
    /// The first record to compare.
    pub at: Position,
    /// Tells the stretches that follow from earlier ones.
    pub round: u64,
    /// With `latest_per_key`, the [hints](crate::queue::key_hint) of the unfinished messages' keys. None if they are too many.
    pub keys: Option<Vec<u32>>,
}

/// How far a partition's records were compared with the filter.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Filtered {
    round: u64,
    pub(crate) to: u64,
    /// With `latest_per_key`.
    pub(crate) replacements: Option<Replacements>,
}

/// Which stretches a queue needs next.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    /// For the partitions in which no stretch continued the previous one, or whose keys are outdated.
    pub restarts: Vec<Restart>,
    /// The partitions that have enough waiting matches.
    pub crowded: Vec<(TopicId, Partition)>,
    /// Whether a message waits for the end of a transaction, which may bring no match.
    pub awaits_transaction: bool,
}

impl Queue {
    /// Finishes the unseen records that the stretches exclude, and keeps the next reservation from reading past them.
    /// A partition without new offsets needs an empty stretch.
    pub fn skip_filtered(&mut self, stretches: &[Stretch], now: u64) -> (Demand, Vec<Change>) {
        let now = Moment(now);
        let stretches: BTreeMap<Slot, &Stretch> = stretches
            .iter()
            .filter_map(|it| Some((self.slot(it.topic, it.partition)?, it)))
            .collect();
        let slots: Vec<(Slot, TopicId)> = self
            .slots()
            .filter_map(|slot| Some((slot, self.topics.get(&slot.0)?.id)))
            .collect();
        let (mut demand, mut moves) = (Demand::default(), Vec::new());
        let max_keys = self.per_partition(threshold("listed_keys", 1, LISTED_KEYS));
        for (slot, topic) in slots {
            let next = stretches.get(&slot).zip(self.share(slot));
            let next = next.filter(|(stretch, share)| share.expects(stretch));
            let skipped = next.map(|(stretch, share)| stretch.skipped(&share.unseen));
            let stretch = next.map(|(stretch, _)| stretch);
            if let Some(skipped) = skipped.filter(|it| it.first().is_some()) {
                let moved = vec![(slot, vec![(self.ending(Outcome::Excluded), skipped)])];
                self.move_all(&moved, now);
                moves.extend(moved);
            }
            let Some(mut editor) = self.edit(slot) else {
                continue;
            };
            let partition = Partition(slot.1);
            match stretch {
                Some(stretch) => {
                    editor.share.read_up_to(stretch.offsets.end);
                    editor.note_replacements(stretch);
                }
                // The keys of parked messages are not known yet.
                None if editor.latest_per_key && editor.awaits_index() => {
                    editor.share.live.filtered = None;
                }
                None => {
                    let (offset, keys) = editor.restart(now.0, max_keys);
                    let at = Position {
                        topic,
                        partition,
                        offset,
                    };
                    demand.restarts.push(Restart {
                        at,
                        round: now.0,
                        keys,
                    });
                }
            }
            editor.settle();
            if threshold("waiting_ranges", 1, WAITING_RANGES) < editor.share.waiting_ranges() {
                demand.crowded.push((topic, partition));
            }
            demand.awaits_transaction |= !editor.share.live.in_doubt.is_empty();
        }
        let changes = (!moves.is_empty()).then_some(Change::Moved(moves));
        (demand, Vec::from_iter(changes))
    }
}

impl PartitionEditor<'_> {
    /// Starts filtering over, and returns the offset and the keys of a [`Restart`].
    fn restart(&mut self, round: u64, max_keys: usize) -> (Offset, Option<Vec<u32>>) {
        let share = &mut *self.share;
        let (to, keys) = match self.latest_per_key {
            // The keys of unseen matches are unknown here, so those records are compared again.
            true => (share.first_unseen(), share.key_hints(max_keys)),
            false => (share.first_uncompared(), None),
        };
        share.live.filtered = Some(Filtered {
            round,
            to,
            replacements: self.latest_per_key.then(|| Replacements::new(share)),
        });
        share.read_up_to(to);
        (Offset(to), keys)
    }
}

impl SharePartition {
    /// Where the last unseen stretch begins. A cancellation does not end one, because it can lie ahead of the filter.
    fn first_uncompared(&self) -> u64 {
        let mut unseen = self.unseen.iter().rev();
        let mut start = unseen.next().map_or(0, |rest| rest.start);
        for earlier in unseen {
            let gap = earlier.end..start;
            if self.cancelled.offsets.within(gap.clone()).next() != Some(gap) {
                break;
            }
            start = earlier.start;
        }
        start
    }

    /// Leaves out the ranges ahead of the filter, which no consumer could drain.
    fn waiting_ranges(&self) -> usize {
        let compared = self.live.filtered.as_ref().map(|it| it.to);
        let end = compared.map_or(u64::MAX, |to| to.saturating_add(1));
        self.live.free.within(0..end).count()
    }

    fn expects(&self, stretch: &Stretch) -> bool {
        let next = self.live.filtered.as_ref().map(|it| (it.round, it.to));
        next == Some((stretch.round, stretch.offsets.start)) && !self.has_outdated_hints()
    }

    fn read_up_to(&mut self, end: u64) {
        let live = &mut self.live;
        live.end = Some(end);
        if let Some(filtered) = &mut live.filtered {
            filtered.to = end;
        }
        let mut waiting = live.free.within(0..end);
        if let Some(first) = waiting.next()
            && let Some(last) = waiting.last()
        {
            live.ahead =
                (last.end - first.end).min(threshold("crossed_records", 1, CROSSED)) as u32;
        }
    }
}

/// Counts excluded offsets as finished although the queue has not stored that yet. Those behind a record that waits for
/// its first delivery still count as unseen.
pub fn pass_excluded(standing: &mut Standing, excluded: &Range<u64>, log_end: Offset) {
    let (seen, end) = (standing.seen.0, excluded.end.min(log_end.0));
    let has_waiting = standing.done.0 + standing.counts.known() < seen;
    if has_waiting || !(excluded.start..end).contains(&seen) {
        return;
    }
    match standing.done == standing.seen {
        true => standing.done = Offset(end),
        false => standing.counts.finished_ahead += end - seen,
    }
    standing.counts.unseen = standing.counts.unseen.saturating_sub(end - seen);
    standing.seen = Offset(end);
}
