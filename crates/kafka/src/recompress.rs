//! Compresses the records of a stored batch for consumers that cannot be sent it as it is.
//!
//! The result depends on no fetch, so it can be cached. It consists of pieces: batches that are small enough for the
//! usual limits of a fetch.

use std::fmt::Display;

use crate::error::Failure;
use crate::records::{to_wire, unreadable};
use pilgrimage_core::record::Batch;
use pilgrimage_core::record::kafka::{MAX_GROWTH, to_kafka};
use pilgrimage_kafka_wire::{self as wire, BatchWriter, Batches, Compression, TimestampType};

/// The most uncompressed bytes of a piece, unless it has only one record.
const PIECE_BYTES: usize = 256 * 1024;
/// Records with fewer bytes gain less than a batch of their own costs.
pub(crate) const LEAST_BYTES: usize = 256;

/// The encoded pieces of a batch.
pub(crate) fn pieces(
    batch: &Batch,
    kind: TimestampType,
    codec: Compression,
) -> Result<Vec<u8>, Failure> {
    let size = batch.header.unpacked_len as usize;
    let Some(sent) = to_kafka(batch) else {
        let unpacked = batch.unpack().map_err(unreadable)?;
        let records = unpacked.records().map(|it| it.map(|it| to_wire(&it)));
        return split(records, size, kind, codec);
    };
    // These are Kafka's records already, so they need not become ours first.
    let records = sent
        .accepted_records(MAX_GROWTH * size)
        .map_err(unreadable)?;
    if PIECE_BYTES < records.bytes().len() || sent.timestamp_type != kind {
        return split(records.iter(), size, kind, codec);
    }
    let whole = wire::Batch {
        compression: Compression::None,
        payload: records.bytes().clone(),
        ..sent
    };
    let mut out = Vec::new();
    BatchWriter::new(&mut out, kind)
        .push_whole(&compressed(whole, codec))
        .map_err(unreadable)?;
    Ok(out)
}

/// The encoded pieces of about `size` bytes of records.
fn split<'a, H: Iterator<Item = wire::Header<'a>> + Clone>(
    records: impl Iterator<Item = Result<wire::Record<'a, H>, impl Display>>,
    size: usize,
    kind: TimestampType,
    codec: Compression,
) -> Result<Vec<u8>, Failure> {
    let (mut records, mut out) = (records.peekable(), Vec::new());
    let capacity = PIECE_BYTES.min(size + size / 16 + 128);
    while records.peek().is_some() {
        let (mut plain, mut max_len) = (Vec::with_capacity(capacity), usize::MAX);
        let mut writer = BatchWriter::new(&mut plain, kind);
        while let Some(record) = records.peek() {
            let record = record.as_ref().map_err(unreadable)?.clone();
            if !writer.push_within(record, max_len).map_err(unreadable)? {
                break;
            }
            records.next();
            max_len = PIECE_BYTES;
        }
        writer.finish();
        // Each append time has a batch of its own.
        for piece in Batches::new(plain.into()) {
            let piece = compressed(piece.map_err(unreadable)?, codec);
            BatchWriter::new(&mut out, kind)
                .push_whole(&piece)
                .map_err(unreadable)?;
        }
    }
    Ok(out)
}

/// A piece without its records before `from`. It must have a later one.
pub(crate) fn cut(piece: &wire::Batch, from: i64) -> Result<wire::Batch, Failure> {
    let (records, mut plain) = (piece.records(usize::MAX)?, Vec::new());
    let mut writer = BatchWriter::new(&mut plain, piece.timestamp_type);
    for record in records.iter() {
        let record = record?;
        if from <= record.offset {
            writer.push(record).map_err(unreadable)?;
        }
    }
    writer.finish();
    let rest = Batches::new(plain.into()).next();
    let rest = rest.ok_or_else(|| unreadable("a converted batch ends early"))??;
    Ok(compressed(rest, piece.compression))
}

fn compressed(piece: wire::Batch, codec: Compression) -> wire::Batch {
    match piece.payload.len() < LEAST_BYTES {
        true => piece,
        false => piece.compressed(codec),
    }
}
