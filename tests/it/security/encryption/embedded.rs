//! The embedded broker: compression, retention, and key changes in several steps.

use std::time::Duration;

use pilgrimage::broker::{Acks, Broker, ExtraOptions, MasterKeys, Once, Options, Produce};
use pilgrimage::record::{Batch, Record, split_batches};
use pilgrimage::types::{Compression, Offset, Partition, TopicName, TopicPatch};

use super::*;

async fn open(dir: &Path, keys: &MasterKeys) -> Broker {
    let mut options = Options::new("embedded".parse().unwrap(), dir);
    options.maintenance = Duration::from_millis(20);
    let mut extra = ExtraOptions::default();
    extra.master_keys = Some(keys.clone());
    Broker::open_with(options, extra).await.unwrap()
}

/// The values of partition 0 from `from` to its end.
async fn fetch_all(broker: &Broker, topic: &TopicName, mut from: Offset) -> Vec<Vec<u8>> {
    let mut values = Vec::new();
    loop {
        let fetched = broker.fetch(topic, Partition(0), from, 1 << 20).await;
        let batches: Vec<Batch> = split_batches(fetched.unwrap().batches).unwrap();
        let Some(last) = batches.last() else {
            return values;
        };
        from = last.header.end_offset();
        for batch in &batches {
            batch.verify().unwrap();
            let unpacked = batch.unpack().unwrap();
            values.extend(
                unpacked
                    .records()
                    .map(|one| one.unwrap().value.unwrap().to_vec()),
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_segments_are_compressed_recompressed_and_deleted() {
    let (dir, keys) = (tempfile::tempdir().unwrap(), MasterKeys::generate());
    let mut broker = open(dir.path(), &keys).await;
    let topic: TopicName = "t".parse().unwrap();
    let mut patch = TopicPatch {
        compression: Some(Compression::Zstd),
        segment_bytes: Some(8 * 1024),
        ..TopicPatch::default()
    };
    let id = broker.put_topic(&topic, &patch).await.unwrap().1.id;
    let log = dir.path().join(format!("topics/{id}/0"));
    let value = |n: usize| format!("classified-{n} ").repeat(if n == 0 { 5_000 } else { 1 });
    let append = async |broker: &Broker, n: usize| {
        let how = Produce {
            acks: Acks::All,
            expected: None,
            once: match n % 20 {
                0 => Once::Key(format!("key-{n}")),
                _ => Once::No,
            },
        };
        let records = vec![(None, Record::text(value(n)))];
        broker
            .produce_once(&topic, records, &how)
            .await
            .unwrap()
            .replayed
    };
    for n in 0..150 {
        assert!(!append(&broker, n).await);
    }
    assert!(batches(&log)[0].2.batch_len < 1_000);
    wait_until("merged batches", || async {
        (1..90).contains(&key_ids(&log).len())
    })
    .await;
    assert!(!key_ids(&log).contains(&0));
    broker.close().await;
    drop(broker);
    assert_eq!(
        Stolen::from(dir.path()).holding("classified-"),
        Vec::<&Path>::new()
    );

    // Idempotency keys are read from the rewritten segments.
    for path in files(&log).into_keys() {
        if path.extension().is_some_and(|it| it == "producers") {
            std::fs::remove_file(path).unwrap();
        }
    }
    broker = open(dir.path(), &keys).await;
    assert!(append(&broker, 0).await && append(&broker, 20).await);
    let expected: Vec<Vec<u8>> = (0..150).map(|n| value(n).into()).collect();
    assert_eq!(fetch_all(&broker, &topic, Offset::ZERO).await, expected);

    patch.retention_bytes = Some(Some(1));
    broker.alter_topic(&topic, &patch).await.unwrap();
    wait_until("retention", || async {
        broker.bounds(&topic, Partition(0)).await.unwrap().0 != Offset::ZERO
    })
    .await;
    let described = broker.topic_encryption(&topic).await.unwrap();
    assert!(!described.partitions[0].has_plaintext);
    broker.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn more_data_keys_than_one_metadata_change_holds_are_rewrapped() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (MasterKeys::generate(), MasterKeys::generate());
    let mut broker = open(dir.path(), &old).await;
    for n in 0..30 {
        broker.create_topic(&format!("t{n}"), None).await.unwrap();
    }
    for round in 0..20 {
        let record = Record::text(round.to_string());
        broker.send_message("t29", record).await.unwrap();
        assert_eq!(broker.rotate_data_keys(None).await.unwrap().topics, 30);
    }
    broker.close().await;
    drop(broker);
    broker = open(dir.path(), &old.followed_by(new.clone())).await;
    // The data keys, and the key that signs sessions.
    assert_eq!(
        broker.rewrap_data_keys().await.unwrap().rewrapped,
        30 * 21 + 1
    );
    broker.close().await;
    drop(broker);
    broker = open(dir.path(), &new).await;
    let topic = "t29".parse().unwrap();
    assert_eq!(fetch_all(&broker, &topic, Offset::ZERO).await.len(), 20);
    broker.close().await;
}
