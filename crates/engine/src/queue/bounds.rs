//! The limits of a queue that several modules apply, and that a test may shrink.

#[cfg(not(test))]
pub(super) use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::limits;

#[cfg(test)]
pub(super) use super::tests::threshold;

/// The most records in one scan.
pub(super) const SCAN_MESSAGES: u32 = 5_000;

pub(super) fn scan_messages() -> u32 {
    threshold("scan_messages", 2, SCAN_MESSAGES)
}

/// The most messages that a queue tracks.
pub(super) fn messages() -> usize {
    threshold("queue_messages", 8, limits::QUEUE_MESSAGES)
}

/// The most ends, cancellations or unseen ranges that the partitions of a queue remember together.
pub(super) fn ends() -> usize {
    threshold("queue_ends", 16, limits::QUEUE_ENDS)
}

/// The most ranges of one outcome that they remember together.
pub(super) fn outcomes() -> usize {
    ends().div_ceil(10)
}
