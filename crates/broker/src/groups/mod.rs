//! Consumer groups: polling, offsets, and the embedded consumer.

mod consumer;
pub(super) mod offsets;
mod poll;
mod poll_response;
pub(super) mod read_budget;
pub(super) mod requests;

pub use consumer::{Consumer, ConsumerError, GroupRecord};
pub use offsets::{FinishedOffsets, GroupDescription, PartitionOffset, Place};
pub use poll::{Poll, SESSION};
pub use poll_response::{Polled, Portion, Skipped};
