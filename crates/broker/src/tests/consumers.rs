//! What consumers of an embedded broker are told, on real files.

mod classic;
mod consumer;
mod exchanges;
mod fairness;
mod harm;
mod letters;
mod operators;
mod polling;
mod retention;
mod transactions;
mod workers;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use sqlx::sqlite::{SqliteConnectOptions, SqliteRow};
use sqlx::{ConnectOptions, Connection, Row};
use uuid::Uuid;

use super::*;
use pilgrimage_core::types::{GroupName, Timestamp, TopicId};
use pilgrimage_engine::queue::{Action, Settings};
use pilgrimage_messaging::coordinators::error::Denial;

const PATIENCE: Duration = Duration::from_secs(30);

async fn open(dir: &Path) -> Broker {
    let options = Options::new("test".parse().unwrap(), dir);
    Broker::open(options).await.unwrap()
}

async fn queue(broker: &Broker, change: impl FnOnce(&mut Settings)) -> GroupName {
    let name: GroupName = "work".parse().unwrap();
    let mut settings = Settings {
        topics: ["jobs".parse().unwrap()].into(),
        ..Settings::default()
    };
    change(&mut settings);
    broker
        .put_queue(&name, settings, From::Earliest)
        .await
        .unwrap();
    name
}

#[tokio::test]
async fn a_dead_letter_is_as_old_as_its_death_and_tells_how_old_the_message_was() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let old = Record {
        timestamp: Some(Timestamp(86_400_000)),
        ..Record::text("old")
    };
    broker.send_message("jobs", old).await.unwrap();
    let letters: TopicName = "dead".parse().unwrap();
    let queue = queue(&broker, |settings| {
        settings.dead_letter = Some(letters.clone())
    })
    .await;
    let acquire = Acquire {
        max: 1,
        lock: None,
        wait: Duration::ZERO,
        make: None,
    };
    let taken = broker.acquire(&queue, &acquire).await.unwrap();
    let reject = Action::Reject {
        reason: "no use".into(),
    };
    let rejected = broker.acknowledge(&queue, vec![(taken[0].token, reject)]);
    assert_eq!(rejected.await.unwrap(), [Ok(())]);
    let read = async {
        loop {
            if let Ok(Some(letter)) = broker.consume(&letters, "reader", PATIENCE).await {
                return letter.1;
            }
        }
    };
    let letter = tokio::time::timeout(PATIENCE, read).await.unwrap();
    assert!(taken[0].record.timestamp < letter.timestamp, "{letter:?}");
    let told = letter.record.headers.iter();
    let told: Vec<_> = told
        .filter(|(name, _)| name == "dead-letter-timestamp")
        .map(|(_, value)| value.clone())
        .collect();
    assert_eq!(told, ["86400000"]);
    broker.close().await;
}

/// How far groups are, as `consumers.db` has it.
async fn table(dir: &Path) -> Vec<(String, String, i64, i64)> {
    let options = SqliteConnectOptions::new().filename(dir.join("consumers.db"));
    let Ok(mut open) = options.read_only(true).connect().await else {
        return Vec::new();
    };
    let rows =
        sqlx::query("SELECT group_name, topic, partition, next_offset FROM offsets ORDER BY 1");
    let rows = rows.fetch_all(&mut open).await.unwrap_or_default();
    open.close().await.unwrap();
    let row = |row: &SqliteRow| (row.get(0), row.get(1), row.get(2), row.get(3));
    rows.iter().map(row).collect()
}

async fn tells(dir: &Path, expected: &[(&str, i64)]) {
    let expected: Vec<_> = expected
        .iter()
        .map(|(group, at)| ((*group).to_owned(), "jobs".to_owned(), 0, *at))
        .collect();
    let told = async { while table(dir).await != expected {} };
    let told = tokio::time::timeout(PATIENCE, told).await;
    assert!(told.is_ok(), "{:?}, not {expected:?}", table(dir).await);
}

async fn offset(broker: &Broker, group: &str) -> Option<Offset> {
    let described = broker.describe_group(&group.parse().unwrap()).await;
    described.unwrap().partitions[0].offset
}

#[tokio::test]
async fn offsets_are_in_a_table_that_follows_the_log_and_is_made_anew_from_it() {
    let dir = tempfile::tempdir().unwrap();
    let commit = async |broker: &Broker, group: &str, offset| {
        let place = Place {
            topic: "jobs".parse().unwrap(),
            partition: Partition(0),
            offset: Offset(offset),
            from: None,
        };
        let group = group.parse().unwrap();
        broker.commit(&group, None, &[place]).await.unwrap();
    };
    let broker = open(dir.path()).await;
    for value in 0..9 {
        let record = Record::text(value.to_string());
        broker.send_message("jobs", record).await.unwrap();
    }
    commit(&broker, "a", 3).await;
    commit(&broker, "b", 1).await;
    tells(dir.path(), &[("a", 3), ("b", 1)]).await;
    commit(&broker, "a", 5).await;
    tells(dir.path(), &[("a", 5), ("b", 1)]).await;
    broker.close().await;
    drop(broker);
    for damage in [
        "",
        // Of another log.
        "UPDATE coordinators SET header_crc = header_crc + 1; UPDATE subjects SET state = '{}'",
        // Changed by somebody else.
        "UPDATE subjects SET state = replace(state, '5', '7')",
        // Of another version.
        "PRAGMA user_version = 99; DROP TABLE subjects",
    ] {
        if !damage.is_empty() {
            let options = SqliteConnectOptions::new().filename(dir.path().join("consumers.db"));
            let mut open = options.connect().await.unwrap();
            sqlx::raw_sql(damage).execute(&mut open).await.unwrap();
            open.close().await.unwrap();
        }
        let broker = self::open(dir.path()).await;
        assert_eq!(offset(&broker, "a").await, Some(Offset(5)), "{damage}");
        assert_eq!(offset(&broker, "b").await, Some(Offset(1)), "{damage}");
        tells(dir.path(), &[("a", 5), ("b", 1)]).await;
        broker.close().await;
    }
    let broker = open(dir.path()).await;
    broker
        .delete_group(&"b".parse().unwrap(), None)
        .await
        .unwrap();
    tells(dir.path(), &[("a", 5)]).await;
    broker.close().await;
    drop(broker);
    std::fs::write(dir.path().join("consumers.db"), [7; 9000]).unwrap();
    let broker = open(dir.path()).await;
    assert_eq!(offset(&broker, "a").await, Some(Offset(5)));
    tells(dir.path(), &[("a", 5)]).await;
    broker.close().await;
}

/// Takes a message of the queue and rejects it; returns once its dead letter is there.
async fn die(broker: &Broker, queue: &GroupName, letters: &TopicName, count: u64) {
    let acquire = Acquire {
        max: 1,
        lock: None,
        wait: PATIENCE,
        make: None,
    };
    let taken = broker.acquire(queue, &acquire).await.unwrap();
    let reason = "no use".into();
    let reject = vec![(taken[0].token, Action::Reject { reason })];
    broker.acknowledge(queue, reject).await.unwrap();
    let are_there = async || {
        let bounds = broker.bounds(letters, Partition(0)).await;
        bounds.is_ok_and(|(_, end)| end == Offset(count))
    };
    let buried = async {
        while !are_there().await {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, buried).await.unwrap();
}

#[tokio::test]
async fn dead_letters_are_sent_back_once_each_whatever_happens_to_the_topics() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let letters: TopicName = "dead".parse().unwrap();
    let jobs: TopicName = "jobs".parse().unwrap();
    let elsewhere: TopicName = "elsewhere".parse().unwrap();
    let queue = queue(&broker, |settings| {
        settings.topics.insert(elsewhere.clone());
        settings.dead_letter = Some(letters.clone())
    })
    .await;
    let ends_at = async |end| assert_eq!(broker.bounds(&jobs, Partition(0)).await.unwrap().1, end);
    for round in 0..2 {
        broker
            .send_message("jobs", Record::text("same"))
            .await
            .unwrap();
        die(&broker, &queue, &letters, 1).await;
        assert_eq!(broker.redrive(&queue, 10).await.unwrap(), 1);
        assert_eq!(broker.redrive(&queue, 10).await.unwrap(), 0);
        ends_at(Offset(2 * round + 2)).await;
        // What was sent back is done with, and another topic takes the place of the letters'.
        let acquire = Acquire {
            max: 1,
            lock: None,
            wait: PATIENCE,
            make: None,
        };
        let taken = broker.acquire(&queue, &acquire).await.unwrap();
        let accept = vec![(taken[0].token, Action::Accept)];
        broker.acknowledge(&queue, accept).await.unwrap();
        broker.delete_topic(&letters).await.unwrap();
    }
    broker
        .send_message("jobs", Record::text("lost"))
        .await
        .unwrap();
    die(&broker, &queue, &letters, 1).await;
    broker.delete_topic(&jobs).await.unwrap();
    let nowhere = async || {
        let error = broker.redrive(&queue, 10).await.unwrap_err();
        assert_eq!(error.code(), Code::TopicNotFound, "{error}");
        broker.bounds(&letters, Partition(0)).await.unwrap().1
    };
    let there = nowhere().await;
    assert_eq!(nowhere().await, there);
    // It holds up nobody: others behind it go back, and it stays.
    let mut other = broker
        .fetch(&letters, Partition(0), Offset(0), 1)
        .await
        .unwrap();
    let mut letter = records(std::mem::take(&mut other.batches)).remove(0);
    letter.headers[1].1 = "elsewhere".into();
    broker.send_message("dead", letter).await.unwrap();
    assert_eq!(broker.redrive(&queue, 10).await.unwrap(), 1);
    assert_eq!(
        broker.bounds(&elsewhere, Partition(0)).await.unwrap().1,
        Offset(1)
    );
    nowhere().await;
    broker
        .put_topic(&jobs, &TopicPatch::default())
        .await
        .unwrap();
    assert_eq!(broker.redrive(&queue, 10).await.unwrap(), 1);
    broker.close().await;
}

#[tokio::test]
async fn a_group_lags_by_all_that_it_has_not_read_and_cannot_be_ahead_of_a_topic() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let (topic, group): (TopicName, GroupName) = ("t".parse().unwrap(), "g".parse().unwrap());
    let patch = TopicPatch {
        partitions: Some(3),
        ..TopicPatch::default()
    };
    broker.put_topic(&topic, &patch).await.unwrap();
    let records = (0..3).map(|n| (Some(Partition(n)), Record::text("x")));
    let acks = pilgrimage_core::types::Acks::All;
    let produced = broker.produce(&topic, records.collect(), acks, None).await;
    assert_eq!(produced.unwrap().len(), 3);
    let at = |offset| Place {
        topic: topic.clone(),
        partition: Partition(1),
        offset: Offset(offset),
        from: None,
    };
    let beyond = broker.commit(&group, None, &[at(2)]).await.unwrap_err();
    assert_eq!(beyond.code(), Code::OffsetOutOfRange, "{beyond}");
    broker.commit(&group, None, &[at(1)]).await.unwrap();
    let described = broker.describe_group(&group).await.unwrap().partitions;
    let lags: Vec<_> = described.iter().map(PartitionOffset::lag).collect();
    assert_eq!(lags, [Some(1), Some(0), Some(1)]);
    assert_eq!(broker.groups(&Page::default()).await.all[0].lag, 2);
    broker.close().await;
}

#[tokio::test]
async fn a_time_of_delivery_that_nobody_can_read_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let queue = queue(&broker, |_| {}).await;
    for (header, value) in [
        (DELIVER_AFTER, "1.5"),
        (DELIVER_AFTER, "soon"),
        (DELIVER_AT, "tomorrow"),
    ] {
        let record = Record::text("x").with_header(header, value);
        assert!(
            broker.send_message("jobs", record).await.is_err(),
            "{value}"
        );
    }
    // It would be deleted before that.
    let late = Record::text("x").with_header("Deliver-After", "8d");
    let refused = broker.send_message("jobs", late.clone()).await.unwrap_err();
    assert!(refused.to_string().contains("retention"), "{refused}");
    for (header, value) in [(DELIVER_AFTER, "7d"), (DELIVER_AFTER, "90000")] {
        let record = Record::text("x").with_header(header, value);
        broker.send_message("jobs", record).await.unwrap();
    }
    let for_ever = TopicPatch {
        retention_ms: Some(None),
        ..TopicPatch::default()
    };
    let jobs = "jobs".parse().unwrap();
    broker.alter_topic(&jobs, &for_ever).await.unwrap();
    let far = Record::text("x").with_header(DELIVER_AT, "2999-12-24T18:00:00Z");
    for record in [late, far] {
        broker.send_message("jobs", record).await.unwrap();
    }
    let acquire = Acquire {
        max: 9,
        lock: None,
        wait: Duration::ZERO,
        make: None,
    };
    assert_eq!(broker.acquire(&queue, &acquire).await.unwrap(), []);
    broker.close().await;
}

#[tokio::test]
async fn an_idempotency_key_stands_for_one_request_whichever_partitions_others_go_to() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let topic: TopicName = "t".parse().unwrap();
    let patch = TopicPatch {
        partitions: Some(3),
        ..TopicPatch::default()
    };
    broker.put_topic(&topic, &patch).await.unwrap();
    let how = crate::Produce {
        once: crate::Once::Key("k".into()),
        ..crate::Produce::default()
    };
    let send = async |partitions: &[u32]| {
        let records = partitions
            .iter()
            .map(|n| (Some(Partition(*n)), Record::text("x")));
        broker.produce_once(&topic, records.collect(), &how).await
    };
    assert!(!send(&[0]).await.unwrap().replayed);
    assert!(send(&[0]).await.unwrap().replayed);
    for others in [&[1][..], &[0, 1]] {
        let error = send(others).await.unwrap_err();
        assert_eq!(error.code(), Code::IdempotencyKeyReuse, "{error}");
    }
    assert_eq!(
        broker.bounds(&topic, Partition(1)).await.unwrap().1,
        Offset(0)
    );
    broker.close().await;
}

#[tokio::test]
async fn a_dead_letter_keeps_many_headers_and_comes_back_whole() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let letters: TopicName = "dead".parse().unwrap();
    let queue = queue(&broker, |settings| {
        settings.dead_letter = Some(letters.clone())
    })
    .await;
    let headers = (0..60).map(|n| (format!("h{n}"), Bytes::from("x")));
    let many = Record {
        headers: headers.collect(),
        ..Record::text("many headers")
    };
    let jobs: TopicName = "jobs".parse().unwrap();
    broker.send_message("jobs", many.clone()).await.unwrap();
    broker
        .send_message("jobs", Record::text("none"))
        .await
        .unwrap();
    for count in 1..=2 {
        die(&broker, &queue, &letters, count).await;
    }
    let letter = broker.fetch(&letters, Partition(0), Offset(0), 1).await;
    let letter = records(letter.unwrap().batches).remove(0);
    assert_eq!(letter.value, many.value);
    assert_eq!(letter.headers[..60], many.headers);
    assert_eq!(letter.headers.len(), 60 + DEAD_LETTER_HEADERS.len());
    assert_eq!(broker.redrive(&queue, 10).await.unwrap(), 2);
    let back = broker.fetch(&jobs, Partition(0), Offset(2), 1).await;
    let mut back = records(back.unwrap().batches).remove(0);
    let (name, mark) = back.headers.pop().unwrap();
    assert!(name == "redriven-for" && mark.starts_with(b"queue:work/"));
    assert_eq!((back.value, back.headers), (many.value, many.headers));
    broker.close().await;
}

fn records(mut batches: Bytes) -> Vec<Record> {
    let mut records = Vec::new();
    while !batches.is_empty() {
        let batch = Batch::take(&mut batches).unwrap();
        let batch = batch.unpack().unwrap();
        records.extend(
            batch
                .records()
                .map(|record| record.unwrap().to_stored().record),
        );
    }
    records
}

#[tokio::test]
async fn who_has_read_a_topic_that_is_deleted_goes_on_with_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    for topic in ["left", "right"] {
        broker.send_message(topic, Record::text("1")).await.unwrap();
    }
    let group: GroupName = "g".parse().unwrap();
    let mut poll = Poll::join(&["left", "right"]).unwrap();
    let mut read = 0;
    while read < 2 {
        let polled = broker.poll(&group, &poll).await.unwrap();
        read += polled.records().unwrap().len();
        poll.go_on(&polled);
    }
    assert!(
        poll.commit
            .iter()
            .any(|place| place.topic.as_str() == "left")
    );
    broker.delete_topic(&"left".parse().unwrap()).await.unwrap();
    broker
        .send_message("right", Record::text("2"))
        .await
        .unwrap();
    poll.wait = PATIENCE;
    let polled = broker.poll(&group, &poll).await.unwrap();
    let right: Vec<_> = polled.records().unwrap().into_iter().collect();
    let values: Vec<_> = right
        .iter()
        .map(|(topic, _, stored)| (topic.as_str(), stored.record.value.clone()))
        .collect();
    assert_eq!(values, [("right", Some("2".into()))]);
    broker.close().await;
}

#[tokio::test]
async fn groups_and_queues_go_back_to_where_an_unclean_election_ends_the_records() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    for value in 0..5 {
        let record = Record::text(value.to_string());
        broker.send_message("jobs", record).await.unwrap();
    }
    let jobs: TopicName = "jobs".parse().unwrap();
    let queue = queue(&broker, |_| {}).await;
    let acquire = Acquire {
        max: 5,
        lock: None,
        wait: Duration::ZERO,
        make: None,
    };
    let taken = broker.acquire(&queue, &acquire).await.unwrap();
    let accept = taken.iter().map(|message| (message.token, Action::Accept));
    broker.acknowledge(&queue, accept.collect()).await.unwrap();
    for (group, offset) in [("far", 5), ("near", 1)] {
        let place = Place {
            topic: jobs.clone(),
            partition: Partition(0),
            offset: Offset(offset),
            from: None,
        };
        let group = group.parse().unwrap();
        broker.commit(&group, None, &[place]).await.unwrap();
    }
    let last = Record::text("5");
    broker.send_message("jobs", last).await.unwrap();
    assert_eq!(broker.acquire(&queue, &acquire).await.unwrap().len(), 1);
    // Nothing is lost there: what a consumer has stays its own.
    broker
        .features
        .consumers
        .set_back(&jobs, Partition(0), Offset(6))
        .await;
    assert_eq!(offset(&broker, "far").await, Some(Offset(5)));
    assert_eq!(broker.acquire(&queue, &acquire).await.unwrap(), []);
    broker
        .features
        .consumers
        .set_back(&jobs, Partition(0), Offset(3))
        .await;
    assert_eq!(offset(&broker, "far").await, Some(Offset(3)));
    assert_eq!(offset(&broker, "near").await, Some(Offset(1)));
    let again = broker.acquire(&queue, &acquire).await.unwrap();
    let again: Vec<_> = again
        .iter()
        .map(|message| message.record.offset.0)
        .collect();
    assert_eq!(again, [3, 4, 5]);
    broker.close().await;
}
