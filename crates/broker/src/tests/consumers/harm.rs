//! What would do harm to the state of groups and queues, and must not.

use super::*;
use pilgrimage_core::record::{BatchBuilder, Codec, Extension, Key, Producer};
use pilgrimage_engine::group::{Group, MemberId, Poll as GroupPoll, Subscription, Topics};
use pilgrimage_engine::queue::Undecided;
use pilgrimage_messaging::queues::Acknowledge;
use pilgrimage_messaging::transactions::requests::{Decide, Decided, Judge};
use pilgrimage_node::coordinator::{self, Subject, SubjectState, TransactionAppend};

async fn commit(broker: &Broker, group: &GroupName) -> Result<(), GroupError> {
    let place = Place {
        topic: "jobs".parse().unwrap(),
        partition: Partition(0),
        offset: Offset(1),
        from: None,
    };
    broker.commit(group, None, &[place]).await
}

#[tokio::test]
async fn no_letter_gets_into_the_state_of_groups() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    broker.send_message("jobs", "x").await.unwrap();
    let letters: TopicName = "letters".parse().unwrap();
    let queue = queue(&broker, |settings| {
        settings.dead_letter = Some(letters.clone())
    })
    .await;
    let own: TopicName = coordinator::TOPIC.parse().unwrap();
    let settings = Settings {
        topics: ["jobs".parse().unwrap()].into(),
        dead_letter: Some(own.clone()),
        ..Settings::default()
    };
    let refused = broker.put_queue(&queue, settings, From::Earliest).await;
    assert_eq!(refused.unwrap_err().code(), Code::InvalidSettings);
    broker.send_message(own.as_str(), "x").await.unwrap_err();
    // Anybody may write what looks like a letter.
    let forged = Record::text("x")
        .with_header("dead-letter-queue", queue.to_string())
        .with_header("dead-letter-topic", own.to_string());
    broker.send_message("letters", forged).await.unwrap();
    assert_eq!(broker.redrive(&queue, 10).await.unwrap(), 0);
    // Every coordinator is at work.
    for number in 0..60 {
        let group = format!("g{number}").parse().unwrap();
        commit(&broker, &group).await.unwrap();
    }
    broker.close().await;
}

#[tokio::test]
async fn a_state_that_is_too_large_to_be_written_down_is_refused_and_harms_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    broker.send_message("jobs", "x").await.unwrap();
    let small: GroupName = "small".parse().unwrap();
    commit(&broker, &small).await.unwrap();
    let partition = broker
        .features
        .coordinators
        .coordinator_of(&small)
        .await
        .unwrap()
        .1;
    let mut group = Group::default();
    let join = GroupPoll {
        member: MemberId(1),
        generation: 0,
        commits: Default::default(),
        subscription: Some(Subscription::try_from(vec!["jobs".to_owned()]).unwrap()),
        instance: Some("x".repeat(33 << 20)),
        client: None,
        session_ms: 10_000,
        start: None,
    };
    group.poll(&join, &Topics::default(), 0).unwrap();
    let coordinators = broker.features.coordinators.hosted();
    let coordinator = coordinators[&partition].1.clone();
    let large = Subject::Group("large".parse().unwrap());
    let put =
        coordinator.ask(move |context| context.put(large, SubjectState::Group(Box::new(group))));
    put.await.unwrap_err();
    let known = broker.describe_group(&small).await.unwrap();
    assert_eq!(known.partitions[0].offset, Some(Offset(1)));
    commit(&broker, &small).await.unwrap();
    broker.close().await;
}

#[tokio::test]
async fn the_next_message_of_a_key_waits_for_the_records_that_are_made_of_the_one_before() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    for value in ["first", "second"] {
        let record = Record::text(value).with_key("k");
        broker.send_message("jobs", record).await.unwrap();
    }
    let queue = queue(&broker, |settings| settings.key_ordered = true).await;
    let ask = Acquire {
        max: 2,
        lock: None,
        wait: Duration::ZERO,
        make: None,
    };
    let taken = broker.acquire(&queue, &ask).await.unwrap();
    let actions = vec![(taken[0].token, Action::Accept)];
    // Whoever asks dies as soon as this is decided.
    let transaction = Undecided {
        key: 5,
        fingerprint: 6,
        decider: broker
            .features
            .coordinators
            .coordinator_of(&queue)
            .await
            .unwrap()
            .1,
    };
    let append = TransactionAppend {
        topic: broker
            .node()
            .find_topic(&"jobs".parse().unwrap())
            .unwrap()
            .entry
            .id,
        partition: Partition(0),
        batch: Bytes::new(),
    };
    let decide = Decide {
        judge: Judge {
            transaction,
            commit: None,
            acknowledge: Some(Acknowledge {
                queue: queue.clone(),
                actions: actions.clone(),
            }),
        },
        decided: Decided {
            id: 4,
            spread: vec![1],
            appends: vec![append],
            holds: None,
            appended: Vec::new(),
        },
    };
    broker
        .features
        .coordinators
        .request(&queue, decide)
        .await
        .unwrap_err();
    assert_eq!(broker.acquire(&queue, &ask).await.unwrap(), []);
    let request = TransactionRequest {
        records: vec![("made".parse().unwrap(), None, Record::text("of it"))],
        messages: Some(FinishedMessages {
            queue: queue.clone(),
            actions,
        }),
        ..TransactionRequest::default()
    };
    let done = broker.transact(&request).await.unwrap();
    assert_eq!(done.places.len(), 1);
    let next = Acquire {
        wait: PATIENCE,
        ..ask
    };
    assert_eq!(broker.acquire(&queue, &next).await.unwrap().len(), 1);
    broker.close().await;
}

#[tokio::test]
async fn a_transaction_that_is_decided_gets_all_of_its_records_though_the_disk_fills_up() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    broker.send_message("t", "before").await.unwrap();
    let key = Key {
        hash: [7; 16],
        fingerprint: [8; 16],
        arrived: Timestamp(9),
    };
    let extension = Extension {
        key: Some(key),
        ..Extension::default()
    };
    let mut batch = BatchBuilder::marked(0, extension);
    batch.push(&Record::text("part"), Timestamp(9));
    let batch = batch.build(Codec::None, Producer::default()).unwrap();
    let append = TransactionAppend {
        topic: broker
            .node()
            .find_topic(&"t".parse().unwrap())
            .unwrap()
            .entry
            .id,
        partition: Partition(0),
        batch: batch.part_of(Partition(0)).unwrap().into(),
    };
    let space = broker.node().space();
    // Who looks at the disk once a second finds it empty.
    let fill = || space.free.store(0, std::sync::atomic::Ordering::Relaxed);
    fill();
    while let Ok(()) = broker.send_message("t", "more").await {
        fill();
    }
    fill();
    let appended = broker
        .features
        .transactions
        .append_all_of(&[append])
        .await
        .unwrap();
    assert_eq!(appended[0].count, 1);
    broker.close().await;
}

#[tokio::test]
async fn what_a_queue_has_finished_stays_so_when_an_unclean_election_ends_the_records_behind_it() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    for value in 0..6 {
        let record = Record::text(value.to_string());
        broker.send_message("jobs", record).await.unwrap();
    }
    let queue = queue(&broker, |_| {}).await;
    let acquire = Acquire {
        max: 6,
        lock: None,
        wait: PATIENCE,
        make: None,
    };
    let taken = broker.acquire(&queue, &acquire).await.unwrap();
    // The first one waits for its time, long after all others are finished.
    let delay_ms = Some(3_600_000);
    let first = vec![(taken[0].token, Action::Release { delay_ms })];
    assert_eq!(broker.acknowledge(&queue, first).await.unwrap(), [Ok(())]);
    let others = taken[1..5]
        .iter()
        .map(|message| (message.token, Action::Accept));
    broker.acknowledge(&queue, others.collect()).await.unwrap();
    let jobs = "jobs".parse().unwrap();
    broker
        .features
        .consumers
        .set_back(&jobs, Partition(0), Offset(4))
        .await;
    let void = vec![(taken[5].token, Action::Accept)];
    let refused = broker.acknowledge(&queue, void).await.unwrap();
    assert!(refused[0].is_err());
    let again = broker.acquire(&queue, &acquire).await.unwrap();
    let again = again.iter().map(|message| message.record.offset.0);
    assert_eq!(again.collect::<Vec<_>>(), [4, 5]);
    broker.close().await;
}
