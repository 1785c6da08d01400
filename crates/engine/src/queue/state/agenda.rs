//! What time brings about, and where there is something to hand out.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use pilgrimage_core::health::QueueTotals;
use pilgrimage_core::types::{NodeId, Offset, Timestamp};

use crate::queue::fair::{ReadAhead, Turns};
use crate::queue::jobs::LastErrors;
use crate::queue::parked::Claim;
use crate::queue::state::partition::Entry;
use crate::queue::state::takeover::Checkpoint;
use crate::queue::terms::{QueueTerms, Replacement, ScanTargets};
use crate::queue::{Exits, Key, MessageId, Moment, ReadKind, Reservation, Slot, bounds};

/// The volatile part of a queue that spans its partitions. Follows from the durable part, but for
/// the reservations.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Agenda {
    /// Messages that may be delivered again or die, by the monotonic clock.
    pub(crate) timers: BTreeSet<(Moment, MessageId)>,
    /// Leases that end, by the same clock: a pause may follow.
    pub(crate) leases: BTreeSet<(Moment, MessageId)>,
    /// In a fair queue, the snoozed messages whose keys rest, by the end of that rest.
    pub(crate) rests: BTreeMap<(Moment, MessageId), Key>,
    pub(crate) errors: LastErrors,
    pub(crate) terms: QueueTerms,
    pub(crate) replacements: Vec<Replacement>,
    /// Messages whose lock or backoff has ended, which the next tick stores.
    pub(crate) lapsed: BTreeSet<MessageId>,
    pub(crate) checkpoint: Checkpoint,
    /// When this coordinator took over.
    pub(crate) resumed_at: Option<Moment>,
    /// Partitions whose log could not be read, and when to try again.
    pub(crate) left_alone: BTreeSet<(Moment, Slot)>,
    /// Messages that are due later, by the wall clock.
    pub(crate) scheduled: BTreeSet<(Timestamp, MessageId)>,
    /// Stretches of unseen messages that were passed by, because none of them was due.
    pub(crate) passed: BTreeSet<Passed>,
    /// The keys of which a message was delivered and is not finished, or is to be next, and where. A key stands in
    /// several partitions when its topic has grown, or producers name them.
    pub(crate) begun: BTreeSet<(Key, Slot)>,
    /// Messages that are due, and wait for one of those in another partition.
    /// Invariant: their keys are begun.
    pub(crate) behind: BTreeMap<(Key, Slot), Behind>,
    /// Messages whose last delivery is over: the next tick ends them.
    pub(crate) exhausted: BTreeSet<MessageId>,
    /// Such messages that wait for an acquire instead, and until when. They may be finished or renewed by now.
    pub(crate) overdue: BTreeSet<(Moment, MessageId)>,
    /// Where messages may be delivered again.
    pub(crate) ready: BTreeSet<Slot>,
    /// Where there may be new messages.
    pub(crate) fresh: BTreeSet<Slot>,
    /// Where messages are dying.
    pub(crate) dying: BTreeSet<Slot>,
    /// Where messages are parked.
    pub(crate) parked: BTreeSet<Slot>,
    /// Where the next message must be parked behind others of this key, and there was no room.
    pub(crate) stalled: BTreeMap<Slot, Key>,
    /// In a fair queue, whose turn it is.
    pub(crate) turns: Option<Turns>,
    /// For how many keys the node's budget has room, and whether it has none for more spent rates.
    pub(crate) budgeted_keys: usize,
    pub(crate) has_too_many_rates: bool,
    /// Where it has to read a stretch again.
    pub(crate) rereads: BTreeSet<Slot>,
    pub(crate) read_ahead: ReadAhead,
    /// Where reading ahead has not caught up.
    pub(crate) backlogs: BTreeSet<Slot>,
    /// Where it has stopped at a message of this key, for lack of room.
    pub(crate) crowded: BTreeMap<Slot, Key>,
    /// Where it has stopped at a message that is not due, and that it could neither park nor track.
    pub(crate) awaiting_room: BTreeSet<Slot>,
    /// None until the queue may park messages.
    pub(crate) claim: Option<Claim>,
    /// When to search again for tracked messages that can be parked.
    pub(crate) parks_from: Moment,
    /// Where the next search for new messages begins.
    pub(crate) turn: Slot,
    /// The same for messages that are due again.
    pub(crate) turn_again: Slot,
    /// The same for parked messages.
    pub(crate) turn_parked: Slot,
    /// Reservations in a row for which there were enough due messages.
    pub(crate) due_streak: u64,
    /// The scans since the last delivery in which a record has inherited the turn of a reserved message.
    pub(crate) missed_turns: u8,
    /// What consumers are about to get.
    pub(crate) reservations: BTreeMap<u64, Reserved>,
    pub(crate) next_reservation: u64,
    /// Number of unfinished messages that were looked at.
    pub(crate) messages: usize,
    /// Bytes of the reasons for which messages are dying.
    pub(crate) reasons: usize,
    /// When to ask what became of the transactions that messages are held for.
    pub(crate) undecided: BTreeMap<u128, Moment>,
    /// When to look again at partitions that had come to their end.
    pub(crate) doubts_at: Option<Moment>,
    /// When somebody last wanted messages.
    pub(crate) wanted: Moment,
    /// For how many messages the acquires on each node were waiting, and when.
    pub(crate) idle_workers: Vec<(NodeId, usize, Moment)>,
    /// Until when it counts as having more workers than it can serve, although each of them is now and then between two acquires.
    pub(crate) spare_workers_until: Moment,
    /// Until when its workers count as refused.
    pub(crate) refused_workers_until: Moment,
    /// What has happened under this coordinator.
    pub(crate) totals: QueueTotals,
    /// The exits that are not stored yet. A replay cannot tell them from acceptances.
    pub(crate) exits: Exits,
    /// Until when messages do not die of an expired lock.
    pub(crate) defers_until: Moment,
    /// Why dead letters could not be copied.
    pub(crate) copy_error: Option<String>,
    /// The clocks when they were last read.
    pub(crate) now: Moment,
    pub(crate) wall: Timestamp,
    /// What the wall clock showed at the start of the monotonic one.
    pub(crate) wall_at_zero: Timestamp,
}

/// A stretch of unseen messages of which none is due before `due`. Stretches sort by that time first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Passed {
    pub(crate) due: Timestamp,
    pub(crate) slot: Slot,
    pub(crate) start: Offset,
    pub(crate) end: Offset,
}

impl Passed {
    pub(crate) fn offsets(&self) -> Range<u64> {
        self.start.0..self.end.0
    }
}

/// A due message that waits for its partition's turn with its key.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Behind {
    pub(crate) due: Timestamp,
    pub(crate) offset: Offset,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Reserved {
    pub(crate) reservation: Reservation,
    /// Most messages that are wanted.
    pub(crate) max: usize,
    pub(crate) until: Moment,
    /// For each read of the reservation.
    pub(crate) looks: Vec<Look>,
    /// Whether the consumer takes several messages of one key.
    pub(crate) has_runs: bool,
    /// Whether its leases count as deliveries.
    pub(crate) is_counted: bool,
    /// The indexes of the reads that the consumer has not tried.
    pub(crate) unread: BTreeSet<usize>,
    /// For the keys whose histories it has looked up, whether one of their messages may be parked.
    pub(crate) may_be_parked: BTreeMap<(Slot, u64), bool>,
    /// Those that its scans for terms have yet to reach. None if it can lease no unique job.
    pub(crate) scan_targets: Option<ScanTargets>,
}

/// A stretch of a partition that a consumer is about to get.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Look {
    pub(crate) slot: Slot,
    pub(crate) offsets: Range<u64>,
    pub(crate) kind: LookKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LookKind {
    /// At tracked messages that are due.
    Tracked,
    /// At unseen messages.
    New,
    /// As the kinds of [`ReadKind`]. The offsets of `Scan`, `Index` and `Terms` have no end.
    Scan,
    ShortScan,
    Index,
    Terms,
}

impl Look {
    pub(crate) fn is_tracked(&self) -> bool {
        self.kind == LookKind::Tracked
    }

    pub(crate) fn read_kind(&self) -> ReadKind {
        let count = (self.offsets.end - self.offsets.start) as u32;
        match self.kind {
            LookKind::Tracked | LookKind::New => ReadKind::Messages(count),
            LookKind::Scan => ReadKind::Scan,
            LookKind::ShortScan => ReadKind::ShortScan(count),
            LookKind::Index => ReadKind::Index,
            LookKind::Terms => ReadKind::Terms,
        }
    }
}

impl Agenda {
    /// Whether the queue may store a [`Parking`](crate::queue::Parking) or a spent rate, which need the node's budget.
    pub(crate) fn stores_parking(&self) -> bool {
        self.claim.is_some()
    }

    /// The most messages that the node's budget lets the queue track. None if they are not charged.
    pub(crate) fn budgeted(&self) -> Option<usize> {
        self.claim.as_ref()?.limit()
    }

    /// The most messages that the queue tracks.
    pub(crate) fn limit(&self) -> usize {
        bounds::messages().min(self.budgeted().unwrap_or(usize::MAX))
    }

    /// Up to how many it tracks messages that it could park: well below the number from which it makes room.
    pub(crate) fn easy_limit(&self) -> usize {
        let share = self.claim.as_ref().and_then(Claim::share);
        bounds::messages().min(share.unwrap_or(usize::MAX)) * 2 / 3
    }

    /// How many messages it tracks before it parks any.
    pub(crate) fn parking_threshold(&self) -> usize {
        self.claim
            .as_ref()
            .map_or(self.limit(), |it| it.budget.threshold)
    }

    /// Counts the time of a delivery that its worker ends now. That of one from before a failover is unknown.
    pub(crate) fn count_run(&mut self, entry: &Entry) {
        if let Some(since) = entry
            .stage
            .leased_since()
            .filter(|it| Some(*it) != self.resumed_at)
        {
            self.totals.running.observe(self.now.since(since));
        }
    }

    /// Between a snapshot and the end of the fold nobody counts.
    pub(crate) fn forget_one(&mut self) {
        self.messages = self.messages.saturating_sub(1);
    }

    /// Whether it is some partition's turn with that key.
    pub(crate) fn is_begun(&self, key: Key) -> bool {
        let first = self.begun.range((key, Slot::default())..).next();
        first.is_some_and(|(begun, _)| *begun == key)
    }

    /// Whether a message of another partition has to be finished before this one is delivered.
    pub(crate) fn holds_back(&self, slot: Slot, entry: &Entry) -> bool {
        entry.attempt == 0 && self.is_begun(entry.key) && !self.begun.contains(&(entry.key, slot))
    }

    /// Ends the turns of other partitions with that key. They must not have delivered a message in them.
    pub(crate) fn take_key_back(&mut self, key: Key, slot: Slot) {
        let turns = self.begun.range((key, Slot::default())..);
        for turn in Vec::from_iter(turns.take_while(|it| it.0 == key).copied()) {
            if turn.1 != slot {
                self.begun.remove(&turn);
            }
        }
    }

    /// The partition's turn with that key is over. The next one that waits has it: one that is never empty must
    /// not keep it.
    pub(crate) fn pass_key_on(&mut self, key: Key, slot: Slot) {
        if !self.begun.remove(&(key, slot)) || self.is_begun(key) {
            return;
        }
        let later = self.behind.range((key, slot)..);
        let earlier = self.behind.range((key, Slot::default())..(key, slot));
        let mut waiting = later.take_while(|(of, _)| of.0 == key).chain(earlier);
        if let Some((&(_, next), &Behind { due, offset })) = waiting.next() {
            self.behind.remove(&(key, next));
            self.begun.insert((key, next));
            self.scheduled
                .insert((due, MessageId { slot: next, offset }));
        }
    }
}
