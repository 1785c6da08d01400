//! What whoever runs consumers looks at and sets, without HTTP.

use super::*;

fn texts(letters: Vec<(Partition, StoredRecord)>) -> Vec<String> {
    let values = letters.into_iter().map(|(_, letter)| letter.record.value);
    let texts = values.map(|value| String::from_utf8(value.unwrap().to_vec()).unwrap());
    texts.collect()
}

#[tokio::test]
async fn the_newest_letters_of_a_queue_are_found_among_those_of_others() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let dead: TopicName = "dead".parse().unwrap();
    let shared = |settings: &mut Settings| settings.dead_letter = Some(dead.clone());
    let queue = queue(&broker, shared).await;
    assert_eq!(broker.dead_letters(&queue, 9).await.unwrap(), Some(vec![]));
    for number in 0..300 {
        // Two of a hundred are letters of this queue.
        let of = if number % 50 == 0 { "work" } else { "other" };
        let mut letter = Record::text(number.to_string());
        letter.headers = vec![("dead-letter-queue".into(), of.into())];
        broker.send_message("dead", letter).await.unwrap();
    }
    let newest = async |limit| texts(broker.dead_letters(&queue, limit).await.unwrap().unwrap());
    assert_eq!(newest(2).await, ["200", "250"]);
    assert_eq!(newest(9).await, ["0", "50", "100", "150", "200", "250"]);
    let long = "x".repeat(3 << 20);
    for _ in 0..6 {
        let mut letter = Record::text(long.clone());
        letter.headers = vec![("dead-letter-queue".into(), "work".into())];
        broker.send_message("dead", letter).await.unwrap();
    }
    // No more than 16 MiB.
    assert_eq!(newest(9).await, vec![long; 5]);

    let silent = Settings {
        topics: ["jobs".parse().unwrap()].into(),
        dead_letter: None,
        ..Settings::default()
    };
    let forced = broker.force_put_queue(&queue, silent, From::Earliest);
    forced.await.unwrap();
    assert_eq!(broker.dead_letters(&queue, 9).await.unwrap(), None);
    broker.close().await;
}

#[tokio::test]
async fn groups_and_queues_are_set_to_where_they_shall_go_on_in_one_call() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    for number in 0..5 {
        broker
            .send_message("jobs", number.to_string())
            .await
            .unwrap();
    }
    let topic: TopicName = "jobs".parse().unwrap();
    let done = |before: Option<u64>, after| {
        let after = Place {
            topic: topic.clone(),
            partition: Partition(0),
            offset: Offset(after),
            from: None,
        };
        let before = before.map(Offset);
        vec![OffsetReset { before, after }]
    };
    let group: GroupName = "readers".parse().unwrap();
    let to = |to: Option<From>, shift| ResetOffsets {
        to,
        shift,
        ..ResetOffsets::default()
    };
    let nowhere = broker.reset_group(&group, &to(Some(From::Latest), 0)).await;
    assert_eq!(nowhere.unwrap_err().code(), Code::GroupNotFound);
    let first = ResetOffsets {
        topic: Some(topic.clone()),
        ..to(Some(From::Latest), -1)
    };
    let only_said = ResetOffsets {
        dry_run: true,
        ..first.clone()
    };
    for reset in [&only_said, &first] {
        let set = broker.reset_group(&group, reset).await.unwrap();
        assert_eq!(set, done(None, 4));
    }
    let seen = broker.describe_group(&group).await.unwrap();
    let back = to(None, -3);
    let set = broker.reset_group_as_seen(&group, &seen, &back).await;
    assert_eq!(set.unwrap(), done(Some(4), 1));
    let late = broker.reset_group_as_seen(&group, &seen, &back).await;
    assert_eq!(late.unwrap_err().code(), Code::OffsetMismatch);
    let no_such = ResetOffsets {
        partition: Some(Partition(7)),
        ..to(Some(From::Earliest), 0)
    };
    assert_eq!(broker.reset_group(&group, &no_such).await.unwrap(), []);

    let queue = queue(&broker, |_| {}).await;
    let second = to(Some(From::Offset(Offset(2))), 0);
    let set = broker.reset_queue(&queue, &second).await;
    assert_eq!(set.unwrap(), done(Some(0), 2));
    let other = ResetOffsets {
        topic: Some("other".parse().unwrap()),
        ..to(Some(From::Latest), 0)
    };
    let refused = broker.reset_queue(&queue, &other).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidRequest);
    broker.close().await;
}
