//! Collects the batches that one read adds to a fetch response.

use bytes::Bytes;

use crate::error::Failure;
use crate::records::{Written, unreadable};
use pilgrimage_core::types::{Offset, limits};
use pilgrimage_kafka_wire::{self as wire, BatchWriter, Chunks, PayloadCrc};

/// The stored payloads that a response refers to. Each belongs after so many of the written bytes.
#[derive(Default)]
pub(crate) struct SharedPayloads {
    payloads: Vec<(usize, Bytes)>,
    bytes: usize,
}

impl SharedPayloads {
    /// All batches in order. The payloads are copied if they have fewer than `least_bytes` together.
    pub(crate) fn splice(self, written: Vec<u8>, least_bytes: usize) -> Chunks {
        let (mut written, mut taken) = (Bytes::from(written), 0);
        let mut chunks = Chunks::new();
        for (position, payload) in self.payloads {
            chunks.push(written.split_to(position - taken));
            chunks.push(payload);
            taken = position;
        }
        chunks.push(written);
        match self.bytes < least_bytes {
            true => Bytes::from(chunks).into(),
            false => chunks,
        }
    }
}

/// A partition's part of a response. Its methods return whether what they were given has fitted.
pub(crate) struct Output<'a> {
    pub(crate) writer: BatchWriter<'a>,
    pub(crate) shared: &'a mut SharedPayloads,
    /// The most bytes, written and shared.
    pub(crate) limit: usize,
    pub(crate) needs_one: bool,
    pub(crate) written: Written,
}

impl Output<'_> {
    /// The most bytes in the writer's buffer.
    #[inline]
    fn max_len(&self) -> usize {
        match self.needs_one && self.written.records == 0 {
            true => usize::MAX,
            false => self.limit.saturating_sub(self.shared.bytes),
        }
    }

    #[inline]
    pub(crate) fn push<'h>(
        &mut self,
        record: wire::Record<'_, impl Iterator<Item = wire::Header<'h>> + Clone>,
    ) -> Result<bool, Failure> {
        let (next, max_len) = (Offset(record.offset.cast_unsigned() + 1), self.max_len());
        let fits = self
            .writer
            .push_within(record, max_len)
            .map_err(unreadable)?;
        if fits {
            (self.written.records, self.written.next) = (self.written.records + 1, next);
        }
        Ok(fits)
    }

    pub(crate) fn push_whole(&mut self, batch: &wire::Batch) -> Result<bool, Failure> {
        self.push_batch(batch, None)
    }

    /// The same for a stored payload with this checksum, which is neither copied nor read.
    pub(crate) fn share(&mut self, batch: &wire::Batch, crc: PayloadCrc) -> Result<bool, Failure> {
        self.push_batch(batch, Some(crc))
    }

    fn push_batch(
        &mut self,
        batch: &wire::Batch,
        crc: Option<PayloadCrc>,
    ) -> Result<bool, Failure> {
        if self.max_len() < self.writer.buffer_len() + batch.encoded_len() {
            return Ok(false);
        }
        if let Some(crc) = crc {
            self.writer.push_header(batch, crc).map_err(unreadable)?;
            let position = self.writer.buffer_len();
            self.shared.payloads.push((position, batch.payload.clone()));
            self.shared.bytes += batch.payload.len();
        } else {
            self.writer.push_whole(batch).map_err(unreadable)?;
        }
        self.written.records += batch.record_count as u64;
        self.written.next = Offset(batch.last_offset().cast_unsigned() + 1);
        Ok(true)
    }

    /// Writes the batch's records from that offset on, uncompressed.
    pub(crate) fn push_records(&mut self, batch: &wire::Batch, from: i64) -> Result<bool, Failure> {
        let records = batch.records(limits::UNPACKED_BYTES).map_err(unreadable)?;
        for record in records.iter() {
            let record = record.map_err(unreadable)?;
            if from <= record.offset && !self.push(record)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
