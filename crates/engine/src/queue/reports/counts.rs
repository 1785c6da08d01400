//! What people see of a queue.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use crate::queue::state::partition::{SharePartition, Stage};
use crate::queue::{Moment, Position, Queue, Ranges, Slot};

/// Where a queue stands in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: Partition,
    /// Every message below is finished.
    pub done: Offset,
    /// Nobody has looked at any message from here on.
    pub seen: Offset,
    /// How many messages are where.
    pub counts: Counts,
}

/// Numbers of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counts {
    /// Never looked at, as far as the end of the log is known.
    pub unseen: u64,
    /// With a consumer.
    pub in_flight: u64,
    /// Due again, or soon, or after others of their key.
    pub waiting: u64,
    /// Scheduled for a later time, or given back for a while that their consumer chose.
    pub delayed: u64,
    /// Finished, though earlier ones are not.
    pub finished_ahead: u64,
    /// Dead, and not copied to the dead-letter topic yet.
    pub dying: u64,
    /// Dead, since the queue began.
    pub dead: u64,
    /// Lost to retention before they were finished.
    pub expired: u64,
}

impl Counts {
    /// Messages behind the first unfinished one that somebody has looked at.
    pub fn known(&self) -> u64 {
        self.finished_ahead + self.in_flight + self.waiting + self.delayed + self.dying
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.unseen += other.unseen;
        self.in_flight += other.in_flight;
        self.waiting += other.waiting;
        self.delayed += other.delayed;
        self.finished_ahead += other.finished_ahead;
        self.dying += other.dying;
        self.dead += other.dead;
        self.expired += other.expired;
    }
}

impl Queue {
    /// Where the queue stands in each partition.
    pub fn describe(&self, now: u64, wall: Timestamp) -> Vec<Standing> {
        self.describe_retained(&[], now, wall)
    }

    /// As [`describe`](Self::describe), with the messages below these log starts counted as expired. Only
    /// a consumer that has one of them can still finish it.
    pub fn describe_retained(
        &self,
        log_starts: &[Position],
        now: u64,
        wall: Timestamp,
    ) -> Vec<Standing> {
        let now = Moment(now);
        let starts = log_starts.iter();
        let starts: BTreeMap<_, _> = starts
            .map(|at| ((at.topic, at.partition), at.offset.0))
            .collect();
        let mut passed: BTreeMap<Slot, Ranges> = BTreeMap::new();
        for it in &self.agenda.passed {
            if wall < it.due {
                passed.entry(it.slot).or_default().insert(it.offsets());
            }
        }
        let shares = self.topics.iter().flat_map(|(number, topic)| {
            let shares = (0..).zip(&topic.shares);
            shares.map(|(partition, share)| (topic.id, Slot(*number, partition), share))
        });
        let standings = shares.map(|(topic, slot, share)| {
            let partition = Partition(slot.1);
            let start = starts.get(&(topic, partition)).copied().unwrap_or(0);
            let passed = passed.remove(&slot).unwrap_or_default();
            let (done, seen, counts) = share.count(start, &passed, now, wall);
            Standing {
                topic,
                partition,
                done: Offset(done),
                seen: Offset(seen),
                counts,
            }
        });
        standings.collect()
    }

    /// The offsets from which retention must keep the records. Without `keep_unfinished`, those are only the uncopied
    /// letters.
    pub fn needed(&self) -> Vec<Position> {
        self.first_of(|share| match self.settings.keep_unfinished {
            true => Some(share.done()),
            false => share.dying.keys().next().copied(),
        })
    }

    /// The same for compaction. With `latest_per_key`, a newer record ends a message anyway, unless that is in flight.
    pub fn needed_by_compaction(&self) -> Vec<Position> {
        let keeps = self.settings.keep_unfinished;
        if keeps && !self.latest_per_key {
            return self.needed();
        }
        self.first_of(|share| {
            // A transaction may yet reject the message that it holds.
            let is_spared = |stage| match stage {
                Stage::Held => true,
                Stage::Leased { .. } => keeps,
                Stage::Released { .. } | Stage::Paused { .. } | Stage::Kept { .. } => false,
            };
            let may_have_any = keeps || !self.prepared.is_empty();
            let mut open = share.open.iter().take_while(|_| may_have_any);
            let in_flight = open.find(|(_, it)| is_spared(it.stage)).map(|it| it.0);
            in_flight
                .into_iter()
                .chain(share.dying.keys().next())
                .min()
                .copied()
        })
    }

    fn first_of(&self, first: impl Fn(&SharePartition) -> Option<u64>) -> Vec<Position> {
        let mut positions = Vec::new();
        for topic in self.topics.values() {
            for (partition, share) in (0..).zip(&topic.shares) {
                positions.extend(first(share).map(|offset| Position {
                    topic: topic.id,
                    partition: Partition(partition),
                    offset: Offset(offset),
                }));
            }
        }
        positions
    }
}

impl SharePartition {
    /// `done`, `seen` and the counts, in a log that begins at `start`. The unseen messages among `passed`
    /// were looked at and are due later.
    fn count(
        &self,
        start: u64,
        passed: &Ranges,
        now: Moment,
        wall: Timestamp,
    ) -> (u64, u64, Counts) {
        let mut unseen = self.unseen.clone();
        let mut counts = Counts {
            dying: self.dying.len() as u64,
            dead: self.dead,
            expired: self.expired + unseen.remove(0..start),
            ..Counts::default()
        };
        let mut done = unseen.first().map_or(u64::MAX, |first| first.start);
        done = done.min(self.dying.keys().next().copied().unwrap_or(u64::MAX));
        for range in passed.iter() {
            counts.delayed += unseen.remove(range.clone());
        }
        // Until the index has a parked message, it counts as delayed.
        let due = self.parked.index.past_due(start, wall).count() as u64;
        counts.waiting += due;
        counts.delayed += self.parked.offsets.count(start..u64::MAX) - due;
        for (offset, entry) in self.states.entries().range(start..) {
            let is_in_backoff =
                matches!(entry.stage, Stage::Released { .. } | Stage::Leased { .. });
            if is_in_backoff
                && self
                    .parked
                    .index
                    .get(*offset)
                    .is_none_or(|it| wall < it.due)
            {
                counts.delayed -= 1;
                counts.waiting += 1;
            }
        }
        counts.expired += self.parked.offsets.count(0..start);
        done = done.min(self.parked.first_from(start).unwrap_or(u64::MAX));
        for (offset, entry) in &self.open {
            match entry.stage {
                Stage::Leased { until, .. } if now < until => counts.in_flight += 1,
                Stage::Held => counts.in_flight += 1,
                _ if *offset < start => {
                    counts.expired += 1;
                    continue;
                }
                Stage::Kept { at } if wall < at => counts.delayed += 1,
                Stage::Paused { until, .. } if now < until => counts.delayed += 1,
                _ => counts.waiting += 1,
            }
            done = done.min(*offset);
        }
        let hidden = self.hide_anchors(&mut counts, (start, &unseen), wall);
        let seen = unseen.last().map_or(0, |rest| rest.start);
        let gaps = unseen.iter().rev().skip(1);
        let skipped: u64 = gaps.map(|range| range.end - range.start).sum();
        counts.unseen = skipped + self.live.end.unwrap_or(0).saturating_sub(seen);
        counts.finished_ahead = seen
            .saturating_sub(done)
            .saturating_sub(skipped + counts.known());
        counts.unseen = counts.unseen.saturating_sub(hidden);
        counts.finished_ahead += hidden;
        (done, seen, counts)
    }

    /// Takes the anchors of unique names out of the counts, and returns how many of them are `unseen`.
    fn hide_anchors(
        &self,
        counts: &mut Counts,
        (start, unseen): (u64, &Ranges),
        wall: Timestamp,
    ) -> u64 {
        let mut hidden = 0;
        for &offset in self.live.terms.anchors.range(start..).map(|it| it.0) {
            let is_due = match self.entry(offset).map(|it| it.stage) {
                Some(Stage::Kept { at }) => at <= wall,
                Some(_) => continue,
                None if unseen.contains(offset) => {
                    hidden += 1;
                    continue;
                }
                None if self.unseen.contains(offset) => false,
                None if self.parked.offsets.contains(offset) => {
                    (self.parked.index.get(offset)).is_some_and(|it| it.due <= wall)
                }
                None => continue,
            };
            let count = match is_due {
                true => &mut counts.waiting,
                false => &mut counts.delayed,
            };
            *count = count.saturating_sub(1);
        }
        hidden
    }
}
