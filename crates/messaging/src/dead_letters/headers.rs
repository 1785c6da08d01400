//! The headers that make a record a dead letter.

use pilgrimage_core::record::{DEAD_LETTER_QUEUE, RedrivenCopy, StoredRecord, says_when};
use pilgrimage_core::types::GroupName;

/// Headers of a dead letter: which queue gave the message up, where it stood and its time, after how many
/// deliveries, and why.
pub const DEAD_LETTER_HEADERS: [&str; 7] = [
    DEAD_LETTER_QUEUE,
    "dead-letter-topic",
    "dead-letter-partition",
    "dead-letter-offset",
    "dead-letter-timestamp",
    "dead-letter-attempts",
    "dead-letter-reason",
];
/// Says what of the message is left out, because it does not fit into the dead-letter topic or must not be uploaded.
pub(super) const CUT: &str = "dead-letter-cut";
/// Where a letter stood at first that was put behind others.
pub(super) const FIRST: &str = "dead-letter-first";

/// Whether a header tells of a death, or of when the message was to be delivered at first.
pub(super) fn is_ours_or_due(name: &str) -> bool {
    let told = DEAD_LETTER_HEADERS.contains(&name);
    told || [CUT, FIRST].contains(&name) || RedrivenCopy::is_header(name) || says_when(name)
}

/// Whether `queue` has given this letter up. Several queues may share a dead-letter topic.
pub(crate) fn is_letter_of(queue: &GroupName, letter: &StoredRecord) -> bool {
    let mut headers = letter.record.headers.iter();
    let of = headers.find(|(name, _)| name == DEAD_LETTER_HEADERS[0]);
    of.is_some_and(|(_, of)| of == queue.as_str().as_bytes())
}
