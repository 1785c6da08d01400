//! Reads the records of a batch without allocating.

use bytes::Bytes;

use super::NO_TIMESTAMP;
use crate::reader::varint;
use crate::{Batch, BatchError, Malformed, TimestampType};

/// A record has seven fields of at least one byte.
const MIN_RECORD_BYTES: usize = 7;

/// A header's name and value. Names may repeat.
pub type Header<'a> = (&'a str, Option<&'a [u8]>);

/// A record. For writing, `H` is any iterator over [`Header`]s that can be cloned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record<'a, H = Headers<'a>> {
    /// The offset. In a produce request it has no meaning.
    pub offset: i64,
    /// Milliseconds since the Unix epoch; `None` is -1 on the wire. Other negative values are passed on.
    pub timestamp: Option<i64>,
    /// The key, which may be null.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The headers, in order.
    pub headers: H,
}

impl<'a> Record<'a> {
    /// Takes the first record off `rest`, with its offset and time relative to those bases. None if it is malformed.
    #[inline]
    pub fn take(rest: &mut &'a [u8], base_offset: i64, base_timestamp: i64) -> Option<Self> {
        let mut fields = required(rest).ok()?;
        let record = Self::read(&mut fields, base_offset, base_timestamp, None).ok()?;
        fields.is_empty().then_some(record)
    }

    /// The same without decoding it. Returns whether there was one.
    #[inline]
    pub fn skip(rest: &mut &[u8]) -> bool {
        let mut after = *rest;
        required(&mut after).map(|_| *rest = after).is_ok()
    }

    #[inline]
    fn read(
        rest: &mut &'a [u8],
        base_offset: i64,
        base_timestamp: i64,
        log_append_time: Option<i64>,
    ) -> Result<Self, Malformed> {
        let _attributes = take(rest, 1)?;
        let created = base_timestamp.wrapping_add(signed(rest, i64::BITS)?);
        let timestamp = log_append_time.unwrap_or(created);
        let offset = base_offset.wrapping_add(signed(rest, i32::BITS)?);
        let (key, value) = (nullable(rest)?, nullable(rest)?);
        let count = signed(rest, i32::BITS)?;
        let count = usize::try_from(count).map_err(|_| Malformed::NegativeLength(count as i32))?;
        let headers = Headers { rest, count };
        for _ in 0..count {
            header(rest)?;
        }
        Ok(Record {
            offset,
            timestamp: (timestamp != NO_TIMESTAMP).then_some(timestamp),
            key,
            value,
            headers,
        })
    }
}

/// The decompressed records of a batch.
#[derive(Debug, Clone)]
pub struct Records {
    bytes: Bytes,
    count: usize,
    base_offset: i64,
    base_timestamp: i64,
    /// Replaces the timestamp of every record.
    log_append_time: Option<i64>,
}

impl Records {
    pub(super) fn new(batch: &Batch, bytes: Bytes) -> Result<Self, BatchError> {
        let count = batch.record_count;
        if bytes.len() / MIN_RECORD_BYTES < count || (count == 0 && !bytes.is_empty()) {
            return Err(BatchError::Count(count as i32));
        }
        let is_append_time = batch.timestamp_type == TimestampType::LogAppendTime;
        Ok(Self {
            bytes,
            count,
            base_offset: batch.base_offset,
            base_timestamp: batch.base_timestamp,
            log_append_time: is_append_time.then_some(batch.max_timestamp),
        })
    }

    /// The buffer that keys and values borrow from. [`Bytes::slice_ref`] turns them into `Bytes` without a copy.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Whether no record has any attribute. Kafka has defined none.
    pub(super) fn lack_attributes(&self) -> bool {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(|| required(&mut rest).ok()).all(|fields| fields.first() == Some(&0))
    }

    /// The records, each validated when it is reached. The batch is valid only if none is an error.
    pub fn iter(&self) -> RecordIter<'_> {
        RecordIter {
            records: self,
            rest: &self.bytes,
            index: 0,
        }
    }
}

/// An iterator over [`Records`]. It ends after the first error.
#[derive(Debug, Clone)]
pub struct RecordIter<'a> {
    records: &'a Records,
    rest: &'a [u8],
    index: usize,
}

impl<'a> RecordIter<'a> {
    #[inline]
    fn read(&mut self) -> Result<Record<'a>, BatchError> {
        let (index, count) = (self.index, self.records.count);
        let malformed = |cause| BatchError::Record(index, cause);
        let mut fields = required(&mut self.rest).map_err(malformed)?;
        let batch = self.records;
        let (offset, timestamp) = (batch.base_offset, batch.base_timestamp);
        let record = Record::read(&mut fields, offset, timestamp, batch.log_append_time);
        let record = record.map_err(malformed)?;
        if !fields.is_empty() {
            return Err(BatchError::RecordLength(index));
        }
        if self.rest.is_empty() != (index + 1 == count) {
            return Err(BatchError::Count(count as i32));
        }
        Ok(record)
    }
}

impl<'a> Iterator for RecordIter<'a> {
    type Item = Result<Record<'a>, BatchError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.index == self.records.count {
            return None;
        }
        let record = self.read();
        self.index = match record {
            Ok(_) => self.index + 1,
            Err(_) => self.records.count,
        };
        Some(record)
    }
}

/// The validated headers of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Headers<'a> {
    rest: &'a [u8],
    count: usize,
}

impl<'a> Headers<'a> {
    /// The remaining headers as they are encoded.
    #[inline]
    pub fn bytes(&self) -> &'a [u8] {
        self.rest
    }

    /// Takes the first header off such bytes.
    #[inline]
    pub fn take_first(rest: &mut &'a [u8]) -> Option<Header<'a>> {
        header(rest).ok()
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.count = self.count.checked_sub(1)?;
        header(&mut self.rest).ok()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count, Some(self.count))
    }
}

impl ExactSizeIterator for Headers<'_> {}

fn header<'a>(rest: &mut &'a [u8]) -> Result<Header<'a>, Malformed> {
    let name = str::from_utf8(required(rest)?).map_err(|_| Malformed::Utf8)?;
    Ok((name, nullable(rest)?))
}

/// Reads a zigzag-encoded integer.
#[inline]
fn signed(rest: &mut &[u8], bits: u32) -> Result<i64, Malformed> {
    let value = varint(rest, bits)?;
    Ok((value >> 1) as i64 ^ -((value & 1) as i64))
}

#[inline]
fn take<'a>(rest: &mut &'a [u8], needed: usize) -> Result<&'a [u8], Malformed> {
    let remaining = rest.len();
    rest.split_off(..needed)
        .ok_or(Malformed::Truncated { needed, remaining })
}

#[inline]
fn nullable<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, Malformed> {
    match signed(rest, i32::BITS)? {
        -1 => Ok(None),
        length @ 0.. => take(rest, length as usize).map(Some),
        length => Err(Malformed::NegativeLength(length as i32)),
    }
}

#[inline]
fn required<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Malformed> {
    nullable(rest)?.ok_or(Malformed::Null)
}
