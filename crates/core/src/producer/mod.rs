//! What a partition remembers of its producers (pure): enough to append once what is sent
//! again (PROTOCOL 2.13).
//!
//! [`Producers`] is a fold of the log: it changes by the marks of the batches that are in the log,
//! in their order, and by nothing else, so that every replica that has the same log knows the same
//! (invariant 24), unless its node is short of [`memory`]. What may be appended is judged by a [`Draft`], which looks ahead over batches
//! that are about to be appended and is thrown away.
//!
//! Time is the log's own: the append times that leaders wrote into the batches. A step of it counts
//! for an hour at most. A node also knows the [`jumps`] of its clock, and keeps the keys that only those have aged.

mod cold_keys;
mod cold_producers;
mod draft;
mod filter;
pub mod jumps;
mod keys;
pub mod memory;
mod omission;
mod overflow;
mod pages;
mod resume;
pub mod shares;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;

pub use draft::{Draft, Original, Verdict};
pub use resume::Resumptions;
pub use state::{EXPIRE_KEYS_MS, EXPIRE_PRODUCERS_MS, Producers, WINDOW};
