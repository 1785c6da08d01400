//! Counts a queue's jobs by state from its ranges, without visiting the finished ones.

use std::ops::Range;

use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use crate::queue::state::partition::{SharePartition, Stage};
use crate::queue::{Moment, Outcome, Queue, Ranges, Status};

/// The offsets that a partition's log has.
pub type LogSpan = (TopicId, Partition, Range<Offset>);

/// The jobs whose records the logs still have. Only those records tell which undelivered ones are delayed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "their names describe them")]
pub struct Census {
    pub all: u64,
    pub running: u64,
    pub retrying: u64,
    /// The retrying jobs that are not due, and that [`Counts`](crate::queue::Counts) has as waiting.
    pub in_backoff: u64,
    pub done: u64,
    pub dead: u64,
    pub cancelled: u64,
    pub expired: u64,
    /// Whether it has left out finished jobs, because the queue has forgotten how they ended.
    pub has_forgotten: bool,
}

fn count(ranges: &Ranges, offsets: &Range<u64>) -> u64 {
    let within = ranges.within(offsets.clone());
    within.map(|it| it.end - it.start).sum()
}

impl Queue {
    /// Counts the jobs in these logs.
    pub fn census(&self, logs: &[LogSpan], now: u64, wall: Timestamp) -> Census {
        let mut census = Census::default();
        for (topic, partition, offsets) in logs {
            let offsets = offsets.start.0..offsets.end.0.max(offsets.start.0);
            census.all += offsets.end - offsets.start;
            let Some(share) = self.slot(*topic, *partition).and_then(|it| self.share(it)) else {
                continue;
            };
            for entries in [&share.open, share.states.entries()] {
                for (offset, entry) in entries.range(offsets.clone()) {
                    match self.status_at(share, *offset, Moment(now), wall) {
                        Status::InFlight(_) => census.running += 1,
                        Status::Retrying(_, due) => {
                            let has_backoff = matches!(
                                entry.stage,
                                Stage::Released { .. } | Stage::Leased { .. }
                            );
                            census.retrying += 1;
                            census.in_backoff += u64::from(has_backoff && wall < due);
                        }
                        _ => {}
                    }
                }
            }
            share.count_endings(offsets, &mut census);
        }
        census
    }
}

impl SharePartition {
    fn count_endings(&self, offsets: Range<u64>, census: &mut Census) {
        let none = Ranges::default();
        let ended = |outcome| {
            let outcomes = self.outcomes.as_ref();
            outcomes
                .and_then(|it| it.offsets_of(outcome))
                .unwrap_or(&none)
        };
        let mut cancelled = ended(Outcome::Cancelled).clone();
        for range in self.cancelled.offsets.within(offsets.clone()) {
            cancelled.insert(range);
        }
        census.cancelled += count(&cancelled, &offsets);
        census.dead += count(ended(Outcome::Dead), &offsets);
        census.dead += self.dying.range(offsets.clone()).count() as u64;
        census.expired += count(ended(Outcome::Expired), &offsets);
        census.all -= count(ended(Outcome::Excluded), &offsets);

        let known_from = self.outcomes.as_ref().map_or(u64::MAX, |it| it.known_from);
        let known_from = known_from.max(self.cancelled.known_from);
        let known = known_from.clamp(offsets.start, offsets.end)..offsets.end;
        census.has_forgotten |= offsets.start < known.start;
        let others = [
            Outcome::Dead,
            Outcome::Expired,
            Outcome::Replaced,
            Outcome::Skipped,
            Outcome::Cancelled,
            Outcome::Excluded,
        ];
        let others: u64 = others.map(|it| count(ended(it), &known)).iter().sum();
        let tracked =
            self.open.range(known.clone()).count() + self.dying.range(known.clone()).count();
        let unfinished =
            count(&self.unseen, &known) + self.parked.offsets.count(known.clone()) + tracked as u64;
        census.done += (known.end - known.start).saturating_sub(others + unfinished);
    }
}
