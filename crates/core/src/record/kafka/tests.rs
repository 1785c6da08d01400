//! A batch that keeps its Kafka payload has the same records as one that was converted on arrival.

use bytes::BytesMut;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use uuid::Uuid;
use zeroize::Zeroizing;

use super::*;
use crate::record::cipher::{DataKey, Encryptor, decrypt};
use crate::record::{
    Assignment, BatchBuilder, BatchError, Codec, DEAD_LETTER_QUEUE, Extension, Producer, Span,
    StoredRecord, assign,
};
use crate::types::{LeaderEpoch, Offset, Partition, TopicId};
use pilgrimage_kafka_wire::BatchWriter;
use pilgrimage_kafka_wire::testing::{CODECS, compressed};

const TOPIC: TopicId = TopicId(Uuid::from_u128(7));
const NOW: Timestamp = Timestamp(5_000);

/// A timestamp, a key, a value and headers.
type Message = (
    Option<i64>,
    Option<Vec<u8>>,
    Option<Vec<u8>>,
    Vec<(&'static str, Option<&'static [u8]>)>,
);

/// A record that makes any batch worth compressing.
fn filler() -> Message {
    (Some(1), None, Some(vec![b'x'; 2_000]), Vec::new())
}

fn any_message() -> impl Strategy<Value = Message> {
    let bytes = || proptest::collection::vec(any::<u8>(), 0..20);
    let value = prop_oneof![
        bytes(),
        Just(br#"{"a": 1}"#.to_vec()),
        Just(b"text".to_vec())
    ];
    let name = proptest::sample::select(vec!["", "a", "Content-Type", "redriven-for"]);
    let header = proptest::sample::select(vec![
        None,
        Some(&b""[..]),
        Some(b"application/json"),
        Some(b"\xff"),
    ]);
    (
        (0..10_000_i64).prop_map(Some),
        proptest::option::of(bytes()),
        proptest::option::of(value),
        proptest::collection::vec((name, header), 0..3),
    )
}

fn sent(codec: Compression, messages: &[Message]) -> wire::Batch {
    let mut bytes = Vec::new();
    let mut writer = BatchWriter::new(&mut bytes, TimestampType::CreateTime);
    for ((timestamp, key, value, headers), offset) in messages.iter().zip(0..) {
        let record = wire::Record {
            offset,
            timestamp: *timestamp,
            key: key.as_deref(),
            value: value.as_deref(),
            headers: headers.iter().copied(),
        };
        writer.push(record).unwrap();
    }
    writer.finish();
    wire::Batch::produced(compressed(codec, bytes.into())).unwrap()
}

fn payload(sent: &wire::Batch) -> Option<Payload> {
    let bytes = &sent.payload;
    let crc = PayloadCrc::of_suffix(bytes, crc32c::crc32c(bytes), bytes.len());
    Payload::of(sent, &sent.records(usize::MAX).unwrap(), crc)
}

fn builder(sent: &wire::Batch) -> (BatchBuilder, Option<Payload>) {
    let (records, mut builder) = (sent.records(usize::MAX).unwrap(), BatchBuilder::default());
    for record in records.iter() {
        builder.push(&from_kafka(record.unwrap(), records.bytes()).unwrap(), NOW);
    }
    (builder, payload(sent))
}

fn produced(sent: &wire::Batch) -> ProducedBatch {
    let records = sent.records(usize::MAX).unwrap();
    let mut batch = ProducedBatch::new(payload(sent), 0, None, Extension::default());
    for record in records.iter() {
        batch.push(
            binary_from_kafka(record.unwrap(), records.bytes()).unwrap(),
            NOW,
        );
    }
    batch
}

fn kept(sent: &wire::Batch) -> Batch {
    produced(sent)
        .build(Codec::None, Producer::default())
        .unwrap()
}

fn data_key() -> DataKey {
    let secret = Zeroizing::new([1; 32]);
    DataKey { id: 1, secret }
}

/// The batch as a reader gets it from a log.
fn through_log(batch: &Batch, is_encrypted: bool, use_append_time: bool) -> Batch {
    let encryptor = Encryptor::new(&data_key(), TOPIC, Partition(0));
    let mut bytes = match is_encrypted {
        true => encryptor
            .encrypt(batch.bytes(), Extension::default())
            .unwrap(),
        false => BytesMut::from(&batch.bytes()[..]),
    };
    let place = Assignment {
        topic_id: TOPIC,
        partition: Partition(0),
        leader_epoch: LeaderEpoch(2),
        base_offset: Offset(40),
        durable_at_append: Offset::ZERO,
        append_time: NOW,
        use_append_time,
        prev_crc: 9,
    };
    assign(&mut bytes, &place).unwrap();
    Batch::take(&mut decrypt(bytes.freeze(), |_| Ok(data_key())).unwrap()).unwrap()
}

fn read(batch: &Batch) -> Vec<StoredRecord> {
    batch.verify().unwrap();
    let unpacked = batch.unpack().unwrap();
    unpacked
        .records()
        .map(|it| it.unwrap().to_stored())
        .collect()
}

/// What a Kafka consumer reads from the unchanged payload.
fn fetched(batch: &Batch) -> Vec<StoredRecord> {
    let (sent, mut bytes) = (to_kafka(batch).unwrap(), Vec::new());
    BatchWriter::new(&mut bytes, sent.timestamp_type)
        .push_header(&sent, payload_crc(batch, &sent))
        .unwrap();
    bytes.extend_from_slice(&sent.payload);
    let records = wire::Batch::produced(bytes.into())
        .unwrap()
        .records(usize::MAX)
        .unwrap();
    let stored = |record: wire::Record<'_>| StoredRecord {
        offset: Offset(record.offset as u64),
        timestamp: Timestamp(record.timestamp.unwrap()),
        record: from_kafka(record, records.bytes()).unwrap(),
    };
    records.iter().map(|it| stored(it.unwrap())).collect()
}

/// The batch after compaction has removed every other record.
fn compacted(batch: &Batch) -> Batch {
    let unpacked = batch.unpack().unwrap();
    let remaining = Vec::from_iter(unpacked.records().step_by(2).map(Result::unwrap));
    let mut span = Span::new(&batch.header, batch.header.base_offset);
    span.add(&batch.header, &remaining);
    let level = span.was_compressed().then_some(1);
    span.build(level, None).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(200) })]

    #[test]
    fn kept_and_converted_batches_have_equal_records(
        messages in proptest::collection::vec(any_message(), 0..12),
        codec in proptest::sample::select(&CODECS[..]),
        is_encrypted: bool,
        use_append_time: bool,
    ) {
        let sent = sent(codec, &[&[filler()][..], &messages].concat());
        let converted = builder(&sent).0.build(Codec::None, Producer::default()).unwrap();
        let [kept, converted] = [kept(&sent), converted].map(|it| through_log(&it, is_encrypted, use_append_time));
        let expected = read(&converted);
        prop_assert_eq!(&to_kafka(&kept).unwrap().payload, &sent.payload);
        prop_assert_eq!(&read(&kept), &expected);
        prop_assert_eq!(&fetched(&kept), &expected);
        prop_assert_eq!(&read(&kept.to_rewritten()), &expected);
        prop_assert_eq!(read(&compacted(&kept)), read(&compacted(&converted)));
        prop_assert_eq!(compacted(&kept).header.codec, Codec::Zstd);
        if let Some(smaller) = kept.compressed(19).unwrap() {
            prop_assert_eq!(&read(&smaller), &expected);
        }

        let native = kept.without_kafka_payload().unwrap();
        prop_assert_eq!(Header::parse_assigned(native.bytes()).unwrap().log_flags, converted.header.log_flags);
        prop_assert_eq!(read(&native), expected);
    }

    #[test]
    fn uncompressed_records_are_read_where_they_lie_and_convert_to_the_same_bytes(
        mut messages in proptest::collection::vec(any_message(), 0..12),
        is_encrypted: bool,
        use_append_time: bool,
    ) {
        messages.iter_mut().for_each(|it| it.3.retain(|(_, value)| value.is_some()));
        let sent = sent(Compression::None, &[&messages[..], &[filler()]].concat());
        let converted = builder(&sent).0.build(Codec::None, Producer::default()).unwrap();
        let [kept, converted] = [kept(&sent), converted].map(|it| through_log(&it, is_encrypted, use_append_time));
        prop_assert!(kept.header.has_kafka_payload() && !kept.header.is_compressed());
        prop_assert_eq!(&to_kafka(&kept).unwrap().payload, &sent.payload);
        prop_assert_eq!(fetched(&kept), read(&converted));

        let (theirs, ours) = (kept.unpack().unwrap(), converted.unpack().unwrap());
        for from in (39..55).map(Offset) {
            let [theirs, ours] = [&theirs, &ours].map(|it| Vec::from_iter(it.records().skip_to(from)));
            prop_assert_eq!(theirs, ours);
        }
        let last = theirs.records().last().unwrap().unwrap().value.unwrap();
        prop_assert!(kept.bytes().as_ptr_range().contains(&last.as_ptr()));

        prop_assert_eq!(read(&compacted(&kept)), read(&compacted(&converted)));
        prop_assert_eq!(compacted(&kept).header.codec, Codec::None);
        prop_assert_eq!(read(&kept.compressed(3).unwrap().unwrap()), read(&converted));
        prop_assert_eq!(kept.clone().without_kafka_payload().unwrap(), converted);
    }
}

#[test]
fn a_kept_batch_has_the_header_of_its_records_without_encoding_any() {
    // Every length, count and delta passes the point at which it needs another byte.
    let name: &str = "n".repeat(200).leak();
    let messages = Vec::from_iter((0..200_usize).map(|n| {
        let (name, bytes) = (&name[..n], Some(vec![b'x'; n]));
        let mut headers = vec![("h", None); n];
        headers.extend([(name, None), (name, Some(name.as_bytes()))]);
        let time = if n % 2 == 0 { 500 + n } else { 500 - n };
        (Some(time as i64), bytes.clone(), bytes, headers)
    }));
    for codec in CODECS {
        let sent = sent(codec, &messages);
        let (batch, converted) = (produced(&sent), builder(&sent).0);
        assert_eq!(batch.builder.batch_len(), HEADER_LEN);
        assert_eq!(batch.batch_len(), converted.batch_len());

        let kept = batch.build(Codec::None, Producer::default()).unwrap();
        let converted = converted.build(Codec::None, Producer::default()).unwrap();
        assert_eq!(read(&kept), read(&converted));
        let payload = [&[codec as u8][..], &500_i64.to_le_bytes(), &sent.payload].concat();
        assert_eq!(kept.bytes()[HEADER_LEN..], payload);
        let header = Header {
            batch_len: (HEADER_LEN + payload.len()) as u32,
            log_flags: flags::KAFKA_PAYLOAD,
            body_crc: kept.header.body_crc,
            ..converted.header
        };
        assert_eq!(kept.header, header);
    }
}

#[test]
fn a_batch_with_a_lookalike_of_a_dead_letter_is_converted() {
    let letter = |queue| {
        let mut message = filler();
        message.3 = vec![(DEAD_LETTER_QUEUE, queue); 7];
        sent(Compression::Lz4, &[message])
    };
    assert!(kept(&letter(None)).header.has_kafka_payload());
    let sent = letter(Some(&b"jobs"[..]));
    let converted = builder(&sent).0.build(Codec::None, Producer::default());
    assert_eq!(Some(kept(&sent)), converted);
}

#[test]
fn a_payload_is_kept_only_if_consumers_would_read_our_offsets_and_times_from_it() {
    let usual = sent(Compression::Lz4, &[filler(), filler()]);
    assert!(builder(&usual).1.is_some());
    let mut untimed = filler();
    untimed.0 = None;
    let append_time = wire::Batch {
        timestamp_type: TimestampType::LogAppendTime,
        ..usual.clone()
    };
    // Both of its records have the offset delta 0.
    let single = sent(Compression::None, &[filler()]).payload;
    let repeated_offset = wire::Batch {
        payload: wire::testing::compress(Compression::Lz4, &single.repeat(2)).into(),
        ..usual
    };
    for unusual in [
        sent(Compression::None, &[filler(), untimed.clone()]),
        sent(Compression::Lz4, &[filler(), untimed]),
        append_time,
        repeated_offset,
    ] {
        assert!(builder(&unusual).1.is_none());
    }
}

#[test]
fn small_uncompressed_batches_and_those_with_a_null_header_are_converted() {
    let small = (Some(1), None, Some(b"v".into()), Vec::new());
    let mut with_null = filler();
    with_null.3.push(("a", None));
    for messages in [&[small][..], &[filler(), with_null]] {
        assert!(payload(&sent(Compression::None, messages)).is_none());
    }
}

#[test]
fn an_uncompressed_record_with_attributes_is_converted() {
    let usual = sent(Compression::None, &[filler()]);
    let mut bytes = usual.payload.to_vec();
    // After the two bytes of the record's length.
    bytes[2] = 0x80;
    assert!(payload(&usual).is_some());
    let unusual = wire::Batch {
        payload: bytes.into(),
        ..usual
    };
    assert!(payload(&unusual).is_none());
    assert_eq!(
        read(&kept(&unusual))[0].record.value,
        filler().2.map(Bytes::from)
    );
}

#[test]
fn a_consumer_notices_a_byte_that_changes_after_the_batch_was_verified() {
    let batch = kept(&sent(Compression::None, &[filler()]));
    let mut bytes = batch.bytes().to_vec();
    *bytes.iter_mut().rfind(|it| **it == b'x').unwrap() = b'y';
    let batch = Batch::take(&mut bytes.into()).unwrap();
    let (sent, mut bytes) = (to_kafka(&batch).unwrap(), Vec::new());
    BatchWriter::new(&mut bytes, sent.timestamp_type)
        .push_header(&sent, payload_crc(&batch, &sent))
        .unwrap();
    bytes.extend_from_slice(&sent.payload);
    let received = wire::Batch::produced(bytes.into());
    assert!(matches!(received, Err(wire::BatchError::Checksum { .. })));
}

#[test]
fn uncompressed_records_that_a_client_has_forged_are_refused() {
    let mut message = filler();
    message.3.push(("a", Some(b"b")));
    let batch = kept(&sent(Compression::None, &[message]));
    assert_eq!(batch.check(1 << 20, None), Err(BatchError::Malformed));
    let forged = |len: usize, change: &dyn Fn(&mut Header)| {
        let (mut header, mut bytes) = (batch.header.clone(), batch.bytes()[..len].to_vec());
        header.batch_len = len as u32;
        change(&mut header);
        crate::record::batch::seal_body(&mut header, &mut bytes);
        Batch::take(&mut bytes.into()).and_then(Batch::without_kafka_payload)
    };
    let len = batch.bytes().len();
    assert!(forged(len, &|_| {}).is_ok());
    assert!((HEADER_LEN..len).all(|cut| forged(cut, &|_| {}).is_err()));
    assert!(forged(len, &|it| it.unpacked_len += 1).is_err());
    assert!(forged(len, &|it| (it.record_count, it.last_offset_delta) = (2, 1)).is_err());
    assert!(forged(len, &|it| it.log_flags |= flags::KAFKA_PAYLOAD).is_err());
}

#[test]
fn a_payload_that_saves_nothing_is_not_kept() {
    let tiny = sent(
        Compression::Gzip,
        &[(Some(1), None, Some(b"v".into()), Vec::new())],
    );
    assert!(!kept(&tiny).header.is_compressed());
}

#[test]
fn a_client_cannot_append_a_payload_or_inflate_one_beyond_its_declared_length() {
    let batch = kept(&sent(Compression::Zstd, &[filler()]));
    assert_eq!(batch.check(1 << 20, None), Err(BatchError::Malformed));
    for unpacked_len in [
        100,
        batch.header.unpacked_len - 1,
        batch.header.unpacked_len + 1,
    ] {
        let mut forged = batch.clone();
        forged.header.unpacked_len = unpacked_len;
        assert_eq!(
            forged.unpack().err(),
            Some(BatchError::Unpack(unpacked_len))
        );
    }
}
