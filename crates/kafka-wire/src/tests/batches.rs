//! Record batches.

use std::io::Write;

use bytes::{BufMut, Bytes};

use super::{Sample, Source, golden_line, hex};
use crate::TimestampType::{CreateTime, LogAppendTime};
use crate::*;

const LIMIT: usize = 1 << 20;
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
const PRODUCER: Producer = Producer {
    id: 42,
    epoch: 3,
    base_sequence: 100,
};

#[test]
fn our_lz4_frames_have_the_form_for_java_and_hold_blocks_that_do_not_shrink() {
    let noise =
        (0..100_000_u32).map(|it| crc32c::crc32c(&it.to_le_bytes()) as u8 ^ (it * 7 / 3) as u8);
    let mixed = Vec::from_iter(noise.chain([b'x'; 150_000]));
    for length in [0, 1, 65_000, 65_001, mixed.len()] {
        let frame = testing::compress(Compression::Lz4, &mixed[..length]);
        assert_eq!(frame[..7], [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82]);
        let mut plain = Vec::new();
        std::io::copy(
            &mut lz4_flex::frame::FrameDecoder::new(&frame[..]),
            &mut plain,
        )
        .unwrap();
        assert!(plain == mixed[..length], "{length}");
    }
}

/// A record that owns its bytes.
#[derive(Debug, Clone, Default, PartialEq)]
struct Owned {
    offset: i64,
    timestamp: Option<i64>,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<(String, Option<Bytes>)>,
}

impl Owned {
    fn at(offset: i64) -> Self {
        Self {
            offset,
            ..Self::default()
        }
    }

    fn borrowed(&self) -> Record<'_, impl Iterator<Item = Header<'_>> + Clone> {
        let headers = self.headers.iter();
        Record {
            offset: self.offset,
            timestamp: self.timestamp,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: headers.map(|(name, value)| (name.as_str(), value.as_deref())),
        }
    }
}

fn read(batch: &Batch, limit: usize) -> Result<Vec<Owned>, BatchError> {
    let records = batch.records(limit)?;
    assert!(records.bytes().len() <= limit);
    let share = |bytes: Option<&[u8]>| bytes.map(|bytes| records.bytes().slice_ref(bytes));
    let header = |(name, value): Header<'_>| (name.to_owned(), share(value));
    let own = |record: Record<'_>| Owned {
        offset: record.offset,
        timestamp: record.timestamp,
        key: share(record.key),
        value: share(record.value),
        headers: record.headers.map(header).collect(),
    };
    records.iter().map(|record| record.map(own)).collect()
}

fn produced(bytes: impl Into<Bytes>) -> Result<Vec<Owned>, BatchError> {
    read(&Batch::produced(bytes.into())?, LIMIT)
}

fn batches(bytes: Vec<u8>) -> Vec<Batch> {
    Batches::new(bytes.into()).map(Result::unwrap).collect()
}

fn golden(name: &str) -> Bytes {
    hex(golden_line(include_str!("batches.txt"), name))
}

fn golden_records() -> Vec<Owned> {
    let headers = [("h", Some("1")), ("h", None), ("é", Some(""))];
    let headers = headers.map(|(name, value)| (name.into(), value.map(Bytes::from)));
    vec![
        Owned {
            offset: 0,
            timestamp: Some(1_700_000_000_000),
            key: Some("k".into()),
            value: Some("v".repeat(200).into()),
            headers: headers.into(),
        },
        Owned {
            timestamp: Some(1_699_999_999_000),
            value: Some(Bytes::new()),
            ..Owned::at(1)
        },
        Owned {
            key: Some(Bytes::new()),
            ..Owned::at(2)
        },
    ]
}

/// Corrects the length and the checksum.
fn sealed(mut batch: Vec<u8>) -> Vec<u8> {
    if 21 <= batch.len() {
        let (length, crc) = (batch.len() as u32 - 12, crc32c::crc32c(&batch[21..]));
        batch[8..12].copy_from_slice(&length.to_be_bytes());
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
    }
    batch
}

/// The uncompressed golden batch with other bytes at this position.
fn patched(at: usize, bytes: &[u8]) -> Vec<u8> {
    let mut batch = golden("none").to_vec();
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    sealed(batch)
}

fn with_payload(codec: &str, payload: &[u8]) -> Vec<u8> {
    sealed([&golden(codec)[..61], payload].concat())
}

fn compress(codec: &str, bytes: &[u8]) -> Vec<u8> {
    match codec {
        "gzip" => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), Default::default());
            encoder.write_all(bytes).unwrap();
            encoder.finish().unwrap()
        }
        "snappy" => snap::raw::Encoder::new().compress_vec(bytes).unwrap(),
        "lz4" => {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
            encoder.write_all(bytes).unwrap();
            encoder.finish().unwrap()
        }
        "zstd" => zstd::encode_all(bytes, 1).unwrap(),
        _ => bytes.to_vec(),
    }
}

fn xerial(blocks: &[&[u8]]) -> Vec<u8> {
    let mut stream = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01".to_vec();
    for block in blocks.iter().map(|block| compress("snappy", block)) {
        stream.put_u32(block.len() as u32);
        stream.extend(block);
    }
    stream
}

#[test]
fn the_batches_of_kafka_python_are_read() {
    for codec in CODECS {
        let batch = Batch::produced(golden(codec)).unwrap();
        assert_eq!(batch.compression.to_string(), codec);
        assert_eq!(batch.producer, Some(PRODUCER));
        assert_eq!(read(&batch, LIMIT), Ok(golden_records()));
    }
}

#[test]
fn a_written_batch_has_the_bytes_of_kafka_python() {
    let mut out = Vec::new();
    let mut writer = BatchWriter::new(&mut out, CreateTime).with_producer(PRODUCER);
    for record in golden_records() {
        writer.push(record.borrowed()).unwrap();
    }
    writer.finish();
    // Only the leader epoch differs, which we report as unknown.
    assert_eq!(out, patched(12, &[0xff; 4]));
}

#[test]
fn attributes_are_exposed() {
    let flags = |bytes: Bytes| {
        let batch = Batch::produced(bytes).unwrap();
        (batch.is_transactional, batch.is_control)
    };
    assert_eq!(flags(golden("none")), (false, false));
    assert_eq!(flags(golden("transactional")), (true, false));
    assert_eq!(flags(patched(22, &[0x20]).into()), (false, true));
    let appended = produced(patched(22, &[0x08])).unwrap();
    let times: Vec<_> = appended.iter().map(|record| record.timestamp).collect();
    assert_eq!(times, [Some(1_700_000_000_000); 3]);
}

#[test]
fn records_may_span_members_blocks_and_frames() {
    let plain = golden("none").slice(61..);
    let (a, b) = plain.split_at(100);
    for (codec, payload) in [
        ("gzip", [compress("gzip", a), compress("gzip", b)].concat()),
        ("zstd", [compress("zstd", a), compress("zstd", b)].concat()),
        ("snappy", compress("snappy", &plain)),
        ("snappy", xerial(&[a, b])),
        ("snappy", [xerial(&[a]), xerial(&[b])].concat()),
    ] {
        assert_eq!(
            produced(with_payload(codec, &payload)),
            Ok(golden_records())
        );
    }
}

#[test]
fn decompression_stops_at_the_limit() {
    let size = golden("none").len() - 61;
    let zeros = vec![0; LIMIT + 1];
    for codec in CODECS {
        let batch = Batch::produced(golden(codec)).unwrap();
        assert_eq!(read(&batch, size), Ok(golden_records()));
        assert_eq!(read(&batch, size - 1), Err(BatchError::TooLarge(size - 1)));
        let large = with_payload(codec, &compress(codec, &zeros));
        assert_eq!(produced(large), Err(BatchError::TooLarge(LIMIT)));
    }
    let blocks = with_payload("snappy", &xerial(&[&zeros[1..], &[0]]));
    assert_eq!(produced(blocks), Err(BatchError::TooLarge(LIMIT)));
    let error = produced(with_payload("snappy", &[0xff, 0xff, 0x3f])).unwrap_err();
    assert_eq!(
        error.to_string(),
        "cannot decompress the records with snappy: a block declares more bytes than it can hold"
    );
}

#[test]
fn an_invalid_batch_is_refused_with_its_cause() {
    let valid = golden("none").to_vec();
    let gap = BatchError::NotConsecutive {
        count: 3,
        last_offset_delta: 3,
    };
    let counted = |count: i32| {
        let mut batch = patched(23, &(count - 1).to_be_bytes());
        batch[57..61].copy_from_slice(&count.to_be_bytes());
        (sealed(batch), BatchError::Count(count))
    };
    let record = |text| with_payload("none", &[&hex(text)[..], &[0; 21]].concat());
    let malformed = |text, cause| (record(text), BatchError::Record(0, cause));
    for (bytes, error) in [
        (golden("magic0").to_vec(), BatchError::Magic(0)),
        (golden("magic1").to_vec(), BatchError::Magic(1)),
        (Vec::new(), BatchError::NotOneBatch),
        (valid.repeat(2), BatchError::NotOneBatch),
        (sealed(valid[..60].to_vec()), BatchError::Length(48)),
        (patched(22, &[5]), BatchError::UnknownCompression(5)),
        (patched(26, &[3]), gap),
        counted(-1),
        counted(2),
        counted(4),
        counted(i32::MAX),
        (record("0e 000000 0101 00 00"), BatchError::RecordLength(0)),
        malformed("0c 000000 0301 00", Malformed::NegativeLength(-2)),
        malformed("0c 000000 0101 01", Malformed::NegativeLength(-1)),
        malformed("10 000000 0101 02 0101", Malformed::Null),
        malformed("12 000000 0101 02 02ff01", Malformed::Utf8),
    ] {
        assert_eq!(produced(bytes), Err(error));
    }
    let mut flipped = valid;
    flipped[100] ^= 1;
    let error = produced(flipped).unwrap_err();
    assert!(matches!(error, BatchError::Checksum { .. }), "{error}");
    assert_eq!(error.code(), ErrorCode::CORRUPT_MESSAGE);
}

#[test]
fn every_shorter_prefix_is_refused_even_with_a_valid_checksum() {
    for codec in CODECS {
        let batch = golden(codec);
        for len in 0..batch.len() {
            assert!(produced(batch.slice(..len)).is_err());
            let resealed = sealed(batch[..len].to_vec());
            assert!(produced(resealed).is_err(), "{codec} {len}");
        }
    }
}

#[test]
fn mutated_batches_never_panic_or_exceed_the_limit() {
    let mut outcomes = [0; 2];
    for (seed, codec) in (0..).zip(CODECS) {
        let (mut source, valid) = (Source::seeded(seed, 0), golden(codec));
        for _ in 0..3000 {
            let mutated = source.mutate(&valid);
            for bytes in [sealed(mutated.clone()), mutated] {
                for batch in Batches::new(bytes.into()) {
                    let records = batch.and_then(|batch| read(&batch, 300));
                    outcomes[usize::from(records.is_ok())] += 1;
                }
            }
        }
    }
    assert!(outcomes.iter().all(|count| 1000 < *count), "{outcomes:?}");
}

#[test]
fn any_records_round_trip_and_lead_to_the_next_offset() {
    let steps = [1, 1, 1, 2, 64, i32::MAX.into(), 1 << 31, 1 << 50];
    let times = [None, Some(0), Some(5), Some(i64::MAX), Some(i64::MIN)];
    for seed in 0..500 {
        let source = &mut Source::seeded(seed, 0);
        let timestamp_type = [CreateTime, LogAppendTime][source.below(2)];
        let mut out = b"before".to_vec();
        let mut writer = BatchWriter::new(&mut out, timestamp_type);
        let (mut offset, mut records) = (9, Vec::new());
        for _ in 0..source.below(8) {
            offset += steps[source.below(steps.len())];
            let names = Vec::<String>::sample(source, "").into_iter();
            let record = Owned {
                offset,
                headers: names
                    .map(|name| (name, Sample::sample(source, "")))
                    .collect(),
                timestamp: times[source.below(times.len())],
                key: Sample::sample(source, ""),
                value: Sample::sample(source, ""),
            };
            writer.push(record.borrowed()).unwrap();
            records.push(record);
        }
        let next = offset + steps[source.below(steps.len())];
        writer.finish_at(10, next);

        let batches = batches(out.strip_prefix(b"before").unwrap().to_vec());
        let (mut position, mut found) = (10, Vec::new());
        for batch in &batches {
            assert!(position <= batch.base_offset, "seed {seed}");
            assert_eq!(
                (batch.timestamp_type, batch.producer),
                (timestamp_type, None)
            );
            position = batch.last_offset() + 1;
            found.extend(read(batch, LIMIT).unwrap());
        }
        assert_eq!((found, position), (records, next), "seed {seed}");
    }
}

#[test]
fn a_gap_extends_the_last_batch_or_becomes_an_empty_one() {
    let spans = |offsets: &[i64], next| {
        let mut out = Vec::new();
        let mut writer = BatchWriter::new(&mut out, CreateTime);
        for offset in offsets {
            writer.push(Owned::at(*offset).borrowed()).unwrap();
        }
        writer.finish_at(10, next);
        let span = |batch: &Batch| (batch.base_offset, batch.last_offset(), batch.record_count);
        batches(out).iter().map(span).collect::<Vec<_>>()
    };
    assert_eq!(spans(&[], 10), []);
    assert_eq!(spans(&[], 20), [(10, 19, 0)]);
    assert_eq!(spans(&[12, 15], 20), [(12, 19, 2)]);
    assert_eq!(spans(&[12, 15], 0), [(12, 15, 2)]);
    let far = (i64::MAX - (1 << 31), i64::MAX - 1, 0);
    assert_eq!(spans(&[12], i64::MAX), [(12, 12, 1), far]);
}

#[test]
fn a_record_that_is_out_of_order_or_does_not_fit_leaves_no_trace() {
    let mut out = Vec::new();
    let mut writer = BatchWriter::new(&mut out, CreateTime);
    let mut push = |offset, max_len| writer.push_within(Owned::at(offset).borrowed(), max_len);
    assert_eq!(push(-1, 68), Err(BatchWriteError::Offset(-1)));
    assert_eq!(push(0, 67), Ok(false));
    assert_eq!(push(0, 68), Ok(true));
    assert_eq!(push(0, 75), Err(BatchWriteError::Offset(0)));
    assert_eq!(push(1, 74), Ok(false));
    assert_eq!(push(1, 75), Ok(true));
    writer.finish();
    assert_eq!(out.len(), 75);
    assert_eq!(produced(out), Ok(vec![Owned::at(0), Owned::at(1)]));
}
