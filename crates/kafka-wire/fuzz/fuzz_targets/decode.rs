//! Decodes each input as a request, as a member's metadata and as record batches.
#![no_main]

use std::hint::black_box;

use bytes::Bytes;
use pilgrimage_kafka_wire::{
    Assignment, Batch, BatchWriter, Batches, Subscription, TimestampType, decode_request,
};

const LIMIT: usize = 1 << 20;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let bytes = Bytes::copy_from_slice(data);
    let _ = black_box(decode_request(bytes.clone()));
    let _ = black_box((Subscription::decode(&bytes), Assignment::decode(&bytes)));
    let _ = black_box(Batch::produced(bytes.clone()));
    for batch in Batches::new(bytes)
        .chain(Batches::new(sealed(data)))
        .flatten()
    {
        rewrite(&batch);
    }
});

/// The input with the length, magic and checksum of a batch, which a fuzzer cannot guess.
fn sealed(data: &[u8]) -> Bytes {
    let mut batch = data.to_vec();
    if let Some(checked) = data.get(21..) {
        batch[8..12].copy_from_slice(&(data.len() as u32 - 12).to_be_bytes());
        batch[16] = 2;
        batch[17..21].copy_from_slice(&crc32c::crc32c(checked).to_be_bytes());
    }
    batch.into()
}

/// Every record that can be read is the same after it has been written and read again.
fn rewrite(batch: &Batch) {
    let Ok(records) = batch.records(LIMIT) else {
        return;
    };
    assert!(records.bytes().len() <= LIMIT);
    let mut out = Vec::new();
    let mut writer = BatchWriter::new(&mut out, TimestampType::CreateTime);
    let mut written: Vec<_> = records.iter().flatten().collect();
    written.retain(|record| writer.push(record.clone()).is_ok());
    writer.finish();

    let mut written = written.into_iter();
    for batch in Batches::new(out.into()) {
        for read in batch.unwrap().records(usize::MAX).unwrap().iter() {
            let (a, b) = (read.unwrap(), written.next().unwrap());
            assert_eq!((a.offset, a.timestamp), (b.offset, b.timestamp));
            assert_eq!((a.key, a.value), (b.key, b.value));
            assert!(a.headers.eq(b.headers));
        }
    }
    assert!(written.next().is_none());
}
