//! Finishes the records that a consumer's filter excludes, without leasing them (PROTOCOL Q19).

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::share::Share;
use super::{Change, Position, Queue, Ranges, Slot, Standing, Step};
use crate::types::{Offset, Partition, TopicId};

/// A partition with more separate ranges of waiting matches gets no further ones.
const WAITING_RANGES: usize = 256;
/// The most excluded records that one read crosses to reach further matches.
const CROSSED: u64 = 1_000;

/// Offsets of a partition that were compared with the filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stretch {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: Partition,
    /// They begin where the previous stretch ended.
    pub offsets: Range<u64>,
    /// Those that the consumer may want, in ascending order.
    pub matches: Vec<Range<u64>>,
}

impl Stretch {
    /// Returns the stretch, and leaves an empty one at its end.
    pub fn take(&mut self) -> Self {
        let rest = Self {
            offsets: self.offsets.end..self.offsets.end,
            matches: Vec::new(),
            ..*self
        };
        std::mem::replace(self, rest)
    }

    fn excluded(&self, unseen: &Ranges) -> Ranges {
        let mut excluded = Ranges::default();
        for range in unseen.within(self.offsets.clone()) {
            excluded.insert(range);
        }
        for range in &self.matches {
            excluded.remove(range.clone());
        }
        excluded
    }
}

/// Which stretches a queue needs next.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    /// Where filtering must start over, because no stretch continued the previous one.
    pub restarts: Vec<Position>,
    /// The partitions that have enough waiting matches.
    pub crowded: Vec<(TopicId, Partition)>,
}

impl Queue {
    /// Finishes the unseen records that the stretches exclude, and keeps the next reservation from reading past them.
    /// A partition without new offsets needs an empty stretch.
    #[doc(hidden)]
    pub fn skip_filtered(&mut self, stretches: &[Stretch], now: u64) -> (Demand, Vec<Change>) {
        let stretches: BTreeMap<Slot, &Stretch> = stretches
            .iter()
            .filter_map(|it| Some((self.slot(it.topic, it.partition)?, it)))
            .collect();
        let slots: Vec<(Slot, TopicId)> = self
            .slots()
            .filter_map(|slot| Some((slot, self.topics.get(&slot.0)?.id)))
            .collect();
        let (mut demand, mut moves) = (Demand::default(), Vec::new());
        for (slot, topic) in slots {
            let Some(mut bench) = self.bench(slot) else {
                continue;
            };
            let (partition, expected) = (Partition(slot.1), bench.share.live.filtered_to);
            let end = match stretches.get(&slot) {
                Some(stretch) if Some(stretch.offsets.start) == expected => {
                    let excluded = stretch.excluded(&bench.share.unseen);
                    for range in excluded.iter() {
                        bench.take(&Step::Accepted, range.clone(), now);
                    }
                    if excluded.first().is_some() {
                        moves.push((slot, vec![(Step::Accepted, excluded)]));
                    }
                    stretch.offsets.end
                }
                _ => {
                    let tail = bench.share.unseen.last().map_or(0, |rest| rest.start);
                    demand.restarts.push(Position {
                        topic,
                        partition,
                        offset: Offset(tail),
                    });
                    tail
                }
            };
            bench.share.read_up_to(end);
            bench.settle();
            if WAITING_RANGES < bench.share.live.free.iter().count() {
                demand.crowded.push((topic, partition));
            }
        }
        let changes = (!moves.is_empty()).then_some(Change::Moved(moves));
        (demand, Vec::from_iter(changes))
    }
}

impl Share {
    fn read_up_to(&mut self, end: u64) {
        let live = &mut self.live;
        (live.filtered_to, live.end) = (Some(end), Some(end));
        let mut waiting = live.free.within(0..end);
        if let Some(first) = waiting.next()
            && let Some(last) = waiting.last()
        {
            live.ahead = (last.end - first.end).min(CROSSED) as u32;
        }
    }
}

impl Standing {
    /// Counts excluded offsets as finished although the queue has not stored that yet. Those behind a record that
    /// waits for its first delivery still count as unseen.
    #[doc(hidden)]
    pub fn pass_excluded(&mut self, excluded: &Range<u64>, log_end: Offset) {
        let (seen, end) = (self.seen.0, excluded.end.min(log_end.0));
        let has_waiting = self.done.0 + self.counts.known() < seen;
        if has_waiting || !(excluded.start..end).contains(&seen) {
            return;
        }
        match self.done == self.seen {
            true => self.done = Offset(end),
            false => self.counts.finished_ahead += end - seen,
        }
        self.counts.unseen = self.counts.unseen.saturating_sub(end - seen);
        self.seen = Offset(end);
    }
}
