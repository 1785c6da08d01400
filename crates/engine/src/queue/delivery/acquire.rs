//! Handing messages out: what a reservation's reads have found becomes leases and steps.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::ops::Range;

use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicId, limits};
use serde::{Deserialize, Serialize};

use crate::queue::keys::heirs::Heir;
use crate::queue::parked::Parker;
use crate::queue::state::agenda::{Agenda, Look, LookKind, Reserved};
use crate::queue::state::change::Moves;
use crate::queue::state::partition::{Entry, Stage};
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{
    CandidateKind, Change, Found, Key, MessageId, Moment, Outcome, Queue, Ranges, Refusal,
    Reservation, Slot, Step, Token, bounds,
};

/// How long a partition is left alone whose log could not be read, in milliseconds.
const FAILED_MS: u64 = 1_000;

/// A message that a consumer has for a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: Partition,
    /// The offset.
    pub offset: Offset,
    /// Which delivery of the message this is: 1, 2, ...
    pub attempt: u32,
    /// Shows that the consumer has it.
    pub token: Token,
    /// When the lease ends, by the clock that `now` is read from. The consumer has what is left of
    /// it when it gets the answer.
    pub until: u64,
}

/// One acquire, while it goes through its looks.
pub(crate) struct Acquiring {
    pub(crate) reserved: Reserved,
    lock_ms: u32,
    pub(crate) now: Moment,
    pub(crate) wall: Timestamp,
    pub(crate) has_one_look: bool,
    leases: Vec<Lease>,
    moves: Moves,
    /// The changes that come before those moves.
    changes: Vec<Change>,
    /// With a `key_rate`, the keys of its leases.
    keys: Vec<NonZeroU64>,
    /// Where its scans have reached the end of the log. Elsewhere, a newer record may have replaced any message.
    scanned_to: BTreeMap<Slot, u64>,
    /// The unique jobs that have taken the place of older ones.
    pub(crate) promoted: Vec<MessageId>,
    /// Whether it has met a unique job that no scan has read.
    pub(crate) wants_scan: bool,
}

impl Acquiring {
    /// How many more messages the consumer takes.
    pub(crate) fn room(&self) -> usize {
        self.reserved.max - self.leases.len()
    }

    /// Adds changes that were applied after the steps so far.
    pub(crate) fn extend(&mut self, changes: impl IntoIterator<Item = Change>) {
        for change in changes {
            self.end_moves();
            self.changes.push(change);
        }
    }

    fn end_moves(&mut self) {
        if !self.moves.is_empty() {
            self.changes
                .push(Change::Moved(std::mem::take(&mut self.moves)));
        }
    }

    /// Whether the next message of its key may follow this one, which was just leased.
    fn is_in_run(&self, id: MessageId) -> bool {
        let mut leased = self.leases.iter().map(|it| it.token.message());
        self.reserved.has_runs && leased.any(|it| it == id)
    }
}

/// What becomes of the messages of one look.
#[derive(Default)]
pub(crate) struct Choice {
    /// Those to hand out.
    pub(crate) taken: Vec<u64>,
    /// With limits, how many of them each key has.
    taken_of: BTreeMap<Key, u32>,
    pub(crate) parker: Parker,
    /// The new messages that are tracked, and leased only by a later look.
    pub(crate) deferred: BTreeSet<u64>,
    pub(crate) heirs: Vec<Heir>,
    steps: BTreeMap<Step, Ranges>,
    ended: BTreeMap<Outcome, Ranges>,
}

impl Choice {
    /// Hands the message out, unless a limit forbids that.
    pub(crate) fn try_take(&mut self, agenda: &mut Agenda, key: Key, offset: u64) -> bool {
        if let Some(turns) = agenda.turns.as_mut().filter(|it| it.has_limits()) {
            let taken = self.taken_of.entry(key).or_default();
            if !turns.try_deliver(key, *taken, self.taken.len() as u32) {
                return false;
            }
            *taken += 1;
        }
        self.taken.push(offset);
        true
    }

    pub(crate) fn step(&mut self, step: Step, offsets: Range<u64>) {
        if !offsets.is_empty() {
            self.steps.entry(step).or_default().insert(offsets);
        }
    }

    /// Finishes a message that no consumer has accepted.
    pub(crate) fn end(&mut self, outcome: Outcome, offset: u64) {
        self.ended
            .entry(outcome)
            .or_default()
            .insert(offset..offset + 1);
    }

    pub(crate) fn step_one(&mut self, step: Step, offset: u64) {
        self.step(step, offset..offset + 1);
    }
}

impl Look {
    /// Whether the read has got anywhere.
    fn is_answered_by(&self, found: &Found) -> bool {
        match self.kind {
            // What was delivered before and lies beyond the end of the log was cut off by an unclean election.
            LookKind::Tracked => self.offsets.start < found.to.max(found.end).0,
            LookKind::ShortScan | LookKind::Index => self.offsets.start < found.to.0,
            LookKind::New | LookKind::Scan | LookKind::Terms => true,
        }
    }
}

impl Queue {
    /// Whether others are about to get messages: what they leave is nobody's yet.
    pub fn is_looked_at(&self) -> bool {
        !self.agenda.reservations.is_empty()
    }

    /// Gives a reservation back unused.
    pub fn abandon(&mut self, reservation: &Reservation) {
        if let Some(reserved) = self.end(reservation) {
            self.return_all(&reserved);
        }
    }

    /// Notes, before [`acquire`](Self::acquire), that the reads at these indexes were left out and have not failed.
    pub fn leave_unread(&mut self, reservation: &Reservation, reads: &[usize]) {
        if let Some(reserved) = self.reserved(reservation) {
            reserved.unread.extend(reads);
        }
    }

    pub(crate) fn reserved(&mut self, reservation: &Reservation) -> Option<&mut Reserved> {
        let reserved = self.agenda.reservations.get_mut(&reservation.id);
        // One of an earlier coordinator may have had the same number.
        reserved.filter(|it| it.reservation.reads == reservation.reads)
    }

    fn end(&mut self, reservation: &Reservation) -> Option<Reserved> {
        self.reserved(reservation)?;
        self.agenda.reservations.remove(&reservation.id)
    }

    pub(crate) fn end_reservations(&mut self) {
        for reserved in std::mem::take(&mut self.agenda.reservations).values() {
            self.return_all(reserved);
        }
    }

    pub(crate) fn return_all(&mut self, reserved: &Reserved) {
        for look in &reserved.looks {
            self.edit_reserved(look)
                .give_back(std::slice::from_ref(look));
        }
    }

    /// Hands out what the reads of a reservation have found, each in its turn, for `lock_ms` or as
    /// the queue is set. Messages that have to wait, for their time or for others of their key, are
    /// remembered. The answer may be empty though there are more messages. Where a read has failed
    /// (none), nobody is sent for a second.
    ///
    /// `retained_from` may have an offset for each read: what is missing from there on was removed by compaction, and
    /// counts as skipped instead of expired.
    ///
    /// # Errors
    /// [`Refusal::ReservationOver`].
    pub fn acquire(
        &mut self,
        reservation: &Reservation,
        found: &[Option<Found>],
        retained_from: &[Offset],
        lock_ms: Option<u32>,
        now: u64,
        wall: Timestamp,
    ) -> Result<(Vec<Lease>, Vec<Change>), Refusal> {
        let now = Moment(now);
        let mut reserved = self.end(reservation).ok_or(Refusal::ReservationOver)?;
        if self.agenda.turns.is_some() || self.has_terms() {
            self.pass(now, wall);
        }
        let mut looks = std::mem::take(&mut reserved.looks);
        let lock_ms = lock_ms.unwrap_or(self.settings.lock_ms);
        let mut acquiring = Acquiring {
            reserved,
            lock_ms: lock_ms.min(limits::QUEUE_LOCK_MS_MAX),
            now,
            wall,
            has_one_look: looks.len() == 1,
            leases: Vec::new(),
            moves: Moves::new(),
            changes: Vec::new(),
            keys: Vec::new(),
            scanned_to: BTreeMap::new(),
            promoted: Vec::new(),
            wants_scan: false,
        };
        let (mut start, mut has_new) = (0, false);
        while let Some(first) = looks.get(start) {
            let count = self.answered_together(
                &looks[start..],
                found.get(start..).unwrap_or_default(),
                &acquiring,
            );
            let group = start..start + count.max(1);
            if 0 < count {
                has_new |= !first.is_tracked();
                let retained_from = retained_from.get(start..).unwrap_or_default();
                self.take_found(
                    &mut looks[group.clone()],
                    &found[group.clone()],
                    retained_from,
                    &mut acquiring,
                );
            } else if !acquiring.reserved.unread.contains(&start) {
                self.edit_reserved(first).leave_alone(now + FAILED_MS);
            }
            self.edit_reserved(&looks[start])
                .give_back(&looks[group.clone()]);
            start = group.end;
        }
        let promoted = std::mem::take(&mut acquiring.promoted);
        for (mut look, scan) in Self::promoted_looks(&looks, found, &promoted) {
            let look = std::slice::from_mut(&mut look);
            self.take_found(look, &found[scan..=scan], &[], &mut acquiring);
        }
        self.conclude_terms(&mut acquiring);
        let delivered = self.store_deliveries(&acquiring.keys);
        acquiring.extend(delivered);
        if has_new {
            acquiring.extend(self.note_indexes());
        }
        acquiring.end_moves();
        Ok((acquiring.leases, acquiring.changes))
    }

    /// How many of the first looks have an answer, and can share their steps. A fair queue has a look for nearly every message.
    fn answered_together(
        &self,
        looks: &[Look],
        found: &[Option<Found>],
        acquiring: &Acquiring,
    ) -> usize {
        let can_share = self.agenda.turns.is_some() && !acquiring.reserved.has_runs;
        let mut groups = looks.chunk_by(|it, next| {
            can_share
                && it.is_tracked()
                && next.is_tracked()
                && it.slot == next.slot
                && it.offsets.end <= next.offsets.start
        });
        let first = groups.next().unwrap_or_default().iter().zip(found);
        first
            .take_while(|(look, found)| found.as_ref().is_some_and(|it| look.is_answered_by(it)))
            .count()
    }

    /// Takes in what those looks have found.
    fn take_found(
        &mut self,
        looks: &mut [Look],
        found: &[Option<Found>],
        retained_from: &[Offset],
        acquiring: &mut Acquiring,
    ) {
        match (looks[0].kind, &found[0]) {
            (LookKind::Scan | LookKind::ShortScan, Some(found)) => {
                acquiring.extend(self.note_newer(looks[0].slot, found))
            }
            (LookKind::Tracked, _) if self.agenda.turns.is_some() => {
                acquiring.extend(self.learn_keys(looks, found));
                acquiring.extend(self.track_reserved(looks, found));
            }
            (LookKind::Index, _) => acquiring.extend(self.learn_keys(looks, found)),
            (LookKind::Terms, Some(found)) => return self.learn_terms(&looks[0], found, acquiring),
            _ => {}
        }
        let mut choice = Choice::default();
        match (looks[0].kind, &found[0]) {
            _ if !self.has_terms() => {}
            (LookKind::Tracked, _) => self.screen_tracked(looks, found, acquiring),
            (LookKind::New, Some(found)) => {
                choice.deferred = self.screen_new(&looks[0], found, acquiring);
            }
            _ => {}
        }
        for (index, (look, found)) in looks.iter_mut().zip(found.iter().flatten()).enumerate() {
            self.choose(look, found, acquiring, &mut choice);
            if let Some(from) = retained_from.get(index) {
                self.skip_compacted(&mut choice, from.0);
            }
        }
        self.carry_out(choice, &looks[0], acquiring);
    }

    /// Decides about the records of one look. What it does not come to is left of `look`.
    fn choose(
        &mut self,
        look: &mut Look,
        found: &Found,
        acquiring: &mut Acquiring,
        choice: &mut Choice,
    ) {
        if look.kind != LookKind::Tracked {
            choice.parker = self.parker(look.slot);
        }
        let (has_room, is_filtered) = (0 < self.room(), self.is_filtered);
        let pieces = self.per_partition(bounds::ends());
        let (mut editor, from) = (self.edit_reserved(look), look.offsets.start);
        match look.kind {
            LookKind::Terms => {}
            LookKind::Index => editor.extend_index(from, found, choice),
            LookKind::Tracked => editor.choose_tracked(look, found, acquiring, choice),
            _ if editor.awaits_index() => {}
            LookKind::New => editor.choose_new(look, found, acquiring, pieces, choice),
            LookKind::Scan => {
                let may_keep = has_room && !is_filtered;
                let found = match may_keep {
                    true => editor.affordable(found, choice),
                    false => Cow::Borrowed(found),
                };
                editor.scan(from, &found, may_keep, choice);
                if !editor.share.live.is_scanning {
                    acquiring.scanned_to.insert(look.slot, found.to.0);
                }
            }
            LookKind::ShortScan => {
                let is_next = from <= editor.share.first_unseen();
                if let Some(reported) = editor.share.reported(found).filter(|_| has_room && is_next)
                {
                    editor.keep_latest(&editor.affordable(&reported, choice), choice);
                }
            }
        }
    }

    /// Lets the missing offsets from `retained_from` on count as skipped.
    fn skip_compacted(&mut self, choice: &mut Choice, retained_from: u64) {
        let Some(expired) = choice.steps.get_mut(&Step::Expired) else {
            return;
        };
        let compacted = Vec::from_iter(expired.within(retained_from..u64::MAX));
        self.agenda.exits.skipped += expired.remove(retained_from..u64::MAX);
        // A read also leaves out a message that a record in another partition replaces.
        let outcome = match self.latest_per_key {
            true => Outcome::Replaced,
            false => Outcome::Excluded,
        };
        for offsets in compacted {
            choice.step(self.ending(outcome), offsets);
        }
    }

    /// Takes the steps of a choice, and leases what it has taken.
    fn carry_out(&mut self, mut choice: Choice, look: &Look, acquiring: &mut Acquiring) {
        let step = match acquiring.reserved.is_counted {
            true => Step::Leased(acquiring.lock_ms),
            false => Step::Renewed(acquiring.lock_ms),
        };
        let is_rebuilding = self.edit_reserved(look).lacks_parked_keys();
        if self.fairness.key_rate.is_some() {
            let served = choice.taken_of.iter().filter(|(_, count)| 0 < **count);
            acquiring.keys.extend(served.filter_map(|(key, _)| *key));
        }
        let taken = std::mem::take(&mut choice.taken);
        let parked = std::mem::take(&mut choice.parker).finish(self.agenda.claim.as_mut());
        for offset in &taken {
            choice.step_one(step.clone(), *offset);
        }
        for message in &parked {
            choice.step_one(Step::Parked, message.offset);
        }
        for (outcome, offsets) in std::mem::take(&mut choice.ended) {
            self.agenda.exits.count(outcome, offsets.len());
            for range in offsets.iter() {
                choice.step(self.ending(outcome), range.clone());
            }
        }
        choice.steps.retain(|_, offsets| offsets.first().is_some());
        if !choice.steps.is_empty() {
            let moved = vec![(look.slot, Vec::from_iter(choice.steps))];
            self.move_all(&moved, acquiring.now);
            acquiring.moves.extend(moved);
        }
        let until = acquiring.now + u64::from(acquiring.lock_ms);
        for offset in taken {
            let lease = self.lease(look.slot.message(offset), until);
            debug_assert!(lease.is_some(), "a message that was just leased is tracked");
            acquiring.leases.extend(lease);
            self.agenda.missed_turns = 0;
        }
        self.fill_lanes();
        // Otherwise the rebuild indexes them, after the earlier ones of their keys.
        if !is_rebuilding {
            let mut editor = self.edit_reserved(look);
            parked.into_iter().for_each(|it| editor.index_parked(it));
        }
        if look.kind != LookKind::Tracked {
            self.edit_reserved(look).pass_turns_on(&choice.heirs);
            self.update_claim();
        }
    }

    pub(crate) fn lease(&self, id: MessageId, until: Moment) -> Option<Lease> {
        let (slot, offset) = (id.slot, id.offset.0);
        let share = self.share(slot)?;
        let attempt = share.open.get(&offset)?.attempt;
        Some(Lease {
            topic: self.topics.get(&slot.0)?.id,
            partition: Partition(slot.1),
            offset: id.offset,
            attempt,
            token: Token {
                generation: share.generation_at(offset),
                slot,
                offset,
                attempt,
            },
            until: until.0,
        })
    }
}

impl PartitionEditor<'_> {
    /// Chooses among tracked messages that were due when they were reserved.
    fn choose_tracked(
        &mut self,
        look: &Look,
        found: &Found,
        acquiring: &Acquiring,
        choice: &mut Choice,
    ) {
        let scanned_to = acquiring.scanned_to.get(&self.slot).copied();
        if self.latest_per_key && scanned_to.is_none() {
            return;
        }
        let room = acquiring.room().min(self.window());
        let to = found.to.0.clamp(look.offsets.start, look.offsets.end);
        for (&offset, entry) in self.share.open.range(look.offsets.start..to) {
            // Its last consumer may have come back to it meanwhile, or another partition have taken its key.
            if !self.is_due(entry, acquiring) || self.agenda.holds_back(self.slot, entry) {
                continue;
            }
            let before = self.share.predecessor(entry.key, offset);
            if self.share.is_withdrawn(offset)
                || self.share.live.terms.holds.contains_key(&offset)
                || before.is_some_and(|it| !acquiring.is_in_run(self.slot.message(it)))
            {
                continue;
            }
            match found.at(offset).map(|it| it.kind) {
                _ if self.share.live.replaced_ahead.contains(&offset) => {
                    // In a queue that stores no reasons, the fold would otherwise take it for accepted by its last consumer.
                    choice.step_one(Step::Released, offset);
                    choice.end(Outcome::Replaced, offset);
                }
                None => {
                    choice.step_one(Step::Expired, offset);
                    if self.looks_for_missing() {
                        self.share.live.missing_from.get_or_insert(offset);
                    }
                }
                Some(CandidateKind::InDoubt) if self.latest_per_key => {
                    // If another scan has got further meanwhile, there may be none to end the wait.
                    if Some(self.share.first_unscanned()) <= scanned_to {
                        self.share.live.in_doubt.insert(offset);
                    }
                }
                Some(_) if choice.taken.len() < room => {
                    _ = choice.try_take(self.agenda, entry.key, offset)
                }
                Some(_) => {}
            }
        }
    }

    /// How many more messages of the partition consumers may have.
    pub(crate) fn window(&self) -> usize {
        let window = self.settings.max_in_flight as usize;
        window.saturating_sub(self.share.live.leased)
    }

    pub(crate) fn is_due(&self, entry: &Entry, acquiring: &Acquiring) -> bool {
        let is_due = match entry.stage {
            Stage::Kept { at } => at <= acquiring.wall,
            _ => self.due(entry) <= acquiring.now,
        };
        is_due && (entry.counted() < self.settings.max_deliveries || !acquiring.reserved.is_counted)
    }
}
