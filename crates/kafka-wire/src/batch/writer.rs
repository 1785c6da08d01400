//! Writes records as uncompressed batches, and passes on batches that are encoded already.

use bytes::BufMut;

use super::{
    CONTROL, CRC_AT, CRC_END, HEADER_BYTES, LENGTH_END, LOG_APPEND_TIME, MAGIC, NO_TIMESTAMP,
    TRANSACTIONAL,
};
use crate::writer::put_varint;
use crate::{Batch, Header, PayloadCrc, Producer, Record, TimestampType};

const MAX_OFFSET_DELTA: i64 = i32::MAX as i64;
const MAX_BATCH_BYTES: usize = i32::MAX as usize;

/// Why a record could not be written. Nothing of it is in the buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BatchWriteError {
    /// This offset is negative, or not above the previous one.
    #[error("offset {0} is negative or does not follow the previous record's")]
    Offset(i64),
    /// The batch would exceed what its length field can hold.
    #[error("a record batch cannot exceed {MAX_BATCH_BYTES} bytes")]
    TooLarge,
}

/// Appends records to a buffer, as few batches as the format allows.
///
/// A new batch starts when an offset is too far from the first, or when a log-append time differs from the previous
/// one. The buffer is valid once the writer is finished or dropped.
#[derive(Debug)]
pub struct BatchWriter<'a> {
    out: &'a mut Vec<u8>,
    timestamp_type: TimestampType,
    leader_epoch: i32,
    producer: Producer,
    /// The attributes beside the timestamp type.
    flags: u16,
    /// The last offset that has been written, or -1.
    last_offset: i64,
    open: Option<OpenBatch>,
}

/// A batch whose header is still blank.
#[derive(Debug, Clone, Copy)]
struct OpenBatch {
    start: usize,
    base_offset: i64,
    base_timestamp: i64,
    max_timestamp: i64,
    count: i32,
}

impl OpenBatch {
    fn new(start: usize, base_offset: i64, timestamp: i64) -> Self {
        Self {
            start,
            base_offset,
            base_timestamp: timestamp,
            max_timestamp: timestamp,
            count: 0,
        }
    }

    #[inline]
    fn reaches(&self, offset: i64) -> bool {
        offset - self.base_offset <= MAX_OFFSET_DELTA
    }
}

impl<'a> BatchWriter<'a> {
    /// Starts at the end of `out`. Nothing is written before the first record.
    pub fn new(out: &'a mut Vec<u8>, timestamp_type: TimestampType) -> Self {
        Self {
            out,
            timestamp_type,
            leader_epoch: -1,
            producer: Producer {
                id: -1,
                epoch: -1,
                base_sequence: -1,
            },
            flags: 0,
            last_offset: -1,
            open: None,
        }
    }

    /// Names an idempotent producer, for the single batch of a produce request.
    #[must_use]
    pub fn with_producer(mut self, producer: Producer) -> Self {
        self.producer = producer;
        self
    }

    /// Marks that batch as a part of a transaction.
    #[must_use]
    pub fn transactional(mut self) -> Self {
        self.flags = TRANSACTIONAL;
        self
    }

    /// Sets the leader epoch and the timestamp type of the next records. A change ends the open batch.
    pub fn continue_with(&mut self, leader_epoch: i32, timestamp_type: TimestampType) {
        if (self.leader_epoch, self.timestamp_type) != (leader_epoch, timestamp_type) {
            self.close();
            (self.leader_epoch, self.timestamp_type) = (leader_epoch, timestamp_type);
        }
    }

    /// Appends a record, whose offset must be above the previous one.
    pub fn push<'h, H>(&mut self, record: Record<'_, H>) -> Result<(), BatchWriteError>
    where
        H: Iterator<Item = Header<'h>> + Clone,
    {
        self.push_within(record, usize::MAX).map(drop)
    }

    /// Appends a record unless the whole buffer would then exceed `max_len` bytes, and returns whether it did.
    #[inline]
    pub fn push_within<'h, H>(
        &mut self,
        record: Record<'_, H>,
        max_len: usize,
    ) -> Result<bool, BatchWriteError>
    where
        H: Iterator<Item = Header<'h>> + Clone,
    {
        if record.offset <= self.last_offset {
            return Err(BatchWriteError::Offset(record.offset));
        }
        let timestamp = record.timestamp.unwrap_or(NO_TIMESTAMP);
        let has_own_time = self.timestamp_type == TimestampType::CreateTime;
        let continued = self.open.filter(|open| {
            open.reaches(record.offset) && (has_own_time || open.base_timestamp == timestamp)
        });
        let mut batch =
            continued.unwrap_or(OpenBatch::new(self.out.len(), record.offset, timestamp));
        let timestamp_delta = timestamp.wrapping_sub(batch.base_timestamp);
        let offset_delta = record.offset - batch.base_offset;

        let mut size = 1 + signed_len(timestamp_delta) + signed_len(offset_delta);
        size += nullable_len(record.key) + nullable_len(record.value);
        let mut header_count = 0;
        for (name, value) in record.headers.clone() {
            size += nullable_len(Some(name.as_bytes())) + nullable_len(value);
            header_count += 1;
        }
        size += signed_len(header_count);
        let start = self.out.len().max(batch.start + HEADER_BYTES);
        let end = start + signed_len(size as i64) + size;
        if max_len < end {
            return Ok(false);
        }
        if MAX_BATCH_BYTES < end - batch.start {
            return Err(BatchWriteError::TooLarge);
        }

        if continued.is_none() {
            self.close();
            self.out.resize(start, 0);
        }
        let out = &mut *self.out;
        out.reserve(end - out.len());
        put_signed(out, size as i64);
        out.push(0);
        put_signed(out, timestamp_delta);
        put_signed(out, offset_delta);
        put_nullable(out, record.key);
        put_nullable(out, record.value);
        put_signed(out, header_count);
        for (name, value) in record.headers {
            put_nullable(out, Some(name.as_bytes()));
            put_nullable(out, value);
        }
        batch.count += 1;
        batch.max_timestamp = batch.max_timestamp.max(timestamp);
        self.open = Some(batch);
        self.last_offset = record.offset;
        Ok(true)
    }

    /// Appends the payload of `batch` as it is, with that batch's offsets, times and codec. The leader epoch, the
    /// timestamp type and the producer are this writer's.
    pub fn push_whole(&mut self, batch: &Batch) -> Result<(), BatchWriteError> {
        self.push_encoded(batch, None)
    }

    /// The same without the payload, whose checksum is `crc`. The caller sends it after the bytes written so far.
    pub fn push_header(&mut self, batch: &Batch, crc: PayloadCrc) -> Result<(), BatchWriteError> {
        debug_assert_eq!(crc.payload_len(), batch.payload.len());
        self.push_encoded(batch, Some(crc))
    }

    fn push_encoded(
        &mut self,
        batch: &Batch,
        omitted: Option<PayloadCrc>,
    ) -> Result<(), BatchWriteError> {
        if batch.base_offset <= self.last_offset {
            return Err(BatchWriteError::Offset(batch.base_offset));
        }
        self.close();
        self.open = Some(OpenBatch {
            max_timestamp: batch.max_timestamp,
            count: batch.record_count as i32,
            ..OpenBatch::new(self.out.len(), batch.base_offset, batch.base_timestamp)
        });
        self.last_offset = batch.last_offset();
        self.out.put_bytes(0, HEADER_BYTES);
        if omitted.is_none() {
            self.out.extend_from_slice(&batch.payload);
        }
        let flags = self.flags;
        self.flags |= batch.compression as u16;
        self.close_before(omitted);
        self.flags = flags;
        Ok(())
    }

    /// The length of the whole buffer.
    pub fn buffer_len(&self) -> usize {
        self.out.len()
    }

    /// Ends the last batch at its last record.
    pub fn finish(self) {}

    /// Ends the last batch so that a consumer continues at `next_offset`, even if no records lie just before it.
    ///
    /// If there is no batch that reaches so far, an empty one of 61 bytes is added. It starts at `from_offset`, the
    /// offset that was fetched, or as near to it as the format allows. If `next_offset` is not beyond `from_offset`
    /// and the records, this is [`BatchWriter::finish`].
    pub fn finish_at(mut self, from_offset: i64, next_offset: i64) {
        let gap_start = from_offset.max(self.last_offset.saturating_add(1));
        if next_offset <= gap_start {
            return;
        }
        let last_offset = next_offset - 1;
        if !self.open.is_some_and(|open| open.reaches(last_offset)) {
            self.close();
            // Consumers continue after a batch's last offset, so one batch passes a gap of any length.
            let base_offset = gap_start.max(last_offset - MAX_OFFSET_DELTA);
            self.open = Some(OpenBatch::new(self.out.len(), base_offset, NO_TIMESTAMP));
            self.out.put_bytes(0, HEADER_BYTES);
        }
        self.last_offset = last_offset;
    }

    /// Ends with the control batch that commits a transaction of this producer, at an offset beyond the records.
    ///
    /// # Errors
    /// As [`BatchWriter::push`].
    pub fn finish_with_marker(
        mut self,
        offset: i64,
        producer_id: i64,
    ) -> Result<(), BatchWriteError> {
        self.close();
        (self.producer.id, self.producer.epoch) = (producer_id, 0);
        (self.flags, self.timestamp_type) = (TRANSACTIONAL | CONTROL, TimestampType::CreateTime);
        // The key is a version and the type, and the value a version and the coordinator's epoch.
        self.push(Record {
            offset,
            timestamp: None,
            key: Some(&[0, 0, 0, 1]),
            value: Some(&[0; 6]),
            headers: std::iter::empty(),
        })
    }

    fn close(&mut self) {
        self.close_before(None);
    }

    /// Writes the header of the open batch, whose payload is in the buffer unless it is `omitted`.
    fn close_before(&mut self, omitted: Option<PayloadCrc>) {
        let Some(open) = self.open.take() else {
            return;
        };
        let batch = &mut self.out[open.start..];
        let length = batch.len() - LENGTH_END + omitted.map_or(0, PayloadCrc::payload_len);
        let mut header = &mut batch[..HEADER_BYTES];
        header.put_i64(open.base_offset);
        header.put_i32(length as i32);
        header.put_i32(self.leader_epoch);
        header.put_u8(MAGIC);
        header.put_u32(0);
        header.put_u16(
            self.flags
                | match self.timestamp_type {
                    TimestampType::CreateTime => 0,
                    TimestampType::LogAppendTime => LOG_APPEND_TIME,
                },
        );
        header.put_i32((self.last_offset - open.base_offset) as i32);
        header.put_i64(open.base_timestamp);
        header.put_i64(open.max_timestamp);
        header.put_i64(self.producer.id);
        header.put_i16(self.producer.epoch);
        header.put_i32(self.producer.base_sequence);
        header.put_i32(open.count);
        let crc = match omitted {
            Some(payload) => payload.after(&batch[CRC_END..]),
            None => crc32c::crc32c(&batch[CRC_END..]),
        };
        batch[CRC_AT..CRC_END].copy_from_slice(&crc.to_be_bytes());
    }
}

impl Drop for BatchWriter<'_> {
    fn drop(&mut self) {
        self.close();
    }
}

#[inline]
fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

#[inline]
fn signed_len(value: i64) -> usize {
    (zigzag(value) | 1).ilog2() as usize / 7 + 1
}

#[inline]
fn nullable_len(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| signed_len(bytes.len() as i64) + bytes.len())
}

#[inline]
fn put_signed(out: &mut Vec<u8>, value: i64) {
    put_varint(|byte| out.push(byte), zigzag(value));
}

#[inline]
fn put_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_signed(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
    out.extend_from_slice(bytes.unwrap_or_default());
}
