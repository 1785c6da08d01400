//! Delivers finished messages again, and waiting ones sooner (PROTOCOL Q24).

use pilgrimage_core::types::{Offset, Timestamp};
use serde::{Deserialize, Serialize};

use crate::queue::state::partition::{Entry, SharePartition, Stage};
use crate::queue::{Moment, Outcome, Position, Queue, Status, Token};

/// The most replays that the partitions of a queue remember together, and that one does. Each remembers its last.
const REPLAYS: usize = 4_096;
const PARTITION_REPLAYS: usize = 16;

/// The offsets of a partition that a replay has made unseen, and no later one has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replay {
    #[serde(rename = "f")]
    from: u64,
    /// The records below this offset were written before the replay.
    #[serde(rename = "e")]
    end: u64,
    /// That of the tokens from `from` on, up to the next replay.
    #[serde(rename = "g")]
    generation: u64,
    #[serde(rename = "t")]
    at: Timestamp,
}

/// What has become of a message since its last replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplayProgress {
    /// It is unfinished, or its new letter is not stored yet.
    Pending,
    /// It was accepted, or has a new letter.
    Sent,
    /// Its consumer has excluded it.
    Excluded,
    /// It was cancelled, replaced or deleted.
    Withdrawn,
    /// It is finished, and the queue does not remember how.
    Forgotten,
}

/// The last replay of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replayed {
    /// It is the same in all partitions, and greater than that of every earlier token.
    pub generation: u64,
    /// When the replay began.
    pub at: Timestamp,
    /// What has become of the message.
    pub progress: ReplayProgress,
}

/// What a queue remembers of its replays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayReport {
    /// An entry for each position of the request.
    pub messages: Vec<Option<Replayed>>,
    /// Whether there has been any replay.
    pub has_replays: bool,
    /// The queue's generation, if all replayed messages are finished.
    pub finished_generation: Option<u64>,
}

impl SharePartition {
    fn replay_from(&self, offset: u64) -> Option<&Replay> {
        self.replays.iter().rfind(|it| it.from <= offset)
    }

    /// The generation of a message's tokens.
    pub(crate) fn generation_at(&self, offset: u64) -> u64 {
        let replayed = self.replay_from(offset).map_or(0, |it| it.generation);
        self.generation
            .max(replayed)
            .max(self.start_generation(offset))
    }

    /// Forgets that the offsets from `end` on were replayed.
    pub(crate) fn cut_replays(&mut self, end: u64) {
        self.replays.retain_mut(|replay| {
            replay.end = replay.end.min(end);
            replay.from < end
        });
    }

    fn is_replaying(&self) -> bool {
        self.replays.iter().filter(|it| it.from < it.end).any(|it| {
            let parked = self.parked.first_from(it.from);
            !self.is_finished(it.from..it.end) || parked.is_some_and(|first| first < it.end)
        })
    }

    fn replayed(&self, offset: u64) -> Option<Replayed> {
        let replay = self.replay_from(offset).filter(|it| offset < it.end)?;
        let progress = match self.status_without_entry(offset) {
            _ if self.entry(offset).is_some() => ReplayProgress::Pending,
            Status::Undelivered(_)
            | Status::InFlight(_)
            | Status::Retrying(..)
            | Status::Dying(_) => ReplayProgress::Pending,
            Status::Ended(Outcome::Accepted | Outcome::Dead) => ReplayProgress::Sent,
            Status::Ended(Outcome::Excluded) => ReplayProgress::Excluded,
            Status::Ended(_) => ReplayProgress::Withdrawn,
            Status::AcceptedOrExcluded | Status::Forgotten => ReplayProgress::Forgotten,
        };
        Some(Replayed {
            generation: replay.generation,
            at: replay.at,
            progress,
        })
    }
}

impl Queue {
    /// As [`rewind`](Self::rewind), but earlier messages also keep their tokens, and the queue remembers the replay.
    /// Each position comes with the end of its log.
    pub fn replay(&mut self, spans: &[(Position, Offset)], now: u64, wall: Timestamp) {
        let known = Vec::from_iter(spans.iter().filter_map(|(at, end)| {
            let slot = self.slot(at.topic, at.partition)?;
            Some((slot, self.share(slot)?.generation, at.offset.0, end.0))
        }));
        self.rewind(spans.iter().map(|(at, _)| *at).collect(), now);
        let generation = self.generation;
        let most = self.per_partition(REPLAYS).clamp(1, PARTITION_REPLAYS);
        for (slot, earlier, from, end) in known {
            let Some(editor) = self.edit(slot) else {
                continue;
            };
            let share = editor.share;
            share.generation = earlier;
            share.cut_replays(from);
            share.replays.push(Replay {
                from,
                end,
                generation,
                at: wall,
            });
            while most < share.replays.len() {
                // The tokens of a message must never get smaller.
                share.generation = earlier.max(share.replays.remove(0).generation);
            }
            share.replays.shrink_to_fit();
        }
    }

    /// Tells which of these messages were replayed.
    pub fn replay_report(&self, positions: &[Position]) -> ReplayReport {
        let replayed = |at: &Position| {
            let share = self.share(self.slot(at.topic, at.partition)?)?;
            share.replayed(at.offset.0)
        };
        let mut shares = self.topics.values().flat_map(|topic| &topic.shares);
        let is_replaying = shares.any(SharePartition::is_replaying);
        ReplayReport {
            messages: positions.iter().map(replayed).collect(),
            has_replays: self.replay_bytes() != 0,
            finished_generation: (!is_replaying).then_some(self.generation),
        }
    }

    /// The memory of the replays that it remembers.
    pub fn replay_bytes(&self) -> usize {
        let shares = self.topics.values().flat_map(|topic| &topic.shares);
        shares.map(|it| size_of_val(it.replays.as_slice())).sum()
    }

    /// Makes the messages from these positions on unseen again, except the cancelled ones. Unlike a reset, it leaves the
    /// earlier messages as they are, and so never skips one. The queue must then be written as a whole.
    pub fn rewind(&mut self, mut positions: Vec<Position>, now: u64) {
        let mut cancellations = Vec::new();
        positions.retain(|at| {
            let slot = self.slot(at.topic, at.partition);
            let Some((slot, share)) = slot.and_then(|it| Some((it, self.share(it)?))) else {
                return false;
            };
            let has_seen = share.unseen.last().is_none_or(|it| at.offset.0 < it.start);
            cancellations.extend(has_seen.then(|| (slot, share.cancelled.clone())));
            has_seen
        });
        self.cut(positions, now);
        for (slot, cancelled) in cancellations {
            if let Some(editor) = self.edit(slot) {
                editor.share.restore(cancelled, editor.latest_per_key);
            }
        }
        self.arrange();
    }

    /// Ends the delays with which messages were released, and returns whether there were any. The queue must then be
    /// written as a whole. A [`Step`](crate::queue::Step) would instead track all the parked ones at once.
    pub fn end_pauses(&mut self, now: u64, wall: Timestamp) -> bool {
        let now = Moment(now);
        let mut has_changed = false;
        let mut end = |entry: &mut Entry| {
            if matches!(entry.stage, Stage::Paused { until, .. } if now < until) {
                entry.stage = Stage::Paused {
                    delay_ms: 0,
                    at: wall,
                    until: now,
                };
                has_changed = true;
            }
        };
        for share in self.topics.values_mut().flat_map(|topic| &mut topic.shares) {
            share.open.values_mut().for_each(&mut end);
            for (offset, mut entry) in share.states.remove(0..u64::MAX) {
                end(&mut entry);
                share.states.insert(offset, entry);
            }
        }
        if has_changed {
            self.arrange();
        }
        has_changed
    }

    /// The token of a message's first delivery, if the message is finished and was not cancelled.
    pub fn finished_token(&self, at: Position) -> Option<Token> {
        let (slot, offset) = (self.slot(at.topic, at.partition)?, at.offset.0);
        let share = self.share(slot)?;
        let is_finished = share.is_finished(offset..offset.checked_add(1)?)
            && !share.parked.offsets.contains(offset)
            && !share.cancelled.offsets.contains(offset);
        is_finished.then_some(Token {
            generation: share.generation_at(offset),
            slot,
            offset,
            attempt: 1,
        })
    }
}
