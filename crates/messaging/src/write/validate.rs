//! Record validation. Every write path (records, batches, streamed lists, transactions) calls this module
//! before it appends anything.

use crate::ProduceError;
use pilgrimage_core::record::{Batch, InvalidRecord, Record, RedrivenCopy};
use pilgrimage_core::types::{Partition, Timestamp, TopicName, TopicSettings};
use pilgrimage_node::node::{Topic, UnknownPartition};

/// Validates the record at `index` of a request, and the partition that it names. `max_bytes` replaces the
/// topic's size limit and allows any headers but a delay that queues would not honour: it is for the records of Kafka
/// clients, and for copies of stored ones.
pub(crate) fn record(
    topic: &Topic,
    index: usize,
    (named, record): &(Option<Partition>, Record),
    now: Timestamp,
    max_bytes: Option<u32>,
) -> Result<(), ProduceError> {
    content(&topic.entry.settings, record, now, max_bytes)
        .map_err(|source| ProduceError::Record { index, source })?;
    // Consumers would skip it, and compaction would not take it for a new value. Kafka clients never read such copies.
    if max_bytes.is_none()
        && RedrivenCopy::of_record(topic.entry.id, record).is_some_and(|it| it.replaces.is_none())
    {
        let header = "the header redriven-for marks the record as a redriven copy in this topic: write it without \
                      that header";
        let source = InvalidRecord::Due {
            header: header.into(),
        };
        return Err(ProduceError::Record { index, source });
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
            .map_err(|source| ProduceError::Record { index, source })?;
    }
    Ok(())
}

/// Validates a batch that a client built. Blocking: it decompresses the batch.
pub(super) fn batch(
    settings: &TopicSettings,
    index: usize,
    batch: &Batch,
    now: Timestamp,
) -> Result<(), ProduceError> {
    let checked = batch.check_on_append(settings, now);
    checked.map_err(|source| ProduceError::Batch { index, source })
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
    max_bytes: Option<u32>,
) -> Result<(), InvalidRecord> {
    if let Some(max_bytes) = max_bytes {
        record.check_with_any_headers(max_bytes)?;
        return record.check_readable_due(settings, now);
    }
    record.check(settings.max_record_bytes)?;
    record.check_due(settings, now)
}
