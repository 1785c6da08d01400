//! What is sent again happens once, whatever has happened to the topics and to other keys since.

use super::*;
use crate::GroupError;
use pilgrimage_engine::group::MemberId;
use pilgrimage_engine::queue::{Token, Undecided};
use pilgrimage_messaging::coordinators::error::Denial;
use pilgrimage_messaging::queues::Acknowledge;
use pilgrimage_messaging::transactions::requests::{Decide, Decided, Judge};
use pilgrimage_messaging::transactions::two_phase::Prepare;
use pilgrimage_node::coordinator::TransactionAppend;

fn sending(key: &str, records: Vec<(&str, Record)>) -> TransactionRequest {
    let records = records
        .into_iter()
        .map(|(topic, record)| (topic.parse().unwrap(), None, record));
    TransactionRequest {
        key: Some(key.into()),
        records: records.collect(),
        offsets: None,
        messages: None,
    }
}

#[tokio::test]
async fn a_transaction_is_not_taken_for_what_else_was_sent_under_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let how = Produce {
        once: Once::Key("transaction//k".into()),
        ..Produce::default()
    };
    let record = (None, Record::text("somebody else's"));
    let left = "left".parse().unwrap();
    broker
        .produce_once(&left, vec![record], &how)
        .await
        .unwrap();
    let both = vec![("left", Record::text("l")), ("right", Record::text("r"))];
    let done = broker.transact(&sending("k", both)).await.unwrap();
    let offsets = done.places.iter().map(|(_, placed)| placed.offset.0);
    assert_eq!(offsets.collect::<Vec<_>>(), [1, 0]);
    let right = broker.bounds(&"right".parse().unwrap(), Partition(0)).await;
    assert_eq!(right.unwrap(), (Offset(0), Offset(1)));
    broker.close().await;
}

#[tokio::test]
async fn a_transaction_sent_again_after_its_topic_has_grown_is_answered_as_at_first() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let keyed = |n: u32| ("t", Record::text(n.to_string()).with_key(n.to_string()));
    let request = sending("k", (0..20).map(keyed).collect());
    let first = broker.transact(&request).await.unwrap();
    let topic: TopicName = "t".parse().unwrap();
    let more = TopicPatch {
        partitions: Some(7),
        ..TopicPatch::default()
    };
    broker.alter_topic(&topic, &more).await.unwrap();
    let again = broker.transact(&request).await.unwrap();
    assert_eq!((first.replayed, again.replayed), (false, true));
    assert_eq!(first.places, again.places);
    for partition in 0..7 {
        let (_, end) = broker.bounds(&topic, Partition(partition)).await.unwrap();
        assert_eq!(end.0, if partition == 0 { 20 } else { 0 });
    }
    broker.close().await;
}

#[tokio::test]
async fn a_transaction_that_comes_late_is_not_followed_by_one_that_finishes_the_same_records() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let group: GroupName = "g".parse().unwrap();
    let send = async |value: &str| {
        let sent = broker.send_message("in", Record::text(value)).await;
        sent.unwrap();
    };
    let finishing = |key: &str, polled: &Polled| TransactionRequest {
        offsets: Some(FinishedOffsets {
            group: group.clone(),
            member: Some((polled.member, polled.generation)),
            places: polled.next(),
        }),
        ..sending(key, vec![("out", Record::text(key))])
    };
    send("a").await;
    let mut poll = Poll::join(&["in"]).unwrap();
    poll.wait = PATIENCE;
    let first = broker.poll(&group, &poll).await.unwrap();
    let late = finishing("late", &first);
    // No answer came, and nothing was committed: the member reads the same again, and more.
    send("b").await;
    (poll.member, poll.generation) = (first.member, first.generation);
    let second = broker.poll(&group, &poll).await.unwrap();
    assert_eq!(second.records().unwrap().len(), 2);
    broker.transact(&late).await.unwrap();
    let refused = broker.transact(&finishing("again", &second)).await;
    assert_eq!(refused.unwrap_err().code(), Code::StaleMember);
    let third = broker.poll(&group, &poll).await.unwrap();
    assert_eq!(third.records().unwrap().len(), 1);
    broker.transact(&finishing("b", &third)).await.unwrap();
    broker.close().await;
}

#[tokio::test]
async fn a_topic_that_has_not_come_to_a_node_is_not_taken_for_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    broker.send_message("t", Record::text("1")).await.unwrap();
    let topic = broker
        .node()
        .find_topic(&"t".parse().unwrap())
        .unwrap()
        .entry
        .id;
    let append = |topic| TransactionAppend {
        topic,
        partition: Partition(0),
        batch: Bytes::new(),
    };
    let deleted = broker
        .features
        .transactions
        .append_all_of(&[append(TopicId(Uuid::now_v7()))])
        .await;
    assert_eq!(deleted.unwrap()[0].count, 0);
    let known = broker.node().topic_table().swap(Arc::default());
    assert!(
        broker
            .features
            .transactions
            .append_all_of(&[append(topic)])
            .await
            .is_err()
    );
    broker.node().topic_table().store(known);
    broker.close().await;
}

#[tokio::test]
async fn transactions_that_are_large_together_all_happen() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let group: GroupName = "g".parse().unwrap();
    // One coordinator decides them all, and each is made of a partition of its own.
    let partitions = 6;
    let sources: TopicName = "sources".parse().unwrap();
    let patch = TopicPatch {
        partitions: Some(partitions),
        ..TopicPatch::default()
    };
    broker.put_topic(&sources, &patch).await.unwrap();
    let large = "x".repeat(3_500_000);
    let all = (0..partitions).map(|partition| {
        let records = vec![
            ("t", Record::text(large.clone())),
            ("t", Record::text(large.clone())),
        ];
        let place = Place {
            topic: sources.clone(),
            partition: Partition(partition),
            offset: Offset(0),
            from: None,
        };
        let request = TransactionRequest {
            offsets: Some(FinishedOffsets {
                group: group.clone(),
                member: None,
                places: vec![place],
            }),
            ..sending(&partition.to_string(), records)
        };
        let broker = &broker;
        async move {
            broker
                .transact(&request)
                .await
                .map(|done| done.places.len())
        }
    });
    for done in futures_util::future::join_all(all).await {
        assert_eq!(done.unwrap(), 2);
    }
    let (_, end) = broker
        .bounds(&"t".parse().unwrap(), Partition(0))
        .await
        .unwrap();
    assert_eq!(end, Offset(u64::from(partitions) * 2));
    broker.close().await;
}

/// A group and a queue with coordinators of their own.
const TWO: [&str; 2] = ["g", "jobs"];

async fn acquire(broker: &Broker, max: usize) -> Vec<Message> {
    let acquire = Acquire {
        max,
        lock: None,
        wait: PATIENCE,
        make: None,
    };
    broker
        .acquire(&TWO[1].parse().unwrap(), &acquire)
        .await
        .unwrap()
}

/// A queue over a topic with so many messages, all of them with a consumer.
async fn jobs(broker: &Broker, messages: usize, lock_ms: u32) -> Vec<Token> {
    let (work, queue): (TopicName, GroupName) = ("work".parse().unwrap(), TWO[1].parse().unwrap());
    for message in 0..messages {
        let text = message.to_string();
        broker
            .send_message("work", Record::text(text))
            .await
            .unwrap();
    }
    let settings = Settings {
        topics: [work].into(),
        lock_ms,
        ..Settings::default()
    };
    broker
        .put_queue(&queue, settings, From::Earliest)
        .await
        .unwrap();
    let acquired = acquire(broker, messages).await;
    acquired.iter().map(|message| message.token).collect()
}

/// What was made of messages and of a partition's first record.
fn finishing(key: &str, tokens: &[Token]) -> TransactionRequest {
    let place = Place {
        topic: "source".parse().unwrap(),
        partition: Partition(0),
        offset: Offset(1),
        from: None,
    };
    TransactionRequest {
        offsets: Some(FinishedOffsets {
            group: TWO[0].parse().unwrap(),
            member: None,
            places: vec![place],
        }),
        messages: Some(FinishedMessages {
            queue: TWO[1].parse().unwrap(),
            actions: tokens
                .iter()
                .map(|token| (*token, Action::Accept))
                .collect(),
        }),
        ..sending(key, vec![("made", Record::text("of both"))])
    }
}

/// Has the queue hold a message that is to be accepted.
async fn hold(
    broker: &Broker,
    id: u128,
    transaction: Undecided,
    token: Token,
) -> Result<(), GroupError> {
    let queue: GroupName = TWO[1].parse().unwrap();
    let prepare = Prepare {
        id,
        transaction,
        messages: Acknowledge {
            queue: queue.clone(),
            actions: vec![(token, Action::Accept)],
        },
    };
    broker.features.coordinators.request(&queue, prepare).await
}

/// How far the group and the queue are, and how much was made.
async fn standing(broker: &Broker) -> (Option<u64>, u64, u64) {
    let [group, queue] = TWO.map(|name| name.parse().unwrap());
    let committed = match broker.describe_group(&group).await {
        Ok(group) => group.partitions.first().and_then(|at| at.offset),
        Err(_) => None,
    };
    let queue = broker.describe_queue(&queue).await.unwrap();
    let made = match broker.bounds(&"made".parse().unwrap(), Partition(0)).await {
        Ok((_, end)) => end.0,
        Err(_) => 0,
    };
    let done = queue.partitions[0].standing.done.0;
    (committed.map(|offset| offset.0), done, made)
}

#[tokio::test]
async fn one_transaction_finishes_offsets_of_a_group_and_messages_of_a_queue() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    broker
        .send_message("source", Record::text("s"))
        .await
        .unwrap();
    let tokens = jobs(&broker, 2, 30_000).await;
    let [group, queue] = TWO.map(|name| name.parse().unwrap());
    let of_group = broker
        .features
        .coordinators
        .coordinator_of(&group)
        .await
        .unwrap()
        .1;
    assert_ne!(
        of_group,
        broker
            .features
            .coordinators
            .coordinator_of(&queue)
            .await
            .unwrap()
            .1
    );

    let request = finishing("k", &tokens);
    let first = broker.transact(&request).await.unwrap();
    assert_eq!(standing(&broker).await, (Some(1), 2, 1));
    let again = broker.transact(&request).await.unwrap();
    assert_eq!((first.replayed, again.replayed), (false, true));
    assert_eq!(first.places, again.places);
    assert_eq!(standing(&broker).await, (Some(1), 2, 1));
    broker.close().await;
}

#[tokio::test]
async fn what_a_group_or_a_queue_refuses_leaves_the_other_as_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    broker
        .send_message("source", Record::text("s"))
        .await
        .unwrap();
    let tokens = jobs(&broker, 2, 30_000).await;
    let queue = TWO[1].parse().unwrap();
    let accept = vec![(tokens[1], Action::Accept)];
    broker.acknowledge(&queue, accept).await.unwrap();
    let lost = broker.transact(&finishing("lost", &tokens)).await;
    assert_eq!(lost.unwrap_err().code(), Code::LockLost);

    let mut foreign = finishing("foreign", &tokens[..1]);
    if let Some(offsets) = &mut foreign.offsets {
        offsets.member = Some((MemberId(7), 1));
    }
    broker.transact(&foreign).await.unwrap_err();
    // Refused only when the queue was prepared already.
    let huge = "x".repeat(6_000_000);
    let mut large = finishing("large", &tokens[..1]);
    large.records = ["a", "b"]
        .map(|name| (name.parse().unwrap(), None, Record::text(huge.clone())))
        .into();
    broker.transact(&large).await.unwrap_err();
    assert_eq!(standing(&broker).await, (None, 0, 0));
    let accept = vec![(tokens[0], Action::Accept)];
    let still = broker.acknowledge(&queue, accept).await.unwrap();
    assert_eq!(still, [Ok(())]);
    broker.close().await;
}

#[tokio::test]
async fn messages_of_a_transaction_that_nobody_decides_are_given_back() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let tokens = jobs(&broker, 1, 1_000).await;
    let queue: GroupName = TWO[1].parse().unwrap();
    let decider = broker
        .features
        .coordinators
        .coordinator_of(&TWO[0].parse().unwrap())
        .await
        .unwrap()
        .1;
    let transaction = Undecided {
        key: 5,
        fingerprint: 6,
        decider,
    };
    // Whoever asked dies here. What it sends again meanwhile is to come again.
    hold(&broker, 4, transaction, tokens[0]).await.unwrap();
    let twice = hold(&broker, 5, transaction, tokens[0]).await;
    assert_eq!(twice.unwrap_err().code(), Code::AckTimeout);
    assert_eq!(acquire(&broker, 1).await[0].attempt, 2);
    // A decision that was under way all the time comes to nothing.
    let late = Decide {
        judge: Judge {
            transaction,
            commit: None,
            acknowledge: None,
        },
        decided: Decided {
            id: 4,
            spread: Vec::new(),
            appends: Vec::new(),
            holds: Some(queue.clone()),
            appended: Vec::new(),
        },
    };
    let topic = broker.features.coordinators.groups_topic().await.unwrap();
    let late = broker
        .features
        .coordinators
        .request_at(&topic, decider, late)
        .await;
    assert!(matches!(
        late.unwrap_err(),
        GroupError::Denied(Denial::TooLate)
    ));
    broker.close().await;
}

#[tokio::test]
async fn a_transaction_is_brought_to_its_end_in_the_queue_that_was_not_told() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    let tokens = jobs(&broker, 1, 30_000).await;
    let [group, queue]: [GroupName; 2] = TWO.map(|name| name.parse().unwrap());
    let transaction = Undecided {
        // Keys are hashes, and the smallest ones name the results of jobs.
        key: u128::MAX - 5,
        fingerprint: 6,
        decider: broker
            .features
            .coordinators
            .coordinator_of(&group)
            .await
            .unwrap()
            .1,
    };
    hold(&broker, 4, transaction, tokens[0]).await.unwrap();
    let judge = Judge {
        transaction,
        commit: None,
        acknowledge: None,
    };
    let drafted = Decided {
        id: 4,
        spread: Vec::new(),
        appends: Vec::new(),
        holds: Some(queue.clone()),
        appended: Vec::new(),
    };
    broker
        .features
        .transactions
        .decide(&group, judge, drafted)
        .await
        .unwrap();
    let mut told = broker.features.coordinators.notifications(&queue).unwrap();
    let done = async {
        while standing(&broker).await.1 == 0 {
            told.changed().await.unwrap();
        }
    };
    tokio::time::timeout(PATIENCE, done).await.unwrap();
    broker.close().await;
}
