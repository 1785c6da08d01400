//! Handing messages out: reserve, read, acquire.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicId, limits};
use serde::{Deserialize, Serialize};

use super::agenda::{Bench, Look, Reserved};
use super::hidden::IN_DOUBT;
use super::latest::TOMBSTONE;
use super::parked::{Parker, Waiting};
use super::share::{Entry, Stage};
use super::{Change, Queue, Ranges, Refusal, Slot, Step, Token, bounds};

/// How long a partition is left alone whose log could not be read, in milliseconds.
const FAILED_MS: u64 = 1_000;
/// Most messages that one read looks at beyond those wanted.
const AHEAD: u32 = 1_000;
/// The same while messages are being parked.
const AHEAD_PARKING: u32 = 5_000;

/// Where to look for messages, for one consumer; nobody else is sent there meanwhile. Ends by
/// itself after 15 seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// Its number.
    pub id: u64,
    /// The stretches of the logs to read.
    pub reads: Vec<Read>,
}

/// A stretch of a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: Partition,
    /// The first offset.
    pub from: Offset,
    /// Number of offsets.
    pub count: u32,
}

/// What a [`Read`] has found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// The offset up to which the log was looked at; it may lie beyond the stretch. What lies before
    /// it and is not among the messages does not exist (any more).
    pub to: Offset,
    /// The offset up to which the log can be read.
    pub end: Offset,
    /// The messages, by ascending offset.
    pub messages: Vec<Candidate>,
}

/// A message that may be handed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// Its offset.
    pub offset: Offset,
    /// A hash of its key, if it has one.
    pub key: Option<u64>,
    /// When it is to be delivered at the earliest.
    pub deliver_at: Option<Timestamp>,
}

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

    fn end(&mut self, reservation: &Reservation) -> Option<Reserved> {
        let reservations = &mut self.agenda.reservations;
        // One of an earlier coordinator may have had the same number.
        let known = reservations.get(&reservation.id)?.reservation == *reservation;
        known.then(|| reservations.remove(&reservation.id))?
    }

    pub(super) fn return_all(&mut self, reserved: &Reserved) {
        for look in &reserved.looks {
            if let Some(mut bench) = self.bench(look.slot) {
                bench.give_back(look);
            }
        }
    }

    /// Hands out what the reads of a reservation have found, each in its turn, for `lock_ms` or as
    /// the queue is set. Messages that have to wait, for their time or for others of their key, are
    /// remembered. The answer may be empty though there are more messages. Where a read has failed
    /// (none), nobody is sent for a second.
    ///
    /// # Errors
    /// [`Refusal::ReservationOver`].
    pub fn acquire(
        &mut self,
        reservation: &Reservation,
        found: &[Option<Found>],
        lock_ms: Option<u32>,
        now: u64,
        wall: Timestamp,
    ) -> Result<(Vec<Lease>, Vec<Change>), Refusal> {
        self.acquire_over_gaps(reservation, found, &[], lock_ms, now, wall)
    }

    /// As [`acquire`](Self::acquire). `retained_from` has an offset for each read: what is missing from there on
    /// was removed by compaction, and counts as skipped instead of expired.
    #[doc(hidden)]
    pub fn acquire_over_gaps(
        &mut self,
        reservation: &Reservation,
        found: &[Option<Found>],
        retained_from: &[Offset],
        lock_ms: Option<u32>,
        now: u64,
        wall: Timestamp,
    ) -> Result<(Vec<Lease>, Vec<Change>), Refusal> {
        let reserved = self.end(reservation).ok_or(Refusal::ReservationOver)?;
        let lock_ms = lock_ms.unwrap_or(self.settings.lock_ms);
        let lock_ms = lock_ms.min(limits::QUEUE_LOCK_MS_MAX);
        let mut leases = Vec::new();
        let mut moves = Vec::new();
        let (mut found, mut retained_from) = (found.iter(), retained_from.iter());
        let pieces = self.per_partition(bounds::ends());
        // Where a scan has not reached the end of the log, a newer record may have replaced any message.
        let mut scanned_to = BTreeMap::new();
        for mut look in reserved.looks {
            let is_scan = self.latest_per_key && !look.known && !look.is_for_index();
            let (has_room, is_filtered) = (0 < self.room(), self.is_filtered);
            let mut parker = match look.known {
                true => Parker::default(),
                false => self.parker(look.slot),
            };
            let Some(mut bench) = self.bench(look.slot) else {
                continue;
            };
            let found = found.next().and_then(Option::as_ref);
            let retained_from = retained_from.next();
            // What was delivered before and lies beyond the end of the log was cut off by an unclean election.
            let found =
                found.filter(|found| !look.known || look.offsets.start < found.to.max(found.end).0);
            let must_advance = look.is_for_index() || look.is_short_scan();
            let found = found.filter(|found| !must_advance || look.offsets.start < found.to.0);
            let Some(found) = found else {
                bench.leave_alone(now.saturating_add(FAILED_MS));
                bench.give_back(&look);
                continue;
            };
            let reported = look
                .is_short_scan()
                .then(|| bench.share.reported(found))
                .flatten();
            let found = reported.as_ref().unwrap_or(found);
            let room = reserved.max - leases.len();
            let (taken, mut steps) = if look.is_for_index() {
                (Vec::new(), bench.extend_index(look.offsets.start, found))
            } else if !look.known && bench.awaits_index() {
                Chosen::default()
            } else if look.is_short_scan() {
                let is_next = look.offsets.start <= bench.share.first_unseen();
                match has_room && is_next && reported.is_some() {
                    true => (Vec::new(), bench.keep_latest(found, &mut parker)),
                    false => Chosen::default(),
                }
            } else if is_scan {
                let may_keep = has_room && !is_filtered;
                let steps = bench.scan(look.offsets.start, found, may_keep, &mut parker);
                if !bench.share.live.is_scanning {
                    scanned_to.insert(look.slot, found.to.0);
                }
                (Vec::new(), steps)
            } else if bench.latest_per_key && !scanned_to.contains_key(&look.slot) {
                Chosen::default()
            } else if look.known {
                let scanned_to = scanned_to.get(&look.slot).copied();
                let here = leases
                    .iter()
                    .take_while(|_| reserved.has_runs)
                    .filter(|it: &&Lease| it.token.slot == look.slot);
                let run = Vec::from_iter(here.map(|it| it.offset.0));
                bench.choose_known(&look, found, (scanned_to, &run), room, now, wall)
            } else {
                bench.choose_new(
                    &mut look,
                    found,
                    (room, reserved.has_runs),
                    pieces,
                    &mut parker,
                    wall,
                )
            };
            if let Some(finished) = steps.get(&Step::Accepted) {
                // A tombstone is finished too, but was never a message.
                let cancelled = &bench.share.cancelled.offsets;
                let tombstones = found
                    .messages
                    .iter()
                    .filter(|it| it.deliver_at == TOMBSTONE || cancelled.contains(it.offset.0));
                let tombstones = tombstones
                    .filter(|it| finished.contains(it.offset.0))
                    .count() as u64;
                bench.agenda.exits.replaced += finished.len() - tombstones;
                bench.agenda.exits.skipped += tombstones;
            }
            if let (Some(from), Some(expired)) = (retained_from, steps.get_mut(&Step::Expired)) {
                let mut compacted = expired.clone();
                compacted.remove(0..from.0);
                bench.agenda.exits.skipped += expired.remove(from.0..u64::MAX);
                let accepted = steps.entry(Step::Accepted).or_default();
                compacted
                    .iter()
                    .for_each(|range| accepted.insert(range.clone()));
            }
            let mut leased = Ranges::default();
            for offset in &taken {
                leased.insert(*offset..offset + 1);
            }
            if reserved.is_counted {
                steps.insert(Step::Leased(lock_ms), leased);
            } else {
                // Only a tracked message can be renewed. New ones with a key are kept already.
                if !look.known {
                    let mut keyless = leased.clone();
                    for range in steps.values().flat_map(Ranges::iter) {
                        keyless.remove(range.clone());
                    }
                    let kept = steps.entry(Step::Kept(Timestamp(0), 0)).or_default();
                    keyless.iter().for_each(|range| kept.insert(range.clone()));
                }
                steps.insert(Step::Renewed(lock_ms), leased);
            }
            let (parked, offsets) = parker.finish();
            steps.insert(Step::PARKED, offsets);
            let steps = steps.into_iter().filter(|(_, offsets)| 0 < offsets.len());
            let steps: Vec<(Step, Ranges)> = steps.collect();
            if !steps.is_empty() {
                let change = Change::Moved(vec![(look.slot, steps)]);
                self.apply(&change, now);
                if let Change::Moved(moved) = change {
                    moves.extend(moved);
                }
            }
            let until = now.saturating_add(lock_ms.into());
            for offset in taken {
                leases.extend(self.lease(look.slot, offset, until));
            }
            if let Some(mut bench) = self.bench(look.slot) {
                parked.into_iter().for_each(|it| bench.index_parked(it));
                bench.give_back(&look);
            }
            if !look.known {
                self.update_claim();
            }
        }
        let changes = if moves.is_empty() {
            Vec::new()
        } else {
            vec![Change::Moved(moves)]
        };
        Ok((leases, changes))
    }

    pub(super) fn lease(&self, slot: Slot, offset: u64, until: u64) -> Option<Lease> {
        let share = self.share(slot)?;
        let attempt = share.open.get(&offset)?.attempt;
        Some(Lease {
            topic: self.topics.get(&slot.0)?.id,
            partition: Partition(slot.1),
            offset: Offset(offset),
            attempt,
            token: Token {
                generation: share.generation,
                slot,
                offset,
                attempt,
            },
            until,
        })
    }
}

/// Messages to hand out, and what becomes of the others.
type Chosen = (Vec<u64>, BTreeMap<Step, Ranges>);

impl Bench<'_> {
    /// Chooses among messages that may be delivered again. The reservation's scan, if any, ended at `scanned_to`.
    /// The messages in `run` were just leased, and the next of their keys may follow them.
    fn choose_known(
        &mut self,
        look: &Look,
        found: &Found,
        (scanned_to, run): (Option<u64>, &[u64]),
        room: usize,
        now: u64,
        wall: Timestamp,
    ) -> Chosen {
        let room = room.min(self.window());
        let there = found.messages.iter().map(|it| (it.offset.0, it.deliver_at));
        let there: BTreeMap<u64, Option<Timestamp>> = there.collect();
        let mut taken = Vec::new();
        let mut steps: BTreeMap<Step, Ranges> = BTreeMap::new();
        let to = found.to.0.min(look.offsets.end);
        for (offset, entry) in self
            .share
            .open
            .range(look.offsets.start..to.max(look.offsets.start))
        {
            // Its last consumer may have come back to it meanwhile, or another partition have taken its key.
            if !self.is_due(entry, now, wall) || self.agenda.holds_back(self.slot, entry) {
                continue;
            }
            let before = self.share.predecessor(entry.key, *offset);
            if self.share.replaced.contains(offset) || before.is_some_and(|it| !run.contains(&it)) {
                continue;
            }
            if self.share.live.replaced_ahead.contains(offset) {
                let finished = steps.entry(Step::Accepted).or_default();
                finished.insert(*offset..offset + 1);
            } else if !there.contains_key(offset) {
                let expired = steps.entry(Step::Expired).or_default();
                expired.insert(*offset..offset + 1);
            } else if scanned_to.is_some() && there.get(offset) == Some(&IN_DOUBT) {
                // If another scan has got further meanwhile, there may be none to end the wait.
                if Some(self.share.first_unscanned()) <= scanned_to {
                    self.share.live.in_doubt.insert(*offset);
                }
            } else if taken.len() < room {
                taken.push(*offset);
            }
        }
        (taken, steps)
    }

    /// Chooses among new messages, in their order. What it does not come to is left of `look`.
    ///
    /// Where none can be parked, and most of the memory is taken by messages that are due later, further ones are passed by and stay
    /// unseen until the first of them is due: they must not keep consumers from those behind them. Not where the
    /// order of keys counts, and only as long as what is unseen is in no more than so many `pieces`.
    fn choose_new(
        &mut self,
        look: &mut Look,
        found: &Found,
        (room, has_runs): (usize, bool),
        pieces: usize,
        parker: &mut Parker,
        wall: Timestamp,
    ) -> Chosen {
        let live = &mut self.share.live;
        live.end = match found.end.0 < look.offsets.end {
            // It was longer when this stretch was chosen: an unclean election has cut it off.
            true => Some(found.end.0),
            false => live.end.max(Some(found.end.0)),
        };
        // A stretch that is all gap continues behind those that others have reserved. Otherwise concurrent
        // consumers would cross a long gap a few offsets at a time. Where keys are ordered, nothing may be left out.
        let first = found
            .messages
            .first()
            .map_or(found.to, |first| first.offset);
        let rest = live.free.last().map_or(u64::MAX, |rest| rest.start);
        let is_gap = look.offsets.end <= first.0.min(rest) && rest < found.to.0;
        let gap = match is_gap && !self.settings.key_ordered {
            true => std::mem::replace(&mut look.offsets, rest..rest),
            false => 0..0,
        };
        // A log that begins later, or has grown, may take the read further than it was sent.
        let beyond = live.free.beginning_at(look.offsets.end);
        let end = beyond
            .map_or(look.offsets.end, |free| free.end)
            .min(found.to.0);
        let room = room.min(self.window());
        let memory = bounds::messages().saturating_sub(self.agenda.messages);
        let memory_for_later = memory.saturating_sub(bounds::messages() / 5);
        let may_pass = !self.settings.key_ordered && self.share.unseen.iter().count() < pieces;
        let mut passed: Option<(Timestamp, Range<u64>)> = None;
        let mut taken = Vec::new();
        let mut kept = 0;
        let mut keys = BTreeSet::new();
        let mut steps: BTreeMap<Step, Ranges> = BTreeMap::new();
        let mut step = |step, offsets: Range<u64>| steps.entry(step).or_default().insert(offsets);
        step(Step::Expired, gap);
        let mut next = look.offsets.start;
        let mut stopped = false;
        for message in &found.messages {
            let offset = message.offset.0;
            if offset < next {
                continue;
            }
            if end <= offset {
                break;
            }
            if self.share.is_finished(offset..offset + 1) {
                continue;
            }
            let key = message.key.filter(|_| self.settings.key_ordered);
            let key = key.map_or(0, |key| key.max(1));
            let later = message.deliver_at.filter(|at| wall < *at);
            let behind = !self.share.is_first_of_key(offset, key) || keys.contains(&key);
            let waits = later.is_some() || behind || self.agenda.is_begun(key);
            let due = message.deliver_at.unwrap_or_default();
            let waiting = Waiting { offset, key, due };
            let follows_parked = parker.has_key(self.share, key);
            let is_parked = match follows_parked {
                true => parker.park(waiting),
                false => waits && parker.offer(waiting, false),
            };
            if is_parked {
                step(Step::Expired, next..offset);
                next = offset + 1;
                continue;
            }
            if follows_parked {
                self.agenda.stalled.insert(self.slot);
            }
            if let Some(due) = later.filter(|_| may_pass && memory_for_later <= kept) {
                step(Step::Expired, next..offset);
                next = offset + 1;
                let (first, range) = passed.get_or_insert((due, offset..next));
                (*first, range.end) = (due.min(*first), next);
                continue;
            }
            if follows_parked || memory <= taken.len() + kept || (!waits && taken.len() == room) {
                stopped = true;
                step(Step::Expired, next..offset);
                next = offset;
                break;
            }
            step(Step::Expired, next..offset);
            if waits || key != 0 {
                // Also one that is due by now: a clock that is ahead may be set right before its turn comes.
                step(Step::Kept(due, key), offset..offset + 1);
            }
            if key != 0 && (waits || !has_runs) {
                keys.insert(key);
            }
            if waits {
                kept += 1;
            } else {
                taken.push(offset);
            }
            next = offset + 1;
        }
        if !stopped && next < end {
            step(Step::Expired, next..end);
            next = end;
        }
        if let Some(missing) = steps.get_mut(&Step::Expired) {
            // Finished messages were skipped like missing ones.
            for range in std::mem::take(missing).iter() {
                let unseen = self.share.unseen.within(range.clone());
                unseen.for_each(|part| missing.insert(part));
            }
        }
        look.offsets = next..look.offsets.end.max(next);
        let ahead = threshold("read_ahead", 1, AHEAD);
        let ahead_parking = threshold("read_ahead_parking", 1, AHEAD_PARKING);
        self.share.live.ahead = match &passed {
            _ if room <= taken.len() => 0,
            _ if 0 < parker.len() => ahead_parking.min(2 * (kept + parker.len()) as u32),
            Some(_) => ahead,
            None => ahead.min(2 * kept as u32),
        };
        if let Some((due, range)) = passed {
            let passed = (due, self.slot, range.start, range.end);
            self.agenda.passed.insert(passed);
        }
        (taken, steps)
    }

    /// How many more messages of the partition consumers may have.
    fn window(&self) -> usize {
        let window = self.settings.max_in_flight as usize;
        window.saturating_sub(self.share.live.leased)
    }

    /// Whether the message may be delivered again. It was when it was reserved.
    fn is_due(&self, entry: &Entry, now: u64, wall: Timestamp) -> bool {
        let due = match entry.stage {
            Stage::Kept { at } => at <= wall,
            _ => self.due(entry) <= now,
        };
        due && entry.attempt < self.settings.max_deliveries
    }
}
