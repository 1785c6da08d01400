//! What really became of each message, told by what was committed, and whether it may be so.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// Where a message is.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Fate {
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
    /// The log lost it, or a reset has left it behind.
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
    key: Option<u64>,
    fate: Fate,
    /// Its deliveries since the last reset.
    attempt: u32,
    latest: Option<Token>,
    /// How long the consumer that has it has asked for.
    lock_ms: u64,
}

/// What happened, in the order of the log.
#[derive(Debug, Clone)]
pub(super) enum Event {
    Leased {
        leases: Vec<Lease>,
        /// When, by the time that is everybody's, and by the wall clock.
        at: u64,
        wall: Timestamp,
        lock_ms: u64,
    },
    Said {
        token: Token,
        action: Action,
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
    /// Time has passed, or a copy was buried.
    Nothing,
}

#[derive(Debug)]
pub(super) struct History {
    settings: Settings,
    messages: BTreeMap<(u32, u64), Message>,
    tokens: BTreeSet<Token>,
    /// What becomes of held messages if their transaction happens.
    held: BTreeMap<(u32, u64), (u128, Fate)>,
    /// The dead-letter topic: what was copied, by which delivery.
    copies: BTreeMap<(u32, u64), Token>,
    pub(super) seen: BTreeMap<&'static str, u64>,
}

type Checked = Result<(), String>;

impl History {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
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
        let known = Message {
            key: message.key.filter(|_| self.settings.key_ordered),
            fate: Fate::Free(message.deliver_at.unwrap_or_default()),
            attempt: 0,
            latest: None,
            lock_ms: 0,
        };
        self.messages.insert((partition, message.offset.0), known);
    }

    /// Takes in what is committed.
    pub(super) fn committed(&mut self, changes: &[Change], event: &Event) -> Checked {
        for change in changes {
            if let Change::Moved(moves) = change {
                for (slot, steps) in moves {
                    for (step, offsets) in steps {
                        let offsets = offsets.iter().flat_map(Clone::clone);
                        self.step(slot.1, step, offsets)?;
                    }
                }
            }
        }
        match event {
            Event::Leased {
                leases,
                at,
                wall,
                lock_ms,
            } => {
                for lease in leases {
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
            } => self.said(*token, action, *answer, *at, *wall),
            Event::Prepared { id, requests, wall } => self.prepared(*id, requests, *wall),
            Event::Settled { id, happened, at } => {
                self.settled(*id, *happened, *at);
                Ok(())
            }
            Event::Letters(_) | Event::Nothing => Ok(()),
            Event::Reset(position) => {
                let partition = position.partition.0;
                let from = position.offset.0;
                self.copies.retain(|at, _| at.0 != partition || at.1 < from);
                self.held.retain(|at, _| at.0 != partition);
                let messages = self.messages.range_mut((partition, 0)..(partition + 1, 0));
                for (at, message) in messages {
                    message.attempt = 0;
                    message.latest = None;
                    message.fate = match message.fate {
                        _ if from <= at.1 => Fate::Free(Timestamp::default()),
                        // The letter is still written, or was.
                        Fate::Dead(by) => Fate::Dead(by),
                        _ => Fate::Gone,
                    };
                }
                self.saw("reset");
                Ok(())
            }
        }
    }

    /// What consumers do not ask for: deaths by time, and messages that the log has lost.
    fn step(&mut self, partition: u32, step: &Step, offsets: impl Iterator<Item = u64>) -> Checked {
        for offset in offsets.take_while(|offset| *offset < 1_000_000) {
            let Some(message) = self.messages.get_mut(&(partition, offset)) else {
                continue;
            };
            match (step, message.latest) {
                (Step::Died(cause), Some(latest)) => {
                    let last = message.attempt == self.settings.max_deliveries;
                    if *cause == Cause::MaxDeliveries && !last {
                        let attempt = message.attempt;
                        return Err(format!("{offset} died after {attempt} deliveries"));
                    }
                    message.fate = Fate::Dead(latest);
                    self.saw(if last {
                        "died after the last delivery"
                    } else {
                        "rejected"
                    });
                }
                (Step::Expired, _) => {
                    message.fate = Fate::Gone;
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
        match message.fate {
            Fate::Free(due) if due <= wall => {}
            Fate::Paused(pause) if pause.until <= at => {}
            Fate::Promised(until) if until <= at => {}
            fate => return Err(format!("{lease:?} at {at}, though it is {fate:?}")),
        }
        if lease.attempt != message.attempt + 1 || self.settings.max_deliveries < lease.attempt {
            return Err(format!("{lease:?} after {} deliveries", message.attempt));
        }
        let before = self.messages.range((place.0, 0)..place);
        let open = |fate| !matches!(fate, Fate::Accepted(_) | Fate::Dead(_) | Fate::Gone);
        let mut before = before.filter(|(_, earlier)| open(earlier.fate));
        if message.key.is_some()
            && let Some(earlier) = before.find(|(_, earlier)| earlier.key == message.key)
        {
            return Err(format!("{lease:?} before {earlier:?}"));
        }
        let others = self.messages.iter().filter(|(at, _)| **at != place);
        let mut begun = others.filter(|(_, other)| 0 < other.attempt && open(other.fate));
        if message.key.is_some()
            && let Some(other) = begun.find(|(_, other)| other.key == message.key)
        {
            return Err(format!("{lease:?} beside {other:?}"));
        }
        let known = self.messages.entry(place);
        known.and_modify(|message| {
            message.fate = Fate::Promised(at + lock_ms);
            message.attempt = lease.attempt;
            message.latest = Some(lease.token);
            message.lock_ms = lock_ms;
        });
        self.saw(if lease.attempt == 1 {
            "delivered"
        } else {
            "delivered again"
        });
        Ok(())
    }

    fn prepared(&mut self, id: u128, requests: &[(Token, Action)], wall: Timestamp) -> Checked {
        let most = self.settings.max_deliveries;
        for (token, action) in requests {
            let place = (token.slot.1, token.offset);
            let message = self.messages.get_mut(&place);
            let message = message.ok_or_else(|| format!("{token:?} was never given out"))?;
            let is_held = self.held.get(&place).is_some_and(|(by, _)| *by == id);
            if !matches!(message.fate, Fate::Promised(_)) && !is_held
                || message.latest != Some(*token)
            {
                return Err(format!("{token:?} is held though it is {message:?}"));
            }
            let then = match action {
                Action::Accept => Fate::Accepted(*token),
                Action::Release { delay_ms } if message.attempt < most => match delay_ms {
                    Some(ms) => Fate::Paused(Pause::new(*ms, 0, wall)),
                    None => Fate::Free(Timestamp(0)),
                },
                _ => Fate::Dead(*token),
            };
            message.fate = Fate::Held;
            self.held.insert(place, (id, then));
        }
        self.saw("held for a transaction");
        Ok(())
    }

    fn settled(&mut self, id: u128, happened: bool, at: u64) {
        let ends = self.held.extract_if(.., |_, (by, _)| *by == id);
        for (place, (_, then)) in ends {
            if let Some(message) = self.messages.get_mut(&place) {
                message.fate = match happened {
                    true => match then {
                        Fate::Paused(pause) => Fate::Paused(Pause {
                            until: at + pause.delay_ms,
                            ..pause
                        }),
                        then => then,
                    },
                    false => Fate::Promised(at + message.lock_ms),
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
        let valid = match (message.fate, action) {
            (Fate::Promised(_), _) => latest,
            // The same again; or the step that was just taken.
            (Fate::Free(_) | Fate::Paused(_), Action::Release { .. }) => latest,
            (Fate::Accepted(by), Action::Accept) => by == token,
            (Fate::Dead(_), Action::Reject { .. } | Action::Release { .. }) => latest,
            _ => false,
        };
        if valid != answer.is_ok() {
            let now = (message.fate, message.latest);
            return Err(format!(
                "{action:?} by {token:?} got {answer:?}, though it is {now:?}"
            ));
        }
        let what = match (message.fate, action) {
            _ if !valid => "lock lost",
            (Fate::Promised(_), Action::Accept) => {
                message.fate = Fate::Accepted(token);
                "accepted"
            }
            (Fate::Promised(_), Action::Release { delay_ms }) => {
                message.fate = match delay_ms {
                    Some(ms) => Fate::Paused(Pause::new(*ms, at, wall)),
                    None => Fate::Free(Timestamp(0)),
                };
                "released"
            }
            (Fate::Promised(_), Action::Renew { lock_ms }) => {
                message.lock_ms = (*lock_ms).into();
                message.fate = Fate::Promised(at + message.lock_ms);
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
            if let Fate::Paused(pause) = &mut message.fate {
                let left = (pause.over.0 - wall.0).max(0) as u64;
                pause.until = at + left.min(pause.delay_ms);
            }
        }
    }

    /// The dead-letter topic takes a copy, once for each token.
    pub(super) fn copied(&mut self, letter: &DeadLetter) -> Checked {
        let place = (letter.partition.0, letter.offset.0);
        let fate = self.messages.get(&place).map(|message| message.fate);
        let before = self.copies.insert(place, letter.token);
        if fate != Some(Fate::Dead(letter.token)) || before.is_some_and(|by| by != letter.token) {
            return Err(format!(
                "{letter:?} was copied, though it is {fate:?}, {before:?}"
            ));
        }
        self.saw("copied");
        Ok(())
    }

    /// Once nobody wants anything any more, every message is accepted or dead, and the dead are
    /// copied.
    pub(super) fn ended(&self) -> Checked {
        for (place, message) in &self.messages {
            let ended = match message.fate {
                Fate::Free(_) | Fate::Paused(_) | Fate::Promised(_) | Fate::Held => false,
                Fate::Accepted(_) => !self.copies.contains_key(place),
                Fate::Dead(_) => {
                    self.settings.dead_letter.is_none() || self.copies.contains_key(place)
                }
                Fate::Gone => true,
            };
            if !ended {
                return Err(format!("{place:?} ended as {message:?}"));
            }
        }
        Ok(())
    }
}
