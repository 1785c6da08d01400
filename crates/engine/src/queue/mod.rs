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

mod acknowledge;
mod acquire;
mod agenda;
mod bench;
mod bounds;
mod bytes;
mod cancel;
mod cancelled;
mod change;
mod describe;
mod detached;
mod exits;
mod fate;
mod filtered;
mod filtered_keys;
mod idle;
#[cfg(test)]
mod invariants;
mod key_modes;
mod latest;
mod new_messages;
mod obstacles;
mod outcomes;
mod overdue;
mod parked;
mod prepared;
mod read;
mod ready;
pub mod released;
mod replay;
mod reserve;
mod runs;
mod salt;
mod settings;
mod share;
mod standing;
mod state;
mod takeover;
#[cfg(test)]
mod tests;
mod token;
mod uncopied;

pub use crate::ranges::Ranges;
pub use acknowledge::{Action, DeadLetter, LockLost};
pub use acquire::Lease;
pub use cancel::{Cancellation, Outlook};
pub use cancelled::CancelError;
pub use change::{Cause, Change, Parking, Step};
pub use describe::{Counts, Standing};
pub use exits::Exits;
pub use fate::Fate;
pub use filtered::{Demand, Restart, Stretch, pass_excluded};
pub use outcomes::Outcome;
pub use parked::{Claim, KeyHistory, ParkingBudget};
pub use prepared::{Prepared, Undecided};
pub use read::{Candidate, CandidateKind, Found, Key, Read, ReadKind, Reservation};
pub use salt::key_hint;
pub use settings::Settings;
pub use state::Queue;
pub use token::{InvalidToken, Slot, Token};
pub use uncopied::{Extent, Uncopied, UncopiedLetters};

use pilgrimage_core::types::{InvalidSettings, Offset, Partition, TopicId};
use serde::{Deserialize, Serialize};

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
