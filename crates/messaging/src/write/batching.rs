//! Partitioning: assigns records to partitions and builds one batch for each.

use super::idempotence::Marking;
use super::validate::{self, RecordLimit};
use crate::ProduceError;
use pilgrimage_core::record::{Batch, BatchBuilder, Codec, Record, partition_for_key};
use pilgrimage_core::types::{Compression, Partition, Timestamp, limits};
use pilgrimage_node::node::Topic;

/// The number of partitions among which keys choose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Spread {
    pub(crate) partitions: u32,
    /// The topic began with fewer.
    pub(crate) grown: bool,
}

impl Spread {
    /// For what is in one partition as a whole: the number does not matter.
    pub(crate) const FIRST: Self = Self {
        partitions: 0,
        grown: false,
    };

    /// Notes it in the fingerprint of a request: a partition may have other records of the same request
    /// under another number.
    pub(crate) fn mark(self, mut fingerprint: [u8; 16]) -> [u8; 16] {
        let number = if self.grown { self.partitions } else { 0 };
        fingerprint[12..].copy_from_slice(&number.to_le_bytes());
        fingerprint
    }

    /// As the topic is now.
    pub(crate) fn of(topic: &Topic) -> Self {
        let last = topic.partitions.last();
        Self {
            partitions: topic.entry.settings.partitions,
            grown: last.is_some_and(|last| last.record.added_at.is_some()),
        }
    }

    /// As the topic was at some time since `since`, before it grew: the latest first.
    pub(super) fn earlier(topic: &Topic, since: Timestamp) -> Vec<Self> {
        let added_at = |partition: u32| {
            let place = topic.partitions.get(partition as usize);
            place.and_then(|place| place.record.added_at)
        };
        let mut earlier = Vec::new();
        let mut partitions = topic.partitions.len() as u32;
        while let Some(last) = partitions.checked_sub(1)
            && let Some(at) = added_at(last).filter(|at| since <= *at)
        {
            // Those of one change have one time.
            while partitions != 0 && added_at(partitions - 1) == Some(at) {
                partitions -= 1;
            }
            let grown = partitions.checked_sub(1).and_then(added_at).is_some();
            earlier.push(Self { partitions, grown });
        }
        earlier
    }
}

/// The partition of a record that names none: by its key, else by that of the request, if there is one.
pub(crate) fn place(record: &Record, keyless: Option<&[u8]>, partitions: u32) -> Option<u32> {
    let key = record.key.as_deref().or(keyless)?;
    Some(partition_for_key(key, partitions))
}

/// What of a request goes to one partition.
struct Pending {
    partition: u32,
    builder: BatchBuilder,
    /// Indexes of the request's records, in the order in which they were added.
    indexes: Vec<usize>,
}

/// A batch for a partition, and which of the request's records it has, in order.
pub(crate) type Built = (Partition, Batch, Vec<usize>);

/// How the batches are packed that a node makes for the topic.
pub(crate) fn codec_of(topic: &Topic) -> Codec {
    match topic.entry.settings.compression {
        Compression::Zstd => Codec::Zstd,
        Compression::Producer => Codec::None,
    }
}

/// Checks the record that stands at `index` of a request, and gives its partition; none if that may be any.
pub(super) fn checked_place(
    topic: &Topic,
    index: usize,
    addressed @ (named, record): &(Option<Partition>, Record),
    now: Timestamp,
    marking: &Marking,
) -> Result<Option<u32>, ProduceError> {
    validate::record(topic, index, addressed, now, marking.limit)?;
    Ok(match named {
        Some(partition) => Some(partition.0),
        None => place(record, marking.keyless.as_deref(), marking.partitions),
    })
}

/// Most bytes that a trace context adds to the records of one request.
const TRACE_BYTES: usize = 8 * 1024 * 1024;

/// Encodes a checked record, with the request's trace context. `traced` counts the bytes that this has added.
fn push(
    builder: &mut BatchBuilder,
    (topic, marking): (&Topic, &Marking),
    record: &Record,
    now: Timestamp,
    traced: &mut usize,
) {
    if marking.limit == Some(RecordLimit::FromQueue) {
        builder.push_from_queue(record, now);
        return;
    }
    let Some(trace) = &marking.trace else {
        builder.push(record, now);
        return;
    };
    let (size, max) = (record.size(), topic.entry.settings.max_record_bytes);
    let record = trace.added_to(record, (size + TRACE_BYTES - *traced).min(max as usize));
    *traced += record.size() - size;
    builder.push(&record, now);
}

fn finish(
    topic: &Topic,
    partition: u32,
    builder: BatchBuilder,
    marking: &Marking,
) -> Result<Option<(Partition, Batch)>, ProduceError> {
    let codec = match marking.compress {
        true => Codec::Zstd,
        false => codec_of(topic),
    };
    let partition = topic.check_partition(Partition(partition))?;
    if limits::BATCH_BYTES < builder.batch_len() {
        return Err(ProduceError::TooLarge {
            partition: topic.name_of(partition),
        });
    }
    let batch = builder.build(codec, marking.producer);
    Ok(batch.map(|batch| (partition, batch)))
}

fn build(
    topic: &Topic,
    pending: Vec<Pending>,
    marking: &Marking,
) -> Result<Vec<Built>, ProduceError> {
    let mut built = Vec::with_capacity(pending.len());
    for group in pending {
        if let Some((partition, batch)) = finish(topic, group.partition, group.builder, marking)? {
            built.push((partition, batch, group.indexes));
        }
    }
    Ok(built)
}

/// About the bytes that a record takes in a batch.
fn encoded_size(record: &Record) -> usize {
    record.size() + 64
}

/// A shortcut for [`batches`], without its lists. None unless the request has one record and no trace context.
pub(super) fn single(
    topic: &Topic,
    records: &[(Option<Partition>, Record)],
    now: Timestamp,
    marking: &Marking,
) -> Result<Option<(Partition, Batch)>, ProduceError> {
    let ([addressed @ (_, record)], None) = (records, &marking.trace) else {
        return Ok(None);
    };
    let bytes = encoded_size(record);
    let partition = checked_place(topic, 0, addressed, now, marking)?
        .unwrap_or_else(|| topic.sticky.choose(bytes, marking.partitions));
    let mut builder = BatchBuilder::marked(bytes, marking.extension);
    push(&mut builder, (topic, marking), record, now, &mut 0);
    finish(topic, partition, builder, marking)
}

/// Records as batches for their partitions, checked and marked, to be appended later.
pub(crate) fn batches(
    topic: &Topic,
    records: &[(Option<Partition>, Record)],
    now: Timestamp,
    marking: &Marking,
) -> Result<Vec<Built>, ProduceError> {
    match build(topic, distribute(topic, records, now, marking)?, marking) {
        Err(ProduceError::TooLarge { .. }) if marking.trace.is_some() => {
            let mut untraced = marking.clone();
            untraced.trace = None;
            batches(topic, records, now, &untraced)
        }
        built => built,
    }
}

fn distribute(
    topic: &Topic,
    records: &[(Option<Partition>, Record)],
    now: Timestamp,
    marking: &Marking,
) -> Result<Vec<Pending>, ProduceError> {
    let (mut keyless, mut traced) = (None, 0);
    let mut pending: Vec<Pending> = Vec::new();
    for (index, addressed) in records.iter().enumerate() {
        let (_, record) = addressed;
        let partition =
            checked_place(topic, index, addressed, now, marking)?.unwrap_or_else(|| {
                *keyless.get_or_insert_with(|| {
                    let bytes = records.iter().map(|(_, record)| encoded_size(record)).sum();
                    topic.sticky.choose(bytes, marking.partitions)
                })
            });
        let found = pending
            .iter()
            .position(|group| group.partition == partition);
        let group = found.unwrap_or_else(|| {
            let room = if records.len() == 1 {
                encoded_size(record)
            } else {
                4096
            };
            let builder = BatchBuilder::marked(room, marking.extension);
            pending.push(Pending {
                partition,
                builder,
                indexes: Vec::new(),
            });
            pending.len() - 1
        });
        let builder = &mut pending[group].builder;
        push(builder, (topic, marking), record, now, &mut traced);
        pending[group].indexes.push(index);
    }
    Ok(pending)
}
