//! The forms in which nodes store steps, and send reads and candidates.

use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use crate::queue::Cause;

/// What becomes of a message. In the order in which the steps of one change are taken.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::queue) enum Step {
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

/// A stretch of a partition's log.
#[derive(Serialize, Deserialize)]
pub(in crate::queue) struct Read {
    /// The topic.
    pub(super) topic: TopicId,
    /// The partition.
    pub(super) partition: Partition,
    /// The first offset.
    pub(super) from: Offset,
    /// Number of offsets.
    pub(super) count: u32,
}

/// A message that may be handed out.
#[derive(Serialize, Deserialize)]
pub(in crate::queue) struct Candidate {
    /// Its offset.
    pub(super) offset: Offset,
    /// A hash of its key, if it has one.
    pub(super) key: Option<u64>,
    /// When it is to be delivered at the earliest.
    pub(super) deliver_at: Option<Timestamp>,
}
