//! Topics and their configs, and a group's way from its first join to its offsets.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

use super::Server;
use crate::support::wait_for;

pub(super) fn create(
    name: &str,
    num_partitions: i32,
    configs: &[(&str, &str)],
) -> CreateTopicsRequest {
    let configs = configs
        .iter()
        .map(|(name, value)| CreateTopicsRequestConfig {
            name: (*name).into(),
            value: Some((*value).into()),
        });
    let topic = CreateTopicsRequestTopic {
        name: name.into(),
        num_partitions,
        replication_factor: -1,
        configs: configs.collect(),
        ..Default::default()
    };
    CreateTopicsRequest {
        topics: vec![topic],
        ..Default::default()
    }
}

#[tokio::test]
async fn topics_are_created_described_and_deleted() {
    let server = Server::start().await;
    let mut kafka = server.connect().await;
    let compacted = create("t", 3, &[("cleanup.policy", "compact")]);
    let validated = CreateTopicsRequest {
        validate_only: true,
        ..compacted.clone()
    };
    for (request, code) in [
        (&validated, 0),
        (&compacted, 0),
        (&compacted, 36),
        (&validated, 36),
        (&create("__consumer_offsets", 1, &[]), 17),
        (&create("u", 0, &[]), 37),
        (&create("u", 10_001, &[]), 37),
        (&create("u", 1, &[("retention", "1")]), 40),
    ] {
        assert_eq!(
            kafka.call(request).await.topics[0].error_code.0,
            code,
            "{request:?}"
        );
    }
    let resource = DescribeConfigsRequestResource {
        resource_type: DescribeConfigsRequestResource::TOPIC,
        resource_name: "t".into(),
        configuration_keys: Some(vec!["cleanup.policy".into(), "segment.ms".into()]),
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        ..Default::default()
    };
    let described = kafka.call(&request).await.results.remove(0).configs;
    let described: Vec<_> = described
        .iter()
        .map(|it| (it.value.as_deref(), it.config_source))
        .collect();
    assert_eq!(described, [(Some("compact"), 1), (Some("86400000"), 5)]);

    let topic = kafka.metadata("t", false).await.topics.remove(0);
    assert_eq!(topic.partitions.len(), 3);
    let by_id = DeleteTopicsRequest {
        topics: vec![DeleteTopicsRequestTopic {
            name: None,
            topic_id: topic.topic_id,
        }],
        ..Default::default()
    };
    for code in [ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_ID] {
        assert_eq!(kafka.call(&by_id).await.responses[0].error_code, code);
    }
    for (may_create, code) in [(false, 3), (true, 0)] {
        assert_eq!(
            kafka.metadata("t", may_create).await.topics[0].error_code.0,
            code
        );
    }

    let id = kafka.metadata("t", false).await.topics[0].topic_id;
    let topics = ["t", "a b"].map(|name| DeleteTopicsRequestTopic {
        name: Some(name.into()),
        ..Default::default()
    });
    let by_name = DeleteTopicsRequest {
        topics: topics.into(),
        ..Default::default()
    };
    let deleted = kafka.call(&by_name).await.responses;
    assert_eq!((deleted[0].topic_id, deleted[1].error_code.0), (id, 3));
}

#[tokio::test]
async fn a_topic_that_needs_more_nodes_in_sync_than_exist_is_refused() {
    let server = Server::start().await;
    let mut kafka = server.connect().await;
    for (name, min_insync, code) in [
        ("t", None, ErrorCode::INVALID_REPLICATION_FACTOR),
        ("u", Some("2"), ErrorCode::INVALID_REPLICATION_FACTOR),
        ("v", Some("1"), ErrorCode::NONE),
    ] {
        let config = min_insync.map(|count| ("min.insync.replicas", count));
        let mut request = create(name, 1, config.as_slice());
        request.topics[0].replication_factor = 3;
        for validate_only in [true, false] {
            request.validate_only = validate_only;
            let response = kafka.call(&request).await;
            assert_eq!(response.topics[0].error_code, code, "{request:?}");
        }
    }
}

#[tokio::test]
async fn a_replica_assignment_names_each_partition_once_and_only_known_brokers() {
    let server = Server::start().await;
    let mut kafka = server.connect().await;
    let id = kafka.metadata("t", false).await.controller_id;
    for (indexes, broker_ids, code) in [
        ([0, 1], vec![id + 1], 39),
        ([0, 1], vec![id, id], 39),
        ([0, 2], vec![id], 39),
        ([1, 0], vec![id], 0),
    ] {
        let mut request = create("t", -1, &[]);
        let assignments = indexes.map(|partition_index| CreateTopicsRequestAssignment {
            partition_index,
            broker_ids: broker_ids.clone(),
        });
        request.topics[0].assignments = assignments.into();
        let created = kafka.call(&request).await.topics.remove(0);
        assert_eq!(created.error_code.0, code, "{request:?}");
    }
    assert_eq!(
        kafka.metadata("t", false).await.topics[0].partitions.len(),
        2
    );
}

#[tokio::test]
async fn a_member_joins_gets_its_assignment_and_commits() {
    let server = Server::start().await;
    server.http.topic("t", &["a", "b"]).await;
    let mut kafka = server.connect().await;
    let mut join = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "connect".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "sessioned".into(),
            metadata: "wish".into(),
        }],
        ..Default::default()
    };
    join.member_id = wait_for("the coordinator", || async {
        let response = server.connect().await.call(&join).await;
        (response.error_code == ErrorCode::MEMBER_ID_REQUIRED).then_some(response.member_id)
    })
    .await;
    let joined = kafka.call(&join).await;
    assert_eq!(
        (&joined.leader, &joined.members[0].metadata[..]),
        (&join.member_id, &b"wish"[..])
    );

    let (member_id, generation_id) = (joined.member_id, joined.generation_id);
    let assignment = SyncGroupRequestAssignment {
        member_id: member_id.clone(),
        assignment: "all".into(),
    };
    let sync = SyncGroupRequest {
        group_id: "g".into(),
        generation_id,
        member_id: member_id.clone(),
        assignments: vec![assignment],
        ..Default::default()
    };
    assert_eq!(kafka.call(&sync).await.assignment, "all");

    let offsets = [(0, -1), (9, 1), (0, 2)].map(|(partition_index, committed_offset)| {
        OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            ..Default::default()
        }
    });
    let commit = OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: generation_id,
        member_id,
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: offsets.into(),
        }],
        ..Default::default()
    };
    let results = kafka.call(&commit).await.topics.remove(0).partitions;
    assert_eq!(
        results.iter().map(|it| it.error_code.0).collect::<Vec<_>>(),
        [0, 3, 0]
    );
    let all = OffsetFetchRequest {
        group_id: "g".into(),
        ..Default::default()
    };
    assert_eq!(
        kafka.call_in(7, &all).await.topics[0].partitions[0].committed_offset,
        2
    );
    let stable = ListGroupsRequest {
        states_filter: vec!["STABLE".into()],
        types_filter: vec!["Classic".into()],
    };
    assert_eq!(kafka.call(&stable).await.groups[0].group_id, "g");
}

#[tokio::test]
async fn a_restarted_static_leader_is_told_that_it_leads_and_keeps_the_assignment() {
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    server.commit("g", 0, -1).await;
    let mut kafka = server.connect().await;
    let join = JoinGroupRequest {
        group_id: "g".into(),
        group_instance_id: Some("a".into()),
        session_timeout_ms: 60_000,
        protocol_type: "connect".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "p".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let first = kafka.call(&join).await;
    let sync = SyncGroupRequest {
        group_id: "g".into(),
        generation_id: first.generation_id,
        member_id: first.member_id,
        ..Default::default()
    };
    assert_eq!(kafka.call(&sync).await.error_code, ErrorCode::NONE);
    for (version, expected) in [(9, (true, true, 1)), (8, (false, false, 0))] {
        let it = kafka.call_in(version, &join).await;
        assert_eq!(
            (
                it.leader == it.member_id,
                it.skip_assignment,
                it.members.len()
            ),
            expected
        );
    }
}

#[tokio::test]
async fn coordinators_are_found_together_and_the_cli_knows_groups_by_their_ids() {
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    server.commit("shop:é", 0, -1).await;
    let find = FindCoordinatorRequest {
        coordinator_keys: vec!["shop:é".into(), " ".repeat(99)],
        ..Default::default()
    };
    let found = server.connect().await.call(&find).await.coordinators;
    assert_eq!(
        Vec::from_iter(found.iter().map(|it| (it.error_code.0, it.node_id))),
        [(0, 1), (24, -1)]
    );
    for action in [
        &["list"][..],
        &["describe", "shop:é"],
        &["delete", "shop_x3A__xC3__xA9_"],
    ] {
        let mut cli = crate::support::command(server.dir.path());
        cli.arg("group")
            .args(action)
            .args(["--url", &server.node.url()]);
        let output = cli.output().unwrap();
        assert!(
            String::from_utf8_lossy(&output.stdout).contains("shop:é"),
            "{output:?}"
        );
    }
}
