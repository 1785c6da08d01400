//! The client's consumers: what they have stays theirs for as long as they work on it.

use std::time::Duration;

use pilgrimage::api::v1::{AcquireRequest, GroupRecord, Message, PollRequest, QueuePatch};
use pilgrimage::client::{Client, Idempotency, ProduceOptions, Publish, Verdict};
use pilgrimage::record::{BatchBuilder, Codec, Producer, Record};
use pilgrimage::types::{Clock, GroupName, Partition, SystemClock, TopicName};

use crate::support::{Node, wait_for, wait_until};

const TRY: Duration = Duration::from_millis(700);

async fn send(client: &Client, topic: &str, values: &[&'static str]) {
    let topic: TopicName = topic.parse().unwrap();
    for value in values {
        let (value, options) = (Publish::new(*value), ProduceOptions::default());
        client.publish(&topic, &value, &options).await.unwrap();
    }
}

fn text(message: &Message) -> String {
    serde_json::from_str(message.record.value.as_ref().unwrap().get()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_has_its_messages_to_itself_and_says_what_became_of_each() {
    let node = Node::start().await;
    let client = node.client();
    let queue: GroupName = "jobs".parse().unwrap();
    let settings = QueuePatch {
        lock: Some("8s".into()),
        ..QueuePatch::default()
    };
    send(&client, "jobs", &["long"]).await;
    client.put_queue(&queue, &settings).await.unwrap();
    let mut worker = client.worker(queue.clone());
    // Others ask for longer than the lock is.
    let (client, queue) = (&client, &queue);
    let long = async |message: Message| {
        assert_eq!(text(&message), "long");
        for _ in 0..13 {
            let ask = AcquireRequest {
                wait: Some("700ms".into()),
                ..AcquireRequest::default()
            };
            let others = client.acquire(queue, &ask, TRY).await.unwrap();
            assert!(others.messages.is_empty());
        }
        Verdict::Accept
    };
    assert_eq!(worker.each(4, TRY, long).await.unwrap(), 1);

    send(client, "jobs", &["good", "bad", "again"]).await;
    let judge = async |message: Message| match &*text(&message) {
        "bad" => Verdict::Reject("no good".into()),
        "again" if message.attempt == 1 => Verdict::Release(Some(Duration::ZERO)),
        _ => Verdict::Accept,
    };
    let mut done = 0;
    while done < 4 {
        done += worker.each(4, TRY, judge).await.unwrap();
    }
    assert_eq!(worker.each(4, Duration::ZERO, judge).await.unwrap(), 0);
    wait_until("the dead letter", || async {
        let counts = client.queue(queue).await.unwrap().counts;
        (counts.in_flight, counts.dead) == (0, 1)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_works_for_longer_than_its_session_keeps_its_partitions() {
    let node = Node::start().await;
    let client = node.client();
    let group: GroupName = "g".parse().unwrap();
    send(&client, "orders", &["one"]).await;
    let mut member = client.consumer(group.clone(), vec!["orders".into()]);
    member.request().session_timeout = Some("8s".into());
    let (client, group) = (&client, &group);
    let long = async |_: GroupRecord| {
        let mut other = PollRequest {
            topics: vec!["orders".into()],
            ..PollRequest::default()
        };
        for _ in 0..13 {
            other.wait = Some("700ms".into());
            let polled = client.poll(group, &other, TRY).await.unwrap();
            assert!(polled.records.is_empty());
            other.member = Some(polled.membership.member);
            other.generation = Some(polled.membership.generation);
        }
        Ok::<_, std::convert::Infallible>(())
    };
    assert_eq!(member.each(1, TRY, long).await.unwrap(), 1);
    assert_eq!(member.poll(Duration::ZERO).await.unwrap().len(), 0);
    let described = client.group(group).await.unwrap();
    assert_eq!(described.offsets[0].offset, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_member_stopped_working_on_comes_again() {
    let node = Node::start().await;
    let client = node.client();
    send(&client, "orders", &["one"]).await;
    let mut member = client.consumer("g".parse().unwrap(), vec!["orders".into()]);
    let begun = tokio::sync::Notify::new();
    let endless = async |_: GroupRecord| {
        begun.notify_one();
        std::future::pending::<Result<(), std::convert::Infallible>>().await
    };
    tokio::select! {
        ended = member.each(1, TRY, endless) => panic!("{ended:?}"),
        () = begun.notified() => {}
    }
    let again = member.poll(TRY).await.unwrap();
    assert_eq!(again.len(), 1);
    assert!(member.poll(Duration::ZERO).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_taken_out_while_its_first_poll_waits_joins_anew() {
    let node = Node::start().await;
    let client = node.client();
    let group: GroupName = "g".parse().unwrap();
    let mut member = client.consumer(group.clone(), vec!["orders".into()]);
    let known = async || Some(client.group(&group).await.ok()?.members.pop()?.member);
    let others = async {
        let first = wait_for("a member", &known).await;
        let mut gone = client.consumer(group.clone(), Vec::new());
        gone.request().member = Some(first.clone());
        gone.leave().await.unwrap();
        wait_until("another member", || async {
            known().await.is_some_and(|now| now != first)
        })
        .await;
        send(&client, "orders", &["one"]).await;
    };
    let (polled, ()) = tokio::join!(member.poll(Duration::from_secs(30)), others);
    assert_eq!(polled.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poll_of_megabytes_gives_every_batch_once_and_in_order() {
    let node = Node::start().await;
    let client = node.client();
    let (topic, group) = ("long".parse().unwrap(), "readers".parse().unwrap());
    // Many to a chunk of the answer, and some that span several chunks.
    let batch = |n: usize| {
        let bytes = if n % 100 == 7 { 900_000 } else { n * 7 };
        let mut builder = BatchBuilder::default();
        builder.push(&Record::text("x".repeat(bytes)), SystemClock.now());
        builder.build(Codec::None, Producer::default()).unwrap()
    };
    let sent: Vec<_> = (0..500).map(batch).collect();
    let options = ProduceOptions {
        partition: Some(Partition(0)),
        idempotency: Idempotency::Off,
        ..ProduceOptions::default()
    };
    client
        .produce_batches(&topic, &sent, &options)
        .await
        .unwrap();

    let request = PollRequest {
        topics: vec!["long".into()],
        limit: Some(1000),
        max_bytes: Some(16 << 20),
        ..PollRequest::default()
    };
    let polled = client.poll_batches(&group, &request, Duration::ZERO).await;
    let (membership, mut batches) = polled.unwrap();
    let mut read = Vec::new();
    while let Some(batch) = batches.next().await.unwrap() {
        read.push((batch.header.base_offset.0, batch.header.unpacked_len));
    }
    let lengths = sent.iter().map(|batch| batch.header.unpacked_len);
    assert_eq!(read, (0..).zip(lengths).collect::<Vec<_>>());
    let next: Vec<_> = membership.next.iter().map(|at| at.offset).collect();
    assert_eq!(next, [500]);
}
