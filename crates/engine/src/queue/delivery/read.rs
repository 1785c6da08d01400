//! What a queue asks its consumers to read, and what they find.

use std::num::NonZeroU64;
use std::ops::Range;

use pilgrimage_core::record::Terms;
use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use crate::queue::bounds;
use crate::queue::bytes::wire;

/// The hash of a message's key. None if it has no key, or its queue does not use keys.
pub type Key = Option<NonZeroU64>;

/// The due time of a message without a delay. Earlier times mean the same, and are raised to it.
pub(crate) const AT_ONCE: Timestamp = Timestamp(0);

/// A due time within the range that a queue stores.
pub(crate) fn due_time(at: Timestamp) -> Timestamp {
    at.clamp(AT_ONCE, Timestamp(i64::MAX - 1))
}

/// Where to look for messages, for one consumer; nobody else is sent there meanwhile. Ends by
/// itself after 15 seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// Its number.
    pub id: u64,
    /// The stretches of the logs to read.
    pub reads: Vec<Read>,
    /// The indexes of the reads whose due messages need a [`KeyHistory`](crate::queue::KeyHistory).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs_histories: Vec<usize>,
    /// Whether its acquire may replace unique jobs. From cluster level 10.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_replace: bool,
}

/// A stretch of a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "wire::Read", into = "wire::Read")]
pub struct Read {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: Partition,
    /// The first offset.
    pub from: Offset,
    /// What is read from there on.
    pub kind: ReadKind,
}

/// What a [`Read`] is for. Only the first kind hands out messages; the others are *scans*.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadKind {
    /// The messages at this many offsets.
    Messages(u32),
    /// The rest of the log, as [scanned](Candidate::scanned) candidates.
    Scan,
    /// The same for this many offsets that a filter has reported.
    ShortScan(u32),
    /// The rest of the log, as plain candidates for the index of parked messages.
    Index,
    /// The rest of the log, but only the messages that have terms. The consumer may get those. From cluster level 10.
    Terms,
}

impl Read {
    /// Whether it hands out no messages.
    pub fn is_scan(&self) -> bool {
        !matches!(self.kind, ReadKind::Messages(_))
    }

    /// The most messages to read for it. A queue can exceed its limit of messages by one scan.
    pub fn max_messages(&self) -> u32 {
        match self.kind {
            ReadKind::Messages(count) => count,
            ReadKind::ShortScan(count) => count.min(bounds::scan_messages()),
            ReadKind::Scan | ReadKind::Index | ReadKind::Terms => bounds::scan_messages(),
        }
    }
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
    /// The terms of those that have any, in the same order. From cluster level 10.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub terms: Vec<(Offset, Terms)>,
}

impl Found {
    /// The terms at these offsets.
    pub fn terms_within(&self, offsets: &Range<u64>) -> &[(Offset, Terms)] {
        let index = |offset| self.terms.partition_point(|it| it.0.0 < offset);
        &self.terms[index(offsets.start)..index(offsets.end.max(offsets.start))]
    }

    pub(crate) fn at(&self, offset: u64) -> Option<&Candidate> {
        let index = self
            .messages
            .binary_search_by_key(&offset, |it| it.offset.0);
        self.messages.get(index.ok()?)
    }
}

/// A record that may be handed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "wire::Candidate", into = "wire::Candidate")]
pub struct Candidate {
    /// Its offset.
    pub offset: Offset,
    /// A hash of its key, if it has one.
    pub key: Option<u64>,
    /// What it is to the queue.
    pub kind: CandidateKind,
}

/// What a [`Candidate`] is. Only queues with `latest_per_key` get other kinds than the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CandidateKind {
    /// A message, with the time at which its headers want it delivered.
    Message(Option<Timestamp>),
    /// It finishes the message of its key, and is none itself.
    Tombstone,
    /// A redriven dead letter, which is older than any other message of its key.
    Redriven,
    /// A redriven copy whose original compaction will remove, and whose due time it takes.
    Replacing,
    /// A message whose key occurs among the records that a transaction hides (PROTOCOL Q15).
    InDoubt,
}

impl Candidate {
    /// The candidate as a scan reports it.
    pub fn scanned(self, is_tombstone: bool, is_redriven: bool) -> Self {
        let kind = match self.key {
            Some(_) if is_redriven => CandidateKind::Redriven,
            Some(_) if is_tombstone => CandidateKind::Tombstone,
            _ => self.kind,
        };
        Self { kind, ..self }
    }

    /// As a scan reports a redriven copy whose original compaction will remove.
    pub fn replacing(self, is_tombstone: bool) -> Self {
        let kind = match is_tombstone {
            true => CandidateKind::Tombstone,
            false => CandidateKind::Replacing,
        };
        Self { kind, ..self }
    }

    /// Whether a scan has reported it as a redriven copy.
    pub fn is_redriven(&self) -> bool {
        matches!(
            self.kind,
            CandidateKind::Redriven | CandidateKind::Replacing
        )
    }

    /// Its key, in a queue that uses keys.
    pub(crate) fn key(&self) -> Key {
        self.key.and_then(|hash| NonZeroU64::new(hash.max(1)))
    }

    pub(crate) fn due(&self) -> Timestamp {
        match self.kind {
            CandidateKind::Message(Some(at)) => due_time(at),
            _ => AT_ONCE,
        }
    }
}
