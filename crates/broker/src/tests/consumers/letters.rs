//! Dead letters whose first copy may not have arrived, and those of queues with long names.

use super::*;
use pilgrimage_core::record::Mark;
use pilgrimage_engine::queue::{Cause, DeadLetter};

#[tokio::test]
async fn a_letter_that_was_sent_cut_and_did_not_arrive_is_sent_again() {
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
    broker.send_message("jobs", many).await.unwrap();
    let acquire = Acquire {
        max: 1,
        lock: None,
        wait: PATIENCE,
        make: None,
    };
    let taken = broker.acquire(&queue, &acquire).await.unwrap().remove(0);
    let jobs = broker.node().existing_topic(&"jobs".parse().unwrap()).await;
    let letter = DeadLetter {
        topic: jobs.unwrap().entry.id,
        partition: Partition(0),
        offset: Offset(0),
        attempt: 1,
        cause: Cause::MaxDeliveries,
        token: taken.token,
    };
    broker
        .features
        .dead_letters
        .copy(
            &queue,
            &letters,
            (std::slice::from_ref(&letter), &Default::default()),
            &mut Vec::new(),
        )
        .await
        .unwrap();
    let first = broker.fetch(&letters, Partition(0), Offset(0), 1).await;
    let first = first.unwrap().batches;
    let batch = Batch::take(&mut first.clone()).unwrap();
    let mark = Mark::of(&batch.header, batch.bytes()).unwrap().unwrap();

    // The same, but nothing of it has arrived.
    broker.delete_topic(&letters).await.unwrap();
    let patch = TopicPatch::default();
    broker.put_topic(&letters, &patch).await.unwrap();
    let anew = broker
        .node()
        .existing_topic(&letters)
        .await
        .unwrap()
        .entry
        .id;
    broker
        .features
        .replicas
        .keys()
        .note(anew, &mark.key.unwrap());
    broker
        .features
        .dead_letters
        .copy(
            &queue,
            &letters,
            (std::slice::from_ref(&letter), &Default::default()),
            &mut Vec::new(),
        )
        .await
        .unwrap();
    let again = broker.fetch(&letters, Partition(0), Offset(0), 1).await;
    let but_when = |batches| {
        let mut records = records(batches);
        records[0].timestamp = None;
        records
    };
    assert_eq!(but_when(again.unwrap().batches), but_when(first));
    broker.close().await;
}

#[tokio::test]
async fn a_queue_with_the_longest_name_has_dead_letters_too() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let name = "q".repeat(236);
    broker.send_message(&name, "x").await.unwrap();
    let queue: GroupName = name.parse().unwrap();
    let settings = Settings::of(&queue);
    let letters = settings.dead_letter.clone().unwrap();
    let made = broker.put_queue(&queue, settings, From::Earliest).await;
    made.unwrap();
    die(&broker, &queue, &letters, 1).await;
    broker.close().await;
}
