//! A *join* is the job that follows the children of a spawn. They are the records just before it, so the queue needs
//! no count of its own, which a second run could spoil.

use std::ops::Range;

use pilgrimage_core::record::Terms;
use pilgrimage_core::types::Timestamp;
use serde::{Deserialize, Serialize};

use super::holds::Hold;
use super::names::Progress;
use crate::queue::delivery::acknowledge::Draft;
use crate::queue::state::partition::Stage;
use crate::queue::{Change, MessageId, Moment, Outcome, Position, Queue, Step};

/// The children of a join.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Children {
    /// The join.
    pub before: Position,
    /// Their number.
    pub count: u32,
}

fn offsets_of(join: u64, count: u32) -> Range<u64> {
    join.saturating_sub(count.into())..join
}

impl Queue {
    /// None if all of them have ended.
    pub(super) fn hold_for_children(&self, join: MessageId, count: u32) -> Option<Hold> {
        let (share, offsets) = (self.share(join.slot)?, offsets_of(join.offset.0, count));
        let lasts = [
            share
                .open
                .range(offsets.clone())
                .next_back()
                .map(|it| *it.0),
            share.parked.offsets.within(offsets.clone()).next_back(),
            share.unseen.last_below(offsets.end).map(|it| it.end - 1),
        ];
        let last = lasts.into_iter().flatten().max();
        let last = last.filter(|it| offsets.contains(it))?;
        Some(Hold::Children(count, join.slot.message(last)))
    }

    /// How many of these children have ended.
    pub fn ended_children(&self, Children { before, count }: Children) -> u32 {
        let offsets = offsets_of(before.offset.0, count);
        let share = (self.slot(before.topic, before.partition)).and_then(|it| self.share(it));
        let Some(share) = share.or_else(|| self.former.share(before)) else {
            return 0;
        };
        let cancelled = share.interrupted.range(offsets.clone()).count() as u64;
        count.saturating_sub((share.unfinished(offsets) - cancelled) as u32)
    }

    pub(super) fn note_join(&mut self, id: MessageId, terms: &Terms) {
        if let Some((count, editor)) = terms.children.zip(self.edit(id.slot)) {
            let joins = &mut editor.share.live.terms.joins;
            joins.insert(id.offset.0, (count, terms.submitted_at));
        }
    }

    /// Learns of a join that was just appended, which a scan would find only later.
    pub fn note_spawn(&mut self, Children { before, count }: Children, submitted_at: Timestamp) {
        let terms = Terms {
            submitted_at,
            children: Some(count),
            ..Terms::default()
        };
        if let Some(slot) = self.slot(before.topic, before.partition) {
            self.note_join(slot.message(before.offset.0), &terms);
        }
    }

    pub(super) fn sweep_joins(&mut self, now: Moment) {
        for share in self.topics.values_mut().flat_map(|it| &mut it.shares) {
            let mut joins = std::mem::take(&mut share.live.terms.joins);
            joins.retain(|offset, _| share.progress(*offset, now) != Progress::Finished);
            share.live.terms.joins = joins;
        }
    }

    /// The time from which an unfinished join may read results. Until the scans have caught up once, that is any time.
    pub fn results_needed_since(&self) -> Option<Timestamp> {
        match self.has_terms() && !self.agenda.terms.knows_joins {
            true => Some(Timestamp(0)),
            false => self.oldest_join(),
        }
    }

    /// The timestamp of the oldest unfinished join that it knows.
    pub(crate) fn oldest_join(&self) -> Option<Timestamp> {
        let shares = self.topics.values().flat_map(|it| &it.shares);
        let firsts = shares.filter_map(|share| {
            let is_unfinished =
                |offset| share.progress(offset, self.agenda.now) != Progress::Finished;
            (share.live.terms.joins.iter()).find(|it| is_unfinished(*it.0))
        });
        firsts.map(|(_, (_, time))| *time).min()
    }

    /// Cancels the children of a join that was cancelled. One that a transaction holds is left to that.
    pub(crate) fn cancel_children(&mut self, join: MessageId, now: Moment) -> Vec<Change> {
        let (slot, mut running, mut waiting) = (join.slot, Draft::default(), Vec::new());
        let Some(share) = self.share(slot) else {
            return Vec::new();
        };
        let count = share.live.terms.joins.get(&join.offset.0);
        for offset in offsets_of(join.offset.0, count.map_or(0, |it| it.0)) {
            let stage = share.open.get(&offset).map(|it| it.stage);
            match share.progress(offset, now) {
                Progress::Undelivered | Progress::Begun => waiting.push(slot.message(offset)),
                Progress::Running if stage != Some(Stage::Held) && !share.is_withdrawn(offset) => {
                    running.extend([(slot.message(offset), Step::Interrupted)]);
                }
                Progress::Running | Progress::Finished => {}
            }
        }
        (self.agenda.exits).count(Outcome::Cancelled, waiting.len() as u64);
        let mut drafts = [Step::Ended(Outcome::Cancelled), Step::Cancelled].map(|step| {
            let mut draft = Draft::default();
            draft.extend(waiting.iter().map(|it| (*it, step.clone())));
            draft
        });
        let drafts = drafts.iter_mut().chain([&mut running]);
        drafts.filter_map(|it| self.take(it, now)).collect()
    }
}
