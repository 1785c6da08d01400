//! Consumer groups (pure): who reads which partitions, and how far the group is.
//!
//! [`Group`] is the state of one group. Its owner, the group's coordinator, hands it commands; each
//! decides, changes the state, and returns the [`Change`]s that the state is a fold of (PROTOCOL
//! 2.15). **An answer may show what earlier commands have changed: it is given out only when all
//! changes returned so far are committed.** Otherwise a generation could be seen twice.
//!
//!
//! Members speak plain HTTP: requests are lost, repeated and reordered, and a member holds no more
//! than its last answer. So each [`Poll`] says which generation that answer had, and whatever it
//! does depends on it:
//!
//! - A partition that is to go to another member is missing from its owner's answers from some
//!   generation on. It is handed over when the owner polls with that generation or a later one, or
//!   when its session has ended (G4).
//! - A commit counts if its sender has the partition, or is still to give it up, and has heard that
//!   it got it (G3). Offsets only go ahead; a commit of what is finished already succeeds and does
//!   nothing, so that it may be repeated (G5).

mod balance;
pub mod classic;
pub mod consumer;
pub mod footprint;
mod pending;
mod poll;
mod range;
mod removed;
mod schedule;
mod share;
mod state;
mod subscription;
#[cfg(test)]
mod tests;
mod upkeep;

use std::collections::BTreeMap;

pub use pending::{
    PendingChange, apply_pending, of_transactional_id, pending_transactions, transactional_id_of,
    unstable,
};
pub use poll::{Answer, Assigned, Poll, Refusal, Start};
pub use removed::{REMOVED_RUNS, Removed, forget_letters_from, remove_letters, removed_letters};
pub use schedule::{ScheduleFailure, ScheduleProgress, of_schedule, schedule_of};
pub use state::{Change, Group, MemberId, Offsets};
pub use subscription::{Subscription, restrict};
pub use upkeep::{
    Description, MemberDescription, Phase, RETENTION_MS, abandoned_topics, has_kafka_members,
    is_kafka_group, raise_generation, tick_by,
};

use pilgrimage_core::types::{Shape, TopicName};

/// The end of the name of a group whose offsets say how far the dead letters of a queue are sent back.
/// They are never forgotten: those letters would be sent again.
pub const REDRIVE: &str = ".redrive";

/// The topics that exist.
pub type Topics = BTreeMap<TopicName, Shape>;
