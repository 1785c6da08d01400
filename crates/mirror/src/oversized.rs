//! Takes a batch apart that is too large for a node, as a few kilobytes of zstd can be.

use bytes::Bytes;

use crate::cursor::Append;
use pilgrimage_kafka_wire::{BatchWriter, Batches, TimestampType};

/// The most that the command decompresses one batch to.
pub(crate) const DECOMPRESSED_BYTES: usize = 256 * 1024 * 1024;
/// With one more record of the greatest size, a piece still fits into a request.
const PIECE_BYTES: usize = 8 * 1024 * 1024;

/// The first records of `append`, uncompressed. None if its first batch has none, or cannot be read.
pub(crate) fn first_piece(append: &Append) -> Option<Append> {
    let batch = Batches::new(append.batches.clone()).next()?.ok()?;
    let records = batch.records(DECOMPRESSED_BYTES).ok()?;
    let (mut bytes, mut size, mut end) = (Vec::new(), 0, None);
    let mut writer = BatchWriter::new(&mut bytes, TimestampType::CreateTime);
    for record in records.iter() {
        let record = record.ok()?;
        let offset = record.offset.cast_unsigned();
        if PIECE_BYTES <= size {
            break;
        } else if append.first <= offset {
            // The framing of a record takes at most this much.
            size += 32 + record.headers.bytes().len();
            size += [record.key, record.value]
                .into_iter()
                .flatten()
                .map(<[u8]>::len)
                .sum::<usize>();
            writer.push(record).ok()?;
            end = Some(offset + 1);
        }
    }
    writer.finish();
    Some(Append {
        offsets: append.offsets.start..end?,
        first: append.first,
        batches: Bytes::from(bytes),
    })
}
