//! Builds the stored form of a Kafka producer's batch.

use bytes::Bytes;

use super::{Formats, MAX_GROWTH, NULL_SUFFIX, with_format};
use crate::record::{
    Batch, BatchBuilder, Codec, Extension, Outline, Producer, Record, TransactionTag, flags,
    lookalike, varint,
};
use crate::tuning::threshold;
use crate::types::{Timestamp, limits};
use pilgrimage_kafka_wire::{self as wire, Compression, PayloadCrc, TimestampType};

/// The codec and the base timestamp, which are stored before the records.
const PREFIX_LEN: usize = 1 + size_of::<i64>();
/// Fewer uncompressed bytes are converted, because consumers gain more if a fetch merges them into one batch.
const LEAST_BYTES: usize = 1024;

/// The records of a produced batch, which consumers can be sent as they are.
#[derive(Debug)]
pub struct Payload {
    prefix: [u8; PREFIX_LEN],
    /// None for compressed records.
    formats: Option<Vec<u8>>,
    records: Bytes,
    crc: PayloadCrc,
    outline: Outline,
    unpacked_len: usize,
}

impl Payload {
    /// None if our own records serve better, or if consumers would read other records from `sent` than those. `crc` is that
    /// of its payload.
    pub fn of(sent: &wire::Batch, records: &wire::Records, crc: PayloadCrc) -> Option<Self> {
        let is_compressed = sent.compression != Compression::None;
        // Kafka's layout is a little longer than ours, so the largest batches might not fit into the log.
        let sizes = threshold("kafka_records_bytes", 1, LEAST_BYTES)..=limits::BATCH_BYTES / 2;
        let is_usual = (is_compressed || sizes.contains(&sent.payload.len()))
            && sent.timestamp_type == TimestampType::CreateTime
            && sent.has_usual_framing(records);
        if !is_usual {
            return None;
        }
        let (outline, unpacked_len) = measure(records, sent.base_offset, is_compressed)?;
        let mut prefix = [sent.compression as u8; PREFIX_LEN];
        prefix[1..].copy_from_slice(&sent.base_timestamp.to_le_bytes());
        let pays = !is_compressed || PREFIX_LEN + sent.payload.len() < unpacked_len;
        (pays && records.bytes().len() <= MAX_GROWTH * unpacked_len).then(|| Self {
            prefix,
            formats: (!is_compressed)
                .then(|| Vec::with_capacity(Formats::bytes_for(outline.count))),
            records: sent.payload.clone(),
            crc,
            outline,
            unpacked_len,
        })
    }
}

/// The outline of the records, and their length as ours. None if one of them must be converted.
fn measure(
    records: &wire::Records,
    base_offset: i64,
    is_compressed: bool,
) -> Option<(Outline, usize)> {
    let base_timestamp = records.iter().next()?.ok()?.timestamp?;
    let (mut count, mut max_timestamp, mut len) = (0_u32, base_timestamp, 0);
    for record in records.iter() {
        let record = record.ok()?;
        // Consumers take offsets and times from the records, where we would otherwise set them.
        let timestamp = record.timestamp?;
        if record.offset != base_offset.wrapping_add(count.into()) {
            return None;
        }
        // Kafka's records have no place for the mark of a lookalike. A null header is stored under another name.
        let names = record
            .headers
            .clone()
            .filter_map(|(name, value)| value.map(|_| name));
        if lookalike::needs_mark(record.headers.len(), names) {
            return None;
        }
        // Readers borrow uncompressed records, in which that other name is not written.
        if !is_compressed && record.headers.clone().any(|(_, value)| value.is_none()) {
            return None;
        }
        len += encoded_len(record, count, timestamp.wrapping_sub(base_timestamp));
        (count, max_timestamp) = (count + 1, max_timestamp.max(timestamp));
    }
    Some((
        Outline {
            count,
            base_timestamp,
            max_timestamp,
        },
        len,
    ))
}

/// The bytes that `put_record` writes for this record. A payload is unreadable unless the two agree.
#[inline]
fn encoded_len(record: wire::Record<'_>, offset_delta: u32, time_delta: i64) -> usize {
    let prefixed = |len: usize| varint::len(len as u64) + len;
    let nullable =
        |bytes: Option<&[u8]>| bytes.map_or(1, |it| varint::len(it.len() as u64 + 1) + it.len());
    let header = |(name, value): wire::Header<'_>| match value {
        Some(value) => prefixed(name.len()) + prefixed(value.len()),
        None => prefixed(name.len() + NULL_SUFFIX.len()) + prefixed(0),
    };
    prefixed(
        1 + varint::len(offset_delta.into())
            + varint::len(varint::zigzag(time_delta))
            + nullable(record.key)
            + varint::len(record.headers.len() as u64)
            + record.headers.map(header).sum::<usize>()
            + nullable(record.value),
    )
}

/// Collects the records of a produced batch. It encodes them only if it has no payload to store in their place.
#[derive(Debug)]
pub struct ProducedBatch {
    pub(super) builder: BatchBuilder,
    payload: Option<Payload>,
    count: u32,
}

impl ProducedBatch {
    /// A batch for about `bytes` of records, which must be all those of `payload`.
    pub fn new(
        payload: Option<Payload>,
        bytes: usize,
        tag: Option<TransactionTag>,
        extension: Extension,
    ) -> Self {
        let capacity = if payload.is_some() { 0 } else { bytes };
        let builder = BatchBuilder::tagged(capacity, tag, extension);
        Self {
            builder,
            payload,
            count: 0,
        }
    }

    /// Adds a valid record, and chooses its format.
    #[inline]
    pub fn push(&mut self, record: Record, now: Timestamp) {
        match self.payload.as_mut().map(|it| &mut it.formats) {
            None => self.builder.push(&with_format(record), now),
            Some(Some(formats)) => Formats::put(formats, self.count, with_format(record).format),
            Some(None) => {}
        }
        self.count += 1;
    }

    /// The decompressed length of the batch, as far as it is known.
    #[inline]
    pub fn batch_len(&self) -> usize {
        self.builder.batch_len() + self.payload.as_ref().map_or(0, |it| it.unpacked_len)
    }

    /// The finished batch; none without records. `codec` compresses only our own records.
    pub fn build(self, codec: Codec, producer: Producer) -> Option<Batch> {
        let Self {
            builder, payload, ..
        } = self;
        let Some(payload) = payload else {
            return builder.build(codec, producer);
        };
        let (flag, formats) = match &payload.formats {
            Some(formats) => (flags::KAFKA_RECORDS, &formats[..]),
            None => (flags::KAFKA_PAYLOAD, &[][..]),
        };
        let parts = [&payload.prefix[..], formats, &payload.records[..]];
        let (outline, len) = (payload.outline, payload.unpacked_len);
        builder.build_from_kafka(&parts, payload.crc, flag, outline, len, producer)
    }
}
