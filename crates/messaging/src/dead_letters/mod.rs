//! Dead letters: copying them to their topic, listing, redriving and discarding them.

pub(crate) mod chosen;
pub(crate) mod copier;
mod copy;
pub(crate) mod headers;
pub(crate) mod letter_queue;
mod list;
mod redrive;
mod topic;

pub use headers::DEAD_LETTER_HEADERS;
pub use list::PendingLetter;
