//! Reading, seeking and retention in one upload.

use futures_util::future::BoxFuture;
use object_store::memory::InMemory;

use super::*;
use crate::Sink;
use pilgrimage_core::record::cipher::{DataKey, KeyError};
use pilgrimage_core::tier::Retention;
use pilgrimage_core::types::Cutoff;
use pilgrimage_storage::KeySource;

/// Eleven objects of one record each: four pages of two, and three in the manifest.
async fn uploaded(keys: Option<&dyn KeySource>) -> (Arc<Reader>, Upload, Records) {
    let (mut log, mut records, none) = (new_log(), Records::new(), Upload::default());
    for _ in 0..11 {
        append(&mut log, &mut records, LeaderEpoch(1), &["a secret".into()]);
    }
    let reader = new_reader(&Bucket::new(Arc::new(InMemory::new())));
    let to = RemoteLog {
        keys,
        ..remote(&reader, 1, &none)
    };
    let shape = Shape {
        object_bytes: 1,
        object_ms: 1000,
        page_objects: 2,
    };
    let source = LogSource::new(&log, &records);
    let job = Job {
        mode: Mode::All,
        ..source.job(to, Offset::ZERO, shape)
    };
    let upload = job.run(None).await.unwrap();
    let manifest = remote(&reader, 1, &upload).manifest().await.unwrap();
    assert_eq!((manifest.pages.len(), manifest.objects.len()), (4, 3));
    (reader, upload, records)
}

async fn last_object(log: RemoteLog<'_>) -> (String, Bytes) {
    let path = log.dir.path(&log.manifest().await.unwrap().objects[2].name);
    let bytes = log.reader.bucket().get(&path, None).await.unwrap();
    (path, bytes)
}

#[tokio::test]
async fn a_flipped_byte_and_a_truncated_object_are_corrupt() {
    let (reader, upload, _) = uploaded(None).await;
    let log = remote(&reader, 1, &upload);
    let (path, whole) = last_object(log).await;
    let mut flipped = whole.to_vec();
    flipped[whole.len() / 2] ^= 1;
    for damaged in [flipped.into(), whole.slice(..whole.len() - 1)] {
        reader.bucket().put(&path, vec![damaged]).await.unwrap();
        let read = read_from(log, Offset::ZERO).await;
        assert_eq!(read, Err(StoreError::Corrupt(path.clone())));
    }
}

#[tokio::test]
async fn a_seek_by_time_crosses_pages() {
    let (reader, upload, _) = uploaded(None).await;
    let log = remote(&reader, 1, &upload);
    for (wanted, from) in (0..12).flat_map(|wanted| (0..12).map(move |from| (wanted, from))) {
        let expected = Some(Offset(wanted.max(from))).filter(|it| *it < upload.end);
        assert_eq!(log.seek(time_of(wanted), Offset(from)).await, Ok(expected));
    }
}

#[tokio::test]
async fn retention_crosses_pages() {
    let (reader, upload, _) = uploaded(None).await;
    let log = remote(&reader, 1, &upload);
    for dropped in 0..=11 {
        let by_age = Retention {
            age: Some((Cutoff::held(time_of(11), time_of(dropped)), 0)),
            bytes: None,
        };
        let by_size = Retention {
            age: None,
            bytes: Some(upload.bytes / 11 * (11 - dropped)),
        };
        for (retention, until) in [(by_age, 11), (by_size, 11), (by_age, 5)] {
            let expired = log.expired(retention, Offset(until)).await;
            assert_eq!(expired, Ok(Offset(dropped.min(until))), "{retention:?}");
        }
    }
}

struct OneKey;

impl KeySource for OneKey {
    fn is_enabled(&self) -> bool {
        true
    }

    fn data_key(&self, _: TopicId, _: Option<u32>) -> Result<DataKey, KeyError> {
        let secret = [7; 32].into();
        Ok(DataKey { id: 1, secret })
    }

    fn pending_key(&self, _: TopicId) -> Option<BoxFuture<'static, ()>> {
        None
    }
}

#[tokio::test]
async fn plaintext_batches_are_sealed_when_keys_are_enabled() {
    for keys in [None, Some(&OneKey as &dyn KeySource)] {
        let (reader, upload, records) = uploaded(keys).await;
        let keyless = remote(&reader, 1, &upload);
        let (_, stored) = last_object(keyless).await;
        let is_plain = keys.is_none();
        assert_eq!(stored.windows(6).any(|it| it == b"secret"), is_plain);
        assert_eq!(upload.plaintext_end.0, if is_plain { 11 } else { 0 });
        assert_eq!(read_from(keyless, Offset::ZERO).await.is_ok(), is_plain);
        assert_eq!(
            read_from(RemoteLog { keys, ..keyless }, Offset::ZERO).await,
            Ok(records)
        );
    }
}

#[tokio::test]
async fn objects_keep_their_append_times_and_later_ones_date_those_of_the_future() {
    let (mut log, none) = (new_log(), Upload::default());
    log.let_times_fall(true);
    let (future, present) = (Timestamp(9_000_000), Timestamp(5_000_000));
    for time in [future, present] {
        let mut builder = BatchBuilder::default();
        builder.push(&Record::binary(Bytes::new()), time);
        let batch = builder.build(Codec::None, Producer::default()).unwrap();
        log.append(vec![batch.bytes()[..].into()], LeaderEpoch(1), time)
            .unwrap();
    }
    log.publish(log.log_end());
    let reader = new_reader(&Bucket::new(Arc::new(InMemory::new())));
    let shape = Shape {
        object_bytes: 1 << 20,
        object_ms: 1000,
        page_objects: 2,
    };
    let source = LogSource::new(&log, &Records::from([(0, Bytes::new()), (1, Bytes::new())]));
    // The job's own clock is far behind both.
    let job = Job {
        mode: Mode::All,
        ..source.job(remote(&reader, 1, &none), Offset::ZERO, shape)
    };
    let upload = job.run(None).await.unwrap();
    for (age, expired) in [(1_000, 0), (1_001, 2)] {
        let retention = Retention {
            age: Some((Cutoff::at(Timestamp(present.0 + age)), 1_000)),
            bytes: None,
        };
        let log = remote(&reader, 1, &upload);
        assert_eq!(log.expired(retention, Offset(2)).await, Ok(Offset(expired)));
    }
}

#[tokio::test]
async fn a_corrupt_block_does_not_fail_the_others_of_its_request() {
    let (mut log, mut records, none) = (new_log(), Records::new(), Upload::default());
    for _ in 0..8 {
        append(
            &mut log,
            &mut records,
            LeaderEpoch(1),
            &["x".repeat(crate::writer::BLOCK_BYTES)],
        );
    }
    let bucket = Bucket::new(Arc::new(InMemory::new()));
    let reader = Reader::new(
        bucket.clone(),
        128 << 20,
        pilgrimage_core::tasks::Tasks::new(),
    );
    let (source, shape) = (
        LogSource::new(&log, &records),
        Shape {
            object_bytes: 64 << 20,
            object_ms: 1000,
            page_objects: 2,
        },
    );
    let upload = Job {
        mode: Mode::All,
        ..source.job(remote(&reader, 1, &none), Offset::ZERO, shape)
    }
    .run(None)
    .await
    .unwrap();
    let log = remote(&reader, 1, &upload);
    let path = log.dir.path(&log.manifest().await.unwrap().objects[0].name);
    let mut object = bucket.get(&path, None).await.unwrap().to_vec();
    object[crate::writer::BLOCK_BYTES * 9 / 2] ^= 1;
    bucket.put(&path, vec![object.into()]).await.unwrap();

    let mut found = Records::new();
    for at in 0..8 {
        match log.read(Offset(at)..upload.end, usize::MAX).await {
            Ok(batches) => _ = super::collect(batches, at, &mut found),
            Err(error) => assert_eq!((at, error), (4, StoreError::Corrupt(path.clone()))),
        }
    }
    records.remove(&4);
    assert!(found == records);
}

#[tokio::test]
async fn read_ahead_grows_with_a_sequential_reader_and_is_shared() {
    let (reader, upload, _) = uploaded(None).await;
    let (ahead, dir) = (
        crate::read_ahead::ReadAhead::new(128 << 20),
        remote(&reader, 1, &upload).dir,
    );
    let read = |at| ahead.on_read(dir, Offset(at), Offset(at + 1), 1 << 20);
    assert_eq!([0, 0, 1, 1, 2, 3, 4].map(read), [0, 0, 4, 0, 4, 4, 6]);
    assert_eq!((5..50).map(read).max(), Some(32));
    assert_eq!((100..150).map(read).max(), Some(16));
    // More readers than the cache has room for.
    let depths = Vec::from_iter((2..40).map(|reader| read(100 * reader) + read(100 * reader + 1)));
    assert_eq!((depths[0], depths[13], depths[37]), (4, 2, 0));
}
