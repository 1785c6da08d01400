//! Queues with `latest_per_key`, in which a newer record replaces its key's message (PROTOCOL Q11).
//!
//! They learn of records by *scans*, which hand nothing out. A reservation of messages also scans the rest of their
//! partitions, and gets them only if that reaches the end of the log. Scans may overlap.
//!
//! A full queue *scans ahead*: it finishes the messages that newer records replace, and leaves those records unseen.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{Offset, Partition, Timestamp, limits};

use super::agenda::{Bench, Look};
use super::parked::{INDEX_READ, Parker, Waiting};
use super::reserve::{PARTITIONS, turns};
use super::share::{End, Share, Stage};
use super::{Candidate, Found, Position, Queue, Ranges, Read, Reservation, Slot, Step, Token};

/// The most records in one scan.
const SCAN_MESSAGES: u32 = 5_000;

// `Read` and `Candidate` are released and cannot gain fields, so scans use values that nothing else has.
const TO_THE_END: u32 = u32::MAX;
/// A short scan's count is this plus its number of offsets.
const SHORT: u32 = INDEX_READ - 1 - SCAN_MESSAGES;
pub(super) const TOMBSTONE: Option<Timestamp> = Some(Timestamp(-1));
pub(super) const REDRIVEN: Option<Timestamp> = Some(Timestamp(-2));
const REPLACING: Option<Timestamp> = Some(Timestamp(-3));

impl Read {
    /// Whether it asks for [scanned](Candidate::scanned) candidates: the rest of the log, unless it is short.
    #[doc(hidden)]
    pub fn is_scan(&self) -> bool {
        SHORT < self.count
    }

    /// Whether it is a scan of a few records that a filter has reported. From cluster level 5.
    #[doc(hidden)]
    pub fn is_short_scan(&self) -> bool {
        is_short(self.count.into())
    }

    /// The most messages to read for it. A queue can exceed its limit of messages by one scan.
    #[doc(hidden)]
    pub fn max_messages(&self) -> u32 {
        match self.is_scan() {
            true => scan_messages().min(self.count - SHORT),
            false => self.count,
        }
    }
}

pub(super) fn scan_messages() -> u32 {
    threshold("scan_messages", 2, SCAN_MESSAGES)
}

fn is_short(count: u64) -> bool {
    (u64::from(SHORT) + 1..u64::from(INDEX_READ)).contains(&count)
}

impl Look {
    pub(super) fn is_short_scan(&self) -> bool {
        is_short(self.offsets.end - self.offsets.start)
    }
}

impl Candidate {
    /// The candidate as a scan reports it.
    #[doc(hidden)]
    pub fn scanned(self, is_tombstone: bool, is_redriven: bool) -> Self {
        let deliver_at = match self.key {
            Some(_) if is_redriven => REDRIVEN,
            Some(_) if is_tombstone => TOMBSTONE,
            _ => self.deliver_at.filter(|at| 0 < at.0),
        };
        Self { deliver_at, ..self }
    }

    /// Whether a scan has reported it as a redriven copy.
    #[doc(hidden)]
    pub fn is_redriven(&self) -> bool {
        [REDRIVEN, REPLACING].contains(&self.deliver_at)
    }

    /// As a scan reports a redriven copy whose original compaction will remove. From cluster level 5.
    #[doc(hidden)]
    pub fn replacing(self, is_tombstone: bool) -> Self {
        let deliver_at = if is_tombstone { TOMBSTONE } else { REPLACING };
        Self { deliver_at, ..self }
    }
}

impl Queue {
    /// Whether the queue has finished `original`, other than by taking its redriven `copy` instead.
    #[doc(hidden)]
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

    /// Sets `latest_per_key` on a new queue. From cluster level 4.
    #[doc(hidden)]
    pub fn with_latest_per_key(mut self, is_on: bool) -> Self {
        self.latest_per_key = is_on;
        self
    }

    /// Whether a newer record replaces its key's message.
    #[doc(hidden)]
    pub fn is_latest_per_key(&self) -> bool {
        self.latest_per_key
    }

    /// Whether a scan has stopped short of the end of its log, or an index is being rebuilt.
    #[doc(hidden)]
    pub fn is_scanning(&self) -> bool {
        self.slots()
            .filter_map(|slot| self.share(slot))
            .any(|share| share.live.is_scanning)
            || self.is_rebuilding()
    }

    /// With `latest_per_key`, where the next scan of each partition begins. A filtered queue is never behind.
    #[doc(hidden)]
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
    /// the index of parked messages.
    #[doc(hidden)]
    pub fn reserve_scans(&mut self, only_in_flight: bool, now: u64) -> Option<Reservation> {
        if limits::QUEUE_RESERVATIONS <= self.agenda.reservations.len() {
            return None;
        }
        let slots = self
            .slots()
            .take_while(|_| self.latest_per_key)
            .filter(|slot| {
                let live = self.share(*slot).map(|share| &share.live);
                !only_in_flight || live.is_some_and(|live| 0 < live.leased || live.is_scanning)
            });
        let mut looks = self.scans(slots.collect(), Vec::new());
        looks.extend(self.index_looks(true));
        self.reservation(looks, 0, now)
    }

    /// The deliveries whose messages were replaced while they were in flight.
    #[doc(hidden)]
    pub fn replaced(&self) -> BTreeSet<Token> {
        let shares = self
            .slots()
            .filter_map(|slot| Some((slot, self.share(slot)?)));
        let leases = shares.flat_map(|(slot, share)| {
            share
                .replaced
                .union(&share.live.replaced_ahead)
                .filter_map(move |offset| self.lease(slot, *offset, 0))
        });
        leases.map(|lease| lease.token).collect()
    }

    /// Puts scans before the looks for messages.
    pub(super) fn add_scans(&mut self, looks: &mut Vec<Look>) {
        let fresh = if self.room() == 0 {
            let mut unscanned = self.agenda.fresh.clone();
            unscanned.retain(|slot| self.share(*slot).is_some_and(Share::has_unscanned));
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

    /// Scans of the partitions `to_the_end`, and of the `fresh` ones as far as they may have new messages.
    fn scans(&mut self, to_the_end: BTreeSet<Slot>, fresh: Vec<Slot>) -> Vec<Look> {
        let (has_room, is_filtered, mut looks) = (0 < self.room(), self.is_filtered, Vec::new());
        for slot in BTreeSet::from_iter(to_the_end.iter().copied().chain(fresh)) {
            let Some(mut bench) = self.bench(slot).filter(|bench| !bench.awaits_index()) else {
                continue;
            };
            let share = &mut *bench.share;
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
            let short = short.into_iter();
            let short = short.map(|it| (it.start, u64::from(SHORT) + it.end - it.start));
            for (start, count) in short.chain(rest.map(|start| (start, TO_THE_END.into()))) {
                if let Some(end) = start.checked_add(count) {
                    share.live.looking += 1;
                    looks.push(Look {
                        slot,
                        offsets: start..end,
                        known: false,
                    });
                }
            }
            bench.settle();
        }
        looks
    }
}

impl Share {
    pub(super) fn first_unseen(&self) -> u64 {
        self.unseen.first().map_or(u64::MAX, |range| range.start)
    }

    /// The first record that may replace an open message without the queue knowing it.
    pub(super) fn first_unscanned(&self) -> u64 {
        self.past_clear(self.first_unseen().max(self.live.scanned_ahead))
    }

    fn has_unscanned(&self) -> bool {
        self.first_unscanned() < self.live.end.unwrap_or(u64::MAX)
    }

    /// When the key's latest message is due, if its header or a consumer has delayed it.
    fn due_time(&mut self, key: u64) -> Option<Timestamp> {
        if let Some(parked) = self.parked.index.first_of(key) {
            return Some(parked.due);
        }
        let offset = *self.latest().get(&key)?;
        match self.open.get(&offset)?.stage {
            Stage::Kept { at } | Stage::Paused { at, .. } => Some(at),
            _ => None,
        }
    }

    /// The latest unfinished message of each key. Built on first use, because a replay needs it before `resume`.
    pub(super) fn latest(&mut self) -> &mut BTreeMap<u64, u64> {
        self.live.latest.get_or_insert_with(|| {
            let open = self
                .open
                .iter()
                .filter(|(offset, entry)| entry.key != 0 && !self.replaced.contains(offset));
            open.map(|(offset, entry)| (entry.key, *offset)).collect()
        })
    }
}

impl Bench<'_> {
    /// The steps that follow from a scan that began at `from`. Unless it `may_keep` new messages, it scans ahead.
    pub(super) fn scan(
        &mut self,
        from: u64,
        found: &Found,
        may_keep: bool,
        parker: &mut Parker,
    ) -> BTreeMap<Step, Ranges> {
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
            BTreeMap::new()
        } else if may_keep && from <= share.first_unseen() {
            self.keep_latest(found, parker)
        } else {
            share.live.scanned_ahead = share.live.scanned_ahead.max(found.to.0);
            self.finish_replaced(found)
        }
    }

    /// Finishes the open messages that the scanned records replace, or marks them if a consumer may have them.
    fn finish_replaced(&mut self, found: &Found) -> BTreeMap<Step, Ranges> {
        let mut finished = Ranges::default();
        for message in &found.messages {
            let Some(key) = message
                .key
                .filter(|_| ![REDRIVEN, REPLACING].contains(&message.deliver_at))
            else {
                continue;
            };
            let latest = self.share.latest().get(&key.max(1)).copied();
            let parked = || Some(self.share.parked.index.first_of(key.max(1))?.offset);
            let Some(older) = latest
                .or_else(parked)
                .filter(|offset| *offset < message.offset.0)
            else {
                continue;
            };
            let stage = self.share.open.get(&older).map(|entry| entry.stage);
            if matches!(stage, Some(Stage::Leased { .. } | Stage::Held)) {
                self.share.live.replaced_ahead.insert(older);
            } else {
                finished.insert(older..older + 1);
            }
        }
        BTreeMap::from([(Step::Accepted, finished)])
    }

    /// What becomes of the unseen offsets that a scan has covered. It keeps at most one message of each key.
    pub(super) fn keep_latest(
        &mut self,
        found: &Found,
        parker: &mut Parker,
    ) -> BTreeMap<Step, Ranges> {
        let share = &mut *self.share;
        // The new messages have not been compared with the records ahead.
        share.live.scanned_ahead = 0;
        let mut steps = BTreeMap::<Step, Ranges>::new();
        let mut step = |step, offsets: Range<u64>| steps.entry(step).or_default().insert(offsets);
        let one = |message: &Candidate| message.offset.0..message.offset.0 + 1;
        let keep =
            |message: &Candidate, key| Step::Kept(message.deliver_at.unwrap_or_default(), key);
        let mut park = |message: &Candidate, key, may_park: bool| {
            let (offset, due) = (message.offset.0, message.deliver_at.unwrap_or_default());
            may_park && 0 <= due.0 && parker.offer(Waiting { offset, key, due }, due.0 == 0)
        };
        // Copies that take the due time of their original, which an index could not read from the log.
        let mut copies = BTreeSet::new();
        let (mut newest, mut next) = (BTreeMap::<u64, Candidate>::new(), 0);
        for message in &found.messages {
            share
                .unseen
                .within(next..message.offset.0)
                .for_each(|gap| step(Step::Expired, gap));
            next = message.offset.0 + 1;
            if !share.unseen.contains(message.offset.0) {
                continue;
            }
            // After a reset, a cancelled record acts as a tombstone.
            let is_cancelled = share.cancelled.offsets.contains(message.offset.0);
            let message = &match is_cancelled {
                true => message.replacing(true),
                false => *message,
            };
            let Some(key) = message.key.map(|key| key.max(1)) else {
                if is_cancelled {
                    step(Step::Accepted, one(message));
                } else if !park(message, 0, true) {
                    step(keep(message, 0), one(message));
                }
                continue;
            };
            // A dead letter is older than the message that its key has now, unless that is an earlier letter.
            let is_outdated = message.deliver_at == REDRIVEN
                && match newest.get(&key) {
                    Some(newer) => ![TOMBSTONE, REDRIVEN].contains(&newer.deliver_at),
                    None => {
                        let latest = share.latest().get(&key).copied();
                        latest.is_some_and(|offset| !share.redriven.contains(&offset))
                            || share.parked.index.first_of(key).is_some()
                    }
                };
            let mut kept = *message;
            if message.deliver_at == REPLACING {
                copies.insert(message.offset);
                kept.deliver_at = newest
                    .get(&key)
                    .map_or_else(|| share.due_time(key), |original| original.deliver_at)
                    .filter(|at| 0 < at.0);
            }
            if is_outdated {
                step(Step::Accepted, one(message));
            } else if let Some(older) = newest.insert(key, kept) {
                step(Step::Accepted, one(&older));
            }
        }
        share
            .unseen
            .within(next..found.to.0)
            .for_each(|gap| step(Step::Expired, gap));
        for (key, message) in &newest {
            // A replay does not know the keys of parked messages.
            if let Some(older) = share.parked.index.first_of(*key) {
                step(Step::Accepted, older.offset..older.offset + 1);
            }
            let may_park = !copies.contains(&message.offset) && !share.live.unsalted.contains(key);
            // Keeping a message replaces the one before it, so a tombstone is kept and then finished, and a message
            // that replaces a tracked one is kept and then parked.
            let is_tombstone = message.deliver_at == TOMBSTONE;
            if !(is_tombstone || park(message, *key, may_park)) || share.latest().contains_key(key)
            {
                step(keep(message, *key), one(message));
            }
            if is_tombstone {
                step(Step::Accepted, one(message));
            }
        }
        steps
    }

    /// Makes `offset` the latest message of its key. The one before is finished, unless a consumer may have it.
    pub(super) fn replace(&mut self, key: u64, offset: u64) {
        let Some(older) = self.share.latest().insert(key, offset) else {
            return;
        };
        match self.share.open.get(&older).map(|entry| entry.stage) {
            Some(Stage::Leased { .. } | Stage::Held) => {
                self.share.replaced.insert(older);
                // Sets its timer again, in case its lock has expired already.
                self.change(older, |_| {});
            }
            _ => {
                self.agenda.exits.replaced += 1;
                self.end(older, End::Dead);
            }
        }
    }
}
