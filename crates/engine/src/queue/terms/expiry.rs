//! Ends the jobs whose first attempt has not begun in time, also while no consumer asks for them.

use pilgrimage_core::record::Terms;
use pilgrimage_core::types::Timestamp;

use super::Name;
use super::merge::Plan;
use super::names::Progress;
use crate::queue::{MessageId, Moment, Outcome, Queue, Slot, Step, bounds};

/// An undelivered job with an expiry. They sort by that first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Expiring {
    at: u64,
    slot: Slot,
    offset: u64,
    /// 0 without one.
    name: Name,
}

impl Queue {
    pub(super) fn note_expiry(&mut self, id: MessageId, terms: &Terms) {
        let Some(at) = terms.expires_at else { return };
        let expiring = Expiring {
            at: at.0.unsigned_abs(),
            slot: id.slot,
            offset: id.offset.0,
            name: self.name_of(terms).unwrap_or(0),
        };
        let terms = &mut self.agenda.terms;
        terms.expiring_count += usize::from(terms.expiring.insert(expiring));
    }

    fn due_expiry(&self, wall: i64) -> Option<Expiring> {
        let mut all = self.agenda.terms.expiring.starting_at(Expiring::default());
        all.next().filter(|it| it.at <= wall.unsigned_abs())
    }

    pub(crate) fn has_due_expiry(&self, wall: Timestamp) -> bool {
        self.due_expiry(wall.0).is_some()
    }

    /// Finishes a job as expired, and returns whether it could. Unlike a deleted message, it is no loss.
    pub(super) fn end_late(&mut self, plan: &mut Plan, id: MessageId) -> bool {
        let is_ended = self.try_step(plan, id, Step::Ended(Outcome::Expired));
        self.agenda.exits.expired += u64::from(is_ended);
        is_ended
    }

    /// Finishes some of the jobs that have expired. One that it passes over expires when its turn comes.
    pub(super) fn end_expired(&mut self, plan: &mut Plan) {
        for _ in 0..bounds::scan_messages() {
            let Some(due) = self.due_expiry(plan.wall.0) else {
                return;
            };
            self.agenda.terms.expiring.remove(due);
            self.agenda.terms.expiring_count -= 1;
            let id = due.slot.message(due.offset);
            if self.progress(id, plan.now) != Progress::Undelivered || plan.touched.contains(&id) {
                continue;
            } else if due.name == 0 {
                self.end_late(plan, id);
                continue;
            }
            let submits = self.current_submits(plan, due.name);
            if let Some(newest) = submits.newest.filter(|it| it.id() == id)
                && self.replace_older(plan, &submits)
                && self.end_late(plan, id)
            {
                self.forget_submit(newest);
            }
        }
    }

    pub(super) fn sweep_expiring(&mut self, now: Moment) {
        let (mut expiring, mut count) = (std::mem::take(&mut self.agenda.terms.expiring), 0);
        expiring.filter_map(|it| {
            let stays = self.progress(it.slot.message(it.offset), now) == Progress::Undelivered;
            count += usize::from(stays);
            stays.then_some(it)
        });
        let terms = &mut self.agenda.terms;
        (terms.expiring, terms.expiring_count) = (expiring, count);
    }
}
