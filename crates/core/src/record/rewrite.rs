//! Rewritten batches, which compaction, recompression and mirrors make. Layout: `docs/internals/log_format.md`, "Rewritten batch".

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::TransactionTag;
use super::batch::{Batch, BatchError, seal_body};
use super::cipher::Encryptor;
use super::header::{Codec, HEADER_LEN, Header, flags};
use super::mark::Extension;
use super::payload::RecordRef;
use crate::types::{Offset, Timestamp};

/// The `durable_at_append` of a rewritten batch. A flag bit would make released clients refuse the batch.
pub(super) const REWRITTEN: Offset = Offset(u64::MAX);
/// The `base_sequence` of a rewritten batch without a mark whose records were all appended at its `append_time`.
const UNMERGED: u32 = 1;
/// The length from which a batch's span no longer fits its header.
const SPAN_LIMIT: u64 = 1 << 32;

impl Header {
    /// Whether compaction, recompression or a mirror wrote the batch. It may then have fewer records than offsets, or none.
    pub fn is_rewritten(&self) -> bool {
        self.durable_at_append == REWRITTEN
    }

    /// Whether some records may have been appended before `append_time`. A batch that keeps its mark is never merged.
    pub fn may_be_merged(&self) -> bool {
        let is_alone = self.is_marked() || self.keeps_append_time();
        self.is_rewritten() && (!is_alone || self.append_time.0 == 0)
    }

    /// Whether compaction has left the batch unmerged for the sake of its append time.
    pub fn keeps_append_time(&self) -> bool {
        self.is_rewritten() && !self.is_marked() && self.base_sequence == UNMERGED
    }

    /// The `prev_crc` of the batch that was appended after this one, if it is known.
    pub fn link(&self) -> Option<u32> {
        match self.is_rewritten() {
            true => Some(self.prev_crc).filter(|crc| *crc != 0),
            false => Some(self.header_crc),
        }
    }

    /// Whether the chain allows this batch after one with that [`link`](Self::link).
    pub fn continues(&self, link: Option<u32>) -> bool {
        self.is_rewritten() || link.is_none_or(|crc| crc == self.prev_crc)
    }
}

impl Batch {
    /// The same body as a rewritten batch.
    pub fn to_rewritten(&self) -> Self {
        let mut batch = self.clone();
        batch.header.durable_at_append = REWRITTEN;
        batch.rechained(self.header.link().unwrap_or(0))
    }
}

/// Builds one rewritten batch from the records that remain of adjacent batches.
#[derive(Debug)]
pub struct Span {
    header: Header,
    tag: Option<TransactionTag>,
    extension: Extension,
    records: Vec<u8>,
    scratch: Vec<u8>,
}

impl Span {
    /// A span without records or marks that starts at `base`, which lies in the stored batch `first`.
    pub fn new(first: &Header, base: Offset) -> Self {
        let header = Header {
            base_offset: base,
            durable_at_append: REWRITTEN,
            // Each record gets its time explicitly, so that batches with different append times can be merged.
            log_flags: 0,
            codec: Codec::None,
            record_count: 0,
            base_timestamp: Timestamp(0),
            max_timestamp: Timestamp(0),
            producer_id: 0,
            producer_epoch: 0,
            base_sequence: 0,
            ..first.clone()
        };
        Self {
            header,
            tag: None,
            extension: Extension::default(),
            records: Vec::new(),
            scratch: Vec::new(),
        }
    }

    /// A span for a reader's copy of some records of `source`, which [may be merged](Header::may_be_merged) only if
    /// `source` may. It needs at least one record, and must not be stored.
    pub fn excerpt(source: &Header, base: Offset) -> Self {
        let mut span = Self::new(source, base);
        if !source.may_be_merged() {
            span.header.durable_at_append = Offset::ZERO;
        }
        span
    }

    /// An uncompressed batch for readers, with the `records` that `source` has among these `offsets`, and with its append
    /// time. It needs at least one record, and must not be stored.
    pub fn piece(
        source: &Header,
        offsets: Range<Offset>,
        records: &[RecordRef<'_>],
    ) -> Result<Batch, BatchError> {
        let mut span = Self::new(source, offsets.start);
        span.add(source, records);
        span.end_at(offsets.end);
        span.header.durable_at_append = source.durable_at_append;
        span.header.append_time = source.append_time;
        span.build(None, None)
    }

    /// A span that keeps the marks of `stored`. It must cover that batch and no other.
    pub fn marked(stored: &Batch) -> Result<Self, BatchError> {
        let source = &stored.header;
        let mut span = Self::new(source, source.base_offset);
        span.header.producer_id = source.producer_id;
        span.header.producer_epoch = source.producer_epoch;
        span.header.base_sequence = source.base_sequence;
        span.extension = stored.extension()?;
        Ok(span)
    }

    /// Declares that all its records come from one append, with which it ends. It must have no mark.
    pub fn keep_append_time(&mut self) {
        self.header.base_sequence = UNMERGED;
    }

    /// The same span as a batch of a Kafka transaction.
    #[must_use]
    pub fn with_tag(self, tag: Option<TransactionTag>) -> Self {
        Self { tag, ..self }
    }

    /// A batch without records from `base` to the end of `last`.
    ///
    /// # Errors
    /// It would span too many offsets.
    pub fn gap(
        last: &Header,
        base: Offset,
        tag: Option<TransactionTag>,
    ) -> Result<Batch, BatchError> {
        let mut span = Self::new(last, base).with_tag(tag);
        if !span.accepts(last) {
            return Err(BatchError::TooLarge);
        }
        span.add(last, &[]);
        span.build(None, None)
    }

    /// Bytes of the records so far, uncompressed.
    pub fn bytes(&self) -> usize {
        self.records.len()
    }

    /// Whether the batch must be built with an encryptor.
    pub fn is_encrypted(&self) -> bool {
        self.header.key_id != 0
    }

    /// Whether one of its sources was compressed.
    pub fn was_compressed(&self) -> bool {
        self.header.codec == Codec::Zstd
    }

    /// Whether the next stored batch may join. Leader epochs and the start of encryption are found by their
    /// first batch, so a span crosses neither.
    pub fn accepts(&self, next: &Header) -> bool {
        next.leader_epoch == self.header.leader_epoch
            && (next.key_id != 0) == self.is_encrypted()
            && next.end_offset().0 - self.header.base_offset.0 < SPAN_LIMIT
    }

    /// Extends the span to the end of the stored batch `source`, of which `records` remain.
    pub fn add(&mut self, source: &Header, records: &[RecordRef<'_>]) {
        let header = &mut self.header;
        let base = header.base_offset.0;
        header.last_offset_delta = (source.end_offset().0 - 1 - base) as u32;
        header.prev_crc = source.link().unwrap_or(0);
        header.append_time = header.append_time.max(source.append_time);
        if source.is_compressed() {
            header.codec = Codec::Zstd;
        }
        if let (0, Some(first)) = (header.record_count, records.first()) {
            header.max_timestamp = first.timestamp;
            // With the source's base no delta grows, so a batch of the greatest size still fits.
            header.base_timestamp = match source.log_flags & flags::APPEND_TIME {
                0 => source.base_timestamp,
                _ => first.timestamp,
            };
        }
        for record in records {
            let offset_delta = record.offset.0 - base;
            let time_delta = record.timestamp.0.wrapping_sub(header.base_timestamp.0);
            record.put(
                &mut self.records,
                &mut self.scratch,
                offset_delta,
                time_delta,
            );
            header.max_timestamp = header.max_timestamp.max(record.timestamp);
            header.record_count += 1;
        }
    }

    /// Ends the span at `end`, inside its last source. The link and the append time there are unknown.
    pub fn end_at(&mut self, end: Offset) {
        self.header.last_offset_delta = (end.0 - 1 - self.header.base_offset.0) as u32;
        (self.header.prev_crc, self.header.append_time) = (0, Timestamp(0));
    }

    /// The batch, compressed at `level` if that makes it smaller.
    pub fn build(
        self,
        level: Option<i32>,
        encryptor: Option<&Encryptor>,
    ) -> Result<Batch, BatchError> {
        let compressed = level.and_then(|level| compress(&self.records, level));
        let payload = compressed.as_ref().unwrap_or(&self.records);
        let mut bytes = vec![0; HEADER_LEN];
        TransactionTag::put(self.tag, &mut bytes);
        self.extension.put(&mut bytes);
        let mut header = Header {
            batch_len: (bytes.len() + payload.len()) as u32,
            extension_len: (bytes.len() - HEADER_LEN) as u16,
            unpacked_len: self.records.len() as u32,
            codec: compressed.as_ref().map_or(Codec::None, |_| Codec::Zstd),
            key_id: 0,
            ..self.header
        };
        bytes.extend_from_slice(payload);
        seal_body(&mut header, &mut bytes);
        let mut bytes = match encryptor {
            Some(encryptor) => BytesMut::freeze(encryptor.encrypt(&bytes, self.extension)?),
            None => Bytes::from(bytes),
        };
        Ok(Batch::take(&mut bytes)?.rechained(header.prev_crc))
    }
}

/// A smaller zstd frame that is known to decompress to `records`: their old form is about to be deleted.
fn compress(records: &[u8], level: i32) -> Option<Vec<u8>> {
    let frame = zstd::bulk::compress(records, level).ok()?;
    let is_valid = || zstd::bulk::decompress(&frame, records.len()).is_ok_and(|out| out == records);
    (frame.len() < records.len() && is_valid()).then_some(frame)
}
