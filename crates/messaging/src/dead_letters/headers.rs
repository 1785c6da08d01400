//! The headers that make a record a dead letter.

use pilgrimage_core::record::{
    DEAD_LETTER_QUEUE, Lineage, Record, RecordId, RedrivenCopy, StoredRecord, says_when,
};
use pilgrimage_core::types::{GroupName, Offset, Partition, Timestamp};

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
/// The stack trace of a job's last failure, if its worker has sent one.
pub(super) const STACK: &str = "dead-letter-stack";
/// The job's error if its last lock or its timeout has expired, because the reason is the same for both.
pub(super) const LAPSE: &str = "dead-letter-lapse";
/// Where a letter stood at first that was put behind others.
pub(super) const FIRST: &str = "dead-letter-first";
/// In a subscription's letter, its event and the generation of its last delivery, as `ID/GENERATION`.
pub(super) const EVENT: &str = "dead-letter-event";

/// Whether a header tells of a death, or of when the message was to be delivered at first.
fn is_ours_or_due(name: &str) -> bool {
    let told = DEAD_LETTER_HEADERS.contains(&name);
    told || [CUT, FIRST, EVENT, STACK, LAPSE].contains(&name)
        || RedrivenCopy::is_header(name)
        || says_when(name)
}

/// The first header of this name, if it is text.
pub(crate) fn header<'a>(record: &'a Record, name: &str) -> Option<&'a str> {
    let (_, value) = record.headers.iter().find(|it| it.0 == name)?;
    str::from_utf8(value).ok()
}

/// Whether `queue` has given this letter up. Several queues may share a dead-letter topic.
pub(super) fn is_letter_of(queue: &GroupName, letter: &StoredRecord) -> bool {
    header(&letter.record, DEAD_LETTER_QUEUE) == Some(queue.as_str())
}

/// A record that has died. Its timestamp tells it from one of an earlier topic of the same name.
pub(crate) type Origin = (Partition, Offset, Timestamp);

/// The queue that has given a letter up, and the topic and record of its message.
pub(crate) fn origin_of(letter: &Record) -> Option<(&str, &str, Origin)> {
    let [queue, topic, partition, offset, time, ..] =
        DEAD_LETTER_HEADERS.map(|name| header(letter, name));
    let origin = (
        Partition(partition?.parse().ok()?),
        Offset(offset?.parse().ok()?),
        Timestamp(time?.parse().ok()?),
    );
    Some((queue?, topic?, origin))
}

/// A letter's lineage, and the generation in which its message died if it says so. Without [`EVENT`], the dead record
/// counts as the event.
pub(super) fn lineage_of(letter: &Record) -> Option<(Lineage, Option<u64>)> {
    let [_, _, partition, offset, time, ..] = DEAD_LETTER_HEADERS.map(|it| header(letter, it));
    let parent = RecordId::parse(&[partition?, offset?, time?].join(":"))?;
    let (event, generation) = header(letter, EVENT)
        .and_then(|it| it.split_once('/'))
        .unzip();
    let event = event.and_then(RecordId::parse).unwrap_or(parent);
    Some((
        Lineage { event, parent },
        generation.and_then(|it| it.parse().ok()),
    ))
}

/// Whether a part of the message was left out of its letter.
pub(crate) fn is_cut(letter: &Record) -> bool {
    letter.headers.iter().any(|(name, _)| name == CUT)
}

/// The message in a letter or in its original, to be written again: its retention restarts, and it is not delayed.
pub(crate) fn message_of(mut record: Record) -> Record {
    record.headers.retain(|(name, _)| !is_ours_or_due(name));
    record.timestamp = None;
    record
}
