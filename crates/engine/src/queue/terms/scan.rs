//! Reads the terms of unfinished records. Scans may overlap, and change nothing about which messages are seen.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::record::Terms;
use pilgrimage_core::types::{Offset, Partition, Timestamp, limits};

use super::Name;
use super::merge::Plan;
use super::names::{Progress, Submit};
use crate::queue::bounds::threshold;
use crate::queue::delivery::acquire::Acquiring;
use crate::queue::state::agenda::{Look, LookKind};
use crate::queue::state::partition::SharePartition;
use crate::queue::{Candidate, Found, MessageId, Moment, Position, Queue, Reservation, Slot};

/// For how many milliseconds no job is replaced after the coordinator had no room to tell their callers.
const PAUSE_MS: u64 = 50;
/// The names that a queue may hold whatever the node's budget says.
const LEAST_SUBMITS: usize = 1_000;
/// What one record can add to the memory of the terms, counted in parked messages.
const RECORD_WEIGHT: usize = 4;

/// How far the scans of a reservation must get in each partition before it may lease a unique job.
pub(crate) type ScanTargets = BTreeMap<Slot, u64>;

impl SharePartition {
    /// The first unfinished message that no scan has read.
    fn next_to_scan(&self) -> u64 {
        let from = self.live.terms.scanned_to.unwrap_or(0);
        let unseen = self.unseen.within(from..u64::MAX).next().map(|it| it.start);
        let open = self.open.range(from..).next().map(|it| *it.0);
        let all = [unseen, open, self.parked.first_from(from)];
        all.into_iter().flatten().min().unwrap_or(from)
    }

    /// The end of the log as far as it is known, unless the scans have reached that.
    pub(crate) fn scan_target(&self) -> Option<u64> {
        let end = match (self.live.terms.scanned_to, self.live.end) {
            (None, None) => u64::MAX,
            _ => self.known_end(),
        };
        (self.next_to_scan() < end).then_some(end)
    }

    pub(super) fn is_scanned(&self, offset: u64) -> bool {
        Some(offset) < self.live.terms.scanned_to
    }
}

impl Queue {
    /// Whether a reservation must know where the logs end, because a newer record may replace a job.
    pub fn merges_names(&self) -> bool {
        let terms = &self.agenda.terms;
        0 < terms.submit_count || terms.wants_scan
    }

    fn scan_targets(&self) -> impl Iterator<Item = (Slot, u64)> {
        let slots = self.slots();
        slots.filter_map(|slot| Some((slot, self.share(slot)?.scan_target()?)))
    }

    fn can_scan(&self, slot: Slot) -> bool {
        let (now, share) = (self.agenda.now, self.share(slot));
        self.can_replace() && share.is_some_and(|it| it.live.alone_until <= now)
    }

    /// Whether a scan for terms has something to read, and can read it.
    fn has_unscanned_terms(&self) -> bool {
        self.has_terms() && self.scan_targets().any(|(slot, _)| self.can_scan(slot))
    }

    /// Whether further scans would change its counts at once.
    pub(crate) fn is_scanning_terms(&self) -> bool {
        let can_expire = || self.scan_targets().next().is_none() && self.can_replace();
        self.has_unscanned_terms() || (self.has_due_expiry(self.agenda.wall) && can_expire())
    }

    fn can_replace(&self) -> bool {
        self.agenda.terms.pauses_until <= self.agenda.now
    }

    /// Whether a consumer's scan would let a message go that is on hold.
    pub(crate) fn awaits_scan(&self) -> bool {
        self.agenda.terms.has_scan_waiters()
            && self.can_replace()
            && (self.scan_targets().next().is_none() || self.has_unscanned_terms())
    }

    /// Where the next scan of each partition begins, and whether one is needed even if the logs end there.
    pub fn term_positions(&self, wall: Timestamp) -> (Vec<Position>, bool) {
        let slots = self.slots().take_while(|_| self.has_terms());
        let positions = slots.filter_map(|slot| {
            Some(Position {
                topic: self.topics.get(&slot.0)?.id,
                partition: Partition(slot.1),
                offset: Offset(self.share(slot)?.next_to_scan()),
            })
        });
        let has_chores = self.has_due_expiry(wall)
            || self.is_sweep_due()
            || !self.agenda.terms.knows_joins
            || !self.agenda.replacements.is_empty();
        (positions.collect(), self.has_terms() && has_chores)
    }

    /// Lets the messages go that wait for a scan which is no longer needed.
    pub(crate) fn end_needless_holds(&mut self) {
        if self.awaits_scan() && !self.has_unscanned_terms() {
            self.end_scan_holds();
            self.pass(self.agenda.now, self.agenda.wall);
        }
    }

    /// Puts scans before the other looks, of `all` partitions or of those that have grown. Without unique jobs, a
    /// consumer scans nothing, and gets no targets.
    pub(crate) fn add_term_scans(&self, looks: &mut Vec<Look>, all: bool) -> Option<ScanTargets> {
        let terms = &self.agenda.terms;
        let is_needed = terms.has_scan_waiters() || (self.merges_names() && !looks.is_empty());
        let has_room = self.agenda.reservations.len() < limits::QUEUE_RESERVATIONS;
        let can_scan = self.has_terms() && has_room && self.can_replace();
        if !can_scan || !(all || is_needed) {
            return None;
        }
        let targets = ScanTargets::from_iter(self.scan_targets());
        let slots = self.slots().filter(|it| all || targets.contains_key(it));
        let scans = slots.filter(|it| self.can_scan(*it)).filter_map(|slot| {
            Some(Look {
                slot,
                offsets: self.share(slot)?.next_to_scan()..u64::MAX,
                kind: LookKind::Terms,
            })
        });
        looks.splice(..0, scans);
        Some(targets)
    }

    /// Keeps the [`acquire`](Self::acquire) of this reservation, and those of the next moment, from replacing jobs.
    pub fn pause_replacements(&mut self, reservation: &Reservation) {
        let until = self.agenda.now + PAUSE_MS;
        if let Some(reserved) = self.reserved(reservation) {
            reserved.scan_targets = None;
            self.agenda.terms.pauses_until = until;
            // Only for its timer.
            self.agenda.left_alone.insert((until, Slot::default()));
        }
    }

    /// Takes in a scan.
    pub(crate) fn learn_terms(&mut self, look: &Look, found: &Found, acquiring: &mut Acquiring) {
        let (slot, mut plan) = (look.slot, Plan::new(acquiring.now, acquiring.wall));
        let from = self.share(slot).map_or(0, SharePartition::next_to_scan);
        // The scans have started over since this one was sent.
        let Some(targets) =
            (acquiring.reserved.scan_targets.as_mut()).filter(|_| look.offsets.start <= from)
        else {
            return;
        };
        if found.end <= found.to || targets.get(&slot) <= Some(&found.to.0) {
            targets.remove(&slot);
        }
        let mut room = self.room_for_terms();
        for (offset, terms) in found.terms.iter().filter(|it| from <= it.0.0) {
            let id = slot.message(offset.0);
            if let Some(message) = found.at(offset.0)
                && self.progress(id, plan.now) != Progress::Finished
            {
                room = room.saturating_sub(1);
                self.note_join(id, terms);
                self.learn_name(&mut plan, (id, message), terms, 0 < room);
                if 0 < room {
                    self.note_expiry(id, terms);
                }
            }
        }
        if let Some(mut editor) = self.edit(slot) {
            let live = &mut editor.share.live;
            live.terms.scanned_to = Some(from.max(found.to.0));
            live.end = live.end.max(Some(found.end.0));
            editor.settle();
        }
        self.carry_out_plan(plan, acquiring);
    }

    /// How many more records it can remember. It leaves a quarter of what it takes to the other queues.
    fn room_for_terms(&self) -> usize {
        let terms = &self.agenda.terms;
        let count = terms.submit_count + terms.expiring_count;
        let free = (self.agenda.claim.as_ref()).map_or(usize::MAX, |it| it.room(false));
        let budgeted = free.saturating_sub(self.terms_weight() / 4) / RECORD_WEIGHT;
        let most = threshold("unique_names", 4, usize::MAX).saturating_sub(count);
        most.min(budgeted.max(LEAST_SUBMITS.saturating_sub(count)))
    }

    fn learn_name(
        &mut self,
        plan: &mut Plan,
        (id, message): (MessageId, &Candidate),
        terms: &Terms,
        has_room: bool,
    ) {
        let Some(name) = self.name_of(terms) else {
            return;
        };
        // Once a name is left out, no new one is added until the scans start over.
        let is_skipped = (self.agenda.terms.is_skipping || !has_room)
            && self.progress(id, plan.now) == Progress::Undelivered
            && !self.knows_name(name, plan.now);
        if is_skipped {
            self.agenda.terms.is_skipping = true;
            if let Some(editor) = self.edit(id.slot) {
                let first = &mut editor.share.live.terms.skipped_from;
                first.get_or_insert(id.offset.0);
            }
        } else if !plan.touched.contains(&id) {
            (self.agenda.terms).add(Submit::new(name, id.slot, message, terms));
            self.merge(plan, name);
        }
    }

    /// Has the scans read again what they have left out.
    pub(super) fn rescan_skipped(&mut self) {
        self.agenda.terms.is_skipping = false;
        for share in self.topics.values_mut().flat_map(|it| &mut it.shares) {
            let terms = &mut share.live.terms;
            terms.scanned_to = terms.skipped_from.take().or(terms.scanned_to);
        }
        for reserved in self.agenda.reservations.values_mut() {
            reserved.scan_targets = None;
        }
    }

    /// Whether the scans have yet to find the records of a name, which a cancellation of its job must finish too. If they
    /// have left it out, they start over and add it.
    pub fn must_scan_for(&mut self, name: Option<[u64; 2]>) -> bool {
        let terms = Terms {
            name,
            ..Terms::default()
        };
        let Some(name) = self.name_of(&terms) else {
            return false;
        };
        let was_skipped = self.agenda.terms.is_skipping && !self.knows_name(name, self.agenda.now);
        if was_skipped {
            self.agenda.terms.wanted = Some(name);
            self.rescan_skipped();
        }
        was_skipped
    }

    /// Whether the scans add the records of a name even without memory. A name has all of them or none.
    fn knows_name(&self, name: Name, now: Moment) -> bool {
        let is_undelivered = |it: &Submit| self.progress(it.id(), now) == Progress::Undelivered;
        self.agenda.terms.wanted == Some(name)
            || self.submits(name, now).waiting().any(is_undelivered)
    }

    /// Ends an acquire.
    pub(crate) fn conclude_terms(&mut self, acquiring: &mut Acquiring) {
        self.agenda.terms.wants_scan |= acquiring.wants_scan;
        if acquiring.reserved.scan_targets.is_none() {
            return;
        }
        let mut plan = Plan::new(acquiring.now, acquiring.wall);
        if acquiring.has_scanned() {
            self.end_expired(&mut plan);
            self.carry_out_plan(plan, acquiring);
            let terms = &mut self.agenda.terms;
            (terms.wants_scan, terms.knows_joins) = (acquiring.wants_scan, true);
            self.end_scan_holds();
            plan = Plan::new(acquiring.now, acquiring.wall);
        }
        if self.is_sweep_due() {
            self.sweep(&mut plan);
            self.carry_out_plan(plan, acquiring);
        }
        self.update_claim();
    }

    /// A sweep visits every entry, so a quarter as many messages must have been finished since the last one.
    fn is_sweep_due(&self) -> bool {
        let terms = &self.agenda.terms;
        let shares = self.topics.values().flat_map(|it| &it.shares);
        let joins: usize = shares.map(|it| it.live.terms.joins.len()).sum();
        let entries = (terms.submit_count + terms.expiring_count + joins) as u64;
        0 < entries && entries <= 4 * terms.finished
    }

    /// Forgets the terms of finished messages.
    fn sweep(&mut self, plan: &mut Plan) {
        let now = plan.now;
        let (mut submits, mut names) = (std::mem::take(&mut self.agenda.terms.submits), Vec::new());
        let mut count = 0;
        submits.filter_map(|submit| {
            let id = submit.id();
            let share = self.share(id.slot)?;
            let is_anchor = share.live.terms.anchors.contains_key(&id.offset.0);
            names.extend(is_anchor.then_some(submit.name));
            let stays = is_anchor || share.progress(id.offset.0, now) != Progress::Finished;
            count += usize::from(stays);
            stays.then_some(submit)
        });
        let terms = &mut self.agenda.terms;
        (terms.submits, terms.submit_count, terms.finished) = (submits, count, 0);
        for name in BTreeSet::from_iter(names) {
            self.current_submits(plan, name);
        }
        self.sweep_expiring(now);
        self.sweep_joins(now);
    }

    /// Whether the terms of an unfinished message may be unknown.
    pub(crate) fn lacks_terms(&self, id: MessageId, now: Moment) -> bool {
        let is_unread = |share: &SharePartition| {
            let offset = id.offset.0;
            !share.is_scanned(offset) && share.progress(offset, now) != Progress::Finished
        };
        self.has_terms() && self.share(id.slot).is_some_and(is_unread)
    }
}

impl Acquiring {
    /// Whether the queue knows every name that was in its logs when this acquire was reserved.
    pub(super) fn has_scanned(&self) -> bool {
        (self.reserved.scan_targets.as_ref()).is_some_and(BTreeMap::is_empty)
    }
}
