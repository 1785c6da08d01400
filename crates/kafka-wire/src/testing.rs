//! Compresses batches as producers do, for the tests of other crates.
#![allow(clippy::unwrap_used, missing_docs)]

use bytes::Bytes;

use crate::{Batch, BatchWriter, Compression, TimestampType};

pub const CODECS: [Compression; 4] = [
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

pub fn compress(compression: Compression, bytes: &[u8]) -> Vec<u8> {
    compression.compress(bytes).unwrap()
}

/// The uncompressed batch of a produce request, with its records compressed.
pub fn compressed(compression: Compression, batch: Bytes) -> Bytes {
    let mut batch = Batch::produced(batch).unwrap();
    (batch.compression, batch.payload) =
        (compression, compress(compression, &batch.payload).into());
    let mut bytes = Vec::new();
    let mut writer = BatchWriter::new(&mut bytes, TimestampType::CreateTime);
    if let Some(producer) = batch.producer {
        writer = writer.with_producer(producer);
    }
    if batch.is_transactional {
        writer = writer.transactional();
    }
    writer.push_whole(&batch).unwrap();
    writer.finish();
    bytes.into()
}
