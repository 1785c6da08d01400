//! Converts between the engine's types and what nodes store and send.
//!
//! The bytes are the JSON of the [`wire`] types. What came with
//! levels 4 and 5 is written as a time, a hash or a count that nothing else has. `tests/golden.rs` pins all of them.

pub(super) mod ends;
pub(super) mod packed;
pub(super) mod runs;
pub(super) mod wire;

use std::num::{NonZeroU32, NonZeroU64};

use pilgrimage_core::types::Timestamp;
use serde::{Deserialize, Serialize};

use super::bounds::SCAN_MESSAGES;
use super::delivery::read::due_time;
use super::{Candidate, CandidateKind, Key, Note, Outcome, Read, ReadKind, Status, Step};

/// The time of a `Kept` that is another step, and the hashes that tell which.
const OTHER_STEP: Timestamp = Timestamp(i64::MAX);
const PARKED: u64 = u64::MAX;
const CANCELLED: u64 = u64::MAX - 1;

/// The due times of candidates that are no plain messages. `REDRIVEN` is also the time of a `Kept`.
const TOMBSTONE: Timestamp = Timestamp(-1);
const REDRIVEN: Timestamp = Timestamp(-2);
const REPLACING: Timestamp = Timestamp(-3);
const IN_DOUBT: Timestamp = Timestamp(i64::MIN);

/// The counts of scans. That of a short one is `SHORT_SCAN` plus its number of offsets.
const SCAN: u32 = u32::MAX;
const INDEX: u32 = u32::MAX - 1;
const SHORT_SCAN: u32 = INDEX - 1 - SCAN_MESSAGES;
const TERMS: u32 = SHORT_SCAN;

/// A missing key is written as 0.
fn hash_of(key: Key) -> u64 {
    key.map_or(0, NonZeroU64::get)
}

/// A step in a coordinator's log.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum StoredStep {
    Basic(wire::Step),
    Ended { ended: Outcome },
    Job(JobStep),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum JobStep {
    Interrupted,
    Snoozed(u64, Timestamp, bool),
    Limited(NonZeroU32),
    Completed,
    Noted(Box<Note>),
}

impl From<Step> for StoredStep {
    fn from(step: Step) -> Self {
        use wire::Step as Stored;
        match step {
            Step::Redriven(key) => Self::Basic(Stored::Kept(REDRIVEN, hash_of(key))),
            Step::Kept(at, key) => Self::Basic(Stored::Kept(at, hash_of(key))),
            Step::Cancelled => Self::Basic(Stored::Kept(OTHER_STEP, CANCELLED)),
            Step::Parked => Self::Basic(Stored::Kept(OTHER_STEP, PARKED)),
            Step::Leased(lock_ms) => Self::Basic(Stored::Leased(lock_ms)),
            Step::Renewed(lock_ms) => Self::Basic(Stored::Renewed(lock_ms)),
            Step::Held => Self::Basic(Stored::Held),
            Step::Released => Self::Basic(Stored::Released),
            Step::Paused(delay_ms, at) => Self::Basic(Stored::Paused(delay_ms, at)),
            Step::Accepted => Self::Basic(Stored::Accepted),
            Step::Died(cause) => Self::Basic(Stored::Died(cause)),
            Step::Buried => Self::Basic(Stored::Buried),
            Step::Expired => Self::Basic(Stored::Expired),
            Step::Ended(ended) => Self::Ended { ended },
            Step::Interrupted => Self::Job(JobStep::Interrupted),
            Step::Snoozed(delay_ms, at, rests) => Self::Job(JobStep::Snoozed(delay_ms, at, rests)),
            Step::Limited(timeout_ms) => Self::Job(JobStep::Limited(timeout_ms)),
            Step::Completed => Self::Job(JobStep::Completed),
            Step::Noted(note) => Self::Job(JobStep::Noted(note)),
        }
    }
}

impl From<StoredStep> for Step {
    fn from(step: StoredStep) -> Self {
        match step {
            StoredStep::Basic(step) => step.into(),
            StoredStep::Ended { ended } => Self::Ended(ended),
            StoredStep::Job(JobStep::Interrupted) => Self::Interrupted,
            StoredStep::Job(JobStep::Limited(timeout_ms)) => Self::Limited(timeout_ms),
            StoredStep::Job(JobStep::Completed) => Self::Completed,
            StoredStep::Job(JobStep::Noted(note)) => Self::Noted(note),
            StoredStep::Job(JobStep::Snoozed(delay_ms, at, rests)) => {
                Self::Snoozed(delay_ms, at, rests)
            }
        }
    }
}

impl From<wire::Step> for Step {
    fn from(step: wire::Step) -> Self {
        use wire::Step as Stored;
        match step {
            Stored::Kept(OTHER_STEP, CANCELLED) => Self::Cancelled,
            Stored::Kept(OTHER_STEP, PARKED) => Self::Parked,
            Stored::Kept(REDRIVEN, hash) => Self::Redriven(NonZeroU64::new(hash)),
            Stored::Kept(at, hash) => Self::Kept(due_time(at), NonZeroU64::new(hash)),
            Stored::Leased(lock_ms) => Self::Leased(lock_ms),
            Stored::Renewed(lock_ms) => Self::Renewed(lock_ms),
            Stored::Held => Self::Held,
            Stored::Released => Self::Released,
            Stored::Paused(delay_ms, at) => Self::Paused(delay_ms, at),
            Stored::Accepted => Self::Accepted,
            Stored::Died(cause) => Self::Died(cause),
            Stored::Buried => Self::Buried,
            Stored::Expired => Self::Expired,
        }
    }
}

impl From<Read> for wire::Read {
    fn from(read: Read) -> Self {
        Self {
            topic: read.topic,
            partition: read.partition,
            from: read.from,
            count: match read.kind {
                ReadKind::Messages(count) => count,
                ReadKind::Scan => SCAN,
                ReadKind::ShortScan(count) => SHORT_SCAN + count,
                ReadKind::Index => INDEX,
                ReadKind::Terms => TERMS,
            },
        }
    }
}

impl From<wire::Read> for Read {
    fn from(read: wire::Read) -> Self {
        Self {
            topic: read.topic,
            partition: read.partition,
            from: read.from,
            kind: match read.count {
                SCAN => ReadKind::Scan,
                INDEX => ReadKind::Index,
                TERMS => ReadKind::Terms,
                count @ ..SHORT_SCAN => ReadKind::Messages(count),
                count => ReadKind::ShortScan(count - SHORT_SCAN),
            },
        }
    }
}

impl From<Candidate> for wire::Candidate {
    fn from(candidate: Candidate) -> Self {
        Self {
            offset: candidate.offset,
            key: candidate.key,
            deliver_at: match candidate.kind {
                CandidateKind::Message(at) => at.map(due_time),
                CandidateKind::Tombstone => Some(TOMBSTONE),
                CandidateKind::Redriven => Some(REDRIVEN),
                CandidateKind::Replacing => Some(REPLACING),
                CandidateKind::InDoubt => Some(IN_DOUBT),
            },
        }
    }
}

impl From<wire::Candidate> for Candidate {
    fn from(candidate: wire::Candidate) -> Self {
        Self {
            offset: candidate.offset,
            key: candidate.key,
            kind: match candidate.deliver_at {
                Some(TOMBSTONE) => CandidateKind::Tombstone,
                Some(REDRIVEN) => CandidateKind::Redriven,
                Some(REPLACING) => CandidateKind::Replacing,
                Some(IN_DOUBT) => CandidateKind::InDoubt,
                at => CandidateKind::Message(at),
            },
        }
    }
}

/// A [`Status`] between nodes, in the form that 0.8.0 sends.
#[derive(Serialize, Deserialize)]
pub(super) enum SentStatus {
    Undelivered(Option<Timestamp>),
    InFlight(u32),
    Retrying(u32, Timestamp),
    Dying(u32),
    Cancelled,
    Ended(Outcome),
    Accepted,
    Forgotten,
}

impl From<Status> for SentStatus {
    fn from(status: Status) -> Self {
        match status {
            Status::Undelivered(due) => Self::Undelivered(due),
            Status::InFlight(deliveries) => Self::InFlight(deliveries),
            Status::Retrying(deliveries, due) => Self::Retrying(deliveries, due),
            Status::Dying(deliveries) => Self::Dying(deliveries),
            Status::Ended(Outcome::Cancelled) => Self::Cancelled,
            Status::Ended(outcome) => Self::Ended(outcome),
            Status::AcceptedOrExcluded => Self::Accepted,
            Status::Forgotten => Self::Forgotten,
        }
    }
}

impl From<SentStatus> for Status {
    fn from(status: SentStatus) -> Self {
        match status {
            SentStatus::Undelivered(due) => Self::Undelivered(due),
            SentStatus::InFlight(deliveries) => Self::InFlight(deliveries),
            SentStatus::Retrying(deliveries, due) => Self::Retrying(deliveries, due),
            SentStatus::Dying(deliveries) => Self::Dying(deliveries),
            SentStatus::Cancelled => Self::Ended(Outcome::Cancelled),
            SentStatus::Ended(outcome) => Self::Ended(outcome),
            SentStatus::Accepted => Self::AcceptedOrExcluded,
            SentStatus::Forgotten => Self::Forgotten,
        }
    }
}
