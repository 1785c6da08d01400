//! The copies that a redrive appends to a topic, and which consumers skip them.

use bytes::Bytes;

use super::gaps::retain_batches;
use super::lineage::FROM;
use super::{Batch, Header, Record, RecordRef, hash_key};
use crate::types::{GroupName, Offset, TopicId};

/// The header of a dead letter that names its queue.
pub const DEAD_LETTER_QUEUE: &str = "dead-letter-queue";
/// Names the queue or subscription that a copy is for, followed by its [`suffix`].
const FOR: &str = "redriven-for";
/// In a copy that was written to a compacted topic below cluster level 5, the offset of the record that it replaces.
/// A second one names the root.
const REPLACES: &str = "redriven-replaces";

/// What the headers of a redriven copy say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RedrivenCopy<'a> {
    owner: &'a [u8],
    /// The original, if compaction will remove it in favour of the copy. Consumers that have not had the original
    /// then need the copy.
    pub replaces: Option<Offset>,
    /// The record that a client wrote. It differs from `replaces` if that is a copy too.
    pub root: Option<Offset>,
}

impl<'a> RedrivenCopy<'a> {
    /// `record` with the header of a copy for `queue` in `topic`.
    pub fn mark(record: &Record, topic: TopicId, queue: &GroupName) -> Record {
        let suffix = suffix(topic, record.key.as_deref(), record.value.as_deref());
        record.clone().with_header(FOR, owner(queue) + &suffix)
    }

    /// Whether a redrive adds a header of this name.
    pub fn is_header(name: &str) -> bool {
        name == FOR || name == REPLACES || name == FROM
    }

    /// None unless a redrive has appended `record`, which is in the batch with this header.
    pub fn of(batch: &Header, record: &RecordRef<'a>) -> Option<Self> {
        if !may_be_copy(batch) {
            return None;
        }
        Self::parse(record.headers(), || {
            suffix(batch.topic_id, record.key, record.value)
        })
    }

    /// As [`of`](Self::of), for a record that was read from `topic`.
    pub fn of_record(topic: TopicId, record: &'a Record) -> Option<Self> {
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), &value[..]));
        Self::parse(headers, || {
            suffix(topic, record.key.as_deref(), record.value.as_deref())
        })
    }

    fn parse(
        mut headers: impl Iterator<Item = (&'a str, &'a [u8])>,
        suffix: impl FnOnce() -> String,
    ) -> Option<Self> {
        let (_, mark) = headers.find(|(name, _)| *name == FOR)?;
        let mut offsets = headers
            .filter(|(name, _)| *name == REPLACES)
            .filter_map(|(_, value)| std::str::from_utf8(value).ok()?.parse().ok().map(Offset));
        let replaces = offsets.next();
        Some(Self {
            owner: mark.strip_suffix(suffix().as_bytes())?,
            replaces,
            root: replaces.map(|replaced| offsets.next().unwrap_or(replaced)),
        })
    }

    /// Whether groups and plain reads skip it. They do unless it replaces its original.
    pub fn is_skipped(self) -> bool {
        self.replaces.is_none()
    }

    /// Whether it was a dead letter of `queue`.
    pub fn is_for(&self, queue: &GroupName) -> bool {
        self.owner == owner(queue).as_bytes()
    }
}

/// A queue and a subscription may have the same name, but no name has a colon.
fn owner(queue: &GroupName) -> String {
    let subscription = queue.subscription();
    subscription.map_or_else(|| format!("queue:{queue}"), str::to_owned)
}

/// Ties the header to one message in one topic, so that it means nothing on a record that a client writes with it.
fn suffix(topic: TopicId, key: Option<&[u8]>, value: Option<&[u8]>) -> String {
    let [key, value] = [key, value].map(|part| hash_key(part.unwrap_or_default()));
    let hash = hash_key([*topic.0.as_bytes(), key, value].as_flattened());
    format!("/{:016x}", u128::from_be_bytes(hash) >> 64)
}

/// A redrive appends each copy alone, so other batches need not be decompressed.
fn may_be_copy(batch: &Header) -> bool {
    batch.record_count == 1
}

/// Leaves out the redriven copies that [are skipped](RedrivenCopy::is_skipped).
pub fn without_redriven(batches: &Bytes) -> Bytes {
    let is_skipped = |mut bytes: Bytes| {
        let batch = Batch::take(&mut bytes).ok()?;
        let unpacked = batch.unpack().ok()?;
        let record = unpacked.records().next()?.ok()?;
        Some(RedrivenCopy::of(&batch.header, &record)?.is_skipped())
    };
    retain_batches(batches, |header, range| {
        !may_be_copy(header) || is_skipped(batches.slice(range)) != Some(true)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{BatchBuilder, Codec, Producer};
    use crate::types::Timestamp;

    /// That of a batch that is not in a log yet.
    const TOPIC: TopicId = TopicId(uuid::Uuid::nil());

    fn batch(records: &[Record]) -> Batch {
        let mut builder = BatchBuilder::default();
        for record in records {
            builder.push(record, Timestamp(0));
        }
        builder.build(Codec::None, Producer::default()).unwrap()
    }

    fn copy(queue: &GroupName, replaces: Option<Offset>) -> Record {
        let marked = RedrivenCopy::mark(&Record::text("x"), TOPIC, queue);
        match replaces {
            Some(offset) => marked.with_header(REPLACES, offset.to_string()),
            None => marked,
        }
    }

    #[test]
    fn a_queue_and_a_subscription_of_the_same_name_are_different_owners() {
        let queue: GroupName = "mails".parse().unwrap();
        let owners = [queue.backing_queue(1).unwrap(), queue];
        for owner in &owners {
            let batch = batch(&[copy(owner, Some(Offset(3)))]);
            let unpacked = batch.unpack().unwrap();
            let record = unpacked.records().next().unwrap().unwrap();
            let found = RedrivenCopy::of(&batch.header, &record).unwrap();
            assert_eq!(found.replaces, Some(Offset(3)));
            for reader in &owners {
                assert_eq!(found.is_for(reader), reader == owner);
            }
        }
    }

    #[test]
    fn groups_keep_replacements_and_records_that_only_have_the_header() {
        let queue: GroupName = "mails".parse().unwrap();
        let bytes = |records: &[Record]| batch(records).bytes().to_vec();
        let plain = bytes(&[Record::text("x")]);
        let skipped = bytes(&[copy(&queue, None)]);
        let replacing = bytes(&[copy(&queue, Some(Offset(0)))]);
        let imported = bytes(&[copy(&queue, None), Record::text("y")]);
        let all = [&plain[..], &skipped, &replacing, &imported, &skipped].concat();
        let kept = [plain, replacing, imported].concat();
        assert_eq!(without_redriven(&all.into()), kept);
    }

    #[test]
    fn the_header_counts_only_on_its_own_message_in_its_own_topic() {
        let queue: GroupName = "mails".parse().unwrap();
        let other = TopicId(uuid::Uuid::from_u128(7));
        let edited = Record {
            value: Some("y".into()),
            ..copy(&queue, None)
        };
        for record in [
            RedrivenCopy::mark(&Record::text("x"), other, &queue),
            Record::text("x").with_header(FOR, "queue:mails"),
            copy(&queue, None).with_key("k"),
            edited,
        ] {
            let bytes = batch(&[record]).bytes().clone();
            assert_eq!(without_redriven(&bytes), bytes);
        }
    }
}
