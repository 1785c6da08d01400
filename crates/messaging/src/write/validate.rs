//! Record validation. Every write path (records, batches, streamed lists, transactions) calls this module
//! before it appends anything.

use crate::{ProduceError, RecordRefusal};
use pilgrimage_core::record::{Batch, InvalidRecord, Record, RedrivenCopy};
use pilgrimage_core::types::{Partition, Timestamp, TopicName, TopicSettings};
use pilgrimage_node::node::{Topic, UnknownPartition};

/// Replaces a topic's limit on the size of a record, and allows any headers but a delay that queues would not honour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordLimit {
    /// So many bytes, for the records of Kafka and SQS clients.
    Bytes(u32),
    /// None, for a queue's copy of a stored record. Only such a record may be marked as redriven.
    FromQueue,
}

/// Validates the record at `index` of a request, and the partition that it names.
pub(crate) fn record(
    topic: &Topic,
    index: usize,
    (named, record): &(Option<Partition>, Record),
    now: Timestamp,
    limit: Option<RecordLimit>,
) -> Result<(), ProduceError> {
    topic.check_writable()?;
    content(&topic.entry.settings, record, now, limit)
        .map_err(|error| RecordRefusal::Invalid(error).at(index))?;
    if limit != Some(RecordLimit::FromQueue) {
        no_copy(topic, record).map_err(|refusal| refusal.at(index))?;
    }
    Ok(partition(
        &topic.entry.name,
        *named,
        topic.partitions.len() as u32,
    )?)
}

/// Validates records against the settings that their topic would get, so that an invalid request
/// creates no topic.
pub(crate) fn for_new_topic(
    topic: &TopicName,
    defaults: &TopicSettings,
    records: &[(Option<Partition>, Record)],
    now: Timestamp,
) -> Result<(), ProduceError> {
    for (index, (named, record)) in records.iter().enumerate() {
        partition(topic, *named, defaults.partitions)?;
        content(defaults, record, now, None)
            .map_err(|error| RecordRefusal::Invalid(error).at(index))?;
    }
    Ok(())
}

/// Validates a batch that a client built, and returns it as it is appended. `topic` is None if it does not exist yet.
/// Blocking: it decompresses the batch.
pub(super) fn batch(
    topic: Option<&Topic>,
    settings: &TopicSettings,
    index: usize,
    batch: Batch,
    now: Timestamp,
) -> Result<Batch, ProduceError> {
    let admitted = batch.admit(settings, now, |record| {
        let is_marked = record
            .headers()
            .any(|(name, _)| RedrivenCopy::is_header(name));
        match topic.filter(|_| is_marked) {
            Some(topic) => no_copy(topic, &record.to_stored().record)
                .map_err(|_| InvalidRecord::MarkedAsRedriven),
            None => Ok(()),
        }
    });
    admitted.map_err(|source| ProduceError::Batch { index, source })
}

/// Refuses a client's record that would pass for a redriven copy, which consumers skip.
fn no_copy(topic: &Topic, record: &Record) -> Result<(), RecordRefusal> {
    match RedrivenCopy::of_record(topic.entry.id, record) {
        Some(_) => Err(RecordRefusal::MarkedAsRedriven),
        None => Ok(()),
    }
}

/// Validates the partition that a request names, if any, for a topic with this many partitions.
pub(crate) fn partition(
    topic: &TopicName,
    named: Option<Partition>,
    partitions: u32,
) -> Result<(), UnknownPartition> {
    match named {
        Some(partition) if partitions <= partition.0 => Err(UnknownPartition {
            topic: topic.clone(),
            partition,
            partitions,
        }),
        _ => Ok(()),
    }
}

fn content(
    settings: &TopicSettings,
    record: &Record,
    now: Timestamp,
    limit: Option<RecordLimit>,
) -> Result<(), InvalidRecord> {
    match limit {
        Some(RecordLimit::Bytes(bytes)) => record.check_with_any_headers(bytes)?,
        // A copy has no delay.
        Some(RecordLimit::FromQueue) => return record.check_with_any_headers(u32::MAX),
        None => record.check(settings.max_record_bytes)?,
    }
    record.check_due(settings, now)
}
