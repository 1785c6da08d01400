//! Counts the messages that leave a queue without being accepted (PROTOCOL Q13).

use std::ops::Range;

use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use crate::queue::bounds;
use crate::queue::delivery::acknowledge::Draft;
use crate::queue::state::partition::{SharePartition, Stage};
use crate::queue::{Action, Change, Moment, Outcome, Position, Queue, Ranges, Step, Token};

/// Numbers of messages, by the way in which they left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Exits {
    /// Dead messages of topics that the queue no longer consumes. The other partitions count their own.
    pub dead: u64,
    /// Expired messages of those topics, and the jobs that have not begun in time.
    pub expired: u64,
    /// Dead messages that got no letter.
    pub dropped: u64,
    /// Cancelled by offset.
    pub cancelled: u64,
    /// Replaced by a newer record of their key, or by a tombstone.
    pub replaced: u64,
    /// Offsets that held no message for the queue, for example after compaction.
    pub skipped: u64,
    /// Passed over by a reset.
    pub purged: u64,
    /// Unfinished when their topic was deleted or removed from the queue.
    pub detached: u64,
}

impl Exits {
    pub(crate) fn count(&mut self, outcome: Outcome, messages: u64) {
        match outcome {
            Outcome::Cancelled => self.cancelled += messages,
            Outcome::Replaced => self.replaced += messages,
            Outcome::Excluded => self.skipped += messages,
            Outcome::Skipped => self.purged += messages,
            // Partitions count their dead and expired messages.
            Outcome::Accepted | Outcome::Dead | Outcome::Expired => {}
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl SharePartition {
    /// The number of messages among `offsets` that are still to be delivered or acknowledged.
    pub(crate) fn unfinished(&self, offsets: Range<u64>) -> u64 {
        let unseen = self.unseen.within(offsets.clone());
        let unseen: u64 = unseen.map(|range| range.end - range.start).sum();
        unseen
            + self.parked.offsets.count(offsets.clone())
            + self.open.range(offsets).count() as u64
    }

    /// The end of the log, as far as it is known.
    pub(crate) fn known_end(&self) -> u64 {
        let seen = self.unseen.last().map_or(0, |rest| rest.start);
        seen.max(self.live.end.unwrap_or(0))
    }
}

impl Queue {
    /// Whether a message of the topic below these ends is still to be delivered or acknowledged.
    pub fn has_unfinished(&self, topic: TopicId, ends: &[(Partition, Offset)]) -> bool {
        ends.iter().any(|(partition, end)| {
            let share = self.slot(topic, *partition).and_then(|it| self.share(it));
            share.is_some_and(|share| {
                // What a filter has yet to report is mostly excluded. A reminder among it can still be cancelled (Q16).
                let filtered = share.live.filtered.as_ref().map(|it| it.to);
                0 < share.unfinished(0..filtered.unwrap_or(end.0.max(share.known_end())))
            })
        })
    }

    /// Whether the queue consumes the partition, and has no message among these offsets to deliver or acknowledge.
    pub fn has_finished(&self, topic: TopicId, partition: Partition, offsets: Range<u64>) -> bool {
        let share = self.slot(topic, partition).and_then(|it| self.share(it));
        share.is_some_and(|share| share.unfinished(offsets) == 0)
    }

    /// The totals, including what is not stored yet.
    pub fn exits(&self) -> Exits {
        let (stored, new) = (self.exits, self.agenda.exits);
        Exits {
            dead: stored.dead + new.dead,
            expired: stored.expired + new.expired,
            dropped: stored.dropped + new.dropped,
            cancelled: stored.cancelled + new.cancelled,
            replaced: stored.replaced + new.replaced,
            skipped: stored.skipped + new.skipped,
            purged: stored.purged + new.purged,
            detached: stored.detached + new.detached,
        }
    }

    /// Sets the stored totals, and returns the previous ones.
    pub fn store_exits(&mut self, totals: Exits) -> Exits {
        self.agenda.exits = Exits::default();
        std::mem::replace(&mut self.exits, totals)
    }

    /// Learns which offsets the partitions of a topic hold, so that a reset or the topic's removal counts exactly.
    pub fn learn_bounds(
        &mut self,
        topic: TopicId,
        bounds: &[(Partition, Range<Offset>)],
        now: u64,
    ) -> Vec<Change> {
        let now = Moment(now);
        let mut moves = Vec::new();
        for (partition, offsets) in bounds {
            self.grown(topic, *partition, offsets.end);
            if let Some(slot) = self.slot(topic, *partition)
                && let Some(share) = self.share(slot)
            {
                let mut deleted: Ranges = share.unseen.clone();
                deleted.remove(offsets.start.0..u64::MAX);
                if deleted.first().is_some() {
                    moves.push((slot, vec![(Step::Expired, deleted)]));
                }
            }
        }
        self.move_all(&moves, now);
        Vec::from_iter((!moves.is_empty()).then_some(Change::Moved(moves)))
    }

    /// Finishes delivered messages as expired. Outdated tokens change nothing.
    pub fn expire(&mut self, tokens: &[Token], now: u64, wall: Timestamp) -> Vec<Change> {
        let now = Moment(now);
        self.end_delivered(tokens, &Step::Expired, now, wall)
    }

    /// The same for those that their consumer's filter excludes.
    pub fn exclude(&mut self, tokens: &[Token], now: u64, wall: Timestamp) -> Vec<Change> {
        let now = Moment(now);
        self.end_delivered(tokens, &self.ending(Outcome::Excluded), now, wall)
    }

    fn end_delivered(
        &mut self,
        tokens: &[Token],
        step: &Step,
        now: Moment,
        wall: Timestamp,
    ) -> Vec<Change> {
        let is_current = |it: &&Token| matches!(self.judge(it, &Action::Accept, wall), Ok(Some(_)));
        let (current, mut draft) = (tokens.iter().filter(is_current), Draft::default());
        draft.extend(current.map(|it| (it.message(), step.clone())));
        self.take(&mut draft, now).into_iter().collect()
    }

    /// Finishes all messages below these positions as expired.
    pub fn expire_below(&mut self, ends: &[Position], now: u64) -> Vec<Change> {
        let now = Moment(now);
        let moves = Vec::from_iter(ends.iter().filter_map(|at| {
            let (slot, mut below) = (self.slot(at.topic, at.partition)?, Ranges::default());
            below.insert(self.share(slot)?.done()..at.offset.0);
            (below.first().is_some()).then(|| (slot, vec![(Step::Expired, below)]))
        }));
        self.move_all(&moves, now);
        Vec::from_iter((!moves.is_empty()).then_some(Change::Moved(moves)))
    }

    /// Expires the parked and the delayed messages below these log starts. No consumer would find them deleted before
    /// they are due, and until then they would take memory, and hold back their keys and a replay.
    pub fn expire_deleted(&mut self, log_starts: &[Position], now: u64) -> Vec<Change> {
        let now = Moment(now);
        let mut draft = Draft::default();
        let most = self.per_partition(bounds::ends()).max(1);
        for at in log_starts {
            if let Some(slot) = self.slot(at.topic, at.partition)
                && let Some(share) = self.share(slot)
            {
                let parked = share.parked.offsets.within(0..at.offset.0).take(most);
                draft.extend(parked.map(|offset| (slot.message(offset), Step::Expired)));
                let deleted = share.open.range(..at.offset.0).filter(|(_, entry)| {
                    matches!(entry.stage, Stage::Kept { .. } | Stage::Paused { .. })
                });
                draft.extend(deleted.map(|(offset, _)| (slot.message(*offset), Step::Expired)));
            }
        }
        self.take(&mut draft, now).into_iter().collect()
    }

    /// As [`cut`](Self::cut), and counts the lost messages as expired. The queue must then be written as a whole.
    pub fn truncate(&mut self, positions: Vec<Position>, now: u64) {
        for at in &positions {
            if let Some(slot) = self.slot(at.topic, at.partition)
                && let Some(editor) = self.edit(slot)
            {
                let (share, from) = (editor.share, at.offset.0);
                let unfinished = share.unfinished(from..share.known_end().max(from));
                share.expired += unfinished + share.dying.range(from..).count() as u64;
            }
        }
        self.cut(positions, now);
    }

    /// Forgets a topic, and keeps its counts.
    pub(crate) fn unfollow(&mut self, id: TopicId) {
        let exits = &mut self.agenda.exits;
        let topics = self.topics.values().filter(|topic| topic.id == id);
        for share in topics.flat_map(|topic| &topic.shares) {
            exits.dead += share.dead + share.dying.len() as u64;
            exits.dropped += share.dying.len() as u64;
            exits.expired += share.expired;
            exits.detached += share.unfinished(0..share.known_end());
        }
        self.topics.retain(|_, topic| topic.id != id);
        self.detached.take(id);
        self.former.take(id);
    }
}
