//! Delivers finished messages again, and waiting ones sooner (PROTOCOL Q24).

use pilgrimage_core::types::Timestamp;

use crate::queue::state::partition::{Entry, Stage};
use crate::queue::{Moment, Position, Queue, Token};

impl Queue {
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
            generation: share.generation,
            slot,
            offset,
            attempt: 1,
        })
    }
}
