//! Turns stored batches into those of a fetch response.

use bytes::Bytes;

use crate::codecs::Offer;
use crate::error::Failure;
use crate::output::{Output, SharedPayloads};
use crate::{epochs, recompress};
use pilgrimage_broker::budget::ConvertedBatches;
use pilgrimage_core::record::kafka::{header_to_kafka, payload_crc, to_kafka};
use pilgrimage_core::record::{Batch, Header, RecordRef, flags};
use pilgrimage_core::types::{LeaderEpoch, Offset, TimestampType};
use pilgrimage_kafka_wire::{self as wire, BatchWriter, Chunks, ErrorCode};

/// How many times as long it takes to compress a byte as to convert it.
const COMPRESSION_WORK: usize = 16;

/// Stored batches, and the part of them that a fetch returns.
#[derive(Debug, Clone)]
pub(crate) struct Excerpt {
    pub(crate) batches: Bytes,
    /// Whether their buffer has about `limit` bytes at most, or only these batches. The response may then refer to it.
    pub(crate) may_share: bool,
    pub(crate) from: Offset,
    /// The batches have all records below this.
    pub(crate) next: Offset,
    /// The most bytes to write.
    pub(crate) limit: usize,
    /// What the client takes in one response: of this partition, and in all.
    pub(crate) partition_max_bytes: usize,
    pub(crate) response_max_bytes: usize,
    /// Whether the first record or whole batch is written even if it exceeds the limit, so that the consumer makes progress.
    pub(crate) needs_one: bool,
    /// The leader epoch just before `next`; none if clients are not told epochs.
    pub(crate) last_epoch: Option<LeaderEpoch>,
    /// The topic's current setting.
    pub(crate) timestamp_type: TimestampType,
    /// The producer whose transaction has the offset before `next`, if the client takes control batches.
    pub(crate) last_producer: Option<u64>,
    pub(crate) offer: Offer,
    /// See [`Client::reads_append_time`](crate::client::Client::reads_append_time).
    pub(crate) reads_append_time: bool,
    /// No further batch is compressed once so many uncompressed bytes have been.
    pub(crate) max_recompressed_bytes: usize,
}

/// What [`Excerpt::write`] has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Written {
    pub(crate) records: u64,
    /// The batches that it has compressed, and the compressed Kafka payloads that it has sent uncompressed.
    pub(crate) converted: u64,
    /// The uncompressed size of the batches that it has compressed, or found in the cache.
    pub(crate) recompressed_bytes: usize,
    /// Where the consumer continues.
    pub(crate) next: Offset,
}

/// What [`Excerpt::write`] will take.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Cost {
    /// About the bytes that it has to convert.
    pub(crate) work: usize,
    /// The size of the largest batch that it decompresses.
    pub(crate) largest_decompressed: usize,
}

impl Excerpt {
    pub(crate) fn cost(&self) -> Cost {
        let (mut rest, mut cost) = (self.batches.clone(), Cost::default());
        while let Ok(batch) = Batch::take(&mut rest) {
            let len = batch.header.unpacked_len as usize;
            if let Some(sent) = self.as_it_came(&batch, rest.is_empty()) {
                cost.work += sent.encoded_len() - sent.payload.len();
                continue;
            }
            let is_recompressed = self.target_for(&batch.header).is_some();
            cost.work += len * if is_recompressed { COMPRESSION_WORK } else { 1 };
            if batch.header.is_compressed() {
                cost.largest_decompressed = cost.largest_decompressed.max(len);
            }
        }
        cost
    }

    /// The batch as its producer has sent it, if the client can take that. It must not get records before `from`,
    /// which may have been deleted.
    fn as_it_came(&self, batch: &Batch, is_last: bool) -> Option<wire::Batch> {
        let header = &batch.header;
        // Old clients fail on an empty batch, so an uncompressed one is stretched over the gap at the end.
        let is_stretched =
            is_last && header.end_offset() < self.next && self.last_producer.is_none();
        let needs_times = header.log_flags & flags::APPEND_TIME != 0 && !self.reads_append_time;
        if !header.is_compressed() && (is_stretched || needs_times) {
            return None;
        }
        to_kafka(batch).filter(|sent| {
            self.offer.passes(sent.compression)
                && self.from <= batch.header.base_offset
                && self.takes(sent)
                && self.inflates(&batch.header, sent.compression)
        })
    }

    /// The codec for a batch that is not sent as it came; none to send it uncompressed.
    fn target_for(&self, batch: &Header) -> Option<wire::Compression> {
        let pays = batch.is_compressed() && recompress::LEAST_BYTES <= batch.unpacked_len as usize;
        self.offer
            .target
            .filter(|codec| pays && self.inflates(batch, *codec))
    }

    /// Whether the batch is within the client's limits.
    fn takes(&self, batch: &wire::Batch) -> bool {
        batch.encoded_len() <= self.partition_max_bytes.min(self.response_max_bytes)
    }

    /// librdkafka inflates zstd in growing steps, and gives up beyond the size of its largest response.
    fn inflates(&self, batch: &Header, codec: wire::Compression) -> bool {
        codec != wire::Compression::Zstd
            || 4 * batch.unpacked_len as usize <= self.response_max_bytes
    }

    fn timestamp_type_of(&self, batch: &Header) -> wire::TimestampType {
        // Compaction keeps the times of records, but not who set them.
        let is_assumed = batch.is_rewritten() && self.timestamp_type == TimestampType::Append;
        match is_assumed || batch.log_flags & flags::APPEND_TIME != 0 {
            true => wire::TimestampType::LogAppendTime,
            false => wire::TimestampType::CreateTime,
        }
    }

    /// Encodes it as Kafka batches. They reach up to `next` even if no record does, or consumers
    /// that wait for the end offset would hang in front of a gap.
    pub(crate) fn write(
        self,
        Cost { work, .. }: Cost,
        cache: &ConvertedBatches,
    ) -> Result<(Written, Chunks), Failure> {
        // A response is charged for its own length, so it must not keep a much larger buffer in memory.
        let least_shared = match self.may_share {
            true => self.limit.max(self.batches.len()) / 2,
            false => usize::MAX,
        };
        let mut bytes = Vec::with_capacity(self.limit.min(work + work / 16 + 128));
        let mut shared = SharedPayloads::default();
        let written = self.write_to(&mut bytes, &mut shared, cache)?;
        Ok((written, shared.splice(bytes, least_shared)))
    }

    fn write_to(
        mut self,
        bytes: &mut Vec<u8>,
        shared: &mut SharedPayloads,
        cache: &ConvertedBatches,
    ) -> Result<Written, Failure> {
        let shown = |epoch: Option<LeaderEpoch>| epoch.map_or(epochs::UNKNOWN, epochs::to_kafka);
        let mut out = Output {
            limit: self.limit,
            shared,
            writer: BatchWriter::new(bytes, wire::TimestampType::CreateTime),
            needs_one: self.needs_one,
            written: Written {
                records: 0,
                converted: 0,
                recompressed_bytes: 0,
                next: self.from,
            },
        };
        out.writer
            .continue_with(shown(self.last_epoch), wire::TimestampType::CreateTime);
        while !self.batches.is_empty() {
            let batch = Batch::take(&mut self.batches).map_err(unreadable)?;
            let epoch = shown(self.last_epoch.and(Some(batch.header.leader_epoch)));
            let sent = self.as_it_came(&batch, self.batches.is_empty());
            let is_complete = if let Some(sent) = sent {
                out.writer.continue_with(epoch, sent.timestamp_type);
                out.share(&sent, payload_crc(&batch, &sent))?
            } else {
                out.writer
                    .continue_with(epoch, self.timestamp_type_of(&batch.header));
                match self.target_for(&batch.header) {
                    Some(codec) => self.write_recompressed(&batch, codec, cache, &mut out)?,
                    None => self.write_plain(&batch, &mut out)?,
                }
            };
            if !is_complete {
                return Ok(out.written);
            }
        }
        let Output {
            mut writer,
            mut written,
            ..
        } = out;
        let next = self.next.0.cast_signed();
        match self.last_producer.filter(|_| written.next < self.next) {
            // librdkafka commits past a control batch, but not past an empty one.
            Some(producer) => {
                writer.continue_with(shown(self.last_epoch), wire::TimestampType::CreateTime);
                writer
                    .finish_with_marker(next - 1, producer.cast_signed())
                    .map_err(unreadable)?;
            }
            None => writer.finish_at(self.from.0.cast_signed(), next),
        }
        written.next = self.next;
        Ok(written)
    }

    /// Returns whether all records of the batch have fitted.
    fn write_plain(&self, batch: &Batch, out: &mut Output<'_>) -> Result<bool, Failure> {
        if let Some(sent) = to_kafka(batch).filter(|_| batch.header.is_compressed()) {
            out.written.converted += 1;
            return out.push_records(&sent, self.from.0.cast_signed());
        }
        let unpacked = batch.unpack().map_err(unreadable)?;
        for record in unpacked.records().skip_to(self.from) {
            // By reference: moving it takes an eighth of this loop.
            if !out.push(to_wire(record.as_ref().map_err(unreadable)?))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The same with a codec.
    fn write_recompressed(
        &self,
        batch: &Batch,
        codec: wire::Compression,
        cache: &ConvertedBatches,
        out: &mut Output<'_>,
    ) -> Result<bool, Failure> {
        if self.max_recompressed_bytes <= out.written.recompressed_bytes && out.written.records != 0
        {
            return Ok(false);
        }
        out.written.recompressed_bytes += batch.header.unpacked_len as usize;
        let (kind, from) = (
            self.timestamp_type_of(&batch.header),
            self.from.0.cast_signed(),
        );
        let pieces = cache.get_or_convert(&batch.header, [codec as u8, kind as u8], || {
            out.written.converted += 1;
            recompress::pieces(batch, kind, codec)
        })?;
        for piece in wire::Batches::new(pieces) {
            let piece = piece?;
            let has_fitted = if piece.last_offset() < from {
                true
            } else if !self.takes(&piece) {
                out.push_records(&piece, from)?
            } else if piece.base_offset < from {
                let rest = recompress::cut(&piece, from)?;
                match self.takes(&rest) {
                    true => out.push_whole(&rest)?,
                    false => out.push_records(&rest, from)?,
                }
            } else {
                out.push_whole(&piece)?
            };
            if !has_fitted {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

#[inline]
pub(crate) fn to_wire<'a>(
    record: &RecordRef<'a>,
) -> wire::Record<'a, impl Iterator<Item = wire::Header<'a>> + Clone + use<'a>> {
    wire::Record {
        offset: record.offset.0.cast_signed(),
        timestamp: Some(record.timestamp.0),
        key: record.key,
        value: record.value,
        headers: record.headers().map(header_to_kafka),
    }
}

pub(crate) fn unreadable(error: impl ToString) -> Failure {
    Failure::new(ErrorCode::CORRUPT_MESSAGE, error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codecs::{Codecs, JavaLibraries};
    use pilgrimage_broker::budget::{Budget, Exhausted};
    use pilgrimage_core::record::kafka::{Payload, ProducedBatch, from_kafka};
    use pilgrimage_core::record::{BatchBuilder, Codec, Extension, Producer};
    use pilgrimage_core::record::{Format, Record};
    use pilgrimage_core::types::Timestamp;

    fn produced(
        value: Option<&[u8]>,
        headers: &[wire::Header<'_>],
    ) -> Result<Record, &'static str> {
        let mut bytes = Vec::new();
        let record = wire::Record {
            offset: 0,
            timestamp: Some(7),
            key: Some(b""),
            value,
            headers: headers.iter().copied(),
        };
        let kind = wire::TimestampType::CreateTime;
        BatchWriter::new(&mut bytes, kind).push(record).unwrap();
        let batch = wire::Batch::produced(bytes.into()).unwrap();
        let records = batch.records(usize::MAX).unwrap();
        from_kafka(records.iter().next().unwrap().unwrap(), records.bytes())
    }

    fn stored(records: &[Record]) -> Excerpt {
        let mut builder = BatchBuilder::default();
        for record in records {
            builder.push(record, Timestamp(0));
        }
        let batch = builder.build(Codec::Zstd, Producer::default());
        Excerpt {
            batches: batch.map(Bytes::from).unwrap_or_default(),
            may_share: true,
            from: Offset(0),
            next: Offset(records.len() as u64),
            limit: 1 << 20,
            needs_one: false,
            last_epoch: None,
            last_producer: None,
            partition_max_bytes: 1 << 20,
            response_max_bytes: 1 << 20,
            offer: Offer::default(),
            reads_append_time: false,
            max_recompressed_bytes: usize::MAX,
            timestamp_type: TimestampType::Create,
        }
    }

    fn fetched(excerpt: Excerpt) -> (Written, Vec<wire::Batch>) {
        fetched_through(
            excerpt,
            &ConvertedBatches::within(Budget::new(1 << 20, Exhausted::Responses)),
        )
    }

    fn fetched_through(excerpt: Excerpt, cache: &ConvertedBatches) -> (Written, Vec<wire::Batch>) {
        let cost = excerpt.cost();
        let (written, out) = excerpt.write(cost, cache).unwrap();
        (
            written,
            wire::Batches::new(out.into()).map(Result::unwrap).collect(),
        )
    }

    #[test]
    fn null_empty_and_repeated_headers_survive_the_log() {
        let headers: [wire::Header<'_>; 5] = [
            ("a", None),
            ("a", Some(b"")),
            ("a", Some(b"\xff")),
            ("b;null", None),
            ("b;null", Some(b"x")),
        ];
        let record = produced(None, &headers).unwrap();
        let names: Vec<_> = record.headers.iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["a;null", "a", "a", "b;null;null", "b;null"]);

        let records = fetched(stored(&[record])).1[0].records(usize::MAX).unwrap();
        let record = records.iter().next().unwrap().unwrap();
        assert_eq!(
            (record.timestamp, record.key, record.value),
            (Some(7), Some(&b""[..]), None)
        );
        assert_eq!(record.headers.collect::<Vec<_>>(), headers);
        assert!(produced(None, &[("a;null", Some(b""))]).is_err());
    }

    #[test]
    fn the_format_follows_the_content_type_as_far_as_the_value_does() {
        for (kind, value, format) in [
            (None, &b"{}"[..], Format::Text),
            (None, b"\xff", Format::Binary),
            (None, b"\0\0\0\0\x01{}", Format::Binary),
            (Some("Application/JSON; charset=utf-8"), b"{}", Format::Json),
            (Some("application/cloudevents+json"), b"[1]", Format::Json),
            (Some("application/json"), b"{", Format::Text),
            (Some("application/json"), br#""\ud800""#, Format::Text),
            (Some("text/csv"), b"a,b", Format::Text),
            (Some("application/x-protobuf"), b"abc", Format::Binary),
        ] {
            let header = kind.map(|kind| ("Content-Type", Some(kind.as_bytes())));
            let record = produced(Some(value), header.as_slice()).unwrap();
            assert_eq!(
                (record.format, record.check(100)),
                (format, Ok(())),
                "{kind:?} {value:?}"
            );
        }
    }

    #[test]
    fn the_limit_counts_decompressed_bytes_and_spares_only_a_needed_record() {
        let all = stored(&vec![Record::binary(vec![0; 1000]); 10]);
        let written = |from, limit, needs_one| {
            let from = Offset(from);
            let (written, _) = fetched(Excerpt {
                from,
                limit,
                needs_one,
                ..all.clone()
            });
            (written.records, written.next.0)
        };
        assert_eq!(written(2, 3500, false), (3, 5));
        assert_eq!(written(2, 1, true), (1, 3));
        assert_eq!(written(2, 1, false), (0, 2));
    }

    /// The stored form of a producer's batch.
    fn kept(sent: &wire::Batch) -> Bytes {
        let mut bytes = Vec::new();
        let mut writer = BatchWriter::new(&mut bytes, sent.timestamp_type);
        writer.push_whole(sent).unwrap();
        writer.finish();
        let crc = wire::PayloadCrc::of_batch(&bytes).unwrap();
        let records = sent.records(usize::MAX).unwrap();
        let payload = Payload::of(sent, &records, crc);
        assert!(payload.is_some());
        let mut batch = ProducedBatch::new(payload, 0, None, Extension::default());
        for record in records.iter() {
            let record = from_kafka(record.unwrap(), records.bytes()).unwrap();
            batch.push(record, Timestamp(0));
        }
        let batch = batch.build(Codec::None, Producer::default());
        batch.unwrap().into()
    }

    /// Ten records as a producer has sent them with this codec, and as they are stored.
    fn from_producer(codec: wire::Compression) -> (wire::Batch, Excerpt) {
        let own = stored(&vec![Record::text("x".repeat(1000)); 10]);
        let sent = fetched(own.clone()).1.remove(0).compressed(codec);
        let excerpt = Excerpt {
            batches: kept(&sent),
            limit: sent.encoded_len(),
            offer: Codecs::default().offer(None, true),
            ..own
        };
        (sent, excerpt)
    }

    #[test]
    fn a_response_refers_to_the_stored_payload_unless_that_would_keep_a_larger_buffer() {
        let cache = ConvertedBatches::within(Budget::new(1 << 20, Exhausted::Responses));
        for codec in [wire::Compression::None, wire::Compression::Gzip] {
            let (sent, usual) = from_producer(codec);
            let stored = usual.batches.as_ptr_range();
            for (limit, may_share) in [(usual.limit, true), (1 << 20, true), (usual.limit, false)] {
                let excerpt = Excerpt {
                    limit,
                    may_share,
                    ..usual.clone()
                };
                let cost = excerpt.cost();
                let (_, chunks) = excerpt.write(cost, &cache).unwrap();
                let mut pieces = chunks.pieces().iter();
                let is_shared = pieces.any(|it| stored.contains(&it.as_ptr()));
                let fills_buffer = limit == usual.limit;
                assert_eq!(is_shared, may_share && fills_buffer, "{codec} {limit}");
                assert_eq!(wire::Batch::produced(chunks.into()).unwrap(), sent);
            }
        }
    }

    #[test]
    fn an_uncompressed_payload_is_rebuilt_to_start_inside_it_to_fit_a_limit_or_to_pass_a_gap() {
        let (_, usual) = from_producer(wire::Compression::None);
        let shapes = |change: &dyn Fn(&mut Excerpt)| {
            let mut excerpt = usual.clone();
            change(&mut excerpt);
            let (written, batches) = fetched(excerpt);
            assert_eq!(written.converted, 0);
            let shape = |it: wire::Batch| (it.base_offset, it.record_count, it.last_offset());
            Vec::from_iter(batches.into_iter().map(shape))
        };
        assert_eq!(shapes(&|_| {}), [(0, 10, 9)]);
        assert_eq!(shapes(&|it| it.from = Offset(7)), [(7, 3, 9)]);
        let small = |it: &mut Excerpt| (it.limit, it.partition_max_bytes) = (3500, 3500);
        assert_eq!(shapes(&small), [(0, 3, 2)]);
        assert_eq!(shapes(&|it| it.limit -= 1), []);
        assert_eq!(shapes(&|it| it.next = Offset(20)), [(0, 10, 19)]);
        let marker = |it: &mut Excerpt| (it.next, it.last_producer) = (Offset(11), Some(1));
        assert_eq!(shapes(&marker), [(0, 10, 9), (10, 1, 10)]);
    }

    /// A batch of about 600 KB, for a client that gets gzip.
    fn for_java(seed: u64) -> (Vec<Record>, Excerpt) {
        let value =
            |n: u64| format!("{:x} ", (seed + n).wrapping_mul(0x9e37_79b9_7f4a_7c15)).repeat(60);
        let records: Vec<_> = (0..600).map(|n| Record::text(value(n))).collect();
        let codecs = Codecs::of(crate::client::Library::Java, JavaLibraries::default);
        let excerpt = Excerpt {
            offer: codecs.offer(None, false),
            needs_one: true,
            ..stored(&records)
        };
        (records, excerpt)
    }

    #[test]
    fn a_batch_is_compressed_once_and_read_whole_from_any_offset_within_any_limit() {
        let (records, all) = for_java(1);
        let cache = ConvertedBatches::within(Budget::new(1 << 20, Exhausted::Responses));
        let mut conversions = 0;
        for (start, limit) in [
            (0, 1 << 20),
            (7, 1 << 20),
            (300, 20_000),
            (590, 3_000),
            (597, 1),
        ] {
            let (mut from, mut read) = (Offset(start), Vec::new());
            while from < all.next {
                let excerpt = Excerpt {
                    from,
                    limit,
                    partition_max_bytes: limit,
                    ..all.clone()
                };
                let (written, batches) = fetched_through(excerpt, &cache);
                let bytes: usize = batches.iter().map(wire::Batch::encoded_len).sum();
                assert!(written.records == 1 || (1 < written.records && bytes <= limit));
                assert!(
                    limit < 20_000
                        || batches
                            .iter()
                            .all(|it| it.compression == wire::Compression::Gzip)
                );
                for batch in batches {
                    let records = batch.records(usize::MAX).unwrap();
                    let records = records.iter().map(Result::unwrap);
                    read.extend(
                        records.map(|it| (it.offset as u64, it.value.map(Bytes::copy_from_slice))),
                    );
                }
                (from, conversions) = (written.next, conversions + written.converted);
            }
            let expected = (0..)
                .zip(&records)
                .map(|(offset, it)| (offset, it.value.clone()));
            assert_eq!(read, Vec::from_iter(expected.skip(start as usize)));
        }
        assert_eq!(conversions, 1);
    }

    #[test]
    fn a_kafka_payload_is_converted_to_the_same_batches_as_our_own_records() {
        let (records, java) = for_java(1);
        // The first fits one piece, and the second needs three.
        for count in [20, 600] {
            let own = stored(&records[..count]);
            let sent = fetched(own.clone())
                .1
                .remove(0)
                .compressed(wire::Compression::Zstd);
            let kept = kept(&sent);
            for (offer, from) in [(java.offer, 0), (java.offer, 7), (Offer::default(), 7)] {
                let own = Excerpt {
                    offer,
                    from: Offset(from),
                    ..own.clone()
                };
                let (written, batches) = fetched(Excerpt {
                    batches: kept.clone(),
                    ..own.clone()
                });
                assert_eq!(written.records, count as u64 - from);
                assert_eq!(batches, fetched(own).1);
            }
        }
    }

    #[test]
    fn the_cache_stays_within_its_budget() {
        let budget = Budget::new(50_000, Exhausted::Responses);
        let cache = ConvertedBatches::within(budget.clone());
        for seed in 0..8 {
            assert_eq!(fetched_through(for_java(seed).1, &cache).0.converted, 1);
            assert!(
                (1..=budget.size()).contains(&budget.used()),
                "{}",
                budget.used()
            );
        }
    }

    #[test]
    fn batches_reach_over_a_gap_at_the_end() {
        for records in [&[Record::text("a")][..], &[]] {
            let next = Offset(9);
            let (written, batches) = fetched(Excerpt {
                next,
                ..stored(records)
            });
            let shapes: Vec<_> = batches
                .iter()
                .map(|it| (it.record_count, it.last_offset()))
                .collect();
            assert_eq!((written.next, shapes), (next, vec![(records.len(), 8)]));
        }
    }
}
