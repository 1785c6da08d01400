//! Tells which keys wait, and why.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use pilgrimage_core::types::{Partition, Timestamp};
use serde::{Deserialize, Serialize};

use super::KeyLimit;
use crate::queue::state::partition::{SharePartition, Stage};
use crate::queue::{Key, MessageId, Moment, Position, Queue};

/// The unfinished messages of one key, without the delayed ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyBacklog {
    /// A record with the key, of which the queue knows only a hash. None for the messages without a known key.
    pub record: Option<Position>,
    /// Those that no consumer has.
    pub waiting: u64,
    /// Those that a consumer or a transaction has.
    pub in_flight: u64,
    /// The limit that holds the waiting ones back.
    pub limit: Option<KeyLimit>,
}

impl Queue {
    /// The `most` keys with the most waiting messages, among those that have a tracked one or a lane.
    pub fn key_backlogs(&mut self, most: usize, now: u64, wall: Timestamp) -> Vec<KeyBacklog> {
        let (now, mut keys) = (Moment(now), BTreeMap::<Key, KeyBacklog>::new());
        self.pass(now, wall);
        let mut count = |key: Key, id: MessageId, waiting: usize, in_flight| {
            let backlog = keys.entry(key).or_default();
            backlog.record = key.and(self.topics.get(&id.slot.0)).map(|topic| Position {
                topic: topic.id,
                partition: Partition(id.slot.1),
                offset: id.offset,
            });
            backlog.waiting += waiting as u64;
            backlog.in_flight += in_flight;
        };
        let (turns, is_ordered) = (self.agenda.turns.as_ref(), self.settings.key_ordered);
        let due_of = |share: &SharePartition, key| {
            share
                .parked
                .index
                .of_key(key)
                .filter(|it| it.due <= wall)
                .count()
        };
        for (slot, share) in self.slots().filter_map(|it| Some((it, self.share(it)?))) {
            for (&offset, entry) in &share.open {
                let id = slot.message(offset);
                match entry.stage {
                    _ if turns.is_some() && share.live.ready.contains(offset) => {}
                    Stage::Kept { at } if wall < at => {}
                    Stage::Paused { until, .. } if now < until => {}
                    stage if Some(now) < stage.locked_until() => count(entry.key, id, 0, 1),
                    _ => count(entry.key, id, 1, 0),
                }
                if is_ordered && share.is_first_of_key(offset, entry.key) {
                    count(entry.key, id, due_of(share, entry.key), 0);
                }
            }
            for first in share.parked.index.lined_up(0).take_while(|_| is_ordered) {
                count(
                    first.key,
                    slot.message(first.offset),
                    due_of(share, first.key).saturating_sub(1),
                    0,
                );
            }
        }
        for (key, id, length) in turns.iter().flat_map(|it| it.lanes()) {
            count(key, id, length as usize, 0);
        }
        keys.retain(|_, it| 0 < it.waiting + it.in_flight);
        let mut backlogs = Vec::from_iter(keys.into_iter().map(|(key, backlog)| {
            let turns = self.agenda.turns.as_ref().filter(|_| 0 < backlog.waiting);
            let limit = turns.and_then(|it| it.limit(key));
            KeyBacklog { limit, ..backlog }
        }));
        backlogs.sort_by_key(|it| Reverse((it.waiting, it.in_flight)));
        backlogs.truncate(most);
        backlogs
    }

    /// The limit that holds back the key of this tracked or parked message.
    pub fn key_limit(&mut self, at: Position, now: u64, wall: Timestamp) -> Option<KeyLimit> {
        self.pass(Moment(now), wall);
        let share = self.share(self.slot(at.topic, at.partition)?)?;
        let key = match share.entry(at.offset.0) {
            Some(entry) => entry.key,
            None => share.parked.index.get(at.offset.0)?.key,
        };
        self.agenda.turns.as_ref()?.limit(key)
    }

    /// Whether messages are due, and limits hold them all back.
    pub fn is_limited(&mut self, now: u64, wall: Timestamp) -> bool {
        self.pass(Moment(now), wall);
        (self.agenda.turns.as_ref()).is_some_and(|it| 0 < it.waiting() && !it.has_line())
    }
}
