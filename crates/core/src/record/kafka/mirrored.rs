//! Converts the committed batches of a Kafka partition into ours, with the same offsets.

use std::ops::Range;

use bytes::Bytes;

use super::{Payload, ProducedBatch, binary_from_kafka, with_format};
use crate::record::{Batch, Codec, Extension, Producer, Record, SparseBuilder};
use crate::types::{Offset, Timestamp, limits};
use pilgrimage_kafka_wire::{self as wire, Compression, PayloadCrc};

/// Smaller batches are merged, because our header is twice as long as Kafka's.
const KEPT_BYTES: usize = 1024;
/// A merged batch ends at this size.
const MERGED_BYTES: usize = 256 * 1024;
/// One conversion ends after the batch with which it has decompressed or built this much.
const DECOMPRESSED_BYTES: usize = 64 * 1024 * 1024;
const BUILT_BYTES: usize = 8 * 1024 * 1024;

/// Why the first record of a range cannot be stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unstorable {
    /// Its batch is malformed or too large.
    #[error("the batch at offset {0} cannot be stored: {1}")]
    Batch(Offset, wire::BatchError),
    /// It breaks a rule.
    #[error("the record at offset {0} cannot be stored: {1}")]
    Record(Offset, String),
}

impl Unstorable {
    /// Whether a higher [`batch_bytes`](Conversion::batch_bytes) might help.
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::Batch(_, wire::BatchError::TooLarge(_)))
    }
}

/// How a range of offsets is to be converted.
#[derive(Debug, Clone)]
pub struct Conversion {
    /// Those without a record become gaps.
    pub offsets: Range<Offset>,
    /// Earlier records are left out. Kafka sends whole batches, even if it has deleted a part of one.
    pub first: Offset,
    /// Whether the topic compresses what arrives uncompressed.
    pub compresses: bool,
    /// The most bytes that one batch may decompress to.
    pub batch_bytes: usize,
}

/// Batches for the start of a range.
#[derive(Debug)]
pub struct Converted {
    /// They follow each other without a gap.
    pub batches: Vec<Batch>,
    /// Where they end.
    pub end: Offset,
    /// The uncompressed size of their records.
    pub decompressed: usize,
}

/// The timestamp that a mirror stores. The time of the copy would make an old record look new.
pub fn mirrored_timestamp(timestamp: Option<i64>) -> Timestamp {
    Timestamp(timestamp.unwrap_or(0))
}

/// Tells a record of a mirror from another one that has taken its offset at the origin.
pub fn mirrored_checksum(timestamp: Timestamp, key: Option<&[u8]>, value: Option<&[u8]>) -> u32 {
    let time = crc32c::crc32c(&timestamp.0.to_le_bytes());
    [key, value].into_iter().fold(time, |sum, bytes| {
        let len = bytes.map_or(u64::MAX, |it| it.len() as u64);
        let sum = crc32c::crc32c_append(sum, &len.to_le_bytes());
        crc32c::crc32c_append(sum, bytes.unwrap_or_default())
    })
}

impl Conversion {
    /// Converts `sent`, which has no control batches and no aborted ones. It stops early at a bound, and before a record
    /// that cannot be stored.
    ///
    /// # Errors
    /// If that record is the first.
    pub fn run(&self, sent: Bytes) -> Result<Converted, Unstorable> {
        let mut progress = Progress {
            conversion: self,
            merged: SparseBuilder::default(),
            was_compressed: false,
            built: 0,
            done: Converted {
                batches: Vec::new(),
                end: self.offsets.start,
                decompressed: 0,
            },
        };
        let added = progress.add_all(sent);
        progress.finish_merged();
        match added {
            Err(error) if progress.done.batches.is_empty() => Err(error),
            _ => Ok(progress.done),
        }
    }
}

struct Progress<'a> {
    conversion: &'a Conversion,
    /// Ends at `done.end`.
    merged: SparseBuilder,
    was_compressed: bool,
    built: usize,
    done: Converted,
}

impl Progress<'_> {
    fn add_all(&mut self, mut sent: Bytes) -> Result<(), Unstorable> {
        // The gap before a late start is trimmed afterwards, so it gets batches of its own.
        self.skip_to(self.conversion.first)?;
        self.finish_merged();
        for batch in wire::Batches::new(sent.clone()) {
            if BUILT_BYTES <= self.built || DECOMPRESSED_BYTES <= self.done.decompressed {
                return Ok(());
            }
            let batch = batch.map_err(|error| Unstorable::Batch(self.done.end, error))?;
            let crc = PayloadCrc::of_batch(&sent.split_to(batch.encoded_len()));
            self.add(&batch, crc)?;
        }
        self.skip_to(self.conversion.offsets.end)
    }

    fn add(&mut self, sent: &wire::Batch, crc: Option<PayloadCrc>) -> Result<(), Unstorable> {
        let base = Offset(sent.base_offset.cast_unsigned());
        if sent.is_control {
            return Err(Unstorable::Record(base, "it is a marker".into()));
        }
        let unreadable = |error| Unstorable::Batch(base, error);
        let records = sent.records(self.conversion.batch_bytes);
        let records = records.map_err(unreadable)?;
        self.done.decompressed += records.bytes().len();
        if let Some(batch) = crc.and_then(|crc| self.as_it_came(sent, &records, crc)) {
            self.skip_to(base)?;
            self.finish_merged();
            self.done.end.0 += sent.record_count as u64;
            self.keep(Some(batch));
            return Ok(());
        }
        let (first, end) = (self.conversion.first, self.conversion.offsets.end);
        for record in records.iter() {
            let record = record.map_err(unreadable)?;
            let offset = Offset(record.offset.cast_unsigned());
            if offset < first {
                continue;
            }
            if offset < self.done.end || end <= offset {
                let why = "it is out of order, or beyond the end that the request names";
                return Err(Unstorable::Record(offset, why.into()));
            }
            let record = storable(record, records.bytes());
            let record = record.map_err(|why| Unstorable::Record(offset, why))?;
            self.skip_to(offset)?;
            if self.merged.is_full() || MERGED_BYTES <= self.merged.batch_len() {
                self.finish_merged();
            }
            self.merged.push(&with_format(record));
            self.was_compressed |= sent.compression != Compression::None;
            self.done.end.0 += 1;
        }
        Ok(())
    }

    /// The batch with the payload that it has at Kafka; none if it must be rebuilt.
    fn as_it_came(
        &self,
        sent: &wire::Batch,
        records: &wire::Records,
        crc: PayloadCrc,
    ) -> Option<Batch> {
        let base = u64::try_from(sent.base_offset).ok()?;
        let is_wanted = self.done.end.0 <= base
            && base + sent.record_count as u64 <= self.conversion.offsets.end.0;
        let may_stay = sent.compression != Compression::None || !self.conversion.compresses;
        let fits = KEPT_BYTES <= sent.payload.len() && sent.record_count <= limits::BATCH_RECORDS;
        if !(is_wanted && may_stay && fits) {
            return None;
        }
        let payload = Payload::of(sent, records, crc)?;
        let mut batch = ProducedBatch::new(Some(payload), 0, None, Extension::default());
        for record in records.iter() {
            batch.push(storable(record.ok()?, records.bytes()).ok()?, Timestamp(0));
        }
        batch.build(Codec::None, Producer::default())
    }

    fn skip_to(&mut self, offset: Offset) -> Result<(), Unstorable> {
        while self.done.end < offset {
            if self.merged.is_full() {
                if BUILT_BYTES <= self.built {
                    let why = "the gap before it is too long";
                    return Err(Unstorable::Record(offset, why.into()));
                }
                self.finish_merged();
            }
            self.done.end.0 += self.merged.skip(offset.0 - self.done.end.0);
        }
        Ok(())
    }

    fn finish_merged(&mut self) {
        let codec = match std::mem::take(&mut self.was_compressed) || self.conversion.compresses {
            true => Codec::Zstd,
            false => Codec::None,
        };
        let batch = std::mem::take(&mut self.merged).build(codec);
        self.keep(batch);
    }

    fn keep(&mut self, batch: Option<Batch>) {
        self.built += batch.as_ref().map_or(0, |it| it.bytes().len());
        self.done.batches.extend(batch);
    }
}

/// The record as ours. Kafka has accepted it, so only the limits of the log apply, and not those of the topic.
///
/// # Errors
/// Why it cannot be stored.
#[inline]
pub fn storable(record: wire::Record<'_>, buffer: &Bytes) -> Result<Record, String> {
    let timestamp = Some(mirrored_timestamp(record.timestamp));
    let record = Record {
        timestamp,
        ..binary_from_kafka(record, buffer)?
    };
    let max = limits::RECORD_BYTES_MAX;
    match record.size() {
        size if (max as usize) < size => {
            Err(format!("it has {size} bytes, and may have at most {max}"))
        }
        _ => match record.check_with_any_headers(max) {
            Ok(()) => Ok(record),
            Err(error) => Err(error.to_string()),
        },
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::record::{Assignment, assign};
    use crate::types::{LeaderEpoch, Partition, TopicId};

    /// A batch with a value of `len` bytes at each of these offsets.
    fn sent(offsets: &[u64], len: usize, codec: Compression) -> Vec<u8> {
        let (mut plain, mut bytes) = (Vec::new(), Vec::new());
        let kind = wire::TimestampType::CreateTime;
        let mut writer = wire::BatchWriter::new(&mut plain, kind);
        for offset in offsets {
            let value = vec![*offset as u8; len];
            let record = wire::Record {
                offset: offset.cast_signed(),
                timestamp: Some((*offset % 1000) as i64),
                key: Some(&value[..len.min(70_000)]),
                value: Some(&value),
                headers: std::iter::empty::<wire::Header<'_>>(),
            };
            writer.push(record).unwrap();
        }
        writer.finish();
        let mut writer = wire::BatchWriter::new(&mut bytes, kind);
        for batch in wire::Batches::new(plain.into()) {
            writer
                .push_whole(&batch.unwrap().compressed(codec))
                .unwrap();
        }
        writer.finish();
        bytes
    }

    fn convert(offsets: Range<u64>, sent: Vec<u8>) -> Result<Converted, Unstorable> {
        convert_from(offsets.start, offsets, sent)
    }

    fn convert_from(
        first: u64,
        offsets: Range<u64>,
        sent: Vec<u8>,
    ) -> Result<Converted, Unstorable> {
        let conversion = Conversion {
            offsets: Offset(offsets.start)..Offset(offsets.end),
            first: Offset(first),
            compresses: false,
            batch_bytes: limits::BATCH_BYTES,
        };
        conversion.run(sent.into())
    }

    /// The offsets of the records once the batches are appended at `from`.
    fn appended(from: u64, converted: &Converted) -> Vec<u64> {
        let (mut next, mut offsets) = (Offset(from), Vec::new());
        for batch in &converted.batches {
            let mut bytes = batch.bytes().as_ref().into();
            let to = Assignment {
                topic_id: TopicId(uuid::Uuid::nil()),
                partition: Partition(0),
                leader_epoch: LeaderEpoch(1),
                base_offset: next,
                durable_at_append: next,
                append_time: Timestamp(5),
                use_append_time: false,
                prev_crc: 0,
            };
            next = assign(&mut bytes, &to).unwrap().end_offset();
            let batch = Batch::take(&mut bytes.freeze()).unwrap();
            batch.verify().unwrap();
            for record in batch.unpack().unwrap().records().map(Result::unwrap) {
                let offset = record.offset.0;
                assert_eq!(record.timestamp.0, (offset % 1000) as i64);
                assert_eq!(record.value.unwrap()[0], offset as u8);
                offsets.push(offset);
            }
        }
        assert_eq!(next, converted.end);
        offsets
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::with_cases(64) })]

        #[test]
        fn every_record_keeps_its_offset(
            batches in prop::collection::vec((prop::collection::vec(0..6u64, 1..6), 1..900usize, 0..5u16, 0..3u64), 0..8),
            skipped in 0..4u64,
            first in prop_oneof![Just(0u64), Just(7), Just(5 << 31)],
            is_late in any::<bool>(),
        ) {
            let (mut next, mut all, mut bytes) = (first, Vec::new(), Vec::new());
            for (gaps, len, codec, after) in batches {
                let step = |gap: &u64| {
                    next += 1 + gap / 5;
                    next - 1
                };
                let offsets = Vec::from_iter(gaps.iter().map(step));
                bytes.extend(sent(&offsets, len, Compression::from_id(codec).unwrap()));
                all.extend(offsets);
                next += after;
            }
            let first = next.min(first + skipped);
            let from = if is_late { 0 } else { first };
            let converted = convert_from(first, from..next, bytes).unwrap();
            all.retain(|offset| first <= *offset);
            prop_assert_eq!((appended(from, &converted), converted.end.0), (all, next));
        }
    }

    #[test]
    fn large_dense_batches_stay_as_they_came_and_small_ones_are_merged() {
        let parts = [
            sent(&[3], 10, Compression::None),
            sent(&[5, 6], 10, Compression::Gzip),
            sent(&[8, 9], 900, Compression::None),
        ];
        let converted = convert_from(3, 0..11, parts.concat()).unwrap();
        let shapes = converted.batches.iter().map(|it| &it.header).map(|it| {
            let span = it.last_offset_delta + 1;
            (it.record_count, span, it.has_kafka_payload())
        });
        assert_eq!(
            Vec::from_iter(shapes),
            [(0, 3, false), (3, 5, false), (2, 2, true), (0, 1, false)]
        );
    }

    #[test]
    fn a_conversion_ends_before_a_record_that_cannot_be_stored() {
        let long_key = sent(&[2], 70_000, Compression::None);
        let bytes = [sent(&[0], 9, Compression::None), long_key].concat();
        let converted = convert(0..3, bytes.clone()).unwrap();
        assert_eq!((appended(0, &converted), converted.end.0), (vec![0], 1));
        let refusal = convert(1..3, bytes).unwrap_err();
        assert!(matches!(refusal, Unstorable::Record(Offset(2), _)));
    }

    #[test]
    fn records_out_of_order_or_beyond_the_range_take_no_offset() {
        let one = |offset| sent(&[offset], 600, Compression::None);
        let converted = convert(0..9, [one(4), one(2)].concat()).unwrap();
        assert_eq!((appended(0, &converted), converted.end.0), (vec![4], 5));
        assert!(convert(0..4, one(4)).is_err());
    }
}
