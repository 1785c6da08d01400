//! Topics consumed as a work queue (pure; PROTOCOL 2.16).
//!
//! Consumers take messages under a lock that ends by itself, and accept, release, reject or renew
//! each. A [`Queue`] knows offsets only, never records. So handing out takes two calls, with a read
//! of the logs between them: [`reserve`](Queue::reserve) says where to look, and
//! [`acquire`](Queue::acquire) makes [`Lease`]s of what was found there.
//!
//! The durable part is the fold of the queue's [`Change`]s. A method that changes it has applied its
//! changes when it returns; its answer counts once they are committed. Times are of two kinds: `now`
//! is the coordinator's monotonic clock in milliseconds, by which locks and pauses end; `wall` is
//! for messages that are scheduled. A new coordinator gives every lock its stored length again
//! ([`resume`](Queue::resume)), so that none is shorter than was promised.
//!
//! Start with `state/` and `delivery/`. `parked/` has the messages that wait in compact form, `keys/`, `fair/` and
//! `filters/` the optional modes, `jobs/` what only jobs need, `terms/` unique jobs, expiry and children,
//! `endings/` the ways out, `reports/` the descriptions, and
//! `bytes/` the stored forms.

mod bounds;
mod bytes;
mod config;
mod delivery;
mod endings;
mod fair;
mod filters;
mod idle_locks;
mod jobs;
mod keys;
mod moment;
mod parked;
mod reports;
mod settings;
mod state;
mod terms;
#[cfg(test)]
mod tests;
mod token;

pub use crate::ranges::Ranges;
pub use config::QueueConfig;
pub use delivery::acknowledge::{Action, DeadLetter, LockLost};
pub use delivery::acquire::Lease;
pub use delivery::read::{Candidate, CandidateKind, Found, Key, Read, ReadKind, Reservation};
pub use delivery::transactions::{Prepared, Undecided};
pub use endings::cancel::{Cancellation, Outlook};
pub use endings::cancelled::CancelError;
pub use endings::exits::Exits;
pub use endings::outcomes::Outcome;
pub use endings::replay::{ReplayProgress, ReplayReport, Replayed};
pub use endings::uncopied::{Extent, Uncopied, UncopiedLetters};
pub use fair::{Deliveries, Fairness, KeyBacklog, KeyLimit, KeyRate};
pub use filters::stretches::{Demand, Restart, Stretch, pass_excluded};
pub use jobs::{
    Census, FoundJobs, JobStatus, JobTimes, Lapse, LogSpan, Loss, Marks, Note, Phase, Promotion,
    Rejection, RetriedAs, Snooze, TokenCheck, shorten_stack,
};
pub use keys::salt::key_hint;
pub use parked::{Claim, KeyHistory, ParkingBudget};
pub use reports::counts::{Counts, Standing};
pub use reports::demand::DueMessages;
pub use reports::forecast::Forecast;
pub use reports::status::Status;
pub use settings::Settings;
pub use state::change::{Cause, Change, Parking, Step};
pub use state::queue::Queue;
pub use terms::{Children, Replacement};
pub use token::{InvalidToken, Slot, Token};

use pilgrimage_core::types::{InvalidSettings, Offset, Partition, TopicId};
use serde::{Deserialize, Serialize};

use moment::Moment;
use token::MessageId;

/// A place in a partition at which a queue begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The topic.
    #[serde(rename = "t")]
    pub topic: TopicId,
    /// The partition.
    #[serde(rename = "p")]
    pub partition: Partition,
    /// The first offset that is consumed.
    #[serde(rename = "o")]
    pub offset: Offset,
}

/// Why a queue did not do what it was asked. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    /// A setting is out of its bounds.
    #[error(transparent)]
    Settings(#[from] InvalidSettings),
    /// Messages that are in flight are not known by their keys.
    #[error(
        "ordering by key cannot be turned off, and can be turned on only while no message is unfinished"
    )]
    KeyOrderIsFixed,
    /// The queue does not consume that partition.
    #[error("the queue does not consume partition {1} of topic {0}")]
    UnknownPartition(TopicId, Partition),
    /// The reservation has ended by itself, or was answered before; what it held is offered to others.
    #[error("the reservation has expired")]
    ReservationOver,
}
