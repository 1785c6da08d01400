//! Fair queues, in which keys take turns and may have limits (PROTOCOL Q27). From cluster level 7.
//!
//! Such a queue reads ahead of its consumers, so that it knows every key that waits. The first due messages of a key
//! are tracked, and form its *lane*. The others are parked as its *overflow*, and move up as the lane empties.
//! [`Turns`] chooses among the lanes.

mod lanes;
mod read_ahead;
mod report;
mod reserve;
mod settings;
mod spent;
mod turns;

pub(crate) use lanes::LaneRoom;
pub(crate) use read_ahead::ReadAhead;
pub use report::KeyBacklog;
pub use settings::{Fairness, KeyLimit, KeyRate};
pub(crate) use turns::Turns;
