//! The fold of steps in one partition, and the timers that follow from a message's stage.

use std::ops::Range;

use crate::queue::delivery::read::AT_ONCE;
use crate::queue::fair::{Holdings, Precedence};
use crate::queue::jobs::Snoozes;
use crate::queue::state::agenda::{Agenda, Behind, Look, LookKind};
use crate::queue::state::partition::{Dying, Entry, Live, SharePartition, Stage};
use crate::queue::{Cause, Key, Moment, Outcome, Settings, Slot, Step};

/// A partition, with all that has to change when a message of it does.
pub(crate) struct PartitionEditor<'a> {
    pub(crate) slot: Slot,
    pub(crate) share: &'a mut SharePartition,
    pub(crate) agenda: &'a mut Agenda,
    pub(crate) settings: &'a Settings,
    pub(crate) latest_per_key: bool,
}

impl PartitionEditor<'_> {
    /// The fold of one step. What does not fit the state is passed over.
    pub(crate) fn apply_step(&mut self, step: &Step, offsets: Range<u64>, now: Moment) {
        // Whatever happens to a message that is parked with its state happens to the tracked message.
        let restored = self.restore(offsets.clone());
        match *step {
            Step::Cancelled => {
                self.agenda.totals.cancelled += offsets.end - offsets.start;
                self.share.cancelled.offsets.insert(offsets);
            }
            Step::Interrupted => self.interrupt(offsets),
            Step::Accepted => {
                if self.latest_per_key {
                    self.share.note_replaced(offsets.clone(), &restored);
                }
                self.share.history.completed.remove(offsets.clone());
                self.finish(offsets, Outcome::Accepted);
            }
            Step::Completed => {
                self.share.note_completed(offsets.clone());
                self.finish(offsets, Outcome::Accepted);
            }
            Step::Ended(outcome) => {
                if outcome == Outcome::Cancelled {
                    self.note_lapses(offsets.clone(), now);
                }
                self.share.note_unfinished(outcome, offsets.clone());
                self.finish(offsets, outcome);
            }
            Step::Expired => {
                self.share
                    .note_unfinished(Outcome::Expired, offsets.clone());
                let count = self.finish(offsets, Outcome::Expired);
                self.share.expired += count;
                self.agenda.totals.expired += count;
            }
            Step::Parked => self.park(offsets),
            Step::Kept(at, key) => {
                self.take_in(offsets.clone());
                for offset in offsets.filter(|it| restored.binary_search(it).is_err()) {
                    self.keep(offset, key, Stage::Kept { at });
                }
            }
            Step::Redriven(key) => {
                self.take_in(offsets.clone());
                for offset in offsets {
                    self.keep(offset, key, Stage::Kept { at: AT_ONCE });
                    if self.latest_per_key && key.is_some() {
                        self.share.redriven.insert(offset);
                    }
                }
            }
            Step::Leased(lock_ms) => {
                self.take_in(offsets.clone());
                offsets.for_each(|offset| self.lease(offset, lock_ms, now));
            }
            Step::Renewed(lock_ms) => offsets.for_each(|offset| {
                self.change(offset, |it| it.stage = it.stage.renewed(lock_ms, now));
            }),
            Step::Limited(timeout_ms) => offsets.for_each(|offset| {
                self.change(offset, |it| it.stage.set_timeout(timeout_ms));
            }),
            Step::Noted(ref note) => offsets.for_each(|offset| self.share.add_note(offset, note)),
            Step::Held => offsets.for_each(|it| _ = self.change(it, |it| it.stage = Stage::Held)),
            Step::Released => self.release(offsets, Stage::Released { since: now }, step),
            Step::Paused(delay_ms, at) | Step::Snoozed(delay_ms, at, _) => {
                let stage = Stage::Paused {
                    delay_ms,
                    at,
                    until: now + delay_ms,
                };
                self.release(offsets, stage, step);
            }
            Step::Died(ref cause) => offsets.for_each(|offset| self.die(offset, cause)),
            Step::Buried => offsets.for_each(|offset| self.bury(offset)),
        }
    }

    /// Takes offsets out of those that are unseen or parked.
    fn take_in(&mut self, offsets: Range<u64>) {
        self.share.see(offsets.clone());
        self.remove_parked(offsets);
    }

    /// Makes expired locks the last errors of their messages, before those leave that stage.
    fn note_lapses(&mut self, offsets: Range<u64>, now: Moment) {
        for (offset, entry) in self.share.open.range(offsets) {
            if let Some(lapse) = entry.stage.lapse(now) {
                let id = self.slot.message(*offset);
                self.agenda.note_error(id, entry.attempt, lapse.error());
                self.agenda.errors.count_lapse(id);
            }
        }
    }

    fn lease(&mut self, offset: u64, lock_ms: u32, now: Moment) {
        if self
            .share
            .open
            .get(&offset)
            .is_some_and(|it| 0 < it.attempt)
        {
            self.agenda.totals.retries += 1;
            self.note_lapses(offset..offset + 1, now);
        }
        self.share.history.times.remove(&offset);
        self.share.live.terms.promoted.remove(&offset);
        self.put(offset, None, |entry| {
            entry.attempt += 1;
            entry.stage = Stage::leased(lock_ms, None, now, now);
        });
    }

    fn keep(&mut self, offset: u64, key: Key, stage: Stage) {
        if self.latest_per_key && key.is_some() {
            self.replace(key, offset);
        }
        self.put(offset, key, |entry| entry.stage = stage);
    }

    fn release(&mut self, offsets: Range<u64>, stage: Stage, step: &Step) {
        for offset in offsets {
            if self.share.interrupted.contains(&offset) {
                self.end_interrupted(offset);
            } else if self.share.replaced.contains(&offset) {
                self.end_replaced(offset);
            } else {
                // A copy that takes over its original's pause also gets the turn back that the original has passed on.
                let entry = self.share.open.get(&offset);
                entry.into_iter().for_each(|it| self.agenda.count_run(it));
                if let (Some(copy), Step::Paused(..)) = (entry.filter(|it| !it.was_leased()), step)
                {
                    self.agenda.take_key_back(copy.key, self.slot);
                }
                if let Some(failed) = entry.filter(|_| !matches!(step, Step::Snoozed(..))) {
                    self.agenda
                        .errors
                        .forget_earlier(self.slot.message(offset), failed.attempt);
                }
                self.share.history.times.remove(&offset);
                self.change(offset, |it| {
                    (it.stage, it.snoozes) = (stage, it.snoozes.after(step))
                });
            }
        }
    }

    pub(crate) fn end_replaced(&mut self, offset: u64) {
        self.agenda.exits.count(Outcome::Replaced, 1);
        self.share.note(Outcome::Replaced, offset);
        // As for a dead message, its consumer may repeat the release.
        self.end(offset, Outcome::Dead);
    }

    /// Finishes messages wherever they are, and returns their number. The range may be huge.
    fn finish(&mut self, offsets: Range<u64>, outcome: Outcome) -> u64 {
        let mut count = self.share.see(offsets.clone()) + self.finish_parked(offsets.clone());
        while let Some((&offset, _)) = self.share.open.range(offsets.clone()).next() {
            self.end(offset, outcome);
            count += 1;
        }
        if outcome == Outcome::Accepted {
            self.agenda.totals.done += count;
        }
        self.agenda.terms.finished += count;
        count
    }

    fn die(&mut self, offset: u64, cause: &Cause) {
        let Some(entry @ Entry { attempt, .. }) = self.remove(offset) else {
            return;
        };
        self.agenda.totals.dead += 1;
        self.agenda.terms.finished += 1;
        self.agenda.count_run(&entry);
        match cause {
            Cause::Rejected(reason) => {
                self.agenda
                    .note_error(self.slot.message(offset), attempt, reason)
            }
            // The last failure had no reason, and an earlier one's would pass for it.
            Cause::MaxDeliveries => self.agenda.errors.forget(self.slot.message(offset)),
        }
        if self.settings.dead_letter.is_none() {
            self.agenda.exits.dropped += 1;
            return self.share.bury(offset, attempt);
        }
        let dying = Dying {
            attempt,
            cause: cause.clone(),
            generation: self.share.generation_at(offset),
            lapse: None,
        };
        self.share.dying.insert(offset, dying);
        self.agenda.messages += 1;
        self.agenda.reasons += cause.len();
    }

    fn bury(&mut self, offset: u64) {
        if let Some(dying) = self.share.dying.remove(&offset) {
            self.agenda.forget_one();
            self.agenda.reasons = self.agenda.reasons.saturating_sub(dying.cause.len());
            self.share.bury(offset, dying.attempt);
        }
    }

    pub(crate) fn end(&mut self, offset: u64, outcome: Outcome) {
        if !self.share.interrupted.contains(&offset) {
            self.share.history.times.remove(&offset);
        }
        let (id, entry) = (self.slot.message(offset), self.remove(offset));
        match (outcome, entry) {
            (Outcome::Cancelled, Some(entry)) => self.agenda.errors.on_cancelled(id, entry.attempt),
            _ => self.agenda.errors.forget(id),
        }
        // Who never had it has nothing to ask.
        if let Some(entry) = entry.filter(|entry| 0 < entry.attempt) {
            self.share.remember(offset, outcome, entry.attempt);
            if outcome == Outcome::Accepted {
                self.agenda.count_run(&entry);
            }
        }
    }

    /// Changes a message that may be new to the queue.
    fn put(&mut self, offset: u64, key: Key, change: impl Fn(&mut Entry)) {
        if !self.change(offset, &change) {
            let mut entry = Entry {
                attempt: 0,
                key,
                stage: Stage::Kept { at: AT_ONCE },
                snoozes: Snoozes::default(),
            };
            change(&mut entry);
            self.track(offset, entry);
        }
    }

    /// Changes a message, unless there is none.
    pub(crate) fn change(&mut self, offset: u64, change: impl Fn(&mut Entry)) -> bool {
        let Some(mut entry) = self.share.open.get(&offset).copied() else {
            return false;
        };
        self.detach(offset, &entry);
        self.count_holding(&entry, Holdings::remove);
        change(&mut entry);
        self.count_holding(&entry, Holdings::add);
        self.share.open.insert(offset, entry);
        self.attach(offset, &entry);
        true
    }

    pub(crate) fn track(&mut self, offset: u64, entry: Entry) {
        self.share.open.insert(offset, entry);
        self.agenda.messages += 1;
        self.count_holding(&entry, Holdings::add);
        if entry.key.is_some() && self.settings.key_ordered {
            self.share.live.keys.insert((entry.key, offset));
        }
        self.attach(offset, &entry);
    }

    fn count_holding(&mut self, entry: &Entry, count: fn(&mut Holdings, Key)) {
        if let Some(turns) = self.agenda.turns.as_mut().filter(|_| entry.was_leased()) {
            count(&mut turns.holdings, entry.key);
        }
    }

    /// Stops tracking a message, and leaves the others of its key as they are.
    pub(crate) fn untrack(&mut self, offset: u64) -> Option<Entry> {
        let entry = self.share.open.remove(&offset)?;
        self.detach(offset, &entry);
        self.agenda.forget_one();
        self.count_holding(&entry, Holdings::remove);
        self.share.replaced.remove(&offset);
        self.share.interrupted.remove(&offset);
        self.share.redriven.remove(&offset);
        let live = &mut self.share.live;
        live.replaced_ahead.remove(&offset);
        live.terms.promoted.remove(&offset);
        live.keys.remove(&(entry.key, offset));
        if let Some(latest) = &mut live.latest
            && latest.get(&entry.key) == Some(&offset)
        {
            latest.remove(&entry.key);
        }
        Some(entry)
    }

    /// Stops tracking a message, and lets the next one of its key follow.
    pub(crate) fn remove(&mut self, offset: u64) -> Option<Entry> {
        let entry = self.untrack(offset)?;
        if entry.key.is_some() {
            let next = self.share.live.keys.range((entry.key, 0)..).next();
            let next = next.filter(|(key, _)| *key == entry.key);
            let next = next.and_then(|(_, next)| Some((*next, *self.share.open.get(next)?)));
            // The rest of a run keeps the key's turn.
            if next.is_none_or(|(next, waiting)| offset < next && !waiting.was_leased()) {
                self.agenda.pass_key_on(entry.key, self.slot);
            }
            if let Some((next, waiting)) = next {
                self.attach(next, &waiting);
            }
            self.unblock_parked(entry.key);
        }
        Some(entry)
    }

    /// Notes when the message is due. Does nothing if that is known.
    pub(crate) fn attach(&mut self, offset: u64, entry: &Entry) {
        let id = self.slot.message(offset);
        if entry.was_leased() && entry.key.is_some() && self.settings.key_ordered {
            self.agenda.begun.insert((entry.key, self.slot));
        }
        if let Stage::Kept { at } = entry.stage {
            if self.share.is_first_of_key(offset, entry.key) {
                self.agenda.scheduled.insert((at, id));
            }
            return;
        }
        let due = self.due(entry);
        self.agenda.timers.insert((due, id));
        self.agenda.begin_rest(id, entry);
        if let Some(until) = entry.stage.locked_until()
            && self.agenda.now < until
            && self.agenda.leases.insert((until, id))
        {
            self.share.live.leased += 1;
            if let Some(turns) = &mut self.agenda.turns {
                turns.on_locked(entry.key);
            }
        }
    }

    pub(crate) fn count_unlocked(&mut self, key: Key) {
        self.share.live.leased -= 1;
        if let Some(turns) = &mut self.agenda.turns {
            turns.on_unlocked(key);
        }
    }

    pub(crate) fn set_ready(&mut self, offset: u64, entry: Entry, is_ready: bool) {
        let (ready, id) = (&mut self.share.live.ready, self.slot.message(offset));
        if let Some(turns) = &mut self.agenda.turns {
            let (was_ready, was_reserved) = (ready.contains(offset), ready.is_reserved(offset));
            if is_ready && !was_ready {
                turns.on_ready(
                    entry.key,
                    id,
                    Precedence::of(entry.was_leased(), was_reserved),
                );
                if entry.keeps_turn() {
                    turns.return_turn(entry.key);
                }
            } else if !is_ready && (was_ready || was_reserved) {
                turns.on_unready(entry.key, id);
            }
        }
        match is_ready {
            true => ready.insert(offset),
            false => ready.remove(offset),
        }
    }

    pub(crate) fn detach(&mut self, offset: u64, entry: &Entry) {
        let id = self.slot.message(offset);
        if let Stage::Kept { at } = entry.stage {
            self.agenda.scheduled.remove(&(at, id));
            if self.share.is_first_of_key(offset, entry.key) {
                self.agenda.behind.remove(&(entry.key, self.slot));
            }
        } else {
            let due = self.due(entry);
            self.agenda.timers.remove(&(due, id));
            self.agenda.end_rest(id, entry);
        }
        if let Some(until) = entry.stage.locked_until()
            && self.agenda.leases.remove(&(until, id))
        {
            self.count_unlocked(entry.key);
        }
        self.set_ready(offset, *entry, false);
        self.share.live.undelayed.remove(&offset);
        self.share.live.in_doubt.remove(&offset);
        self.drop_hold(offset);
        self.agenda.exhausted.remove(&id);
        self.agenda.lapsed.remove(&id);
    }

    /// When the message may be delivered again, or is dead, by the monotonic clock.
    pub(crate) fn due(&self, entry: &Entry) -> Moment {
        due(entry, self.settings, self.agenda)
    }

    /// The message's time has come.
    pub(crate) fn wake(&mut self, offset: u64) {
        let id = self.slot.message(offset);
        let Some(&entry) = self.share.open.get(&offset) else {
            return self.share.parked.index.set_due(offset);
        };
        self.drop_hold(offset);
        let is_first = self.share.is_first_of_key(offset, entry.key);
        if matches!(entry.stage, Stage::Released { .. }) {
            self.agenda.lapsed.insert(id);
        }
        // Dead letters keep the order of their key.
        let is_exhausted = is_first && self.settings.max_deliveries <= entry.counted();
        if is_exhausted || self.share.is_withdrawn(offset) {
            self.agenda.exhausted.insert(id);
        } else if let Stage::Kept { at } = entry.stage
            && self.agenda.holds_back(self.slot, &entry)
        {
            let place = (entry.key, self.slot);
            let behind = Behind {
                due: at,
                offset: id.offset,
            };
            self.agenda.behind.insert(place, behind);
        } else if is_first {
            self.set_ready(offset, entry, true);
            if entry.stage == (Stage::Kept { at: AT_ONCE }) {
                self.share.live.undelayed.insert(offset);
            }
        }
    }

    /// Offers the messages in doubt again, because a scan has read more of the log (PROTOCOL Q15).
    pub(crate) fn reconsider_doubts(&mut self) {
        for offset in std::mem::take(&mut self.share.live.in_doubt) {
            if let Some(entry) = self.share.open.get(&offset).copied() {
                self.attach(offset, &entry);
            }
        }
    }

    /// Nobody is sent to the partition before that time.
    pub(crate) fn leave_alone(&mut self, until: Moment) {
        self.share.live.alone_until = until;
        self.share.live.is_scanning = false;
        self.agenda.left_alone.insert((until, self.slot));
    }

    pub(crate) fn has_key_mode(&self) -> bool {
        self.settings.key_ordered || self.latest_per_key
    }

    pub(crate) fn uses_keys(&self) -> bool {
        self.has_key_mode() || self.agenda.turns.is_some()
    }

    /// Notes whether the partition has something to hand out.
    pub(crate) fn settle(&mut self) {
        let live = &self.share.live;
        let room = 0 < self.window() && live.alone_until <= self.agenda.now;
        // Of two looks the later one may be answered first.
        let in_order = !self.uses_keys() || live.looking == 0;
        // One consumer at a time scans a backlog.
        let is_scanned = live.is_scanning && 0 < live.looking;
        let cannot_scan =
            self.latest_per_key && (self.awaits_index() || self.share.awaits_comparison());
        let has_due = !live.ready.is_empty() || self.share.parked.index.has_lined_up();
        let ready = room && !is_scanned && !cannot_scan && has_due;
        let rereads = self.share.unread_keys.is_some() || live.missing_from.is_some();
        let is_stopped = self.awaits_index()
            || self.agenda.stalled.contains_key(&self.slot)
            || self.agenda.crowded.contains_key(&self.slot)
            || self.agenda.awaiting_room.contains(&self.slot);
        let fresh = room && in_order && !is_stopped && self.share.has_new();
        let dying = !self.share.dying.is_empty();
        for (set, belongs) in [
            (&mut self.agenda.ready, ready),
            (&mut self.agenda.fresh, fresh),
            (&mut self.agenda.dying, dying),
            (&mut self.agenda.rereads, rereads),
            (&mut self.agenda.parked, !self.share.parked.is_empty()),
        ] {
            if belongs {
                set.insert(self.slot);
            } else {
                set.remove(&self.slot);
            }
        }
    }

    /// Makes the volatile part anew; `end` and the terms stay.
    pub(crate) fn arrange(&mut self) {
        self.share.live = Live {
            free: self.share.unseen.clone(),
            end: self.share.live.end,
            terms: std::mem::take(&mut self.share.live.terms).without_holds(),
            ..Live::default()
        };
        // By offset, so that the earlier messages of each key are there.
        for (offset, entry) in std::mem::take(&mut self.share.open) {
            self.track(offset, entry);
        }
        for (offset, entry) in self.share.states.entries().clone() {
            self.attach_parked(offset, &entry);
        }
        self.agenda.messages += self.share.dying.len();
        let dying = self.share.dying.values();
        self.agenda.reasons += dying.map(|dying| dying.cause.len()).sum::<usize>();
        self.settle();
    }

    /// Gives back what was reserved and not handed out.
    pub(crate) fn give_back(&mut self, looks: &[Look]) {
        looks.iter().for_each(|look| self.end_look(look));
        self.settle();
    }

    fn end_look(&mut self, look: &Look) {
        match look.kind {
            LookKind::Tracked => {
                self.return_turns(&look.offsets);
                // A locked message has its timer.
                let open = self
                    .share
                    .open
                    .range(look.offsets.clone())
                    .filter(|(_, it)| it.stage.locked_until() <= Some(self.agenda.now));
                for (offset, entry) in Vec::from_iter(open.map(|(at, entry)| (*at, *entry))) {
                    let live = &self.share.live;
                    if !live.in_doubt.contains(&offset) && !live.terms.holds.contains_key(&offset) {
                        self.attach(offset, &entry);
                    }
                }
            }
            LookKind::New => {
                self.share.live.looking -= 1;
                self.share.free_unseen(look.offsets.clone());
            }
            LookKind::Scan | LookKind::ShortScan => self.share.live.looking -= 1,
            LookKind::Index => self.share.live.indexing -= 1,
            LookKind::Terms => {}
        }
    }
}

/// See [`PartitionEditor::due`].
pub(crate) fn due(entry: &Entry, settings: &Settings, agenda: &Agenda) -> Moment {
    let from = match entry.stage {
        // Its lock expired under an earlier coordinator, and it may have been visible there.
        Stage::Leased { until, .. } if Some(until) <= agenda.resumed_at => return until,
        Stage::Leased { until, .. } => until,
        Stage::Held => Moment::NEVER,
        Stage::Released { since } => since,
        Stage::Paused { until, .. } => return until,
        Stage::Kept { .. } => Moment::ZERO,
    };
    if entry.counted() == 0 || settings.max_deliveries <= entry.counted() {
        return from;
    }
    from + settings.backoff(entry.counted())
}
