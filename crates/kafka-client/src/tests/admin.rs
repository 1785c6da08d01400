//! Describing a cluster whose brokers are old, down or in doubt.

use std::collections::BTreeMap;

use pilgrimage_kafka_wire::messages::*;
use pilgrimage_kafka_wire::{ApiKey, ErrorCode, Request, Subscription};

use super::broker::{Script, respond, settings, start};
use crate::{Address, Admin, Committed, Group, Leader, Metadata, Topic, Which};

/// One topic, whose partitions have these leaders.
fn metadata(brokers: &[&Address], topic: &str, leaders: &[i32]) -> Metadata {
    let leaders = leaders
        .iter()
        .map(|&broker| Leader { broker, epoch: 7 })
        .collect();
    let described = Topic {
        id: Default::default(),
        is_internal: false,
        error: ErrorCode::NONE,
        leaders,
    };
    Metadata {
        cluster_id: String::new(),
        brokers: (0..).zip(brokers.iter().copied().cloned()).collect(),
        topics: BTreeMap::from([(topic.into(), described)]),
    }
}

fn send<T: Send>(future: T) -> T {
    future
}

/// Closes each connection after one request.
const LEADER: Script = |header, request, number| match request {
    Request::ListOffsets(request) if number == 1 => {
        assert_eq!((request.replica_id, request.isolation_level), (-1, 1));
        let partitions =
            request.topics[0]
                .partitions
                .iter()
                .map(|it| ListOffsetsResponsePartition {
                    partition_index: it.partition_index,
                    offset: (it.current_leader_epoch * 10 + it.partition_index).into(),
                    ..Default::default()
                });
        let topics = vec![ListOffsetsResponseTopic {
            name: "t".into(),
            partitions: partitions.collect(),
        }];
        respond(
            header,
            ListOffsetsResponse {
                topics,
                ..Default::default()
            },
        )
    }
    Request::Metadata(request) if number == 1 => {
        assert!(request.topics.is_none() && !request.allow_auto_topic_creation);
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: partition_index + 4,
            ..Default::default()
        };
        let topic = MetadataResponseTopic {
            name: Some("t".into()),
            partitions: vec![partition(1), partition(0)],
            ..Default::default()
        };
        respond(
            header,
            MetadataResponse {
                brokers: vec![Default::default()],
                topics: vec![topic],
                ..Default::default()
            },
        )
    }
    _ => None,
};

#[tokio::test]
async fn a_broker_that_is_down_fails_only_its_partitions_and_an_idle_connection_is_reopened() {
    let (up, down) = (start(None, LEADER).await, start(None, |_, _, _| None).await);
    let metadata = metadata(&[&up, &down], "t", &[0, 1, -1, 0]);
    let mut admin = Admin::new(settings(&up, ""));
    let wanted = [3, 1, 2, 0, 3, 4].map(|partition| ("t", partition));
    for _ in 0..2 {
        let results = send(admin.offsets(&metadata, &wanted, Which::StableEnd)).await;
        let results = Vec::from_iter(
            results
                .into_iter()
                .map(|it| it.map_err(|error| error.code())),
        );
        let (leaderless, unknown) = (
            ErrorCode::LEADER_NOT_AVAILABLE,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        );
        assert_eq!(
            results,
            [
                Ok(73),
                Err(None),
                Err(Some(leaderless)),
                Ok(70),
                Ok(73),
                Err(Some(unknown))
            ]
        );
    }
}

#[tokio::test]
async fn metadata_comes_from_any_bootstrap_server_with_its_partitions_in_order() {
    let (up, down) = (start(None, LEADER).await, start(None, |_, _, _| None).await);
    let mut admin = Admin::new(settings(&up, &format!("bootstrap.servers={down},{up}")));
    let metadata = send(admin.metadata()).await.unwrap();
    assert_eq!(
        metadata.topics["t"].leaders,
        [4, 5].map(|broker| Leader { broker, epoch: -1 })
    );
    drop(send(admin.configs(&[])));
    drop(send(admin.acl_count()));
}

/// Has the versions of Kafka 2.5, so it takes one group in each OffsetFetch.
const COORDINATOR: Script = |header, request, _| match request {
    Request::ApiVersions(_) => {
        let mut response = ApiVersionsResponse::supported();
        for api in &mut response.api_keys {
            match ApiKey::from_key(api.api_key)? {
                ApiKey::OffsetFetch => api.max_version = 7,
                ApiKey::ListGroups => api.max_version = 3,
                _ => {}
            }
        }
        respond(header, response)
    }
    Request::ListGroups(_) => {
        let groups = [
            ("reading", "consumer"),
            ("rebalancing", "consumer"),
            ("pending", ""),
            ("workers", "connect"),
        ];
        let groups = groups.map(|(id, protocol)| ListGroupsResponseGroup {
            group_id: id.into(),
            protocol_type: protocol.into(),
            ..Default::default()
        });
        respond(
            header,
            ListGroupsResponse {
                groups: groups.into(),
                ..Default::default()
            },
        )
    }
    Request::DescribeGroups(request) => {
        let member_metadata = Subscription {
            topics: vec!["new".into()],
            ..Default::default()
        }
        .encode()
        .unwrap();
        let groups = request
            .groups
            .into_iter()
            .map(|group_id| DescribeGroupsResponseGroup {
                members: match group_id.as_str() {
                    "reading" => vec![DescribeGroupsResponseMember {
                        member_metadata: member_metadata.clone(),
                        ..Default::default()
                    }],
                    "rebalancing" => vec![Default::default()],
                    _ => Vec::new(),
                },
                group_id,
                ..Default::default()
            });
        respond(
            header,
            DescribeGroupsResponse {
                groups: groups.collect(),
                ..Default::default()
            },
        )
    }
    Request::OffsetFetch(request) => {
        assert!(request.require_stable && request.topics.is_none());
        let error_code = if request.group_id == "pending" {
            ErrorCode::UNSTABLE_OFFSET_COMMIT
        } else {
            ErrorCode::NONE
        };
        let partitions = vec![
            OffsetFetchResponsePartition {
                committed_offset: request.group_id.len() as i64,
                ..Default::default()
            },
            OffsetFetchResponsePartition {
                partition_index: 1,
                committed_offset: -1,
                error_code,
                ..Default::default()
            },
        ];
        let topics = vec![OffsetFetchResponseTopic {
            name: "old".into(),
            partitions,
        }];
        respond(
            header,
            OffsetFetchResponse {
                topics,
                ..Default::default()
            },
        )
    }
    _ => None,
};

#[tokio::test]
async fn a_group_whose_subscription_is_hidden_counts_as_reading_the_topics_of_its_offsets() {
    let address = start(None, COORDINATOR).await;
    let mut admin = Admin::new(settings(&address, ""));
    let group = |id: &str, subscribed: &[&str], is_stable| {
        let committed = Committed {
            offset: id.len() as i64,
            metadata: String::new(),
        };
        Group {
            id: id.into(),
            kind: crate::GroupKind::Consumer,
            has_members: !subscribed.is_empty(),
            subscribed: subscribed.iter().map(ToString::to_string).collect(),
            is_stable,
            offsets: BTreeMap::from([("old".into(), BTreeMap::from([(0, committed)]))]),
        }
    };
    assert_eq!(
        send(admin.groups(&metadata(&[&address], "t", &[])))
            .await
            .unwrap(),
        [
            group("pending", &[], false),
            group("reading", &["new"], true),
            group("rebalancing", &["old"], true),
            Group {
                kind: crate::GroupKind::Connect,
                offsets: BTreeMap::new(),
                ..group("workers", &[], true)
            }
        ]
    );
}

#[tokio::test]
async fn groups_are_not_listed_while_a_coordinator_is_missing() {
    let (up, down) = (
        start(None, COORDINATOR).await,
        start(None, |_, _, _| None).await,
    );
    let mut admin = Admin::new(settings(&up, ""));
    for metadata in [
        metadata(&[&up, &down], "t", &[]),
        metadata(&[&up], "__consumer_offsets", &[0, -1]),
    ] {
        assert!(admin.groups(&metadata).await.unwrap_err().is_retryable());
    }
}
