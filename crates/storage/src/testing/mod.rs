//! Logs, batches and a simulated disk, for the tests of this crate and of those above it.
#![allow(missing_docs, clippy::unwrap_used, clippy::expect_used, clippy::panic)]

pub mod sim;

use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::{Disk, FileCache, LogOptions, LogReader, PartitionLog, Recovery};
use pilgrimage_core::record::{
    BatchBuilder, Codec, Producer, Record, SparseBuilder, split_batches,
};
use pilgrimage_core::types::{Compression, LeaderEpoch, Offset, Partition, Timestamp, TopicId};

pub const TOPIC: TopicId = TopicId(uuid::Uuid::from_u128(
    0x0123_4567_89ab_cdef_0123_4567_89ab_cdef,
));
pub const PARTITION: Partition = Partition(3);
pub const EPOCH: LeaderEpoch = LeaderEpoch(1);

pub fn options() -> LogOptions {
    LogOptions {
        segment_bytes: 256 * 1024 * 1024,
        segment_ms: 3_600_000,
        retention_ms: None,
        retention_bytes: None,
        compression: Compression::Producer,
        use_append_time: false,
        replicated: false,
    }
}

pub fn small_segments(bytes: u64) -> LogOptions {
    LogOptions {
        segment_bytes: bytes,
        ..options()
    }
}

/// A batch as a producer sends it.
pub fn batch_at(values: &[impl AsRef<[u8]>], time: i64) -> BytesMut {
    let mut builder = BatchBuilder::default();
    for value in values {
        builder.push(
            &Record::binary(Bytes::copy_from_slice(value.as_ref())),
            Timestamp(time),
        );
    }
    let batch = builder.build(Codec::None, Producer::default()).unwrap();
    BytesMut::from(batch.bytes().as_ref())
}

/// A batch as a mirror appends it, with a gap wherever there is no value.
pub fn sparse_batch_at(values: &[Option<impl AsRef<[u8]>>], time: i64) -> BytesMut {
    let mut builder = SparseBuilder::default();
    for value in values {
        match value {
            Some(value) => builder.push(&Record {
                timestamp: Some(Timestamp(time)),
                ..Record::binary(Bytes::copy_from_slice(value.as_ref()))
            }),
            None => assert_eq!(builder.skip(1), 1),
        }
    }
    BytesMut::from(builder.build(Codec::None).unwrap().bytes().as_ref())
}

pub fn batch(values: &[impl AsRef<[u8]>]) -> BytesMut {
    batch_at(values, 1_000)
}

pub fn open_on(disk: Arc<dyn Disk>, dir: &Path, options: LogOptions) -> (PartitionLog, Recovery) {
    PartitionLog::open(
        disk,
        Arc::new(FileCache::new(16)),
        dir,
        TOPIC,
        PARTITION,
        options,
    )
    .unwrap()
}

/// Everything from `from` to the high watermark: offset and value of each record.
pub fn read_from(reader: &LogReader, from: Offset, max_bytes: usize) -> Vec<(u64, Bytes)> {
    let mut found = Vec::new();
    let mut next = from;
    while next < reader.high_watermark() {
        let bytes = reader.read(next, max_bytes).unwrap();
        assert!(!bytes.is_empty(), "nothing at {next}");
        for batch in split_batches(bytes).unwrap() {
            batch.verify().unwrap();
            for record in batch.unpack().unwrap().records() {
                let record = record.unwrap();
                if from <= record.offset {
                    found.push((
                        record.offset.0,
                        Bytes::copy_from_slice(record.value.unwrap()),
                    ));
                }
            }
            next = batch.header.end_offset();
        }
    }
    found
}

pub fn read_all(reader: &LogReader) -> Vec<(u64, Bytes)> {
    read_from(reader, reader.log_start(), 1 << 20)
}

pub fn numbered(values: &[impl AsRef<[u8]>]) -> Vec<(u64, Bytes)> {
    (0..)
        .zip(
            values
                .iter()
                .map(|value| Bytes::copy_from_slice(value.as_ref())),
        )
        .collect()
}
