//! Queues with `latest_per_key`, in which a newer record replaces its key's message (PROTOCOL Q11).
//!
//! They learn of records by *scans*, which hand nothing out. A reservation of messages also scans the rest of their
//! partitions, and gets them only if that reaches the end of the log. Scans may overlap.
//!
//! A full queue *scans ahead*: it finishes the messages that newer records replace, and leaves those records unseen.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::{Offset, Partition, Timestamp, limits};

use crate::queue::delivery::acquire::Choice;
use crate::queue::delivery::read::AT_ONCE;
use crate::queue::delivery::reserve::{PARTITIONS, turns};
use crate::queue::parked::{Waiting, overdraft};
use crate::queue::state::agenda::{Look, LookKind};
use crate::queue::state::partition::{SharePartition, Stage};
use crate::queue::state::transition::PartitionEditor;
use crate::queue::{
    Candidate, CandidateKind, Found, Key, Moment, Outcome, Position, Queue, Reservation, Slot,
    Step, Token,
};

impl Queue {
    /// Whether the queue has finished `original`, other than by taking its redriven `copy` instead.
    pub fn has_finished_original(&self, original: Position, copy: Offset) -> bool {
        let (slot, offset) = (
            self.slot(original.topic, original.partition),
            original.offset.0,
        );
        slot.and_then(|slot| self.share(slot)).is_some_and(|share| {
            let is_unfinished = share.unseen.contains(offset)
                || share.parked.offsets.contains(offset)
                || share.open.contains_key(&offset)
                || share.dying.contains_key(&offset);
            !is_unfinished && (!self.latest_per_key || share.unseen.contains(copy.0))
        })
    }

    /// Sets `latest_per_key` on a new queue.
    pub fn with_latest_per_key(mut self, is_on: bool) -> Self {
        self.latest_per_key = is_on;
        self
    }

    /// Whether a newer record replaces its key's message.
    pub fn is_latest_per_key(&self) -> bool {
        self.latest_per_key
    }

    /// Whether a scan has stopped short of the end of its log, or waits for an index that can be read.
    pub fn is_scanning(&self) -> bool {
        let mut shares = self.slots().filter_map(|slot| self.share(slot));
        shares.any(|it| {
            let awaits_index = self.latest_per_key && it.scans_await_index(&self.agenda);
            it.live.is_scanning || (awaits_index && it.live.alone_until <= self.agenda.now)
        }) || self.is_scanning_terms()
    }

    /// With `latest_per_key`, where the next scan of each partition begins. A filtered queue is never behind.
    pub fn scan_positions(&self) -> Vec<Position> {
        let slots = self.slots().filter(|_| self.latest_per_key);
        let positions = slots.filter_map(|slot| {
            Some(Position {
                topic: self.topics.get(&slot.0)?.id,
                partition: Partition(slot.1),
                offset: match self.is_filtered {
                    true => Offset(u64::MAX),
                    false => Offset(self.share(slot)?.first_unscanned()),
                },
            })
        });
        positions.collect()
    }

    /// A reservation without messages that scans all partitions, or those with messages in flight, and continues
    /// the index of parked messages and the scans for terms.
    pub fn reserve_scans(&mut self, only_in_flight: bool, now: u64) -> Option<Reservation> {
        let now = Moment(now);
        if limits::QUEUE_RESERVATIONS <= self.agenda.reservations.len() {
            return None;
        }
        let slots = self
            .slots()
            .take_while(|_| self.latest_per_key)
            .filter(|slot| {
                let share = self.share(*slot);
                !only_in_flight || share.is_some_and(|it| it.live.is_scanning || self.has_locks(it))
            });
        let mut looks = self.scans(slots.collect(), Vec::new());
        looks.extend(self.index_looks(true));
        let scan_targets = self.add_term_scans(&mut looks, !only_in_flight);
        self.reservation_with(looks, scan_targets, 0, now)
    }

    /// The deliveries whose messages were replaced while they were in flight.
    pub fn replaced(&self) -> BTreeSet<Token> {
        let shares = self
            .slots()
            .filter_map(|slot| Some((slot, self.share(slot)?)));
        let leases = shares.flat_map(|(slot, share)| {
            share
                .replaced
                .union(&share.live.replaced_ahead)
                .filter_map(move |offset| self.lease(slot.message(*offset), Moment::ZERO))
        });
        leases.map(|lease| lease.token).collect()
    }

    /// Puts scans before the looks for messages.
    pub(crate) fn add_scans(&mut self, looks: &mut Vec<Look>) {
        let fresh = if self.room() == 0 {
            let mut unscanned = self.agenda.fresh.clone();
            unscanned.retain(|slot| self.share(*slot).is_some_and(SharePartition::has_unscanned));
            turns(&unscanned, self.agenda.turn, PARTITIONS)
        } else {
            turns(&self.agenda.fresh, self.agenda.turn, PARTITIONS)
        };
        if let Some(last) = fresh.last() {
            self.agenda.turn = Slot(last.0, last.1 + 1);
        }
        let slots = looks.iter().map(|look| look.slot).collect();
        looks.splice(..0, self.scans(slots, fresh));
    }

    /// The scans that must come before any delivery, because they may find a preferred message and have room to keep it.
    pub(crate) fn preferred_scans(&mut self) -> Vec<Look> {
        if self.room() == 0 {
            return Vec::new();
        }
        let mut slots = self.agenda.unread_preferred();
        // A delivery scans its partition anyway.
        slots.retain(|slot| !self.agenda.has_preferred_line(*slot));
        slots.retain(|slot| self.share(*slot).is_some_and(SharePartition::has_unscanned));
        self.scans(BTreeSet::new(), slots)
    }

    /// Scans of the partitions `to_the_end`, and of the `fresh` ones as far as they may have new messages.
    fn scans(&mut self, to_the_end: BTreeSet<Slot>, fresh: Vec<Slot>) -> Vec<Look> {
        let (has_room, is_filtered, mut looks) = (0 < self.room(), self.is_filtered, Vec::new());
        for slot in BTreeSet::from_iter(to_the_end.iter().copied().chain(fresh)) {
            let Some(mut editor) = self.edit(slot).filter(|editor| !editor.awaits_index()) else {
                continue;
            };
            let share = &mut *editor.share;
            let short = Vec::from_iter(has_room.then(|| share.short_scans()).into_iter().flatten());
            let rest = match short.last() {
                Some(_) if !to_the_end.contains(&slot) => None,
                Some(last) => {
                    let next = share.unseen.within(last.end..u64::MAX).next();
                    next.map(|it| share.past_clear(it.start))
                }
                None if has_room && !is_filtered => Some(share.first_unseen()),
                None => Some(share.first_unscanned()),
            };
            let short = short.into_iter().map(|it| (it, LookKind::ShortScan));
            for (offsets, kind) in short.chain(rest.map(|at| (at..u64::MAX, LookKind::Scan))) {
                share.live.looking += 1;
                looks.push(Look {
                    slot,
                    offsets,
                    kind,
                });
            }
            editor.settle();
        }
        looks
    }
}

impl SharePartition {
    pub(crate) fn first_unseen(&self) -> u64 {
        self.unseen.first().map_or(u64::MAX, |range| range.start)
    }

    /// The first record that may replace an open message without the queue knowing it.
    pub(crate) fn first_unscanned(&self) -> u64 {
        self.past_clear(self.first_unseen().max(self.live.scanned_ahead))
    }

    fn has_unscanned(&self) -> bool {
        self.first_unscanned() < self.live.end.unwrap_or(u64::MAX)
    }

    /// What the key's latest message waits for, if its header or a consumer has delayed it.
    fn wait_of(&mut self, key: Key, now: Moment) -> Wait {
        let parked = self.parked.index.first_of(key);
        let offset = parked.map(|it| it.offset);
        let offset = offset.or_else(|| self.latest().get(&key).copied());
        match offset.and_then(|it| self.entry(it)).map(|it| it.stage) {
            Some(Stage::Kept { at }) => Wait::Until(at.max(AT_ONCE)),
            Some(Stage::Paused { until, .. }) if now < until => Wait::Pause(until.since(now)),
            Some(_) => Wait::Until(AT_ONCE),
            None => Wait::Until(parked.map_or(AT_ONCE, |it| it.due)),
        }
    }

    /// The latest unfinished message of each key. Built on first use, because a replay needs it before `resume`.
    pub(crate) fn latest(&mut self) -> &mut BTreeMap<Key, u64> {
        self.live.latest.get_or_insert_with(|| {
            let open = self
                .open
                .iter()
                .filter(|(offset, entry)| entry.key.is_some() && !self.replaced.contains(offset));
            open.map(|(offset, entry)| (entry.key, *offset)).collect()
        })
    }

    /// Whether a dead letter of this key is older than the key's message. `newest` is its last record in this scan.
    fn outdates_letters(&mut self, key: Key, newest: Option<&Newest>) -> bool {
        if let Some(newest) = newest {
            use CandidateKind::{Redriven, Tombstone};
            return !matches!(newest.kind, Tombstone | Redriven);
        }
        let latest = self.latest().get(&key).copied();
        // A cancelled job stays until its worker lets go of it, and the letter may be its retry.
        let latest = latest.filter(|offset| !self.interrupted.contains(offset));
        latest.is_some_and(|offset| !self.redriven.contains(&offset))
            || self.parked.index.first_of(key).is_some()
    }
}

/// What a message waits for.
#[derive(Clone, Copy)]
enum Wait {
    /// A time of the wall clock.
    Until(Timestamp),
    /// So many milliseconds of the monotonic clock. As a time, they would keep any error of the wall clock.
    Pause(u64),
}

/// The last record of a key in a scan.
#[derive(Clone, Copy)]
struct Newest {
    message: Waiting,
    kind: CandidateKind,
    wait: Wait,
}

/// The outcome of a record that a scan does not keep. A tombstone was never a message.
fn outcome_of(kind: CandidateKind) -> Outcome {
    match kind {
        CandidateKind::Tombstone => Outcome::Excluded,
        _ => Outcome::Replaced,
    }
}

impl PartitionEditor<'_> {
    /// Takes in a scan that began at `from`. Unless it `may_keep` new messages, it scans ahead.
    pub(crate) fn scan(&mut self, from: u64, found: &Found, may_keep: bool, choice: &mut Choice) {
        if from < found.to.0 {
            self.reconsider_doubts();
        }
        let share = &mut *self.share;
        // If a later end was reported meanwhile, the next scan finds out which is right.
        share.live.end = Some(found.end.0).filter(|end| share.live.end <= Some(*end));
        // Another scan may have added messages since this one was sent ahead.
        let leaves_gap = share.first_unscanned() < from;
        share.live.is_scanning = leaves_gap || found.to < found.end;
        if leaves_gap {
            return;
        }
        if may_keep && from <= share.first_unseen() {
            self.keep_latest(found, choice);
        } else {
            share.live.scanned_ahead = share.live.scanned_ahead.max(found.to.0);
            self.finish_replaced(found, choice);
        }
    }

    /// The part of a scan whose new messages fit into the node's budget.
    pub(crate) fn affordable<'a>(&self, found: &'a Found, choice: &Choice) -> Cow<'a, Found> {
        let Some(limit) = self.agenda.budgeted() else {
            return Cow::Borrowed(found);
        };
        let room = limit.saturating_sub(self.agenda.messages) + choice.parker.room;
        let messages = found.messages.iter().enumerate();
        let mut new = messages.filter(|(_, it)| self.share.unseen.contains(it.offset.0));
        match new.nth(room.max(overdraft())) {
            None => Cow::Borrowed(found),
            Some((count, next)) => Cow::Owned(Found {
                to: next.offset,
                end: found.end,
                messages: found.messages[..count].to_vec(),
                terms: Vec::new(),
            }),
        }
    }

    /// Finishes the open messages that the scanned records replace, or marks them if a consumer may have them.
    fn finish_replaced(&mut self, found: &Found, choice: &mut Choice) {
        for message in found.messages.iter().filter(|it| !it.is_redriven()) {
            let latest = self.share.latest().get(&message.key()).copied();
            let parked = || Some(self.share.parked.index.first_of(message.key())?.offset);
            let Some(older) = latest.or_else(parked).filter(|it| *it < message.offset.0) else {
                continue;
            };
            let entry = self.share.open.get(&older);
            match entry.and_then(|it| it.stage.locked_until()) {
                Some(_) => _ = self.share.live.replaced_ahead.insert(older),
                None => choice.end(Outcome::Replaced, older),
            }
        }
    }

    /// Decides about the unseen offsets that a scan has covered. It keeps at most one message of each key.
    pub(crate) fn keep_latest(&mut self, found: &Found, choice: &mut Choice) {
        // The new messages have not been compared with the records ahead.
        self.share.live.scanned_ahead = 0;
        let (mut newest, mut next) = (BTreeMap::<Key, Newest>::new(), 0);
        for candidate in &found.messages {
            let (offset, key) = (candidate.offset.0, candidate.key());
            self.share.expire_unseen(next..offset, choice);
            next = offset + 1;
            if !self.share.unseen.contains(offset) {
                continue;
            }
            // After a reset, a cancelled record acts as a tombstone.
            let is_cancelled = self.share.cancelled.offsets.contains(offset);
            let Candidate { kind, .. } = match is_cancelled {
                true => candidate.replacing(true),
                false => *candidate,
            };
            let wait = match (kind, newest.get(&key)) {
                (CandidateKind::Message(_), _) => Wait::Until(candidate.due()),
                (CandidateKind::Replacing, Some(original)) => original.wait,
                (CandidateKind::Replacing, None) => self.share.wait_of(key, self.agenda.now),
                _ => Wait::Until(AT_ONCE),
            };
            let due = match wait {
                Wait::Until(at) => at,
                Wait::Pause(_) => AT_ONCE,
            };
            let message = Waiting { offset, key, due };
            // A letter that was cancelled must not act as a tombstone for a newer message.
            let is_letter = candidate.kind == CandidateKind::Redriven;
            if key.is_none() && !is_cancelled {
                self.keep_or_park(message, kind, true, choice);
            } else if key.is_none()
                || is_letter && self.share.outdates_letters(key, newest.get(&key))
            {
                choice.end(outcome_of(kind), offset);
            } else if let Some(older) = newest.insert(
                key,
                Newest {
                    message,
                    kind,
                    wait,
                },
            ) {
                choice.end(outcome_of(older.kind), older.message.offset);
            }
        }
        self.share.expire_unseen(next..found.to.0, choice);
        for Newest {
            message,
            kind,
            wait,
        } in newest.into_values()
        {
            // A replay does not know the keys of parked messages.
            if let Some(older) = self.share.parked.index.first_of(message.key) {
                choice.end(Outcome::Replaced, older.offset);
            }
            match kind {
                // Keeping a message replaces the one before it, so a tombstone is kept and then finished.
                CandidateKind::Tombstone => {
                    if self.share.latest().contains_key(&message.key) {
                        choice.step_one(Step::Kept(AT_ONCE, message.key), message.offset);
                    }
                    choice.end(Outcome::Excluded, message.offset);
                }
                _ => {
                    let heir = self.heir(message, choice.heirs.len());
                    let may_park = heir.as_ref().is_none_or(|it| !it.must_be_tracked);
                    self.keep_or_park(message, kind, may_park, choice);
                    choice.heirs.extend(heir);
                }
            }
            if let Wait::Pause(left) = wait {
                let at = Timestamp(self.agenda.wall.0.saturating_add_unsigned(left));
                choice.step_one(Step::Paused(left, at), message.offset);
            }
        }
    }

    fn keep_or_park(
        &mut self,
        message: Waiting,
        kind: CandidateKind,
        may_park: bool,
        choice: &mut Choice,
    ) {
        let Waiting { offset, key, due } = message;
        // An index must be able to read its due time and its key from the log.
        let is_parked = may_park
            && matches!(kind, CandidateKind::Message(_))
            && !self.share.live.unsalted.contains(&key)
            && choice.parker.offer(message, due == AT_ONCE);
        if kind == CandidateKind::Redriven {
            choice.step_one(Step::Redriven(key), offset);
        } else if !is_parked || self.share.latest().contains_key(&key) {
            // One that replaces a tracked message is kept and then parked.
            choice.step_one(Step::Kept(due, key), offset);
        }
    }

    /// Makes `offset` the latest message of its key. The one before is finished, unless a consumer may have it.
    pub(crate) fn replace(&mut self, key: Key, offset: u64) {
        let Some(older) = self.share.latest().insert(key, offset) else {
            return;
        };
        match self.share.open.get(&older).map(|entry| entry.stage) {
            Some(Stage::Leased { .. } | Stage::Held) => {
                self.share.replaced.insert(older);
                // Sets its timer again, in case its lock has expired already.
                self.change(older, |_| {});
            }
            _ => self.end_replaced(older),
        }
    }
}
