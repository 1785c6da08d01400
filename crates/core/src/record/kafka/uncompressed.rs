//! The payload of a batch that a Kafka producer has not compressed. Its records are read where they lie.

use crate::record::{BatchError, Format, Header, Records, flags};
use crate::types::Offset;

const FORMAT_BITS: u32 = 2;
const FORMATS_IN_BYTE: u32 = u8::BITS / FORMAT_BITS;

/// The formats of a batch's values. They are stored, so that no reader has to validate text or JSON again.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Formats<'a>(&'a [u8]);

impl Formats<'_> {
    /// The bytes for so many records.
    pub(super) fn bytes_for(records: u32) -> usize {
        records.div_ceil(FORMATS_IN_BYTE) as usize
    }

    /// Appends that of the record at `index` to those of all earlier ones.
    #[inline]
    pub(super) fn put(to: &mut Vec<u8>, index: u32, format: Format) {
        match (index % FORMATS_IN_BYTE, to.last_mut()) {
            (place @ 1.., Some(byte)) => *byte |= (format as u8) << (place * FORMAT_BITS),
            _ => to.push(format as u8),
        }
    }

    #[inline]
    pub(crate) fn of(self, index: u32) -> Option<Format> {
        let byte = self.0.get((index / FORMATS_IN_BYTE) as usize)?;
        let bits = byte >> (index % FORMATS_IN_BYTE * FORMAT_BITS);
        Format::from_bits(bits & ((1 << FORMAT_BITS) - 1))
    }
}

/// The base of the time deltas, the formats and the records. None if the payload is too short.
pub(crate) fn split_uncompressed<'a>(
    payload: &'a [u8],
    header: &Header,
) -> Option<(i64, Formats<'a>, &'a [u8])> {
    let (base_timestamp, rest) = payload.strip_prefix(&[0])?.split_first_chunk()?;
    let (formats, records) = rest.split_at_checked(Formats::bytes_for(header.record_count))?;
    Some((
        i64::from_le_bytes(*base_timestamp),
        Formats(formats),
        records,
    ))
}

/// Appends the records in the bytes that a [`BatchBuilder`](crate::record::BatchBuilder) would make of them.
pub(crate) fn put_own_records(
    payload: &[u8],
    header: &Header,
    to: &mut Vec<u8>,
) -> Result<(), BatchError> {
    // They keep their own times, also where readers get the append time.
    let unassigned = Header {
        base_offset: Offset::ZERO,
        log_flags: flags::KAFKA_RECORDS,
        ..header.clone()
    };
    let (start, mut scratch) = (to.len(), Vec::new());
    for record in Records::new(payload, &unassigned) {
        let record = record?;
        let time_delta = record.timestamp.0.wrapping_sub(header.base_timestamp.0);
        record.put(to, &mut scratch, record.offset.0, time_delta);
    }
    match to.len() - start == header.unpacked_len as usize {
        true => Ok(()),
        false => Err(BatchError::Unpack(header.unpacked_len)),
    }
}
