//! Turns stored batches into those of a fetch response.

use bytes::Bytes;

use crate::codecs::Codecs;
use crate::epochs;
use crate::error::Failure;
use pilgrimage_core::record::kafka::{header_to_kafka, to_kafka};
use pilgrimage_core::record::{Batch, Header, flags};
use pilgrimage_core::types::{LeaderEpoch, Offset, TimestampType};
use pilgrimage_kafka_wire::{self as wire, BatchWriter, ErrorCode};

/// Stored batches, and the part of them that a fetch returns.
#[derive(Debug, Clone)]
pub(crate) struct Excerpt {
    pub(crate) batches: Bytes,
    pub(crate) from: Offset,
    /// The batches have all records below this.
    pub(crate) next: Offset,
    /// The most bytes to write.
    pub(crate) limit: usize,
    /// What the client takes in one response: of this partition, and in all.
    pub(crate) partition_max_bytes: usize,
    pub(crate) response_max_bytes: usize,
    /// Whether the first record or compressed batch is written even if it exceeds the limit, so that the consumer makes progress.
    pub(crate) needs_one: bool,
    /// The leader epoch just before `next`; none if clients are not told epochs.
    pub(crate) last_epoch: Option<LeaderEpoch>,
    /// The topic's current setting.
    pub(crate) timestamp_type: TimestampType,
    /// The producer whose transaction has the offset before `next`, if the client takes control batches.
    pub(crate) last_producer: Option<u64>,
    pub(crate) codecs: Codecs,
}

/// What [`Excerpt::write`] has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Written {
    pub(crate) records: u64,
    /// The batches with a Kafka payload that it has decompressed.
    pub(crate) converted: u64,
    /// Where the consumer continues.
    pub(crate) next: Offset,
}

impl Excerpt {
    /// About the bytes that [`write`](Self::write) has to copy or convert.
    pub(crate) fn work(&self) -> usize {
        let mut rest = self.batches.clone();
        let batches = std::iter::from_fn(|| Batch::take(&mut rest).ok());
        let work = |batch: Batch| match self.as_it_came(&batch) {
            Some(sent) => sent.encoded_len(),
            None => batch.header.unpacked_len as usize,
        };
        batches.map(work).sum()
    }

    /// The size of the largest batch that [`write`](Self::write) decompresses.
    pub(crate) fn largest_decompressed(&self) -> usize {
        let mut rest = self.batches.clone();
        let batches = std::iter::from_fn(|| Batch::take(&mut rest).ok());
        let decompressed =
            batches.filter(|it| it.header.is_compressed() && self.as_it_came(it).is_none());
        decompressed
            .map(|it| it.header.unpacked_len as usize)
            .max()
            .unwrap_or(0)
    }

    /// The batch with its producer's compression, if the client can take that. It must not get records before `from`,
    /// which may have been deleted.
    fn as_it_came(&self, batch: &Batch) -> Option<wire::Batch> {
        // librdkafka inflates zstd in growing steps, and gives up beyond the size of its largest response.
        let inflates = 4 * batch.header.unpacked_len as usize <= self.response_max_bytes;
        to_kafka(batch).filter(|sent| {
            self.codecs.contains(sent.compression)
                && self.from <= batch.header.base_offset
                && sent.encoded_len() <= self.partition_max_bytes.min(self.response_max_bytes)
                && (inflates || sent.compression != wire::Compression::Zstd)
        })
    }

    fn timestamp_type_of(&self, batch: &Header) -> wire::TimestampType {
        // Compaction keeps the times of records, but not who set them.
        let is_assumed = batch.is_rewritten() && self.timestamp_type == TimestampType::Append;
        match is_assumed || batch.log_flags & flags::APPEND_TIME != 0 {
            true => wire::TimestampType::LogAppendTime,
            false => wire::TimestampType::CreateTime,
        }
    }

    /// Appends it to `out` as Kafka batches. They reach up to `next` even if no record does, or consumers
    /// that wait for the end offset would hang in front of a gap.
    pub(crate) fn write(mut self, out: &mut Vec<u8>) -> Result<Written, Failure> {
        let max_len = out.len() + self.limit;
        let work = self.work();
        out.reserve(self.limit.min(work + work / 16 + 128));
        let shown = |epoch: Option<LeaderEpoch>| epoch.map_or(epochs::UNKNOWN, epochs::to_kafka);
        let mut writer = BatchWriter::new(out, wire::TimestampType::CreateTime);
        writer.continue_with(shown(self.last_epoch), wire::TimestampType::CreateTime);
        let mut written = Written {
            records: 0,
            converted: 0,
            next: self.from,
        };
        while !self.batches.is_empty() {
            let batch = Batch::take(&mut self.batches).map_err(unreadable)?;
            let epoch = self.last_epoch.and(Some(batch.header.leader_epoch));
            if let Some(sent) = self.as_it_came(&batch) {
                let is_needed = self.needs_one && written.records == 0;
                if !is_needed && max_len < writer.buffer_len() + sent.encoded_len() {
                    return Ok(written);
                }
                writer.continue_with(shown(epoch), sent.timestamp_type);
                writer.push_whole(&sent).map_err(unreadable)?;
                written.records += u64::from(batch.header.record_count);
                written.next = batch.header.end_offset();
                continue;
            }
            written.converted += u64::from(batch.header.has_kafka_payload());
            writer.continue_with(shown(epoch), self.timestamp_type_of(&batch.header));
            let unpacked = batch.unpack().map_err(unreadable)?;
            for record in unpacked.records().skip_to(self.from) {
                // By reference: moving it takes an eighth of this loop.
                let record = record.as_ref().map_err(unreadable)?;
                let converted = wire::Record {
                    offset: record.offset.0.cast_signed(),
                    timestamp: Some(record.timestamp.0),
                    key: record.key,
                    value: record.value,
                    headers: record.headers().map(header_to_kafka),
                };
                let is_needed = self.needs_one && written.records == 0;
                let max_len = if is_needed { usize::MAX } else { max_len };
                if !writer.push_within(converted, max_len).map_err(unreadable)? {
                    return Ok(written);
                }
                written.records += 1;
                written.next = Offset(record.offset.0 + 1);
            }
        }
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
}

fn unreadable(error: impl ToString) -> Failure {
    Failure::new(ErrorCode::CORRUPT_MESSAGE, error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::record::kafka::from_kafka;
    use pilgrimage_core::record::{BatchBuilder, Codec, Producer};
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
            from: Offset(0),
            next: Offset(records.len() as u64),
            limit: 1 << 20,
            needs_one: false,
            last_epoch: None,
            last_producer: None,
            partition_max_bytes: 1 << 20,
            response_max_bytes: 1 << 20,
            codecs: Codecs::default(),
            timestamp_type: TimestampType::Create,
        }
    }

    fn fetched(excerpt: Excerpt) -> (Written, Vec<wire::Batch>) {
        let mut out = Vec::new();
        let written = excerpt.write(&mut out).unwrap();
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
