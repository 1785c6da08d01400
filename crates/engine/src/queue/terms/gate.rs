//! Applies the terms of the messages that a consumer is about to get.

use std::collections::BTreeSet;

use pilgrimage_core::record::Terms;

use super::Name;
use super::holds::Hold;
use super::merge::Plan;
use super::names::{Progress, Submit, Submits};
use crate::queue::delivery::acquire::Acquiring;
use crate::queue::delivery::read::{AT_ONCE, due_time};
use crate::queue::state::agenda::{Look, LookKind};
use crate::queue::{Candidate, Found, Key, MessageId, Queue, Step};

/// For how many milliseconds an anchor without a deadline can be postponed. Retention keeps the log from it on.
const ANCHOR_MS: i64 = 3_600_000;
/// For how many milliseconds a job waits whose older records cannot be finished yet.
const RETRY_MS: u64 = 1_000;

/// What the terms of the messages of some looks call for.
struct Verdicts {
    plan: Plan,
    holds: Vec<(MessageId, Hold)>,
    promoted: Vec<MessageId>,
    /// Whether a name has turned up that the scans had left out.
    has_skipped: bool,
}

impl Queue {
    /// Finishes the expired messages of a read of unseen ones. Returns the offsets of those that must be tracked before
    /// they are leased, because their terms involve other messages.
    pub(crate) fn screen_new(
        &mut self,
        look: &Look,
        found: &Found,
        acquiring: &mut Acquiring,
    ) -> BTreeSet<u64> {
        let (mut plan, mut deferred) = (Plan::new(acquiring.now, acquiring.wall), BTreeSet::new());
        for (offset, terms) in &found.terms {
            let id = look.slot.message(offset.0);
            if (self.share(id.slot)).is_none_or(|it| !it.unseen.contains(offset.0)) {
                continue;
            }
            let is_alone = self.name_of(terms).map(|name| {
                let submits = self.submits(name, plan.now);
                let is_newest = submits.newest.is_some_and(|it| it.id() == id);
                let has_others = submits.running.is_some() || !submits.older.is_empty();
                acquiring.wants_scan |= !is_newest;
                acquiring.has_scanned() && is_newest && !has_others && submits.finished.is_empty()
            });
            let is_expired = terms.expires_at.is_some_and(|it| it <= plan.wall);
            let is_ended = is_expired && is_alone != Some(false) && self.end_late(&mut plan, id);
            if !is_ended && (is_expired || is_alone == Some(false) || terms.children.is_some()) {
                deferred.insert(offset.0);
            }
        }
        self.carry_out_plan(plan, acquiring);
        deferred
    }

    /// Finishes, postpones or holds those tracked messages of these looks that must not be leased now.
    pub(crate) fn screen_tracked(
        &mut self,
        looks: &[Look],
        found: &[Option<Found>],
        acquiring: &mut Acquiring,
    ) {
        let mut verdicts = Verdicts {
            plan: Plan::new(acquiring.now, acquiring.wall),
            holds: Vec::new(),
            promoted: Vec::new(),
            has_skipped: false,
        };
        for (look, found) in looks.iter().zip(found.iter().flatten()) {
            for (offset, terms) in found.terms_within(&look.offsets) {
                let (id, offset) = (look.slot.message(offset.0), offset.0);
                let editor = self.edit_reserved(look);
                let entry = editor.share.open.get(&offset);
                if let Some(message) = found.at(offset)
                    && entry.is_some_and(|it| editor.is_due(it, acquiring))
                    && !editor.share.is_withdrawn(offset)
                {
                    self.screen(&mut verdicts, (id, message), terms, acquiring.has_scanned());
                }
            }
        }
        let touched = std::mem::take(&mut verdicts.plan.touched);
        for id in &verdicts.promoted {
            self.mark_promoted(*id);
        }
        self.carry_out_plan(verdicts.plan, acquiring);
        for (id, hold) in verdicts
            .holds
            .into_iter()
            .filter(|it| !touched.contains(&it.0))
        {
            self.put_on_hold(id, hold);
            // The plan may have finished the children.
            if matches!(hold, Hold::Children(..)) {
                self.recheck(id);
            }
        }
        acquiring.promoted.extend(verdicts.promoted);
        acquiring.wants_scan |= self.agenda.terms.has_scan_waiters();
        if verdicts.has_skipped {
            self.rescan_skipped();
            acquiring.reserved.scan_targets = None;
        }
    }

    fn screen(
        &mut self,
        verdicts: &mut Verdicts,
        (id, message): (MessageId, &Candidate),
        terms: &Terms,
        has_scanned: bool,
    ) {
        if let Some(hold) = terms.children.and_then(|it| self.hold_for_children(id, it)) {
            return verdicts.holds.push((id, hold));
        }
        let plan = &mut verdicts.plan;
        let is_expired = terms.expires_at.is_some_and(|it| it <= plan.wall)
            && self.progress(id, plan.now) == Progress::Undelivered;
        let Some(name) = self.name_of(terms) else {
            if is_expired {
                self.end_late(plan, id);
            }
            return;
        };
        let known = self.agenda.terms.find(name, id);
        if known.is_none() && plan.touched.contains(&id) {
            return;
        }
        let Some(own) = known.filter(|_| has_scanned) else {
            let is_scanned = (self.share(id.slot)).is_some_and(|it| it.is_scanned(id.offset.0));
            if has_scanned && is_scanned {
                (self.agenda.terms).add(Submit::new(name, id.slot, message, terms));
                verdicts.has_skipped = true;
            }
            return verdicts.holds.push((id, Hold::Scan));
        };
        self.screen_named(verdicts, (name, own), terms, is_expired);
    }

    fn screen_named(
        &mut self,
        verdicts: &mut Verdicts,
        (name, own): (Name, Submit),
        terms: &Terms,
        is_expired: bool,
    ) {
        let (plan, id) = (&mut verdicts.plan, own.id());
        let submits = self.current_submits(plan, name);
        let newest = submits.newest.unwrap_or(own);
        if newest != own && !self.is_turn_of_name(plan, own, &newest, terms) {
            return;
        }
        if let Some(running) = submits.running.filter(|_| !(is_expired && newest == own)) {
            return verdicts.holds.push((id, Hold::Lock(running)));
        }
        if !self.replace_older(plan, &submits) {
            if newest == own {
                verdicts.holds.push((id, Hold::Moment(plan.now + RETRY_MS)));
            } else {
                self.replace(plan, own, &newest);
            }
        } else if newest != own {
            verdicts.promoted.extend(self.promote(plan, &submits));
        } else if is_expired && self.end_late(plan, id) {
            self.forget_submit(own);
        }
    }

    /// Whether the newest record is due in the place of `own`. Otherwise that is postponed or finished.
    fn is_turn_of_name(
        &mut self,
        plan: &mut Plan,
        own: Submit,
        newest: &Submit,
        terms: &Terms,
    ) -> bool {
        let id = own.id();
        let is_undelivered = self.progress(id, plan.now) == Progress::Undelivered;
        let is_promoted =
            (self.share(id.slot)).is_some_and(|it| it.live.terms.promoted.contains(&id.offset.0));
        let deadline = terms.deadline.filter(|_| is_undelivered);
        let due = newest.due().min(deadline.unwrap_or(newest.due()));
        if due <= plan.wall || is_promoted {
            return true;
        }
        let is_recent = plan.wall.0 < terms.submitted_at.0.saturating_add(ANCHOR_MS);
        if is_undelivered && (is_recent || deadline.is_some()) {
            plan.draft.extend([(id, Step::Kept(due_time(due), None))]);
        } else {
            self.replace(plan, own, newest);
        }
        false
    }

    /// Makes the newest record due at once. In a key mode, an untracked one would overtake others of its key.
    fn promote(&mut self, plan: &mut Plan, submits: &Submits) -> Option<MessageId> {
        let (newest, wall) = (submits.newest?, plan.wall);
        let (id, progress) = (newest.id(), self.progress(newest.id(), plan.now));
        let editor = self.edit(id.slot)?;
        let is_tracked = editor.share.open.contains_key(&id.offset.0);
        if progress != Progress::Undelivered || (editor.has_key_mode() && !is_tracked) {
            return None;
        }
        let key = newest.key.filter(|_| editor.uses_keys() && !is_tracked);
        let due = if newest.due() <= wall { AT_ONCE } else { wall };
        self.try_step(plan, id, Step::Kept(due, key)).then_some(id)
    }

    fn mark_promoted(&mut self, id: MessageId) {
        if let Some(editor) = self.edit(id.slot) {
            editor.share.live.terms.promoted.insert(id.offset.0);
        }
        // The next reservation begins with it.
        (self.agenda.turn_again, self.agenda.due_streak) = (id.slot, 0);
    }

    /// The promoted messages that wait only for a consumer, with their keys.
    pub(crate) fn ready_promoted(&self) -> Vec<(Key, MessageId)> {
        let slots = self.agenda.ready.iter().take_while(|_| self.has_terms());
        let shares = slots.filter_map(|slot| Some((*slot, self.share(*slot)?)));
        let all = shares.flat_map(|(slot, share)| {
            let promoted = share.live.terms.promoted.iter();
            let ready = promoted.filter(|it| share.live.ready.contains(**it));
            ready.filter_map(move |it| Some((share.open.get(it)?.key, slot.message(*it))))
        });
        all.collect()
    }

    /// The looks for the promoted messages whose records the reservation's scans have read, with the index of that scan.
    /// Leasing them at once keeps a name that is submitted faster than a consumer asks from waiting for ever.
    pub(crate) fn promoted_looks(
        looks: &[Look],
        found: &[Option<Found>],
        promoted: &[MessageId],
    ) -> Vec<(Look, usize)> {
        let mut scans = Vec::from_iter(looks.iter().zip(found).enumerate());
        scans.retain(|(_, (look, _))| look.kind == LookKind::Terms);
        let looks = promoted.iter().filter_map(|id| {
            let (index, (_, found)) = scans.iter().find(|(_, (look, _))| look.slot == id.slot)?;
            found.as_ref()?.at(id.offset.0)?;
            let look = Look {
                slot: id.slot,
                offsets: id.offset.0..id.offset.0 + 1,
                kind: LookKind::Tracked,
            };
            Some((look, *index))
        });
        looks.collect()
    }
}
