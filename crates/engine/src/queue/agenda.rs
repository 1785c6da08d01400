//! What time brings about, and where there is something to hand out.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use pilgrimage_core::types::Timestamp;

use super::latest::REDRIVEN;
use super::parked::Claim;
use super::share::{Dying, End, Entry, Live, Share, Stage};
use super::{Cause, Exits, Reservation, Settings, Slot, Step};

/// The volatile part of a queue that spans its partitions. Follows from the durable part, but for
/// the reservations.
#[derive(Debug, Clone, Default)]
pub(super) struct Agenda {
    /// Messages that may be delivered again or die, by the monotonic clock.
    pub(super) timers: BTreeSet<(u64, Slot, u64)>,
    /// Leases that end, by the same clock: a pause may follow.
    pub(super) leases: BTreeSet<(u64, Slot, u64)>,
    /// Messages that are due later, by the wall clock.
    pub(super) scheduled: BTreeSet<(Timestamp, Slot, u64)>,
    /// Stretches of unseen messages that were passed by, because none of them is due before that.
    pub(super) passed: BTreeSet<(Timestamp, Slot, u64, u64)>,
    /// The keys of which a message was delivered and is not finished, or is to be next, and where. A key stands in
    /// several partitions when its topic has grown, or producers name them.
    pub(super) begun: BTreeSet<(u64, Slot)>,
    /// Messages that are due, and wait for one of those in another partition: by key and partition, with their time
    /// and offset. Invariant: their keys are begun.
    pub(super) behind: BTreeMap<(u64, Slot), (Timestamp, u64)>,
    /// Messages whose last delivery is over: the next tick ends them.
    pub(super) exhausted: BTreeSet<(Slot, u64)>,
    /// Such messages that wait for an acquire instead, and until when. They may be finished or renewed by now.
    pub(super) overdue: BTreeSet<(u64, Slot, u64)>,
    /// Where messages may be delivered again.
    pub(super) ready: BTreeSet<Slot>,
    /// Where there may be new messages.
    pub(super) fresh: BTreeSet<Slot>,
    /// Where messages are dying.
    pub(super) dying: BTreeSet<Slot>,
    /// Where messages are parked.
    pub(super) parked: BTreeSet<Slot>,
    /// Where the next message must be parked behind others of its key, and there was no room.
    pub(super) stalled: BTreeSet<Slot>,
    /// None until the queue may park messages.
    pub(super) claim: Option<Claim>,
    /// Where the next search for new messages begins.
    pub(super) turn: Slot,
    /// The same for messages that are due again.
    pub(super) turn_again: Slot,
    /// Reservations in a row for which there were enough due messages.
    pub(super) due_streak: u64,
    /// What consumers are about to get.
    pub(super) reservations: BTreeMap<u64, Reserved>,
    pub(super) next_reservation: u64,
    /// Number of unfinished messages that were looked at.
    pub(super) messages: usize,
    /// Bytes of the reasons for which messages are dying.
    pub(super) reasons: usize,
    /// When to ask what became of the transactions that messages are held for.
    pub(super) undecided: BTreeMap<u128, u64>,
    /// When to look again at partitions that had come to their end.
    pub(super) doubts_at: Option<u64>,
    /// When somebody last wanted messages.
    pub(super) wanted: u64,
    /// The exits that are not stored yet. A replay cannot tell them from acceptances.
    pub(super) exits: Exits,
    /// Until when messages do not die of an expired lock.
    pub(super) defers_until: u64,
    /// Why dead letters could not be copied.
    pub(super) copy_error: Option<String>,
    /// The clocks when they were last read.
    pub(super) now: u64,
    pub(super) wall: Timestamp,
}

#[derive(Debug, Clone)]
pub(super) struct Reserved {
    pub(super) reservation: Reservation,
    /// Most messages that are wanted.
    pub(super) max: usize,
    pub(super) until: u64,
    /// For each read of the reservation.
    pub(super) looks: Vec<Look>,
    /// Whether the consumer takes several messages of one key.
    pub(super) has_runs: bool,
    /// Whether its leases count as deliveries.
    pub(super) is_counted: bool,
}

/// A stretch of a partition that a consumer is about to get.
#[derive(Debug, Clone)]
pub(super) struct Look {
    pub(super) slot: Slot,
    pub(super) offsets: Range<u64>,
    /// Whether the messages were looked at before.
    pub(super) known: bool,
}

impl PartialEq for Agenda {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Agenda {
    /// Between a snapshot and the end of the fold nobody counts.
    fn forget_one(&mut self) {
        self.messages = self.messages.saturating_sub(1);
    }

    /// Whether it is some partition's turn with that key.
    pub(super) fn is_begun(&self, key: u64) -> bool {
        let first = self.begun.range((key, Slot::default())..).next();
        first.is_some_and(|(begun, _)| *begun == key)
    }

    /// Whether a message of another partition has to be finished before this one is delivered.
    pub(super) fn holds_back(&self, slot: Slot, entry: &Entry) -> bool {
        entry.attempt == 0 && self.is_begun(entry.key) && !self.begun.contains(&(entry.key, slot))
    }

    /// The partition's turn with that key is over. The next one that waits has it: one that is never empty must
    /// not keep it.
    fn pass_key_on(&mut self, key: u64, slot: Slot) {
        if !self.begun.remove(&(key, slot)) || self.is_begun(key) {
            return;
        }
        let later = self.behind.range((key, slot)..);
        let earlier = self.behind.range((key, Slot::default())..(key, slot));
        let mut waiting = later.take_while(|(of, _)| of.0 == key).chain(earlier);
        if let Some((&(_, next), &(at, offset))) = waiting.next() {
            self.behind.remove(&(key, next));
            self.begun.insert((key, next));
            self.scheduled.insert((at, next, offset));
        }
    }
}

/// A partition, with all that has to change when a message of it does.
pub(super) struct Bench<'a> {
    pub(super) slot: Slot,
    pub(super) share: &'a mut Share,
    pub(super) agenda: &'a mut Agenda,
    pub(super) settings: &'a Settings,
    pub(super) latest_per_key: bool,
}

impl Bench<'_> {
    /// The fold of one step. What does not fit the state is passed over.
    pub(super) fn take(&mut self, step: &Step, offsets: Range<u64>, now: u64) {
        match step {
            _ if *step == Step::CANCELLED => return self.share.cancelled.offsets.insert(offsets),
            Step::Kept(..) | Step::Leased(_) => {
                self.share.unseen.remove(offsets.clone());
                self.share.live.free.remove(offsets.clone());
                if *step == Step::PARKED {
                    for offset in offsets {
                        self.remove(offset);
                        self.share.parked.offsets.insert(offset);
                    }
                    return;
                }
                self.share.parked.remove(offsets.clone());
            }
            Step::Accepted => return self.accept(offsets),
            Step::Expired => return self.expire(offsets),
            _ => {}
        }
        for offset in offsets {
            match step {
                Step::Released | Step::Paused(..) if self.share.replaced.contains(&offset) => {
                    self.agenda.exits.replaced += 1;
                    self.end(offset, End::Dead);
                }
                Step::Kept(at, key) => {
                    if self.latest_per_key && *key != 0 {
                        self.replace(*key, offset);
                        if Some(*at) == REDRIVEN {
                            self.share.redriven.insert(offset);
                        }
                    }
                    let stage = Stage::Kept { at: *at };
                    self.put(offset, *key, |entry| entry.stage = stage);
                }
                Step::Leased(lock_ms) => self.put(offset, 0, |entry| {
                    entry.attempt += 1;
                    entry.stage = leased(*lock_ms, now, now);
                }),
                Step::Renewed(lock_ms) => {
                    self.change(offset, |entry| {
                        let since = entry.stage.leased_since().unwrap_or(now);
                        entry.stage = leased(*lock_ms, since, now);
                    });
                }
                Step::Held => {
                    self.change(offset, |entry| entry.stage = Stage::Held);
                }
                Step::Released => {
                    self.change(offset, |entry| entry.stage = Stage::Released { since: now });
                }
                Step::Paused(delay_ms, at) => {
                    let until = now.saturating_add(*delay_ms);
                    let (delay_ms, at) = (*delay_ms, *at);
                    let stage = Stage::Paused {
                        delay_ms,
                        at,
                        until,
                    };
                    self.change(offset, |entry| entry.stage = stage);
                }
                Step::Died(cause) => self.die(offset, cause),
                Step::Buried => {
                    if let Some(dying) = self.share.dying.remove(&offset) {
                        self.agenda.forget_one();
                        let reasons = &mut self.agenda.reasons;
                        *reasons = reasons.saturating_sub(dying.cause.len());
                        self.share.bury(offset, dying.attempt);
                    }
                }
                Step::Accepted | Step::Expired => {}
            }
        }
    }

    /// The offsets may be unseen, and many, if compaction has removed them.
    fn accept(&mut self, offsets: Range<u64>) {
        self.share.unseen.remove(offsets.clone());
        self.share.live.free.remove(offsets.clone());
        self.finish_parked(offsets.clone());
        while let Some((&offset, _)) = self.share.open.range(offsets.clone()).next() {
            self.end(offset, End::Accepted);
        }
    }

    fn expire(&mut self, offsets: Range<u64>) {
        self.share.expired += self.share.unseen.remove(offsets.clone());
        self.share.live.free.remove(offsets.clone());
        self.share.expired += self.finish_parked(offsets.clone());
        let open: Vec<u64> = self.share.open.range(offsets).map(|(at, _)| *at).collect();
        for offset in open {
            self.share.expired += 1;
            self.end(offset, |_| End::Expired);
        }
    }

    fn die(&mut self, offset: u64, cause: &Cause) {
        let Some(Entry { attempt, .. }) = self.remove(offset) else {
            return;
        };
        if self.settings.dead_letter.is_none() {
            self.agenda.exits.dropped += 1;
            return self.share.bury(offset, attempt);
        }
        let dying = Dying {
            attempt,
            cause: cause.clone(),
            generation: self.share.generation,
        };
        self.share.dying.insert(offset, dying);
        self.agenda.messages += 1;
        self.agenda.reasons += cause.len();
    }

    pub(super) fn end(&mut self, offset: u64, end: impl Fn(u32) -> End) {
        let entry = self.remove(offset);
        // Who never had it has nothing to ask.
        if let Some(entry) = entry.filter(|entry| 0 < entry.attempt) {
            self.share.remember(offset, end(entry.attempt));
        }
    }

    /// Changes a message that may be new to the queue.
    fn put(&mut self, offset: u64, key: u64, change: impl Fn(&mut Entry)) {
        if self.change(offset, &change) {
            return;
        }
        let stage = Stage::Released { since: 0 };
        let mut entry = Entry {
            attempt: 0,
            key,
            stage,
        };
        change(&mut entry);
        self.share.open.insert(offset, entry);
        self.agenda.messages += 1;
        if key != 0 && self.settings.key_ordered {
            self.share.live.keys.insert((key, offset));
        }
        self.attach(offset, &entry);
    }

    /// Changes a message, unless there is none.
    pub(super) fn change(&mut self, offset: u64, change: impl Fn(&mut Entry)) -> bool {
        let Some(mut entry) = self.share.open.get(&offset).copied() else {
            return false;
        };
        self.detach(offset, &entry);
        change(&mut entry);
        self.share.open.insert(offset, entry);
        self.attach(offset, &entry);
        true
    }

    fn remove(&mut self, offset: u64) -> Option<Entry> {
        let entry = self.share.open.remove(&offset)?;
        self.detach(offset, &entry);
        self.agenda.forget_one();
        self.share.replaced.remove(&offset);
        self.share.redriven.remove(&offset);
        self.share.live.replaced_ahead.remove(&offset);
        if let Some(latest) = &mut self.share.live.latest
            && latest.get(&entry.key) == Some(&offset)
        {
            latest.remove(&entry.key);
        }
        if entry.key != 0 {
            if self.share.is_first_of_key(offset, entry.key) {
                self.agenda.pass_key_on(entry.key, self.slot);
            }
            let keys = &mut self.share.live.keys;
            keys.remove(&(entry.key, offset));
            let next = keys.range((entry.key, 0)..).next().copied();
            if let Some((_, next)) = next.filter(|(key, _)| *key == entry.key)
                && let Some(waiting) = self.share.open.get(&next).copied()
            {
                self.attach(next, &waiting);
            }
            self.unblock_parked(entry.key);
        }
        Some(entry)
    }

    /// Notes when the message is due. Does nothing if that is known.
    pub(super) fn attach(&mut self, offset: u64, entry: &Entry) {
        let was_leased = !matches!(entry.stage, Stage::Kept { .. });
        if entry.key != 0 && was_leased && self.settings.key_ordered {
            self.agenda.begun.insert((entry.key, self.slot));
        }
        let place = (self.due(entry), self.slot, offset);
        match entry.stage {
            Stage::Leased { .. } | Stage::Held => {
                self.agenda.timers.insert(place);
                let until = lease_end(entry);
                let lease = (until, self.slot, offset);
                if self.agenda.now < until && self.agenda.leases.insert(lease) {
                    self.share.live.leased += 1;
                }
            }
            Stage::Released { .. } | Stage::Paused { .. } => {
                self.agenda.timers.insert(place);
            }
            Stage::Kept { at } => {
                if self.share.is_first_of_key(offset, entry.key) {
                    self.agenda.scheduled.insert((at, self.slot, offset));
                }
            }
        }
    }

    fn detach(&mut self, offset: u64, entry: &Entry) {
        let place = (self.due(entry), self.slot, offset);
        match entry.stage {
            Stage::Leased { .. } | Stage::Held => {
                self.agenda.timers.remove(&place);
                let lease = (lease_end(entry), self.slot, offset);
                if self.agenda.leases.remove(&lease) {
                    self.share.live.leased -= 1;
                }
            }
            Stage::Released { .. } | Stage::Paused { .. } => {
                self.agenda.timers.remove(&place);
            }
            Stage::Kept { at } => {
                self.agenda.scheduled.remove(&(at, self.slot, offset));
                if self.share.is_first_of_key(offset, entry.key) {
                    self.agenda.behind.remove(&(entry.key, self.slot));
                }
            }
        }
        self.share.live.ready.remove(&offset);
        self.share.live.undelayed.remove(&offset);
        self.share.live.in_doubt.remove(&offset);
        self.agenda.exhausted.remove(&(self.slot, offset));
    }

    /// When the message may be delivered again, or is dead, by the monotonic clock.
    pub(super) fn due(&self, entry: &Entry) -> u64 {
        let from = match entry.stage {
            Stage::Leased { until, .. } => until,
            Stage::Held => u64::MAX,
            Stage::Released { since } => since,
            Stage::Paused { until, .. } => return until,
            Stage::Kept { .. } => 0,
        };
        if entry.attempt == 0 || self.settings.max_deliveries <= entry.attempt {
            return from;
        }
        from.saturating_add(self.settings.backoff(entry.attempt))
    }

    /// The message's time has come.
    pub(super) fn wake(&mut self, offset: u64) {
        let Some(entry) = self.share.open.get(&offset) else {
            return;
        };
        // Dead letters keep the order of their key.
        let is_exhausted = self.settings.max_deliveries <= entry.attempt
            && self.share.is_first_of_key(offset, entry.key);
        if is_exhausted || self.share.replaced.contains(&offset) {
            self.agenda.exhausted.insert((self.slot, offset));
        } else if let Stage::Kept { at } = entry.stage
            && self.agenda.holds_back(self.slot, entry)
        {
            let place = (entry.key, self.slot);
            self.agenda.behind.insert(place, (at, offset));
        } else if self.share.is_first_of_key(offset, entry.key) {
            self.share.live.ready.insert(offset);
            if matches!(entry.stage, Stage::Kept { at } if at.0 <= 0) {
                self.share.live.undelayed.insert(offset);
            }
        }
    }

    /// Nobody is sent to the partition before that time.
    pub(super) fn leave_alone(&mut self, until: u64) {
        self.share.live.alone_until = until;
        self.share.live.is_scanning = false;
        // No message has this offset: the timer does nothing but settle the partition.
        self.agenda.timers.insert((until, self.slot, u64::MAX));
    }

    /// Notes whether the partition has something to hand out.
    pub(super) fn settle(&mut self) {
        let live = &self.share.live;
        let room = live.leased < self.settings.max_in_flight as usize
            && live.alone_until <= self.agenda.now;
        // Of two looks the later one may be answered first.
        let in_order = !(self.settings.key_ordered || self.latest_per_key) || live.looking == 0;
        // One consumer at a time scans a backlog.
        let is_scanned = live.is_scanning && 0 < live.looking;
        let cannot_scan =
            self.latest_per_key && (self.awaits_index() || self.share.awaits_comparison());
        let ready = room && !is_scanned && !cannot_scan && !live.ready.is_empty();
        let is_stopped = self.awaits_index() || self.agenda.stalled.contains(&self.slot);
        let fresh = room && in_order && !is_stopped && self.share.has_new();
        let dying = !self.share.dying.is_empty();
        for (set, belongs) in [
            (&mut self.agenda.ready, ready),
            (&mut self.agenda.fresh, fresh),
            (&mut self.agenda.dying, dying),
            (&mut self.agenda.parked, !self.share.parked.is_empty()),
        ] {
            if belongs {
                set.insert(self.slot);
            } else {
                set.remove(&self.slot);
            }
        }
    }

    /// Makes the volatile part anew; `end` stays.
    pub(super) fn arrange(&mut self) {
        self.share.live = Live {
            free: self.share.unseen.clone(),
            end: self.share.live.end,
            ..Live::default()
        };
        let open = self.share.open.iter();
        let open: Vec<(u64, Entry)> = open.map(|(at, entry)| (*at, *entry)).collect();
        let keyed = open
            .iter()
            .filter(|(_, entry)| entry.key != 0 && self.settings.key_ordered);
        self.share.live.keys = keyed.map(|(at, entry)| (entry.key, *at)).collect();
        self.agenda.messages += open.len() + self.share.dying.len();
        let dying = self.share.dying.values();
        self.agenda.reasons += dying.map(|dying| dying.cause.len()).sum::<usize>();
        for (offset, entry) in &open {
            self.attach(*offset, entry);
        }
        self.settle();
    }

    /// Gives back what was reserved and not handed out.
    pub(super) fn give_back(&mut self, look: &Look) {
        if look.known {
            let open = self.share.open.range(look.offsets.clone());
            let open: Vec<(u64, Entry)> = open.map(|(at, entry)| (*at, *entry)).collect();
            for (offset, entry) in open {
                if !self.share.live.in_doubt.contains(&offset) {
                    self.attach(offset, &entry);
                }
            }
        } else if look.is_for_index() {
            self.share.live.indexing -= 1;
        } else {
            self.share.live.looking -= 1;
            self.share.free_unseen(look.offsets.clone());
        }
        self.settle();
    }
}

/// When the message's consumer no longer has it.
fn lease_end(entry: &Entry) -> u64 {
    match entry.stage {
        Stage::Leased { until, .. } => until,
        _ => u64::MAX,
    }
}

fn leased(lock_ms: u32, since: u64, now: u64) -> Stage {
    let until = now.saturating_add(lock_ms.into());
    Stage::Leased {
        lock_ms,
        until,
        since,
    }
}
