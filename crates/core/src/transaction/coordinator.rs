//! What a coordinator stores of one transactional id, and how requests change it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::{GROUPS, ID_BYTES, OPEN, PARTITIONS};
use crate::record::{Decision, TransactionKey, hash_key};
use crate::types::{GroupName, LeaderEpoch, Partition, Timestamp, TopicId};

/// The last epoch that a producer gets. One more is needed to fence it.
const LAST_EPOCH: i16 = i16::MAX - 1;

/// What stands for a transactional id in logs. Stored, so it must never change.
pub fn hash_id(name: &str) -> u128 {
    u128::from_le_bytes(hash_key(format!("kafka-transaction/{name}").as_bytes()))
}

/// One instance of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerEpoch {
    pub id: u64,
    pub epoch: i16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The current epoch has begun no transaction.
    Empty,
    Open,
    /// Decided, but some participants may not know.
    Ending(Decision),
    Ended(Decision),
}

/// The partitions and groups of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Participants {
    pub partitions: BTreeMap<TopicId, BTreeSet<Partition>>,
    pub groups: BTreeSet<GroupName>,
}

impl Participants {
    pub fn each_partition(&self) -> impl Iterator<Item = (TopicId, Partition)> {
        self.partitions
            .iter()
            .flat_map(|(topic, all)| all.iter().map(|it| (*topic, *it)))
    }

    pub fn has_partition(&self, topic: TopicId, partition: Partition) -> bool {
        self.partitions
            .get(&topic)
            .is_some_and(|all| all.contains(&partition))
    }
}

/// Why a request was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    #[error("a transactional id has 1 to {ID_BYTES} bytes")]
    InvalidId,
    #[error(
        "the producer id does not belong to the transactional id: it has expired, or lost its transaction in a restore or an unclean election"
    )]
    UnknownProducer,
    #[error(
        "the producer is fenced: it has a successor, or its transaction timed out or was aborted by an operator"
    )]
    Fenced,
    #[error("the previous transaction is still ending; retry")]
    Concurrent,
    #[error("no transaction is open, or it has the opposite outcome")]
    InvalidState,
    #[error("the partition or group was not added to the transaction")]
    NotAdded,
    #[error("a transaction has at most {PARTITIONS} partitions and {GROUPS} groups")]
    TooLarge,
    #[error("a partition or coordinator has at most {OPEN} open transactions")]
    TooMany,
    /// Only for a commit, so it is never sent between nodes.
    #[error(
        "the producer is from before a restore or an unclean election; if it only repeats a commit that was restored, nothing is lost"
    )]
    Restored,
}

/// The last events in which a coordinator may have lost changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Rollback {
    pub restored_at: u64,
    pub unclean_epoch: Option<LeaderEpoch>,
}

/// A producer's request to start.
#[derive(Debug, Clone, Copy)]
pub struct Init {
    pub timeout_ms: u32,
    /// Who it was, if it recovers from an error (KIP-360).
    pub was: Option<ProducerEpoch>,
    /// An unused producer id, if an earlier attempt needed one.
    pub fresh: Option<u64>,
}

/// No response may be sent, and no participant told, before a change of this is committed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionalId {
    pub name: String,
    pub producer: ProducerEpoch,
    /// The instance that may ask for a new epoch: it was fenced without a successor, or has asked before.
    previous: Option<ProducerEpoch>,
    /// The epoch was raised by an abort, and no producer has it.
    is_fenced: bool,
    pub timeout_ms: u32,
    serial: u64,
    pub phase: Phase,
    pub participants: Participants,
    /// The last transactions that ended with the same producer id and decision, by their serials.
    last: Option<(u64, RangeInclusive<u64>, Decision)>,
    /// When the last transaction began. Only for display.
    pub started: Option<Timestamp>,
    /// When it last changed.
    pub used: Timestamp,
    /// The last one that it has seen.
    rollback: Rollback,
    /// It has no producer id that may be used: it is new, or restored.
    is_vacant: bool,
    /// For each topic of the open transaction, the sum of its partitions' last unclean epochs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    unclean_epochs: BTreeMap<TopicId, u64>,
    /// The user who last started it or added to a transaction, and for whom it counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

impl TransactionalId {
    pub fn new(name: &str, rollback: Rollback) -> Self {
        Self {
            name: name.to_owned(),
            producer: ProducerEpoch { id: 0, epoch: -1 },
            is_fenced: false,
            previous: None,
            timeout_ms: 0,
            serial: 0,
            phase: Phase::Empty,
            participants: Participants::default(),
            last: None,
            started: None,
            used: Timestamp(0),
            rollback,
            is_vacant: true,
            unclean_epochs: BTreeMap::new(),
            owner: None,
        }
    }

    /// Its current or last transaction.
    pub fn key(&self) -> TransactionKey {
        TransactionKey {
            id: hash_id(&self.name),
            producer: self.producer.id,
            serial: self.serial,
        }
    }

    pub fn serial(&self) -> u64 {
        self.serial
    }

    /// Whether it may be holding readers back.
    pub fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Open | Phase::Ending(_))
    }

    pub fn predates(&self, rollback: Rollback) -> bool {
        self.rollback != rollback
    }

    /// The producer may be many transactions ahead. It must not commit what is left of this one, and no serial may
    /// be used again under its id.
    pub fn on_rollback(&mut self, rollback: Rollback) {
        if self.predates(rollback) {
            self.rollback = rollback;
            self.vacate();
        }
    }

    fn vacate(&mut self) {
        self.abort();
        (self.is_vacant, self.previous) = (true, None);
    }

    /// Notes the last unclean election of each partition in the open transaction. Returns whether there has been
    /// another since the last call, provided that no partition was added in between.
    pub fn note_elections(
        &mut self,
        last_unclean: impl Fn(TopicId, Partition) -> Option<LeaderEpoch>,
    ) -> bool {
        let noted = std::mem::take(&mut self.unclean_epochs);
        if self.phase == Phase::Open {
            for (topic, partition) in self.participants.each_partition() {
                let epoch = last_unclean(topic, partition).map_or(0, |it| u64::from(it.0));
                *self.unclean_epochs.entry(topic).or_default() += epoch;
            }
        }
        noted
            .iter()
            .any(|(topic, sum)| Some(sum) < self.unclean_epochs.get(topic))
    }

    /// Aborts the open transaction if an unclean election may have lost some of its records.
    pub fn check_elections(
        &mut self,
        last_unclean: impl Fn(TopicId, Partition) -> Option<LeaderEpoch>,
    ) {
        if self.note_elections(last_unclean) {
            self.vacate();
        }
    }

    /// Starts a new epoch, which fences all earlier ones. None if that needs a [fresh](Init::fresh) producer id.
    ///
    /// # Errors
    /// [`Refusal::Concurrent`] while a transaction ends; an open one is aborted first.
    pub fn init(&mut self, init: Init) -> Result<Option<ProducerEpoch>, Refusal> {
        if let Phase::Ending(_) = self.phase {
            return Err(Refusal::Concurrent);
        }
        let is_previous = init.was.is_some() && init.was == self.previous;
        if is_previous && !self.is_fenced {
            return Ok(Some(self.producer));
        }
        if !is_previous && !self.is_vacant && init.was.is_some_and(|was| was != self.producer) {
            return Err(Refusal::Fenced);
        }
        if self.abort() {
            self.previous = init.was;
            return Err(Refusal::Concurrent);
        }
        // Flink looks for leftover transactions until an id returns epoch 0, so a restored one keeps counting.
        let is_exhausted = LAST_EPOCH <= self.producer.epoch;
        let epoch = if is_exhausted {
            0
        } else {
            self.producer.epoch + 1
        };
        let id = if is_exhausted || self.is_vacant {
            init.fresh
        } else {
            Some(self.producer.id)
        };
        let Some(id) = id else { return Ok(None) };
        (self.producer, self.previous) = (ProducerEpoch { id, epoch }, init.was);
        (self.phase, self.started) = (Phase::Empty, None);
        (self.timeout_ms, self.is_vacant, self.is_fenced) = (init.timeout_ms, false, false);
        Ok(Some(self.producer))
    }

    fn check(&self, producer: ProducerEpoch) -> Result<(), Refusal> {
        if self.is_vacant || producer.id != self.producer.id {
            return Err(Refusal::UnknownProducer);
        }
        match producer.epoch == self.producer.epoch && !self.is_fenced {
            true => Ok(()),
            false => Err(Refusal::Fenced),
        }
    }

    /// Adds participants to the open transaction, or begins one with them.
    pub fn add(
        &mut self,
        producer: ProducerEpoch,
        mut more: Participants,
        now: Timestamp,
    ) -> Result<(), Refusal> {
        self.check(producer)?;
        if let Phase::Ending(_) = self.phase {
            return Err(Refusal::Concurrent);
        }
        for (topic, partitions) in &self.participants.partitions {
            more.partitions
                .entry(*topic)
                .or_default()
                .extend(partitions);
        }
        more.groups.extend(self.participants.groups.iter().cloned());
        if PARTITIONS < more.each_partition().count() || GROUPS < more.groups.len() {
            return Err(Refusal::TooLarge);
        }
        if self.phase != Phase::Open {
            (self.phase, self.serial, self.started) = (Phase::Open, self.serial + 1, Some(now));
        }
        self.participants = more;
        Ok(())
    }

    /// The producer's open transaction. A participant asks before it accepts anything (KIP-890).
    pub fn verify(&self, producer: ProducerEpoch) -> Result<TransactionKey, Refusal> {
        self.check(producer)?;
        match self.phase {
            Phase::Open => Ok(self.key()),
            _ => Err(Refusal::InvalidState),
        }
    }

    /// Whether this producer is from before a rollback, and had committed or has a successor.
    fn has_finished(&self, producer: ProducerEpoch) -> bool {
        if producer.id != self.producer.id {
            return producer.id < self.producer.id && self.rollback != Rollback::default();
        }
        let last_epoch = self.producer.epoch - i16::from(self.is_fenced);
        let has_committed = matches!(
            self.phase,
            Phase::Ending(Decision::Commit) | Phase::Ended(Decision::Commit)
        );
        self.is_vacant
            && (producer.epoch < last_epoch || (producer.epoch == last_epoch && has_committed))
    }

    /// Decides the open transaction. A repetition succeeds, except after a rollback: the request names no transaction, so
    /// it could be for a later one that was lost. Flink continues after [`Refusal::Restored`], and stops at
    /// [`Refusal::UnknownProducer`].
    pub fn end(&mut self, producer: ProducerEpoch, decision: Decision) -> Result<(), Refusal> {
        if decision == Decision::Commit && self.has_finished(producer) {
            return Err(Refusal::Restored);
        }
        self.check(producer)?;
        match self.phase {
            Phase::Open => self.phase = Phase::Ending(decision),
            Phase::Ending(earlier) | Phase::Ended(earlier) if earlier == decision => {}
            _ => return Err(Refusal::InvalidState),
        }
        Ok(())
    }

    /// Aborts the open transaction and fences its producer. Returns whether one was open.
    pub fn abort(&mut self) -> bool {
        let is_open = self.phase == Phase::Open;
        if is_open {
            (self.phase, self.previous) = (Phase::Ending(Decision::Abort), Some(self.producer));
            self.is_fenced = true;
            self.producer.epoch += 1;
        }
        is_open
    }

    /// All participants of this transaction have stored its decision.
    pub fn on_complete(&mut self, key: TransactionKey) {
        if let Phase::Ending(decision) = self.phase
            && self.key() == key
        {
            (self.phase, self.participants) = (Phase::Ended(decision), Participants::default());
            let run = self
                .last
                .take()
                .filter(|it| (it.0, it.2) == (key.producer, decision));
            let first = run.map_or(key.serial, |it| *it.1.start());
            self.last = Some((key.producer, first..=key.serial, decision));
        }
    }

    /// How a participant ends a transaction that it still has open. None while the coordinator will see to that.
    pub fn decision_for_orphan(&self, key: TransactionKey) -> Option<Decision> {
        match self.last {
            _ if self.is_active() && self.key() == key => None,
            Some((producer, ref serials, decision))
                if producer == key.producer && serials.contains(&key.serial) =>
            {
                Some(decision)
            }
            _ => Some(Decision::Abort),
        }
    }
}
