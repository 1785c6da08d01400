//! The types that `pilgrimage::queue` has released and the engine has outgrown, as adapters around the engine's own.
//!
//! They can gain no field and no variant. The module `bytes` converts those that are also stored or sent.

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::types::{Offset, Partition, Shape, Timestamp, TopicId, TopicName};
use serde::{Deserialize, Serialize};

use crate::queue::{
    self as engine, Action, Cause, DeadLetter, Lease, LockLost, Position, Prepared, Ranges,
    Refusal, Settings, Slot, Standing, Token, Undecided,
};

/// One durable transition. A queue is the fold of its changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// The settings are these.
    Configured(Settings),
    /// Further partitions of a topic are consumed, each from there on.
    Followed(TopicId, Vec<Offset>),
    /// The topic is gone, or not consumed any more.
    Unfollowed(TopicId),
    /// Partitions begin anew, there.
    Reset(Vec<Position>),
    /// The logs of partitions end there now, by an unclean election: what comes there is new.
    Cut(Vec<Position>),
    /// What became of messages.
    Moved(Vec<(Slot, Vec<(Step, Ranges)>)>),
    /// Messages are held for a transaction, by its id.
    Prepared(u128, Prepared),
    /// Whether a transaction that messages were held for has happened.
    Settled(u128, bool),
}

/// What becomes of a message. In the order in which the steps of one change are taken.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// It waits, until that time at least. With the hash of its key where the order of keys counts,
    /// otherwise 0.
    Kept(Timestamp, u64),
    /// A consumer has it, for so many milliseconds.
    Leased(u32),
    /// The consumer that has it keeps it for so many milliseconds more.
    Renewed(u32),
    /// A transaction decides what becomes of it.
    Held,
    /// It was given back.
    Released,
    /// It was given back for so many milliseconds. With the time of the wall clock at which they are over.
    Paused(u64, Timestamp),
    /// It is finished: a consumer accepted it, it was cancelled, or compaction removed it.
    Accepted,
    /// It is not delivered again.
    Died(Cause),
    /// Its copy is in the dead-letter topic.
    Buried,
    /// The log no longer has it.
    Expired,
}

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

/// Converts each item between the released type and the engine's.
fn convert<T: Into<U>, U>(items: Vec<T>) -> Vec<U> {
    items.into_iter().map(Into::into).collect()
}

/// Converts a change. The two types differ in their steps, and in the `other` variants.
macro_rules! convert_change {
    ($change:expr, $from:ty => $to:ty $(, $other:pat => $then:expr)?) => {{
        type Old = $from;
        type New = $to;
        match $change {
            Old::Configured(settings) => New::Configured(settings),
            Old::Followed(topic, starts) => New::Followed(topic, starts),
            Old::Unfollowed(topic) => New::Unfollowed(topic),
            Old::Reset(positions) => New::Reset(positions),
            Old::Cut(positions) => New::Cut(positions),
            Old::Moved(moves) => {
                let moves = moves.into_iter().map(|(slot, steps)| {
                    let steps = steps.into_iter().map(|(step, at)| (step.into(), at));
                    (slot, steps.collect())
                });
                New::Moved(moves.collect())
            }
            Old::Prepared(id, prepared) => New::Prepared(id, prepared),
            Old::Settled(id, happened) => New::Settled(id, happened),
            $($other => $then,)?
        }
    }};
}

fn release(changes: Vec<engine::Change>) -> Vec<Change> {
    let changes = changes.into_iter().map(|mut change| {
        // A queue that a node has stored may keep a history, on which no delivery depends.
        if let engine::Change::Moved(moves) = &mut change {
            for (_, steps) in moves {
                steps.retain(|(step, _)| !matches!(step, engine::Step::Noted(_)));
            }
        }
        convert_change!(change, engine::Change => Change, engine::Change::Parking(..) | engine::Change::Delivered(_) => {
            unreachable!("the adapter cannot allow parking")
        })
    });
    changes.collect()
}

impl Reservation {
    fn to_engine(&self) -> engine::Reservation {
        let (id, reads) = (self.id, convert(self.reads.clone()));
        engine::Reservation {
            id,
            reads,
            needs_histories: Vec::new(),
        }
    }
}

/// A group that consumes topics as a work queue. Two are equal if what is written down of them is.
///
/// It knows offsets only, so handing out takes two calls with a read of the logs between them:
/// [`reserve`](Self::reserve) and [`acquire`](Self::acquire). A method that returns changes has applied them; its answer
/// counts once they are committed. `now` is a monotonic clock in milliseconds, and `wall` is for scheduled messages.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Queue(engine::Queue);

impl PartialEq for Queue {
    fn eq(&self, other: &Self) -> bool {
        self.0.stored() == other.0.stored()
    }
}

/// The engine's queue, for our other crates. A coordinator's released state holds the adapter.
pub fn inner(queue: &Queue) -> &engine::Queue {
    &queue.0
}

/// As [`inner`], to change it.
pub fn inner_mut(queue: &mut Queue) -> &mut engine::Queue {
    &mut queue.0
}

/// Wraps the engine's queue in the released type.
pub fn wrap(queue: engine::Queue) -> Box<Queue> {
    Box::new(Queue(queue))
}

impl Queue {
    /// A queue that begins at `starts`, and elsewhere at the first offset. `generation` must be greater than any of an
    /// earlier queue of this name, which grew by one with each reset.
    ///
    /// # Errors
    /// [`Refusal::Settings`].
    pub fn new(
        generation: u64,
        settings: Settings,
        topics: &BTreeMap<TopicName, Shape>,
        starts: &[Position],
    ) -> Result<Self, Refusal> {
        engine::Queue::new(generation, settings, topics, starts).map(Self)
    }

    /// The settings.
    pub fn settings(&self) -> &Settings {
        self.0.settings()
    }

    /// Gives the queue other settings. Topics that are new to it begin at `starts`.
    ///
    /// # Errors
    /// [`Refusal::Settings`], [`Refusal::KeyOrderIsFixed`].
    pub fn configure(
        &mut self,
        settings: Settings,
        topics: &BTreeMap<TopicName, Shape>,
        starts: &[Position],
        now: u64,
    ) -> Result<Vec<Change>, Refusal> {
        self.0.configure(settings, topics, starts, now).map(release)
    }

    /// Takes in which topics there are. New partitions are consumed from `starts` or else from their first offset.
    pub fn follow(
        &mut self,
        topics: &BTreeMap<TopicName, Shape>,
        starts: &[Position],
        now: u64,
    ) -> Vec<Change> {
        release(self.0.follow(topics, starts, now))
    }

    /// The topics that are consumed, each with the number of its partitions.
    pub fn followed(&self) -> impl Iterator<Item = (TopicId, u32)> {
        self.0.followed()
    }

    /// Takes in that a partition can be read up to `end`.
    pub fn grown(&mut self, topic: TopicId, partition: Partition, end: Offset) {
        self.0.grown(topic, partition, end);
    }

    /// Lets partitions begin anew at these positions, and voids their tokens.
    ///
    /// # Errors
    /// [`Refusal::UnknownPartition`].
    pub fn reset(&mut self, positions: Vec<Position>, now: u64) -> Result<Vec<Change>, Refusal> {
        self.0.reset(positions, now).map(release)
    }

    /// Takes in that the logs of partitions have lost what they had from these positions on.
    pub fn cut(&mut self, positions: Vec<Position>, now: u64) -> Vec<Change> {
        release(self.0.cut(positions, now))
    }

    /// Takes in a change: the fold. One that does not fit the state is passed over.
    pub fn apply(&mut self, change: &Change, now: u64) {
        let change = convert_change!(change.clone(), Change => engine::Change);
        self.0.apply(&change, now);
    }

    /// Takes the queue over from another coordinator, after the fold.
    pub fn resume(&mut self, now: u64, wall: Timestamp) {
        self.0.resume(now, wall);
    }

    /// What time has brought about: locks expire, and messages whose last delivery is over die.
    pub fn tick(&mut self, now: u64, wall: Timestamp) -> Vec<Change> {
        release(self.0.tick(now, wall))
    }

    /// When to call [`tick`](Self::tick) again. None if nothing will happen by itself.
    pub fn next_tick(&self) -> Option<u64> {
        self.0.next_tick()
    }

    /// Whether a consumer that asks now may find something.
    pub fn has_messages(&mut self, now: u64, wall: Timestamp) -> bool {
        self.0.has_messages(now, wall)
    }

    /// Whether others are about to get messages.
    pub fn is_looked_at(&self) -> bool {
        self.0.is_looked_at()
    }

    /// Finds where to look for up to `max` messages. None if there is nothing to look at.
    pub fn reserve(&mut self, max: usize, now: u64, wall: Timestamp) -> Option<Reservation> {
        let engine::Reservation { id, reads, .. } = self.0.reserve(max, now, wall)?;
        let reads = convert(reads);
        Some(Reservation { id, reads })
    }

    /// Gives a reservation back unused.
    pub fn abandon(&mut self, reservation: &Reservation) {
        self.0.abandon(&reservation.to_engine());
    }

    /// Hands out what the reads of a reservation have found, for `lock_ms` or as the queue is set. A read that has
    /// failed is none.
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
        let found = Vec::from_iter(found.iter().map(|found| {
            let Found { to, end, messages } = found.clone()?;
            let messages = convert(messages);
            Some(engine::Found { to, end, messages })
        }));
        let reservation = reservation.to_engine();
        let acquired = self
            .0
            .acquire(&reservation, &found, &[], lock_ms, now, wall);
        acquired.map(|(leases, changes)| (leases, release(changes)))
    }

    /// Takes in what consumers do with messages, and answers for each in turn.
    pub fn acknowledge(
        &mut self,
        requests: &[(Token, Action)],
        now: u64,
        wall: Timestamp,
    ) -> (Vec<Result<(), LockLost>>, Vec<Change>) {
        let (answers, changes) = self.0.acknowledge(requests, now, wall);
        (answers, release(changes))
    }

    /// How many of these requests would change nothing now.
    pub fn refused(&self, requests: &[(Token, Action)], wall: Timestamp) -> usize {
        self.0.refused(requests, wall)
    }

    /// Up to `max` messages that are to be copied to the dead-letter topic, from other partitions than `except`.
    pub fn dying(&self, max: usize, except: &BTreeSet<(TopicId, Partition)>) -> Vec<DeadLetter> {
        self.0.dying(max, except)
    }

    /// Takes in that the copies of these dead messages are in the dead-letter topic.
    pub fn buried(&mut self, letters: &[Token], now: u64) -> Vec<Change> {
        release(self.0.buried(letters, now))
    }

    /// Holds messages for a transaction. Call it if [`refused`](Self::refused) returns 0.
    pub fn prepare(
        &mut self,
        id: u128,
        transaction: Undecided,
        requests: &[(Token, Action)],
        now: u64,
        wall: Timestamp,
    ) -> Vec<Change> {
        release(self.0.prepare(id, transaction, requests, now, wall))
    }

    /// The transaction sent under this key that messages are held for.
    pub fn prepared(&self, key: u128) -> Option<Undecided> {
        self.0.prepared(key)
    }

    /// Takes in whether a transaction has happened. If not, the messages are with their consumer again.
    pub fn settle_transaction(&mut self, id: u128, happened: bool, now: u64) -> Vec<Change> {
        release(self.0.settle_transaction(id, happened, now))
    }

    /// The transactions, by their ids, whose outcome nobody has told for too long.
    pub fn overdue(&self, now: u64) -> Vec<(u128, Undecided)> {
        self.0.overdue(now)
    }

    /// Where the queue stands in each partition.
    pub fn describe(&self, now: u64, wall: Timestamp) -> Vec<Standing> {
        self.0.describe(now, wall)
    }

    /// The offsets from which retention must keep the records.
    pub fn needed(&self, now: u64) -> Vec<Position> {
        self.0.needed(now)
    }
}
