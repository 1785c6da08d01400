//! Single messages: which of them are delayed, and cancelling one (PROTOCOL Q9).

use std::ops::Range;

use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use crate::queue::state::partition::{Entry, Stage};
use crate::queue::{Change, Moment, Outcome, Position, Queue, Ranges, Refusal, bounds};

/// What became of a request to cancel a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cancellation {
    /// It is finished now.
    Cancelled,
    /// A consumer or a transaction has it.
    InFlight,
    /// It was accepted, dead, expired or cancelled before.
    Finished,
    /// The partition has too many gaps among the messages that no consumer has reached.
    TooScattered,
}

/// Where the delayed messages of a stretch of a partition may be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outlook {
    /// The messages that are known to be delayed, by offset, each with its due time and its deliveries so far.
    pub delayed: Vec<(Offset, Timestamp, u32)>,
    /// The offsets of which only the log can tell.
    pub unseen: Vec<Range<u64>>,
    /// Where the stretch ends.
    pub until: Offset,
}

impl Outlook {
    /// The first offset that may have a delayed message.
    pub fn first(&self) -> Option<Offset> {
        let delayed = self.delayed.first().map(|(offset, ..)| *offset);
        let unseen = self.unseen.first().map(|range| Offset(range.start));
        delayed.into_iter().chain(unseen).min()
    }

    /// The due time and the deliveries of a message, if it is delayed. `deliver_at` is what its headers say.
    pub fn delay(
        &self,
        offset: Offset,
        deliver_at: Option<Timestamp>,
        wall: Timestamp,
    ) -> Option<(Timestamp, u32)> {
        if let Ok(index) = self.delayed.binary_search_by_key(&offset, |known| known.0) {
            let (_, due, attempt) = self.delayed[index];
            return Some((due, attempt));
        }
        let index = self.unseen.partition_point(|range| range.end <= offset.0);
        let is_unseen = self.unseen.get(index)?.contains(&offset.0);
        Some((deliver_at.filter(|due| is_unseen && wall < *due)?, 0))
    }
}

impl Queue {
    /// Finishes a message that no consumer has. That the log has it is for the caller to know.
    ///
    /// # Errors
    /// [`Refusal::UnknownPartition`].
    pub fn cancel(
        &mut self,
        at: Position,
        now: u64,
    ) -> Result<(Cancellation, Vec<Change>), Refusal> {
        let now = Moment(now);
        let unknown = || Refusal::UnknownPartition(at.topic, at.partition);
        let slot = self.slot(at.topic, at.partition).ok_or_else(unknown)?;
        let (share, offset) = (self.share(slot).ok_or_else(unknown)?, at.offset.0);
        let outcome = match share.open.get(&offset).map(|entry| entry.stage) {
            _ if share.interrupted.contains(&offset) => Cancellation::Finished,
            Some(Stage::Held) => Cancellation::InFlight,
            Some(Stage::Leased { until, .. }) if now < until => Cancellation::InFlight,
            Some(_) => Cancellation::Cancelled,
            None if share.parked.offsets.contains(offset) => Cancellation::Cancelled,
            None if !share.unseen.contains(offset) => Cancellation::Finished,
            None if share.unseen.is_split_by(offset)
                && self.per_partition(bounds::ends()) <= share.unseen.iter().count() =>
            {
                Cancellation::TooScattered
            }
            None => Cancellation::Cancelled,
        };
        if outcome != Cancellation::Cancelled {
            return Ok((outcome, Vec::new()));
        }
        let mut offsets = Ranges::default();
        offsets.insert(offset..offset + 1);
        let change = Change::Moved(vec![(
            slot,
            vec![(self.ending(Outcome::Cancelled), offsets)],
        )]);
        self.apply(&change, now.0);
        self.agenda.exits.count(Outcome::Cancelled, 1);
        Ok((outcome, vec![change]))
    }

    /// The stretch that begins at `from` and has at most `most` delayed messages and as many unseen ranges. None if
    /// the queue does not consume the partition.
    pub fn outlook(
        &self,
        from: Position,
        most: usize,
        now: u64,
        wall: Timestamp,
    ) -> Option<Outlook> {
        let now = Moment(now);
        let share = self.share(self.slot(from.topic, from.partition)?)?;
        let mut unseen = share.untracked(from.offset.0, most.saturating_add(1));
        let mut until = unseen.get(most).map_or(u64::MAX, |range| range.start);
        let delay = |(offset, entry): (&u64, &Entry)| match entry.stage {
            Stage::Kept { at } if wall < at => Some((Offset(*offset), at, entry.attempt)),
            Stage::Paused { at, until, .. } if now < until => {
                Some((Offset(*offset), at, entry.attempt))
            }
            _ => None,
        };
        let known = [&share.open, share.states.entries()].map(|entries| {
            let delayed = entries.range(from.offset.0..until).filter_map(delay);
            delayed.take(most.saturating_add(1))
        });
        let mut known = Vec::from_iter(known.into_iter().flatten());
        known.sort_unstable();
        let mut known = known.into_iter();
        let delayed = known.by_ref().take(most).collect();
        if let Some((next, ..)) = known.next() {
            until = next.0;
        }
        unseen.retain(|range| range.start < until);
        Some(Outlook {
            delayed,
            unseen,
            until: Offset(until),
        })
    }

    /// The offsets of a partition that [`describe`](Self::describe) counts as unseen.
    pub fn unseen(&self, topic: TopicId, partition: Partition, wall: Timestamp) -> Option<Ranges> {
        let slot = self.slot(topic, partition)?;
        let share = self.share(slot)?;
        let mut unseen = share.unseen.clone();
        for offset in share.live.terms.anchors.keys().rev() {
            unseen.remove(*offset..offset + 1);
        }
        for passed in &self.agenda.passed {
            if passed.slot == slot && wall < passed.due {
                unseen.remove(passed.offsets());
            }
        }
        Some(unseen)
    }
}
