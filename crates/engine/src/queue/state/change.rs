//! What is written down of a queue.

use std::collections::BTreeMap;
use std::num::{NonZeroU32, NonZeroU64};

use pilgrimage_core::types::{Offset, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use crate::queue::bytes::StoredStep;
use crate::queue::{Deliveries, Key, Note, Outcome, Position, Prepared, Ranges, Settings, Slot};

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
    Moved(Moves),
    /// Messages are held for a transaction, by its id.
    Prepared(u128, Prepared),
    /// Whether a transaction that messages were held for has happened.
    Settled(u128, bool),
    /// What became of the parked messages of a partition.
    Parking(Slot, Parking),
    /// Keys have spent their rate.
    Delivered(Deliveries),
}

/// A change of waiting messages, mostly parked ones, that is no [`Step`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Parking {
    /// These tracked messages go on waiting among the parked ones, and keep their state.
    WithState(Ranges),
    /// Nothing in these blocks of offsets falls due before these times.
    Earliest(BTreeMap<u64, Timestamp>),
    /// The records at these offsets replace the parked messages with these keys, which the index may lack.
    Newer(BTreeMap<NonZeroU64, u64>),
    /// The index is complete, and all those messages are finished.
    Indexed,
    /// The messages at these offsets, tracked ones too, have these keys. All keys below the second offset are now known.
    Keys(BTreeMap<u64, NonZeroU64>, Option<u64>),
    /// The last leases of these messages do not count.
    Unleased(Ranges),
}

/// What becomes of messages, by partition.
pub(crate) type Moves = Vec<(Slot, Vec<(Step, Ranges)>)>;

/// What becomes of a message. In the order in which the steps of one change are taken.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "StoredStep", into = "StoredStep")]
pub enum Step {
    /// It is a redriven dead letter, and waits for its turn.
    Redriven(Key),
    /// It is tracked, and waits until that time at least. One that was parked with its state gets that back instead.
    Kept(Timestamp, Key),
    /// It was cancelled by its offset, and stays so after a reset.
    Cancelled,
    /// The same while a consumer has it. It ends with that delivery.
    Interrupted,
    /// It waits, and only its offset is stored.
    Parked,
    /// A consumer has it, for so many milliseconds.
    Leased(u32),
    /// The consumer that has it keeps it for so many milliseconds more.
    Renewed(u32),
    /// That delivery ends so many milliseconds after its start at the latest.
    Limited(NonZeroU32),
    /// A transaction decides what becomes of it.
    Held,
    /// It was given back.
    Released,
    /// It was given back for so many milliseconds. With the time of the wall clock at which they are over.
    Paused(u64, Timestamp),
    /// The same, but the delivery does not count. With whether its key rests meanwhile.
    Snoozed(u64, Timestamp, bool),
    /// A consumer has accepted it. Below cluster level 7, this also stands for [`Ended`](Self::Ended).
    Accepted,
    /// The same with a result.
    Completed,
    /// It is finished without a consumer: cancelled, excluded or replaced.
    Ended(Outcome),
    /// It is not delivered again.
    Died(Cause),
    /// Its copy is in the dead-letter topic.
    Buried,
    /// The log no longer has it.
    Expired,
    /// Its history has this too.
    Noted(Box<Note>),
}

impl Step {
    /// Whether a scan takes it, so that a queue that starts over would take it again.
    pub(crate) fn follows_from_log(&self) -> bool {
        matches!(
            self,
            Self::Kept(..)
                | Self::Redriven(_)
                | Self::Parked
                | Self::Expired
                | Self::Ended(Outcome::Replaced | Outcome::Excluded | Outcome::Expired)
        )
    }
}

/// Why a message is dead.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// It was delivered as often as the queue allows, and never accepted.
    MaxDeliveries,
    /// A consumer rejected it, for this reason.
    Rejected(String),
}

impl Cause {
    /// Bytes of the reason that a consumer gave.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::MaxDeliveries => 0,
            Self::Rejected(reason) => reason.len(),
        }
    }
}
