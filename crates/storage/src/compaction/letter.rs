//! Tells a stored dead letter from a client's record that has some or all of its headers.

use pilgrimage_core::record::{DEAD_LETTER_QUEUE, Header, RecordRef};

const SOURCE_TOPIC: &str = "dead-letter-topic";
/// The headers with which the letters of every release end.
const HEADERS: [&str; 7] = [
    DEAD_LETTER_QUEUE,
    SOURCE_TOPIC,
    "dead-letter-partition",
    "dead-letter-offset",
    "dead-letter-timestamp",
    "dead-letter-attempts",
    "dead-letter-reason",
];
/// Follows them in a letter that a redrive has moved behind the others.
const FIRST_POSITION: &str = "dead-letter-first";

/// Whether `record` has the form in which a queue stores a letter in `topic`. `batch` is the header in the log,
/// because decryption drops the extension.
pub(super) fn is_letter(topic: &str, batch: &Header, record: &RecordRef<'_>) -> bool {
    if record.is_lookalike() {
        return false;
    }
    // Version 0.4.0 and older ones marked no lookalikes, so the form decides. A queue appends each letter alone, under
    // an idempotency key. Compaction drops that key, and merges the batches.
    let may_be_from_queue = match batch.is_marked() {
        true => batch.producer_id == 0 && batch.last_offset_delta == 0,
        false => batch.is_rewritten(),
    };
    if !may_be_from_queue {
        return false;
    }
    let mut headers = record
        .headers()
        .skip_while(|(name, _)| *name != DEAD_LETTER_QUEUE);
    let has_all = HEADERS.into_iter().all(|expected| {
        // No queue stores letters in a topic that it consumes.
        headers.next().is_some_and(|(name, value)| {
            name == expected && (name != SOURCE_TOPIC || value != topic.as_bytes())
        })
    });
    has_all && headers.all(|(name, _)| name == FIRST_POSITION)
}
