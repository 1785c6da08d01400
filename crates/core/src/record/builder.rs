//! Builds batches out of records.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::batch::{Batch, seal_body_before};
use super::header::{Codec, HEADER_LEN, Header};
use super::mark::Extension;
use super::payload::put_record;
use super::rewrite::REWRITTEN;
use super::{Record, TransactionTag, lookalike};
use crate::types::{LeaderEpoch, Offset, Partition, Timestamp, TopicId};
use pilgrimage_kafka_wire::PayloadCrc;

/// An idempotent producer's mark on a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Producer {
    /// Its id; 0 = not idempotent.
    pub id: u64,
    /// Its epoch.
    pub epoch: u16,
    /// Sequence number of the batch's first record.
    pub base_sequence: u32,
}

/// What a batch's header says of its records: all that is known of them to who has only their bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outline {
    pub(super) count: u32,
    pub(super) base_timestamp: i64,
    pub(super) max_timestamp: i64,
}

/// Collects records into one batch.
#[derive(Debug)]
pub struct BatchBuilder {
    bytes: Vec<u8>,
    /// Where the records begin in `bytes`.
    start: usize,
    scratch: Vec<u8>,
    count: u32,
    base_timestamp: i64,
    max_timestamp: i64,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::with_capacity(0)
    }
}

impl BatchBuilder {
    /// An empty batch with room for `payload` bytes of records.
    pub fn with_capacity(payload: usize) -> Self {
        Self::marked(payload, Extension::default())
    }

    /// The same for a batch that will be recognised when it is sent again.
    pub fn marked(payload: usize, extension: Extension) -> Self {
        Self::tagged(payload, None, extension)
    }

    /// The same for a batch that may belong to a Kafka transaction.
    pub fn tagged(payload: usize, tag: Option<TransactionTag>, extension: Extension) -> Self {
        let mut bytes = Vec::with_capacity(HEADER_LEN + payload);
        bytes.resize(HEADER_LEN, 0);
        TransactionTag::put(tag, &mut bytes);
        extension.put(&mut bytes);
        Self {
            start: bytes.len(),
            bytes,
            scratch: Vec::new(),
            count: 0,
            base_timestamp: 0,
            max_timestamp: i64::MIN,
        }
    }

    /// Adds a record, which must have passed [`Record::check`]. `now` is its time if it has none.
    pub fn push(&mut self, record: &Record, now: Timestamp) {
        self.push_at(self.count, record, now);
    }

    #[inline]
    pub(super) fn push_at(&mut self, offset_delta: u32, record: &Record, now: Timestamp) {
        let names = record.headers.iter().map(|(name, _)| name.as_str());
        let is_lookalike = lookalike::needs_mark(record.headers.len(), names);
        self.put(offset_delta, record, now, is_lookalike);
    }

    /// As [`push`](Self::push), for a record that may be a real dead letter.
    pub fn push_from_queue(&mut self, record: &Record, now: Timestamp) {
        self.put(self.count, record, now, false);
    }

    #[inline]
    fn put(&mut self, offset_delta: u32, record: &Record, now: Timestamp, is_lookalike: bool) {
        let timestamp = record.timestamp.unwrap_or(now).0;
        if self.count == 0 {
            self.base_timestamp = timestamp;
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        let delta = timestamp.wrapping_sub(self.base_timestamp);
        put_record(
            &mut self.bytes,
            &mut self.scratch,
            offset_delta,
            delta,
            record,
            is_lookalike,
        );
        self.count += 1;
    }

    /// Number of records so far.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether there is no record yet.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Length of the batch so far, unpacked.
    pub fn batch_len(&self) -> usize {
        self.bytes.len()
    }

    /// Gives away the bytes of the records that were added since the last time, and goes on counting: another
    /// builder [takes them over](Self::take_over), and makes the batch.
    pub fn hand_over(&mut self, to: &mut Vec<u8>) {
        to.extend(self.bytes.drain(self.start..));
        self.bytes.shrink_to_fit();
        self.scratch = Vec::new();
    }

    /// Adds records as another builder has handed them over.
    pub fn take_over(&mut self, records: &[u8]) {
        self.bytes.extend_from_slice(records);
    }

    /// Of all records that were added, handed over or not.
    pub fn outline(&self) -> Outline {
        Outline {
            count: self.count,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
        }
    }

    /// The same records with what was known only after the last of them.
    pub fn completed(mut self, outline: Outline, extension: Extension) -> Self {
        let mut marks = Vec::new();
        extension.put(&mut marks);
        let start = HEADER_LEN + marks.len();
        self.bytes.reserve_exact(marks.len());
        self.bytes.splice(HEADER_LEN..self.start, marks);
        Self {
            start,
            count: outline.count,
            base_timestamp: outline.base_timestamp,
            max_timestamp: outline.max_timestamp,
            ..self
        }
    }

    /// The finished batch, not yet assigned to a log. `None` when there is no record.
    pub fn build(self, codec: Codec, producer: Producer) -> Option<Batch> {
        // Level 3 is zstd's own default.
        self.build_at(codec, 3, producer)
    }

    /// Finishes an empty batch with the `parts` of a Kafka payload, whose records would take `unpacked_len` as ours.
    /// `crc` is that of the last part.
    pub(super) fn build_from_kafka(
        mut self,
        parts: &[&[u8]],
        crc: PayloadCrc,
        log_flags: u32,
        outline: Outline,
        unpacked_len: usize,
        producer: Producer,
    ) -> Option<Batch> {
        debug_assert!(self.is_empty(), "records were encoded only to be discarded");
        self.bytes
            .reserve_exact(parts.iter().map(|it| it.len()).sum());
        for part in parts {
            self.bytes.extend_from_slice(part);
        }
        self.count = outline.count;
        self.base_timestamp = outline.base_timestamp;
        self.max_timestamp = outline.max_timestamp;
        let span = self.count;
        self.seal(
            span,
            unpacked_len,
            Codec::None,
            log_flags,
            Some(crc),
            producer,
        )
    }

    pub(super) fn build_at(self, codec: Codec, level: i32, producer: Producer) -> Option<Batch> {
        let span = self.count;
        self.finish(span, codec, level, producer)
    }

    /// A batch of `span` offsets, which may be more than it has records.
    pub(super) fn build_spanning(mut self, span: u32, codec: Codec, level: i32) -> Option<Batch> {
        if self.is_empty() {
            self.max_timestamp = 0;
        }
        self.finish(span, codec, level, Producer::default())
    }

    fn finish(mut self, span: u32, codec: Codec, level: i32, producer: Producer) -> Option<Batch> {
        let records = &self.bytes[self.start..];
        let packed = match codec {
            Codec::None => None,
            // A batch that does not shrink is kept as it is.
            Codec::Zstd => zstd::bulk::compress(records, level)
                .ok()
                .filter(|packed| packed.len() < records.len()),
        };
        let unpacked_len = records.len();
        let Some(packed) = packed else {
            return self.seal(span, unpacked_len, Codec::None, 0, None, producer);
        };
        self.bytes = [&self.bytes[..self.start], &packed].concat();
        self.seal(span, unpacked_len, Codec::Zstd, 0, None, producer)
    }

    /// Writes the header in front of the finished payload.
    fn seal(
        self,
        span: u32,
        unpacked_len: usize,
        codec: Codec,
        log_flags: u32,
        known: Option<PayloadCrc>,
        producer: Producer,
    ) -> Option<Batch> {
        let last_offset_delta = span.checked_sub(1)?;
        let mut bytes = BytesMut::from(Bytes::from(self.bytes));
        let mut header = Header {
            batch_len: bytes.len() as u32,
            header_crc: 0,
            prev_crc: 0,
            topic_id: TopicId(Uuid::nil()),
            partition: Partition(0),
            leader_epoch: LeaderEpoch(0),
            base_offset: Offset::ZERO,
            durable_at_append: match self.count < span {
                true => REWRITTEN,
                false => Offset::ZERO,
            },
            append_time: Timestamp(0),
            log_flags,
            body_crc: 0,
            codec,
            record_count: self.count,
            last_offset_delta,
            unpacked_len: unpacked_len as u32,
            base_timestamp: Timestamp(self.base_timestamp),
            max_timestamp: Timestamp(self.max_timestamp),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            base_sequence: producer.base_sequence,
            key_id: 0,
            extension_len: (self.start - HEADER_LEN) as u16,
        };
        seal_body_before(&mut header, &mut bytes, known);
        let mut bytes = bytes.freeze();
        Batch::take(&mut bytes).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Sent;

    #[test]
    fn a_batch_that_is_handed_over_in_pieces_is_the_one_that_is_built_in_one_place() {
        let extension = Extension {
            sent: Some(Sent {
                fingerprint: 7,
                arrived: Timestamp(5),
            }),
            ..Extension::default()
        };
        let mut whole = BatchBuilder::marked(0, extension);
        let (mut giver, mut taker) = (BatchBuilder::default(), BatchBuilder::default());
        for n in 0..100 {
            let record = Record {
                timestamp: (n % 3 == 1).then_some(Timestamp(50 - n)),
                ..Record::text(format!("record {n}"))
            };
            whole.push(&record, Timestamp(5));
            giver.push(&record, Timestamp(5));
            if n % 11 == 0 {
                let mut piece = Vec::new();
                giver.hand_over(&mut piece);
                taker.take_over(&piece);
            }
        }
        assert_eq!(giver.batch_len(), HEADER_LEN);
        let built = |builder: BatchBuilder| builder.build(Codec::None, Producer::default());
        let taken = built(taker.completed(giver.outline(), extension)).unwrap();
        assert_eq!(taken.bytes(), built(whole).unwrap().bytes());
    }
}
