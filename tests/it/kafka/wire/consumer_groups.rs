//! Groups whose members use KIP-848.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;
use serde_json::json;

use super::{Server, kafka_address};
use crate::support::kafka::Connection;
use crate::support::wait_for;

type Heartbeat = ConsumerGroupHeartbeatRequest;

pub(crate) fn beat(group: &str, member: &str, member_epoch: i32) -> Heartbeat {
    Heartbeat {
        group_id: group.into(),
        member_id: member.into(),
        member_epoch,
        ..Default::default()
    }
}

pub(crate) fn join(group: &str, member: &str) -> Heartbeat {
    Heartbeat {
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into(), "__groups".into()]),
        topic_partitions: Some(Vec::new()),
        ..beat(group, member, 0)
    }
}

pub(super) fn leave(group: &str, member: &str) -> Heartbeat {
    beat(group, member, -1)
}

/// Joins once the group's coordinator is ready.
pub(super) async fn joined(address: &str, join: &Heartbeat) -> ConsumerGroupHeartbeatResponse {
    wait_for("the coordinator", || async {
        let response = Connection::open(address).await.call(join).await;
        (!(14..=16).contains(&response.error_code.0)).then_some(response)
    })
    .await
}

fn assigned(response: ConsumerGroupHeartbeatResponse) -> Vec<ConsumerGroupHeartbeatTopic> {
    assert_eq!(response.error_message, None);
    response.assignment.unwrap().topic_partitions
}

/// Commits in a partition of the topic `t`.
pub(crate) async fn commit(
    kafka: &mut Connection,
    group: &str,
    (member, epoch): (&str, i32),
    partition_index: i32,
) -> i16 {
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: epoch,
        member_id: member.into(),
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![OffsetCommitRequestPartition {
                partition_index,
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    kafka.call(&request).await.topics[0].partitions[0]
        .error_code
        .0
}

/// The partitions in which the group has an offset.
pub(super) async fn committed(kafka: &mut Connection, group: &str) -> Vec<i32> {
    let groups = [group, "", group].map(|id| OffsetFetchRequestGroup {
        group_id: id.into(),
        ..Default::default()
    });
    let request = OffsetFetchRequest {
        groups: groups.into(),
        ..Default::default()
    };
    let groups = kafka.call(&request).await.groups;
    assert_eq!(
        Vec::from_iter(groups.iter().map(|it| it.error_code.0)),
        [0, 24]
    );
    let partitions = groups[0].topics.iter().flat_map(|it| &it.partitions);
    partitions.map(|it| it.partition_index).collect()
}

pub(super) async fn as_user(address: &str, user: &str, key: &str) -> Connection {
    let mut kafka = Connection::open(address).await;
    let mechanism = "PLAIN".into();
    kafka.call(&SaslHandshakeRequest { mechanism }).await;
    let auth_bytes = format!("\0{user}\0{key}").into();
    let login = kafka.call(&SaslAuthenticateRequest { auth_bytes }).await;
    assert_eq!(login.error_code, ErrorCode::NONE);
    kafka
}

#[tokio::test]
async fn a_partition_moves_after_its_owner_has_given_it_up() {
    let server = Server::start().await;
    server
        .http
        .put("/v1/topics/t", json!({"partitions": 2}))
        .await
        .success();
    let mut kafka = server.connect().await;
    let both = assigned(joined(&server.address, &join("g", "a")).await);
    let by_id = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            topic_id: both[0].topic_id,
            name: Some(String::new()),
        }]),
        ..Default::default()
    };
    assert_eq!(
        kafka.call(&by_id).await.topics[0].name.as_deref(),
        Some("t")
    );
    assert_eq!(both[0].partitions, [0, 1]);

    // In version 0, the node chooses the member id.
    let second = kafka.call_in(0, &join("g", "")).await;
    let b = second.member_id.clone().unwrap();
    assert_eq!(assigned(second), []);
    let owning = |epoch, owned| Heartbeat {
        topic_partitions: Some(owned),
        ..beat("g", "a", epoch)
    };
    let kept = assigned(kafka.call(&owning(1, both)).await);
    assert_eq!(kept[0].partitions, [0]);
    kafka.call(&beat("g", "a", 2)).await;
    assert_eq!(kafka.call(&beat("g", &b, 2)).await.assignment, None);

    let describe = ConsumerGroupDescribeRequest {
        group_ids: vec!["g".into(), "other".into()],
        ..Default::default()
    };
    let groups = kafka.call(&describe).await.groups;
    let a = groups[0]
        .members
        .iter()
        .find(|it| it.member_id == "a")
        .unwrap();
    let shown = [&a.assignment, &a.target_assignment].map(|it| &it.topic_partitions[0].partitions);
    assert_eq!(
        (&*groups[0].group_state, shown),
        ("Reconciling", [&vec![0, 1], &vec![0]])
    );
    assert_eq!(groups[1].error_code, ErrorCode::GROUP_ID_NOT_FOUND);

    assert_eq!(commit(&mut kafka, "g", ("a", 2), 1).await, 0);
    kafka.call(&owning(2, kept)).await;
    assert_eq!(
        assigned(kafka.call(&beat("g", &b, 2)).await)[0].partitions,
        [1]
    );
    assert_eq!(commit(&mut kafka, "g", ("a", 2), 1).await, 113);
    assert_eq!(commit(&mut kafka, "g", ("", -1), 1).await, 25);
    assert_eq!(committed(&mut kafka, "g").await, [1]);

    for (kind, count) in [("Consumer", 1), ("classic", 0)] {
        let list = ListGroupsRequest {
            states_filter: vec!["stable".into()],
            types_filter: vec![kind.into()],
        };
        assert_eq!(kafka.call(&list).await.groups.len(), count);
    }
    let reset = json!({"to": "earliest", "topic": "t"});
    server
        .http
        .put("/v1/groups/g/offsets", reset)
        .await
        .expect(409);
}

#[tokio::test]
async fn a_bad_heartbeat_is_refused_with_its_cause() {
    let server = Server::start().await;
    joined(&server.address, &join("g", "a")).await;
    let mut kafka = server.connect().await;
    let (mut lottery, mut regex) = (join("g", "b"), join("g", "b"));
    lottery.server_assignor = Some("lottery".into());
    regex.subscribed_topic_regex = Some("(".into());
    for (request, code) in [
        (lottery, 112),
        (regex, 128),
        (join("g", ""), 42),
        (join("", "b"), 24),
        (beat("g", "b", 0), 42),
        (beat("g", "a", -3), 42),
        (beat("g", "b", 1), 25),
        (beat("g", "a", 7), 110),
    ] {
        let response = kafka.call(&request).await;
        assert_eq!(response.error_code.0, code, "{request:?}");
        assert!(response.error_message.is_some());
    }
    let classic = JoinGroupRequest {
        session_timeout_ms: 10_000,
        protocol_type: "connect".into(),
        group_id: "g".into(),
        ..Default::default()
    };
    assert_eq!(kafka.call(&classic).await.error_code.0, 23);
}

#[tokio::test]
async fn a_member_gets_only_topics_that_it_may_read() {
    let server = crate::support::server::Server::start_with(&["--kafka-listen", "0"]).await;
    let (admin, address) = (&server.admin, kafka_address(&server.admin).await);
    for topic in ["t", "u"] {
        admin.topic(topic, &[]).await;
    }
    let ada = admin.user("ada", &[]).await;
    let mut kafka = as_user(&address, "ada", ada.token()).await;
    assert_eq!(kafka.call(&join("g", "a")).await.error_code.0, 30);
    admin.acl("ada allow read group g").await;
    admin.acl("ada allow read topic u").await;
    assert_eq!(kafka.call(&join("g", "a")).await.error_code.0, 29);

    let everything = Heartbeat {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(".*".into()),
        ..join("g", "a")
    };
    let topics = wait_for("the coordinator", || async {
        let mut kafka = as_user(&address, "ada", ada.token()).await;
        kafka.call(&everything).await.assignment
    });
    let topics = topics.await.topic_partitions;
    let readable = kafka.metadata("u", false).await.topics[0].topic_id;
    assert_eq!(
        Vec::from_iter(topics.iter().map(|it| it.topic_id)),
        [readable]
    );
}

#[tokio::test]
async fn the_range_assignor_gives_a_member_the_same_partitions_of_each_topic() {
    let server = Server::start().await;
    for topic in ["/v1/topics/t", "/v1/topics/u"] {
        let settings = serde_json::json!({"partitions": 3});
        server.http.put(topic, settings).await.success();
    }
    for member in ["b", "a"] {
        let request = Heartbeat {
            instance_id: Some(member.into()),
            server_assignor: Some("range".into()),
            subscribed_topic_names: Some(vec!["t".into(), "u".into()]),
            ..join("g", member)
        };
        assigned(joined(&server.address, &request).await);
    }
    let describe = ConsumerGroupDescribeRequest {
        group_ids: vec!["g".into()],
        ..Default::default()
    };
    let group = server
        .connect()
        .await
        .call(&describe)
        .await
        .groups
        .remove(0);
    let targets = group.members.iter().flat_map(|member| {
        let topics = member.target_assignment.topic_partitions.iter();
        topics.map(|it| format!("{} {} {:?}", member.member_id, it.topic_name, it.partitions))
    });
    let mut targets: Vec<_> = targets.collect();
    targets.sort();
    assert_eq!(targets, ["a t [0, 1]", "a u [0, 1]", "b t [2]", "b u [2]"]);
    assert_eq!(group.assignor_name, "range");
}
