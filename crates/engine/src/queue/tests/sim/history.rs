//! What really became of each message, told by what was committed, and whether it may be so.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// Where a message is.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Truth {
    /// Nobody has it; from that time of the wall clock on somebody may.
    Free(Timestamp),
    /// A consumer gave it back for a while.
    Paused(Pause),
    /// A consumer was promised it until then.
    Promised(u64),
    /// A transaction decides.
    Held,
    Accepted(Token),
    Dead(Token),
    /// The log lost it, a reset has left it behind, or it was cancelled, replaced or excluded.
    Gone,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Pause {
    delay_ms: u64,
    /// When it is over, by the time that is everybody's, and by the clock of who heard of it.
    until: u64,
    over: Timestamp,
}

impl Pause {
    fn new(delay_ms: u64, at: u64, wall: Timestamp) -> Self {
        Self {
            delay_ms,
            until: at + delay_ms,
            over: Timestamp(wall.0 + delay_ms as i64),
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Message {
    /// None in a queue that uses no keys.
    key: Option<u64>,
    truth: Truth,
    /// Its deliveries since the last reset.
    attempt: u32,
    /// Those of them that do not count.
    snoozes: u32,
    latest: Option<Token>,
    /// Until when its last lock was promised.
    locked_until: u64,
    due: Timestamp,
    kind: CandidateKind,
    is_cancelled: bool,
    is_excluded: bool,
    is_trimmed: bool,
    /// Whether it was accepted before a reset left it behind.
    was_accepted: bool,
    /// With `latest_per_key`, the next record of its key.
    replaced_by: Option<u64>,
    /// Whether the queue may finish it in favour of another record of its key, one of the two being a redriven copy.
    /// That depends on what is unfinished when it scans them.
    may_yield: bool,
}

impl Message {
    fn is_open(&self) -> bool {
        !matches!(
            self.truth,
            Truth::Accepted(_) | Truth::Dead(_) | Truth::Gone
        )
    }

    /// Whether the queue may finish it without being asked.
    fn may_vanish(&self) -> bool {
        self.kind == CandidateKind::Tombstone
            || self.is_cancelled
            || self.is_excluded
            || self.is_trimmed
            || self.may_be_replaced()
    }

    fn may_be_replaced(&self) -> bool {
        self.replaced_by.is_some() || self.may_yield
    }
}

/// What happened, in the order of the log.
#[derive(Debug, Clone)]
pub(super) enum Event {
    Leased {
        leases: Vec<Lease>,
        /// Where the logs ended when they were read.
        ends: Vec<u64>,
        /// When, by the time that is everybody's, and by the wall clock.
        at: u64,
        wall: Timestamp,
        lock_ms: u64,
    },
    Said {
        token: Token,
        action: Action,
        /// Whether the release is a snooze.
        is_snooze: bool,
        answer: Result<(), LockLost>,
        at: u64,
        wall: Timestamp,
    },
    Prepared {
        id: u128,
        requests: Vec<(Token, Action)>,
        wall: Timestamp,
    },
    Settled {
        id: u128,
        happened: bool,
        at: u64,
    },
    Letters(Vec<DeadLetter>),
    Reset(Position),
    Cancelled(Position, Cancellation, u64),
    /// The same for a request that also cancels a running message.
    JobCancelled(Position, Cancellation, u64),
    /// A consumer has got all that it can of these partitions, which had these ends.
    CaughtUp {
        ends: BTreeMap<u32, u64>,
        /// The messages whose keys have reached a limit.
        limited: BTreeSet<(u32, u64)>,
        wall: Timestamp,
    },
    Ticked,
    /// No consumer hears of it.
    Nothing,
}

#[derive(Debug)]
pub(super) struct History {
    settings: Settings,
    latest_per_key: bool,
    has_runs: bool,
    messages: BTreeMap<(u32, u64), Message>,
    tokens: BTreeSet<Token>,
    /// What becomes of held messages if their transaction happens.
    held: BTreeMap<(u32, u64), (u128, Truth)>,
    /// The dead-letter topic: what was copied, by which delivery.
    copies: BTreeMap<(u32, u64), Token>,
    pub(super) seen: BTreeMap<&'static str, u64>,
}

type Checked = Result<(), String>;

impl History {
    pub(super) fn new(settings: Settings, latest_per_key: bool, has_runs: bool) -> Self {
        Self {
            settings,
            latest_per_key,
            has_runs,
            messages: BTreeMap::new(),
            tokens: BTreeSet::new(),
            held: BTreeMap::new(),
            copies: BTreeMap::new(),
            seen: BTreeMap::new(),
        }
    }

    pub(super) fn saw(&mut self, what: &'static str) {
        *self.seen.entry(what).or_default() += 1;
    }

    pub(super) fn appended(&mut self, partition: u32, message: &Candidate) {
        let uses_keys = self.settings.key_ordered || self.latest_per_key;
        let (key, offset) = (message.key.filter(|_| uses_keys), message.offset.0);
        let mut may_yield = false;
        let earlier = self.messages.range_mut((partition, 0)..(partition, offset));
        for (_, older) in
            earlier.filter(|(_, it)| self.latest_per_key && key.is_some() && it.key == key)
        {
            match (message.kind, older.kind) {
                (CandidateKind::Redriven, CandidateKind::Tombstone) => {}
                (CandidateKind::Redriven, CandidateKind::Redriven)
                | (CandidateKind::Replacing, _) => {
                    older.may_yield = true;
                }
                (CandidateKind::Redriven, _) => may_yield = true,
                _ => _ = older.replaced_by.get_or_insert(offset),
            }
        }
        let known = Message {
            key,
            truth: Truth::Free(message.due()),
            attempt: 0,
            snoozes: 0,
            latest: None,
            locked_until: 0,
            due: message.due(),
            kind: message.kind,
            is_cancelled: false,
            is_excluded: false,
            is_trimmed: false,
            was_accepted: false,
            replaced_by: None,
            may_yield,
        };
        self.messages.insert((partition, offset), known);
    }

    pub(super) fn excluded(&mut self, partition: u32, offset: u64) {
        self.messages
            .get_mut(&(partition, offset))
            .unwrap()
            .is_excluded = true;
    }

    pub(super) fn trimmed(&mut self, partition: u32, start: u64) {
        let trimmed = self.messages.range_mut((partition, 0)..(partition, start));
        trimmed.for_each(|(_, message)| message.is_trimmed = true);
    }

    /// Takes in what is committed.
    pub(super) fn committed(&mut self, changes: &[Change], event: &Event) -> Checked {
        // Before its steps, which it justifies.
        match event {
            Event::Cancelled(position, outcome, at) => {
                self.cancelled(position, *outcome, *at, false)?
            }
            Event::JobCancelled(position, outcome, at) => {
                self.cancelled(position, *outcome, *at, true)?
            }
            Event::Said {
                token,
                is_snooze: true,
                answer: Ok(()),
                ..
            } => self.snoozed(*token),
            _ => {}
        }
        for change in changes {
            match change {
                Change::Parking(_, Parking::WithState(_)) => self.saw("parked with its state"),
                Change::Parking(_, Parking::Earliest(_)) => self.saw("noted a due time"),
                Change::Parking(_, Parking::Keys(..)) => self.saw("learnt a key"),
                Change::Parking(_, Parking::Newer(_)) => self.saw("noted a newer record"),
                _ => {}
            }
            if let Change::Moved(moves) = change {
                for (slot, steps) in moves {
                    for (step, offsets) in steps {
                        let offsets = offsets.iter().flat_map(Clone::clone);
                        self.step(slot.1, step, offsets, event)?;
                    }
                }
            }
        }
        match event {
            Event::Leased {
                leases,
                ends,
                at,
                wall,
                lock_ms,
            } => {
                for (index, lease) in leases.iter().enumerate() {
                    let end = ends[lease.partition.0 as usize];
                    self.check_key(lease, &leases[..index], end, *at)?;
                    self.leased(lease, *at, *wall, *lock_ms)?;
                }
                Ok(())
            }
            Event::Said {
                token,
                action,
                answer,
                at,
                wall,
                ..
            } => self.said(*token, action, *answer, *at, *wall),
            Event::Prepared { id, requests, wall } => self.prepared(*id, requests, *wall),
            Event::CaughtUp {
                ends,
                limited,
                wall,
            } => self.caught_up(ends, limited, *wall),
            Event::Settled { id, happened, at } => {
                self.settled(*id, *happened, *at);
                Ok(())
            }
            Event::Letters(_)
            | Event::Cancelled(..)
            | Event::JobCancelled(..)
            | Event::Ticked
            | Event::Nothing => Ok(()),
            Event::Reset(position) => {
                let partition = position.partition.0;
                let from = position.offset.0;
                self.copies.retain(|at, _| at.0 != partition || at.1 < from);
                self.held.retain(|at, _| at.0 != partition);
                let messages = self.messages.range_mut((partition, 0)..(partition + 1, 0));
                for (at, message) in messages {
                    (message.attempt, message.snoozes) = (0, 0);
                    message.latest = None;
                    message.was_accepted |= matches!(message.truth, Truth::Accepted(_));
                    message.was_accepted &= at.1 < from;
                    message.truth = match message.truth {
                        _ if from <= at.1 && !message.is_cancelled => Truth::Free(message.due),
                        _ if from <= at.1 => Truth::Gone,
                        // The letter is still written, or was.
                        Truth::Dead(by) => Truth::Dead(by),
                        _ => Truth::Gone,
                    };
                }
                self.saw("reset");
                Ok(())
            }
        }
    }

    /// What consumers do not ask for: deaths by time, and messages that the log has lost.
    fn step(
        &mut self,
        partition: u32,
        step: &Step,
        offsets: impl Iterator<Item = u64>,
        event: &Event,
    ) -> Checked {
        for offset in offsets.take_while(|offset| *offset < 1_000_000) {
            let Some(message) = self.messages.get_mut(&(partition, offset)) else {
                continue;
            };
            match (step, message.latest) {
                (Step::Died(cause), Some(latest)) => {
                    let last = message.attempt - message.snoozes == self.settings.max_deliveries;
                    if *cause == Cause::MaxDeliveries && !last {
                        let attempt = message.attempt;
                        return Err(format!("{offset} died after {attempt} deliveries"));
                    }
                    message.truth = Truth::Dead(latest);
                    self.saw(if last {
                        "died after the last delivery"
                    } else {
                        "rejected"
                    });
                }
                (Step::Accepted | Step::Ended(_), _) if !matches!(event, Event::Said { .. }) => {
                    if !message.may_vanish() {
                        return Err(format!("{offset} was finished unasked: {message:?}"));
                    }
                    message.truth = Truth::Gone;
                    self.saw("finished unasked");
                }
                (Step::Accepted, _) if message.is_cancelled => {
                    return Err(format!("{offset} was accepted after it was cancelled"));
                }
                (Step::Parked, _) => self.saw("parked"),
                (Step::Renewed(_), _) if matches!(event, Event::Ticked) => {
                    self.saw("stored a lock")
                }
                (Step::Expired, _) => {
                    if !message.is_trimmed {
                        return Err(format!("{offset} expired, though the log has it"));
                    }
                    message.truth = Truth::Gone;
                    self.saw("expired");
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn leased(&mut self, lease: &Lease, at: u64, wall: Timestamp, lock_ms: u64) -> Checked {
        let place = (lease.partition.0, lease.offset.0);
        if !self.tokens.insert(lease.token) {
            return Err(format!("{lease:?} has the token of another"));
        }
        let message = self.messages.get(&place).copied();
        let message = message.ok_or_else(|| format!("{lease:?} of no message"))?;
        match message.truth {
            Truth::Free(due) if due <= wall => {}
            Truth::Paused(pause) if pause.until <= at => {}
            Truth::Promised(until) if until <= at => {}
            truth => return Err(format!("{lease:?} at {at}, though it is {truth:?}")),
        }
        if lease.attempt != message.attempt + 1
            || self.settings.max_deliveries < lease.attempt - message.snoozes
        {
            return Err(format!("{lease:?} after {} deliveries", message.attempt));
        }
        let known = self.messages.entry(place);
        known.and_modify(|message| {
            message.truth = Truth::Promised(at + lock_ms);
            message.attempt = lease.attempt;
            message.latest = Some(lease.token);
            message.locked_until = at + lock_ms;
        });
        if matches!(
            message.kind,
            CandidateKind::Redriven | CandidateKind::Replacing
        ) {
            self.saw("delivered a copy");
        }
        self.saw(if lease.attempt == 1 {
            "delivered"
        } else {
            "delivered again"
        });
        Ok(())
    }

    /// Checks a lease against the other messages of its key. Its consumer gets it after those `before`, and its log
    /// ended at `end` when it was read.
    fn check_key(&mut self, lease: &Lease, before: &[Lease], end: u64, at: u64) -> Checked {
        let place = (lease.partition.0, lease.offset.0);
        let Some(message) = self.messages.get(&place).filter(|it| it.key.is_some()) else {
            return Ok(());
        };
        if message.kind == CandidateKind::Tombstone
            || message.replaced_by.is_some_and(|by| by < end)
        {
            return Err(format!("{lease:?} of {message:?}"));
        }
        let is_before =
            |of: &(u32, u64)| before.iter().any(|it| (it.partition.0, it.offset.0) == *of);
        let (mut is_in_run, mut overtaken) = (false, Vec::new());
        for (of, other) in &self.messages {
            if *of == place || other.key != message.key || !other.is_open() {
                continue;
            }
            let (is_here, is_earlier) = (of.0 == place.0, of.0 == place.0 && of.1 < place.1);
            let is_blocker = if !self.settings.key_ordered {
                false
            } else if is_earlier && other.is_trimmed && other.attempt == 0 && !is_before(of) {
                // The log has lost it, so it holds nothing up. It must then never be delivered.
                overtaken.push(*of);
                false
            } else if other.may_be_replaced() {
                // Nothing tells when a replaced message is finished, but not while it is locked.
                other.truth == Truth::Held
                    || matches!(other.truth, Truth::Promised(until) if at < until)
            } else if self.has_runs && is_here {
                is_in_run |= is_earlier;
                is_earlier && !is_before(of)
            } else {
                0 < other.attempt || is_earlier
            };
            // A letter is older than any other message of its key.
            let outdates =
                message.kind == CandidateKind::Redriven && is_earlier && !other.may_vanish();
            if is_blocker || outdates {
                return Err(format!("{lease:?} beside {of:?}: {other:?}"));
            }
        }
        for of in overtaken {
            self.messages
                .entry(of)
                .and_modify(|it| it.truth = Truth::Gone);
        }
        if is_in_run {
            self.saw("delivered a run");
        }
        Ok(())
    }

    /// No message may be left that is new, due, and the only unfinished one of its key.
    fn caught_up(
        &self,
        ends: &BTreeMap<u32, u64>,
        limited: &BTreeSet<(u32, u64)>,
        wall: Timestamp,
    ) -> Checked {
        let open = Vec::from_iter(self.messages.iter().filter(|(_, it)| it.is_open()));
        for (place, message) in &open {
            let shares_key = |(of, other): &(&(u32, u64), &Message)| {
                of != place && other.key.is_some() && other.key == message.key
            };
            if ends.get(&place.0).is_some_and(|end| place.1 < *end) && !limited.contains(place)
                && (message.attempt == 0 && message.due <= wall && !message.may_vanish())
                // It may have the due time of its original.
                && message.kind != CandidateKind::Replacing
                && !(self.settings.key_ordered && open.iter().any(shares_key))
            {
                return Err(format!("{place:?} is withheld: {message:?}"));
            }
        }
        Ok(())
    }

    fn snoozed(&mut self, token: Token) {
        let message = self
            .messages
            .get_mut(&(token.slot.1, token.offset))
            .unwrap();
        if matches!(message.truth, Truth::Promised(_)) && message.latest == Some(token) {
            let is_free = message.snoozes < threshold("snoozes", 1, 1_000);
            message.snoozes += u32::from(is_free);
            self.saw(if is_free {
                "snoozed"
            } else {
                "snoozed too often"
            });
        }
    }

    fn cancelled(
        &mut self,
        position: &Position,
        outcome: Cancellation,
        at: u64,
        interrupts: bool,
    ) -> Checked {
        let place = (position.partition.0, position.offset.0);
        let message = self.messages.get_mut(&place).unwrap();
        let is_locked = message.truth == Truth::Held
            || matches!(message.truth, Truth::Promised(until) if at < until);
        let is_right = match outcome {
            Cancellation::Cancelled if interrupts && is_locked => message.truth != Truth::Held,
            Cancellation::InFlight if interrupts => message.truth == Truth::Held,
            Cancellation::Cancelled => !is_locked && (message.is_open() || message.may_vanish()),
            Cancellation::InFlight => matches!(message.truth, Truth::Held | Truth::Promised(_)),
            Cancellation::Finished => !message.is_open() || message.may_vanish(),
            Cancellation::TooScattered => false,
        };
        if !is_right {
            return Err(format!(
                "{place:?} is {outcome:?}, though it is {message:?}"
            ));
        }
        if outcome == Cancellation::Cancelled {
            (message.is_cancelled, message.truth) = (true, Truth::Gone);
            self.saw(if is_locked {
                "cancelled while it ran"
            } else {
                "cancelled"
            });
        }
        Ok(())
    }

    fn prepared(&mut self, id: u128, requests: &[(Token, Action)], wall: Timestamp) -> Checked {
        let most = self.settings.max_deliveries;
        for (token, action) in requests {
            let place = (token.slot.1, token.offset);
            let message = self.messages.get_mut(&place);
            let message = message.ok_or_else(|| format!("{token:?} was never given out"))?;
            let is_held = self.held.get(&place).is_some_and(|(by, _)| *by == id);
            if !matches!(message.truth, Truth::Promised(_)) && !is_held
                || message.latest != Some(*token)
            {
                return Err(format!("{token:?} is held though it is {message:?}"));
            }
            let then = match action {
                Action::Accept => Truth::Accepted(*token),
                Action::Release { delay_ms } if message.attempt - message.snoozes < most => {
                    match delay_ms {
                        Some(ms) => Truth::Paused(Pause::new(*ms, 0, wall)),
                        None => Truth::Free(Timestamp(0)),
                    }
                }
                _ => Truth::Dead(*token),
            };
            message.truth = Truth::Held;
            self.held.insert(place, (id, then));
        }
        self.saw("held for a transaction");
        Ok(())
    }

    fn settled(&mut self, id: u128, happened: bool, at: u64) {
        let ends = self.held.extract_if(.., |_, (by, _)| *by == id);
        for (place, (_, then)) in ends {
            if let Some(message) = self.messages.get_mut(&place) {
                message.truth = match happened {
                    true => match then {
                        Truth::Paused(pause) => Truth::Paused(Pause {
                            until: at + pause.delay_ms,
                            ..pause
                        }),
                        then => then,
                    },
                    false => Truth::Promised(message.locked_until),
                };
            }
        }
        self.saw(match happened {
            true => "the transaction happened",
            false => "the transaction did not happen",
        });
    }

    fn said(
        &mut self,
        token: Token,
        action: &Action,
        answer: Result<(), LockLost>,
        at: u64,
        wall: Timestamp,
    ) -> Checked {
        let Some(message) = self.messages.get_mut(&(token.slot.1, token.offset)) else {
            return Err(format!("{token:?} was never given out"));
        };
        let latest = message.latest == Some(token);
        let valid = match (message.truth, action) {
            (Truth::Promised(_), _) => latest,
            // The same again; or the step that was just taken.
            (Truth::Free(_) | Truth::Paused(_), Action::Release { .. }) => latest,
            (Truth::Accepted(by), Action::Accept) => by == token,
            (Truth::Dead(_), Action::Reject { .. } | Action::Release { .. }) => latest,
            _ => false,
        };
        // The queue may have finished it meanwhile, and need not remember how.
        let is_unknown = message.may_be_replaced() || message.is_cancelled;
        let valid = valid && (answer.is_ok() || !is_unknown);
        if valid != answer.is_ok() && !is_unknown {
            let now = (message.truth, message.latest);
            return Err(format!(
                "{action:?} by {token:?} got {answer:?}, though it is {now:?}"
            ));
        }
        let what = match (message.truth, action) {
            _ if !valid => "lock lost",
            (Truth::Promised(_), Action::Accept) => {
                message.truth = Truth::Accepted(token);
                "accepted"
            }
            (Truth::Promised(_), Action::Release { delay_ms }) => {
                message.truth = match delay_ms {
                    Some(ms) => Truth::Paused(Pause::new(*ms, at, wall)),
                    None => Truth::Free(Timestamp(0)),
                };
                "released"
            }
            (Truth::Promised(_), Action::Renew { lock_ms }) => {
                message.locked_until = at + u64::from(*lock_ms);
                message.truth = Truth::Promised(message.locked_until);
                "renewed"
            }
            _ => "said again",
        };
        self.saw(what);
        Ok(())
    }

    /// Another coordinator has taken over. Of a pause it knows what its own clock tells, and how long it was.
    pub(super) fn replaced(&mut self, at: u64, wall: Timestamp) {
        for message in self.messages.values_mut() {
            if let Truth::Paused(pause) = &mut message.truth {
                let left = (pause.over.0 - wall.0).max(0) as u64;
                pause.until = at + left.min(pause.delay_ms);
            }
        }
    }

    /// The dead-letter topic takes a copy, once for each token.
    pub(super) fn copied(&mut self, letter: &DeadLetter) -> Checked {
        let place = (letter.partition.0, letter.offset.0);
        let truth = self.messages.get(&place).map(|message| message.truth);
        let before = self.copies.insert(place, letter.token);
        if truth != Some(Truth::Dead(letter.token)) || before.is_some_and(|by| by != letter.token) {
            return Err(format!(
                "{letter:?} was copied, though it is {truth:?}, {before:?}"
            ));
        }
        self.saw("copied");
        Ok(())
    }

    /// Each outcome that the queue reports must have happened.
    pub(super) fn check_outcomes(&self, queue: &Queue, now: u64, wall: Timestamp) -> Checked {
        for (place, message) in &self.messages {
            let position = (Partition(place.0), Offset(place.1));
            let Status::Ended(outcome) = queue.statuses(TOPIC, &[position], now, wall).unwrap()[0]
            else {
                continue;
            };
            let is_true = match outcome {
                Outcome::Accepted => {
                    message.was_accepted || matches!(message.truth, Truth::Accepted(_))
                }
                Outcome::Cancelled => message.is_cancelled,
                Outcome::Dead => matches!(message.truth, Truth::Dead(_)),
                // A filter also passes over what the log has lost.
                Outcome::Excluded => {
                    message.is_excluded
                        || message.is_trimmed
                        || message.kind == CandidateKind::Tombstone
                }
                Outcome::Expired => message.is_trimmed,
                Outcome::Replaced => message.may_be_replaced(),
                Outcome::Skipped => message.truth == Truth::Gone,
            };
            if !is_true {
                return Err(format!(
                    "{place:?} is {outcome:?}, though it is {message:?}"
                ));
            }
        }
        Ok(())
    }

    /// Once nobody wants anything any more, every message is accepted or dead, and the dead are
    /// copied.
    pub(super) fn ended(&self) -> Checked {
        for (place, message) in &self.messages {
            let ended = match message.truth {
                Truth::Free(_) | Truth::Paused(_) | Truth::Promised(_) => message.may_vanish(),
                Truth::Held => false,
                Truth::Accepted(_) => !self.copies.contains_key(place),
                Truth::Dead(_) => {
                    self.settings.dead_letter.is_none() || self.copies.contains_key(place)
                }
                Truth::Gone => true,
            };
            if !ended {
                return Err(format!("{place:?} ended as {message:?}"));
            }
        }
        Ok(())
    }
}
