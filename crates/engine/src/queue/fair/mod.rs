//! Fair queues, in which keys take turns and may have limits (PROTOCOL Q27).
//!
//! Such a queue reads ahead of its consumers, so that it knows every key that waits. The due messages of a key form its
//! *lane*, whether they are tracked or parked, and [`Turns`] chooses among the lanes. A parked message is tracked only
//! when its turn has come, so fairness does not depend on how many messages the queue tracks.

mod holdings;
mod lanes;
mod line_up;
mod priorities;
mod queue_limits;
mod rate_log;
mod read_ahead;
mod report;
mod rereads;
mod reserve;
mod settings;
mod spent;
mod turns;

pub(crate) use holdings::Holdings;
pub(crate) use lanes::Precedence;
pub use rate_log::Deliveries;
pub(crate) use rate_log::RateLog;
pub(crate) use read_ahead::ReadAhead;
pub use report::KeyBacklog;
pub use settings::{Fairness, KeyLimit, KeyRate};
pub(crate) use turns::{KEY_WEIGHT, Turns};
