//! Finishes the records of a unique name that newer ones cover.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::{Partition, Timestamp};

use super::Name;
use super::names::{Submit, Submits};
use crate::queue::delivery::acknowledge::Draft;
use crate::queue::delivery::acquire::Acquiring;
use crate::queue::state::partition::Stage;
use crate::queue::{Change, MessageId, Moment, Outcome, Position, Queue, Slot, Step, bounds};

/// Where the callers of a replaced job look next. Each job is its position and its timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replacement {
    /// The job that has ended.
    pub replaced: (Position, Timestamp),
    /// The anchor of its name, or the job that runs in its place.
    pub successor: (Position, Timestamp),
}

/// The steps that terms call for, until they are taken together.
pub(super) struct Plan {
    pub(super) now: Moment,
    pub(super) wall: Timestamp,
    pub(super) draft: Draft,
    /// The messages that the draft finishes, or takes out of the unseen ones.
    pub(super) touched: BTreeSet<MessageId>,
    /// How many more gaps the unseen messages of each partition may get.
    gaps: BTreeMap<Slot, usize>,
    pub(super) replacements: Vec<Replacement>,
}

impl Plan {
    pub(super) fn new(now: Moment, wall: Timestamp) -> Self {
        Self {
            now,
            wall,
            draft: Draft::default(),
            touched: BTreeSet::new(),
            gaps: BTreeMap::new(),
            replacements: Vec::new(),
        }
    }
}

impl Queue {
    /// The jobs that were replaced since the last call. Call it after each [`acquire`](Self::acquire) that
    /// [may replace](crate::queue::Reservation::may_replace) any, so that their callers learn it in the same commit.
    pub fn take_replacements(&mut self) -> Vec<Replacement> {
        std::mem::take(&mut self.agenda.replacements)
    }

    pub(super) fn carry_out_plan(&mut self, mut plan: Plan, acquiring: &mut Acquiring) {
        acquiring.extend(self.take(&mut plan.draft, plan.now));
        self.agenda.replacements.append(&mut plan.replacements);
    }

    fn job_of(&self, submit: &Submit) -> Option<(Position, Timestamp)> {
        let MessageId { slot, offset } = submit.id();
        let position = Position {
            topic: self.topics.get(&slot.0)?.id,
            partition: Partition(slot.1),
            offset,
        };
        Some((position, submit.timestamp()))
    }

    /// The job that an anchor waits for.
    pub(crate) fn successor_of(&self, id: MessageId, now: Moment) -> Option<(Position, Timestamp)> {
        let anchors = &self.share(id.slot)?.live.terms.anchors;
        let newest = self.submits(*anchors.get(&id.offset.0)?, now).newest;
        self.job_of(&newest.filter(|it| it.id() != id)?)
    }

    /// Adds a step, unless the message is unseen and the queue can store no further gap among those.
    pub(super) fn try_step(&self, plan: &mut Plan, id: MessageId, step: Step) -> bool {
        let (Some(share), offset) = (self.share(id.slot), id.offset.0) else {
            return false;
        };
        let before = id.slot.message(offset.saturating_sub(1));
        if share.unseen.is_split_by(offset) && !plan.touched.contains(&before) {
            let most = self.per_partition(bounds::ends());
            let left = (plan.gaps.entry(id.slot))
                .or_insert_with(|| most.saturating_sub(share.unseen.iter().count()));
            let Some(fewer) = left.checked_sub(1) else {
                return false;
            };
            *left = fewer;
        }
        plan.touched.insert(id);
        plan.draft.extend([(id, step)]);
        true
    }

    /// Removes a record from its name, and returns whether it was an anchor.
    pub(super) fn forget_submit(&mut self, submit: Submit) -> bool {
        self.agenda.terms.remove(submit);
        self.mark_anchor(&submit, false)
    }

    /// Returns whether it was one.
    fn mark_anchor(&mut self, submit: &Submit, is_one: bool) -> bool {
        let Some(editor) = self.edit(submit.id().slot) else {
            return false;
        };
        let (anchors, offset) = (&mut editor.share.live.terms.anchors, submit.id().offset);
        match is_one {
            true => anchors.insert(offset.0, submit.name).is_some(),
            false => anchors.remove(&offset.0).is_some(),
        }
    }

    fn note_replacement(&self, plan: &mut Plan, replaced: &Submit, successor: &Submit) {
        let jobs = self.job_of(replaced).zip(self.job_of(successor));
        plan.replacements
            .extend(jobs.map(|(replaced, successor)| Replacement {
                replaced,
                successor,
            }));
    }

    /// Finishes a record as replaced, and returns whether it could.
    pub(super) fn replace(&mut self, plan: &mut Plan, submit: Submit, successor: &Submit) -> bool {
        let is_finished = self.try_step(plan, submit.id(), Step::Ended(Outcome::Replaced));
        if is_finished {
            self.on_replaced(plan, submit, successor);
        }
        is_finished
    }

    fn on_replaced(&mut self, plan: &mut Plan, submit: Submit, successor: &Submit) {
        self.agenda.exits.count(Outcome::Replaced, 1);
        self.forget_submit(submit);
        self.note_replacement(plan, &submit, successor);
    }

    /// Finishes all but the newest record, and returns whether it could.
    pub(super) fn replace_older(&mut self, plan: &mut Plan, submits: &Submits) -> bool {
        let mut is_complete = !submits.is_partial;
        if let Some(newest) = &submits.newest {
            for (older, _) in &submits.older {
                is_complete &= self.replace(plan, *older, newest);
            }
        }
        is_complete
    }

    /// The records of a name, after those that are finished have left it.
    pub(super) fn current_submits(&mut self, plan: &mut Plan, name: Name) -> Submits {
        let mut submits = self.submits(name, plan.now);
        for finished in std::mem::take(&mut submits.finished) {
            // Retention may have deleted an anchor, to which other jobs lead.
            if self.forget_submit(finished)
                && let Some(newest) = &submits.newest
            {
                self.note_replacement(plan, &finished, newest);
            }
        }
        if let Some(newest) = &submits.newest {
            self.mark_anchor(newest, false);
        }
        submits
    }

    /// Leaves a name its newest record, and the oldest one of each topic, because topics differ in priority.
    pub(super) fn merge(&mut self, plan: &mut Plan, name: Name) {
        let submits = self.current_submits(plan, name);
        let Some(newest) = submits.newest else { return };
        let mut oldest = BTreeMap::<u32, Submit>::new();
        let undelivered = submits.older.iter().filter(|it| it.1).map(|it| it.0);
        for submit in undelivered {
            let known = oldest.entry(submit.id().slot.0).or_insert(submit);
            if known.is_newer_than(&submit) {
                *known = submit;
            }
        }
        // Each job leads to an anchor, so that the chain from a busy name's first job stays short.
        let successor = oldest.values().next().copied().unwrap_or(newest);
        for (older, _) in submits.older {
            if oldest.values().any(|it| *it == older) || !self.replace(plan, older, &successor) {
                self.mark_anchor(&older, true);
                self.hasten_anchor(plan, &older, newest.due());
            }
        }
    }

    /// With `key_ordered`, the newest record waits behind its anchor, which must therefore not be due later.
    fn hasten_anchor(&self, plan: &mut Plan, anchor: &Submit, due: Timestamp) {
        let id = anchor.id();
        let share = self.share(id.slot).filter(|_| self.settings.key_ordered);
        let stage = share.and_then(|it| Some(it.open.get(&id.offset.0)?.stage));
        if matches!(stage, Some(Stage::Kept { at }) if due.max(plan.wall) < at) {
            plan.draft.extend([(id, Step::Kept(due, None))]);
        }
    }

    /// The entry of a waiting job, if that may have anchors.
    pub(crate) fn covering_submit(&self, id: MessageId, now: Moment) -> Option<Submit> {
        let mut shares = self.topics.values().flat_map(|it| &it.shares);
        shares.find(|it| !it.live.terms.anchors.is_empty())?;
        let mut all = self.agenda.terms.submits.starting_at(Submit::default());
        let submit = all.find(|it| it.id() == id)?;
        (self.submits(submit.name, now).newest == Some(submit)).then_some(submit)
    }

    /// Finishes the anchors of a cancelled job, which would otherwise run with their old values.
    pub(crate) fn end_anchors(&mut self, cancelled: &Submit, now: Moment) -> Option<Change> {
        let mut plan = Plan::new(now, self.agenda.wall);
        loop {
            let waiting = Vec::from_iter(self.submits(cancelled.name, now).waiting().copied());
            if waiting.is_empty() {
                break;
            }
            for submit in waiting {
                (plan.draft).extend([(submit.id(), Step::Ended(Outcome::Replaced))]);
                self.on_replaced(&mut plan, submit, cancelled);
            }
        }
        self.agenda.replacements.append(&mut plan.replacements);
        self.take(&mut plan.draft, now)
    }
}
