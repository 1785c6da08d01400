//! Reads the records of a batch past any that are malformed, and tells which of them a mirror can store.

use std::ops::Range;

use bytes::Bytes;

use pilgrimage_core::record::MAX_TIMESTAMP;
use pilgrimage_kafka_wire::{
    Batch, BatchError, BatchWriter, Batches, Compression, Record, Records, TimestampType,
};

/// The most that the command decompresses one batch to.
pub(crate) const DECOMPRESSED_BYTES: usize = 256 * 1024 * 1024;

/// Each record, or the offsets of those that cannot be read. Java reads a header name that is not UTF-8, and we do not.
pub(crate) fn each<'a>(
    batch: &'a Batch,
    records: &'a Records,
) -> impl Iterator<Item = Result<Record<'a>, Range<u64>>> {
    let (mut rest, mut next) = (&records.bytes()[..], batch.base_offset);
    let first_of = |mut rest: &'a [u8]| {
        let record = Record::take(&mut rest, batch.base_offset, batch.base_timestamp)?;
        Some((record, rest))
    };
    std::iter::from_fn(move || {
        if let Some((mut record, after)) = first_of(rest) {
            (rest, next) = (after, record.offset.saturating_add(1));
            if batch.timestamp_type == TimestampType::LogAppendTime {
                record.timestamp = Some(batch.max_timestamp);
            }
            return Some(Ok(record));
        } else if rest.is_empty() {
            return None;
        }
        while Record::skip(&mut rest) {
            if let Some((record, _)) = first_of(rest) {
                return Some(Err(next.cast_unsigned()..record.offset.cast_unsigned()));
            }
        }
        rest = &[];
        Some(Err(next.cast_unsigned()..offsets_of(batch).end))
    })
}

pub(crate) fn offsets_of(batch: &Batch) -> Range<u64> {
    batch.base_offset.cast_unsigned()..batch.last_offset().cast_unsigned().saturating_add(1)
}

/// The timestamp if it is out of our range, as one in microseconds is.
pub(crate) fn bad_timestamp(record: &Record<'_>) -> Option<i64> {
    record
        .timestamp
        .filter(|it| !(0..=MAX_TIMESTAMP).contains(it))
}

/// Why the record cannot be stored, whatever its timestamp.
pub(crate) fn flaw(record: &Record<'_>, records: &Records) -> Option<String> {
    let timeless = Record {
        timestamp: None,
        ..record.clone()
    };
    pilgrimage_core::record::kafka::storable(timeless, records.bytes()).err()
}

/// Compresses batches that were rebuilt from compressed ones. Otherwise a limit of bytes would keep fewer than Kafka's.
pub(crate) fn packed(plain: Vec<u8>, was_compressed: bool) -> Result<Bytes, BatchError> {
    if !was_compressed {
        return Ok(plain.into());
    }
    let mut bytes = Vec::new();
    let mut writer = BatchWriter::new(&mut bytes, TimestampType::CreateTime);
    for batch in Batches::new(plain.into()) {
        let pushed = writer.push_whole(&batch?.compressed(Compression::Zstd));
        pushed.map_err(|_| BatchError::TooLarge(DECOMPRESSED_BYTES))?;
    }
    writer.finish();
    Ok(bytes.into())
}
