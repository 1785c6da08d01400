//! Messages of which a transaction decides that another coordinator keeps: two-phase commit, as in Gray
//! and Lamport, "Consensus on Transaction Commit", section 2.
//!
//! Once a queue is prepared, its messages are held for the transaction. Nobody else gets them, their
//! consumer can say nothing more of them, and no lock ends, until the queue hears whether the
//! transaction has happened. Whoever was to tell it may have died. So after a while the queue's coordinator
//! asks the other one, which then decides against it unless it has decided already.

use pilgrimage_core::types::{Partition, Timestamp};
use serde::{Deserialize, Serialize};

use crate::queue::delivery::acknowledge::{Draft, cut};
use crate::queue::state::change::Moves;
use crate::queue::state::partition::Stage;
use crate::queue::{Action, Cause, Change, Moment, Queue, Slot, Step, Token};

/// A transaction that may not be decided yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undecided {
    /// Hash of the key that it was sent under.
    #[serde(rename = "k")]
    pub key: u128,
    /// Tells the same request sent again from another one under the same key.
    #[serde(rename = "f")]
    pub fingerprint: u128,
    /// The coordinator that decides, by its partition.
    #[serde(rename = "p")]
    pub decider: Partition,
}

/// What becomes of messages if a transaction happens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepared {
    #[serde(rename = "t")]
    transaction: Undecided,
    #[serde(rename = "m")]
    moves: Moves,
    /// How long their consumer gets them if it does not: as long as the longest of their stored locks.
    #[serde(rename = "l")]
    lock_ms: u32,
}

/// How long it is waited to be told of a decision, in milliseconds, before it is asked for.
pub(crate) const DECIDED_MS: u64 = 5_000;

impl Prepared {
    fn reason_bytes(&self) -> usize {
        let steps = self.moves.iter().flat_map(|(_, steps)| steps);
        let reasons = steps.map(|(step, offsets)| match step {
            Step::Died(Cause::Rejected(reason)) => reason.len() * offsets.len() as usize,
            _ => 0,
        });
        reasons.sum()
    }

    /// The offsets in a partition that die if the transaction commits.
    pub(crate) fn deaths(&self, slot: Slot) -> impl Iterator<Item = u64> {
        let here = self.moves.iter().filter(move |(other, _)| *other == slot);
        let steps = here.flat_map(|(_, steps)| steps);
        let deaths = steps.filter(|(step, _)| matches!(step, Step::Died(_)));
        deaths.flat_map(|(_, offsets)| offsets.iter().flat_map(Clone::clone))
    }

    /// That partition has begun anew.
    pub(crate) fn forget(&mut self, slot: Slot) {
        self.moves.retain(|(other, _)| *other != slot);
    }

    /// That partition has lost what it had from `end` on.
    pub(crate) fn forget_from(&mut self, slot: Slot, end: u64) {
        let here = self.moves.iter_mut().filter(|(other, _)| *other == slot);
        for (_, offsets) in here.flat_map(|(_, steps)| steps) {
            offsets.remove(end..u64::MAX);
        }
    }

    /// Its messages, all taking the same step.
    fn all(&self, step: &Step) -> Moves {
        let moves = self.moves.iter().map(|(slot, steps)| {
            let steps = steps
                .iter()
                .map(|(_, offsets)| (step.clone(), offsets.clone()));
            (*slot, steps.collect())
        });
        moves.collect()
    }
}

impl Queue {
    /// Bytes of the reasons for which messages are dying, or held to die.
    pub(crate) fn reason_bytes(&self) -> usize {
        let held = self.prepared.values().map(Prepared::reason_bytes);
        self.agenda.reasons + held.sum::<usize>()
    }

    /// The transaction sent under this key that messages are held for.
    pub fn prepared(&self, key: u128) -> Option<Undecided> {
        let mut all = self.prepared.values().map(|prepared| prepared.transaction);
        all.find(|transaction| transaction.key == key)
    }

    /// Holds messages for a transaction, which is to do this with them. Call it if
    /// [`refused`](Self::refused) says that nothing of it is.
    pub fn prepare(
        &mut self,
        id: u128,
        transaction: Undecided,
        requests: &[(Token, Action)],
        now: u64,
        wall: Timestamp,
    ) -> Vec<Change> {
        let mut reasons = self.reason_bytes();
        let (mut draft, mut lock_ms) = (Draft::default(), 0);
        for (token, action) in requests {
            let Ok(Some(mut step)) = self.judge(token, action, wall) else {
                continue;
            };
            cut(&mut step, &mut reasons);
            let entry = self.share(token.slot);
            let entry = entry.and_then(|share| share.entry(token.offset));
            if let Some(Stage::Leased { lock_ms: its, .. }) = entry.map(|entry| entry.stage) {
                lock_ms = its.max(lock_ms);
            }
            draft.extend(Some((token.message(), step)));
        }
        let prepared = Prepared {
            transaction,
            moves: draft.moves(),
            lock_ms,
        };
        let change = Change::Prepared(id, prepared);
        self.apply(&change, now);
        vec![change]
    }

    /// Takes in whether a transaction has happened. If not, the messages are with their consumer again, and
    /// their locks begin anew.
    pub fn settle_transaction(&mut self, id: u128, happened: bool, now: u64) -> Vec<Change> {
        if !self.prepared.contains_key(&id) {
            return Vec::new();
        }
        let change = Change::Settled(id, happened);
        self.apply(&change, now);
        vec![change]
    }

    /// The transactions, by their ids, of which nobody has told for too long what became of them.
    pub fn overdue(&self, now: u64) -> Vec<(u128, Undecided)> {
        let now = Moment(now);
        let due = self.agenda.undecided.iter().filter(|(_, due)| **due <= now);
        let overdue = due.filter_map(|(id, _)| Some((*id, self.prepared.get(id)?.transaction)));
        overdue.collect()
    }

    pub(crate) fn hold(&mut self, id: u128, prepared: &Prepared, now: Moment) {
        self.move_all(&prepared.all(&Step::Held), now);
        let due = now + DECIDED_MS;
        self.agenda.undecided.insert(id, due);
        self.prepared.insert(id, prepared.clone());
    }

    pub(crate) fn let_go(&mut self, id: u128, happened: bool, now: Moment) {
        self.agenda.undecided.remove(&id);
        if let Some(prepared) = self.prepared.remove(&id) {
            match happened {
                true => self.move_all(&prepared.moves, now),
                false => self.move_all(&prepared.all(&Step::Renewed(prepared.lock_ms)), now),
            }
        }
    }
}
