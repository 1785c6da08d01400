//! What becomes of partitions while polls wait.

use super::*;

/// A broker with a topic of two partitions, and a group that nobody is in.
async fn two_partitions(dir: &Path) -> (Broker, TopicName, GroupName) {
    let broker = open(dir).await;
    let topic: TopicName = "t".parse().unwrap();
    let patch = TopicPatch {
        partitions: Some(2),
        ..TopicPatch::default()
    };
    broker.put_topic(&topic, &patch).await.unwrap();
    (broker, topic, "g".parse().unwrap())
}

#[tokio::test]
async fn a_member_gives_partitions_up_while_its_first_poll_waits() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, topic, group) = two_partitions(dir.path()).await;
    let long = Poll {
        wait: 4 * PATIENCE,
        ..Poll::join(&["t"]).unwrap()
    };
    let first = {
        let (broker, group) = (broker.clone(), group.clone());
        tokio::spawn(async move { broker.poll(&group, &long).await.unwrap() })
    };
    let has_member = async {
        let members = async || {
            let found = broker.describe_group(&group).await;
            found.map_or(0, |found| found.group.members.len())
        };
        while members().await == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, has_member).await.unwrap();
    broker
        .poll(&group, &Poll::join(&["t"]).unwrap())
        .await
        .unwrap();
    let told = tokio::time::timeout(PATIENCE, first).await;
    let told = told.expect("nobody reads the second partition").unwrap();
    assert_eq!(told.assignment[&topic].len(), 1);
    broker.close().await;
}

#[tokio::test]
async fn a_late_copy_of_a_first_poll_gives_nothing_up() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, topic, group) = two_partitions(dir.path()).await;
    let join = Poll::join(&["t"]).unwrap();
    let first = broker.poll(&group, &join).await.unwrap();
    assert_eq!(first.assignment[&topic].len(), 2);
    let other = broker
        .poll(&group, &Poll::join(&["t"]).unwrap())
        .await
        .unwrap();
    assert_eq!(other.assignment, BTreeMap::new());
    let copy = Poll {
        member: first.member,
        wait: PATIENCE,
        ..join
    };
    broker.poll(&group, &copy).await.unwrap();
    let again = Poll {
        member: other.member,
        generation: other.generation,
        ..Poll::join(&["t"]).unwrap()
    };
    let other = broker.poll(&group, &again).await.unwrap();
    assert_eq!(
        other.assignment,
        BTreeMap::new(),
        "the first one may be at work on it"
    );
    broker.close().await;
}
