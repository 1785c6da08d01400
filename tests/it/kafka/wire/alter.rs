//! The admin calls that change topics and groups, and those that describe the cluster.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;
use serde_json::json;

use super::consumer_groups::{as_user, commit, committed, join, joined, leave};
use super::{Server, kafka_address};
use crate::security::auth::audit::records_through;
use crate::support::caller::acl_rule;
use crate::support::kafka::Connection;

type Edit = IncrementalAlterConfigsRequestConfig;

pub(super) fn edit(
    topic: &str,
    edits: &[(&str, i8, Option<&str>)],
) -> IncrementalAlterConfigsRequest {
    let configs = edits.iter().map(|&(name, config_operation, value)| Edit {
        name: name.into(),
        config_operation,
        value: value.map(String::from),
    });
    IncrementalAlterConfigsRequest {
        resources: vec![IncrementalAlterConfigsRequestResource {
            resource_type: DescribeConfigsRequestResource::TOPIC,
            resource_name: topic.into(),
            configs: configs.collect(),
        }],
        validate_only: false,
    }
}

pub(super) fn grow(count: i32) -> CreatePartitionsRequest {
    CreatePartitionsRequest {
        topics: vec![CreatePartitionsRequestTopic {
            name: "t".into(),
            count,
            assignments: None,
        }],
        ..Default::default()
    }
}

pub(super) async fn delete_records(
    kafka: &mut Connection,
    partition_index: i32,
    offset: i64,
) -> (i16, i64) {
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsRequestTopic {
            name: "t".into(),
            partitions: vec![DeleteRecordsRequestPartition {
                partition_index,
                offset,
            }],
        }],
        timeout_ms: 0,
    };
    let result = kafka
        .call(&request)
        .await
        .topics
        .remove(0)
        .partitions
        .remove(0);
    (result.error_code.0, result.low_watermark)
}

async fn delete_group(kafka: &mut Connection, group: &str) -> i16 {
    let groups_names = vec![group.into()];
    kafka
        .call(&DeleteGroupsRequest { groups_names })
        .await
        .results[0]
        .error_code
        .0
}

/// The error of the group, or else that of the partition.
async fn delete_offset(kafka: &mut Connection, group: &str, partition_index: i32) -> i16 {
    let request = OffsetDeleteRequest {
        group_id: group.into(),
        topics: vec![OffsetDeleteRequestTopic {
            name: "t".into(),
            partitions: vec![OffsetDeleteRequestPartition { partition_index }],
        }],
    };
    let response = kafka.call(&request).await;
    match response.error_code {
        ErrorCode::NONE => response.topics[0].partitions[0].error_code.0,
        code => code.0,
    }
}

#[tokio::test]
async fn configs_change_together_or_not_at_all() {
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    let mut kafka = server.connect().await;
    let settings = async || {
        let topic = server.http.get("/v1/topics/t").await.success().json();
        json!([topic["cleanup"], topic["retention_ms"], topic["segment_ms"]])
    };
    let defaults = settings().await;
    let retention = ("retention.ms", Edit::SET, Some("5000"));
    let compact = ("cleanup.policy", Edit::APPEND, Some("compact"));
    let (mut validated, mut broker) = (edit("t", &[retention]), edit("1", &[retention]));
    validated.validate_only = true;
    broker.resources[0].resource_type = DescribeConfigsRequestResource::BROKER;
    for (request, code) in [
        (validated, 0),
        (broker, 42),
        (edit("t", &[("retention.ms", Edit::SET, None)]), 42),
        (edit("u", &[retention]), 3),
        (
            edit("t", &[retention, ("segment.ms", Edit::SET, Some("0"))]),
            40,
        ),
        (edit("t", &[retention, ("segment.ms", 9, Some("500"))]), 40),
    ] {
        let response = kafka.call(&request).await;
        assert_eq!(response.responses[0].error_code.0, code, "{request:?}");
        assert_eq!(settings().await, defaults);
    }

    let lag = ("max.compaction.lag.ms", Edit::SET, Some("60000"));
    kafka.call(&edit("t", &[retention, compact, lag])).await;
    assert_eq!(settings().await, json!(["compact,delete", 5000, 60_000]));
    kafka
        .call(&edit("t", &[("retention.ms", Edit::DELETE, None)]))
        .await;
    assert_eq!(
        settings().await,
        json!(["compact,delete", defaults[1], 60_000])
    );
    let replace = AlterConfigsRequest {
        resources: vec![AlterConfigsRequestResource {
            resource_type: DescribeConfigsRequestResource::TOPIC,
            resource_name: "t".into(),
            configs: vec![CreateTopicsRequestConfig {
                name: "retention.ms".into(),
                value: Some("-1".into()),
            }],
        }],
        validate_only: false,
    };
    kafka.call(&replace).await;
    assert_eq!(settings().await, json!(["delete", null, defaults[2]]));
}

#[tokio::test]
async fn no_partitions_are_added_under_an_ordered_backlog() {
    let server = Server::start().await;
    server.http.topic("t", &["a"]).await;
    let ordered = json!({"key_ordered": true});
    server.http.put("/v1/queues/t", ordered).await.success();
    let mut kafka = server.connect().await;
    for validate_only in [true, false] {
        let request = CreatePartitionsRequest {
            validate_only,
            ..grow(2)
        };
        let result = kafka.call(&request).await.results.remove(0);
        assert_eq!(result.error_code, ErrorCode::INVALID_PARTITIONS);
        assert!(
            result
                .error_message
                .unwrap()
                .contains("topic alter --force")
        );
    }
}

#[tokio::test]
async fn records_are_deleted_and_partitions_are_added_and_measured() {
    let server = Server::start().await;
    server.http.topic("t", &["a", "b", "c"]).await;
    let mut kafka = server.connect().await;
    for (partition, offset, result) in [
        (0, 4, (1, -1)),
        (0, -2, (1, -1)),
        (1, 0, (3, -1)),
        (0, 2, (0, 2)),
    ] {
        assert_eq!(delete_records(&mut kafka, partition, offset).await, result);
    }
    assert_eq!(server.http.read("t").await.values(), ["c"]);

    let validated = CreatePartitionsRequest {
        validate_only: true,
        ..grow(5)
    };
    for (request, code) in [
        (validated, 0),
        (grow(10_001), 37),
        (grow(2), 0),
        (grow(2), 37),
        (grow(-1), 37),
    ] {
        let response = kafka.call(&request).await;
        assert_eq!(response.results[0].error_code.0, code, "{request:?}");
    }
    let metadata = kafka.metadata("t", false).await;
    assert_eq!(metadata.topics[0].partitions.len(), 2);

    let first = DescribeLogDirsRequest {
        topics: Some(vec![DescribeLogDirsRequestTopic {
            topic: "t".into(),
            partitions: vec![0, 7],
        }]),
    };
    let directory = kafka.call(&first).await.results.remove(0);
    let described = server.http.get("/v1/topics/t/partitions").await.json();
    let replicas = directory.topics[0].partitions.iter();
    let sizes: Vec<_> = replicas.map(|it| it.partition_size).collect();
    assert_eq!(json!(sizes), json!([described["partitions"][0]["bytes"]]));
    assert_eq!(delete_records(&mut kafka, 0, -1).await, (0, 3));

    let mut request = DescribeClusterRequest::default();
    let cluster = kafka.call(&request).await;
    assert_eq!(
        (
            Some(cluster.cluster_id),
            cluster.controller_id,
            cluster.brokers[0].port
        ),
        (
            metadata.cluster_id,
            metadata.controller_id,
            metadata.brokers[0].port
        )
    );
    request.endpoint_type = 2;
    assert_eq!(kafka.call(&request).await.error_code.0, 114);
}

#[tokio::test]
async fn records_are_not_deleted_from_a_compacted_topic() {
    let server = Server::start().await;
    let compacted = json!({"cleanup": "compact"});
    server.http.put("/v1/topics/t", compacted).await.success();
    let record = json!([{"key": "k", "value": "a"}]);
    server
        .http
        .post("/v1/topics/t/records", record)
        .await
        .success();
    let mut kafka = server.connect().await;
    assert_eq!(delete_records(&mut kafka, 0, -1).await, (44, -1));
    assert_eq!(server.http.read("t").await.values(), ["a"]);
}

#[tokio::test]
async fn offsets_and_groups_are_deleted_once_no_member_uses_them() {
    let server = Server::start().await;
    server
        .http
        .put("/v1/topics/t", json!({"partitions": 2}))
        .await
        .success();
    let mut kafka = server.connect().await;
    let group = "connect-My Sink";
    let epoch = joined(&server.address, &join(group, "a"))
        .await
        .member_epoch;
    for partition in [0, 1] {
        assert_eq!(commit(&mut kafka, group, ("a", epoch), partition).await, 0);
    }
    assert_eq!(delete_offset(&mut kafka, group, 0).await, 86);
    assert_eq!(delete_group(&mut kafka, group).await, 68);

    kafka.call(&leave(group, "a")).await;
    assert_eq!(delete_offset(&mut kafka, group, 2).await, 3);
    assert_eq!(delete_offset(&mut kafka, group, 0).await, 0);
    assert_eq!(committed(&mut kafka, group).await, [1]);
    let listed = kafka.call(&ListGroupsRequest::default()).await.groups;
    assert_eq!(
        (&*listed[0].group_id, &*listed[0].group_state),
        (group, "Empty")
    );
    server
        .http
        .get("/v1/groups/connect-My_x20_Sink")
        .await
        .success();

    assert_eq!(delete_group(&mut kafka, group).await, 0);
    assert_eq!(delete_group(&mut kafka, group).await, 69);
    assert_eq!(delete_offset(&mut kafka, group, 1).await, 69);
    assert!(committed(&mut kafka, group).await.is_empty());
}

#[tokio::test]
async fn admin_calls_need_their_rights_and_are_audited() {
    let server = crate::support::server::Server::start_with(&["--kafka-listen", "0"]).await;
    let (admin, address) = (&server.admin, kafka_address(&server.admin).await);
    admin.topic("t", &["a"]).await;
    let mut kafka = as_user(
        &address,
        "ada",
        admin.user("ada", &["consumer"]).await.token(),
    )
    .await;
    let retention = edit("t", &[("retention.ms", Edit::SET, Some("3600000"))]);
    let mut validated = retention.clone();
    validated.validate_only = true;
    for request in [&validated, &retention] {
        assert_eq!(kafka.call(request).await.responses[0].error_code.0, 29);
    }
    assert_eq!(kafka.call(&grow(2)).await.results[0].error_code.0, 29);
    assert_eq!(delete_records(&mut kafka, 0, 1).await, (29, -1));
    assert_eq!(delete_group(&mut kafka, "g").await, 30);
    assert_eq!(delete_offset(&mut kafka, "g", 0).await, 30);
    let directories = kafka.call(&DescribeLogDirsRequest::default()).await;
    assert_eq!(
        (directories.error_code.0, directories.results),
        (31, vec![])
    );

    admin.acl("ada allow alter topic t").await;
    assert_eq!(delete_records(&mut kafka, 0, 1).await, (0, 1));
    records_through(admin, "Kafka DeleteRecords t").await;
}

#[tokio::test]
async fn deletions_that_wait_for_dead_letters_fail_retryably() {
    let server = Server::start().await;
    let http = &server.http;
    let unwritable = json!({"replication_factor": 2, "min_insync_replicas": 2});
    let created = http.put("/v1/topics/t.dead-letters", unwritable);
    created.await.success();
    http.topic("t", &["a"]).await;
    let acquired = http.post("/v1/queues/t/acquire", json!({})).await;
    let reject = json!({"reject": acquired.each("messages", "token")});
    let rejected = http.post("/v1/queues/t/acknowledge", reject);
    rejected.await.success();

    let (mut first, mut second) = (server.connect().await, server.connect().await);
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicsRequestTopic {
            name: Some("t".into()),
            ..Default::default()
        }],
        ..Default::default()
    };
    let (trimmed, deleted) = tokio::join!(delete_records(&mut first, 0, 1), second.call(&request));
    let codes = [trimmed.0, deleted.responses[0].error_code.0];
    assert_eq!(codes, [ErrorCode::REQUEST_TIMED_OUT.0; 2]);
}

#[tokio::test]
async fn any_name_but_an_internal_one_may_start_with_two_underscores() {
    let server = crate::support::server::Server::start_with(&["--kafka-listen", "0"]).await;
    let (admin, address) = (&server.admin, kafka_address(&server.admin).await);
    let ada = admin.user("ada", &["operator"]).await;
    let mut kafka = as_user(&address, "ada", ada.token()).await;
    for (topic, code) in [
        ("__debezium-heartbeat.shop", 0),
        ("__strimzi_canary", 0),
        ("__audit_trail", 0),
        ("__audit", 17),
        ("__transaction_state", 17),
        ("__pilgrimage_next", 17),
    ] {
        let found = kafka.metadata(topic, true).await.topics.remove(0);
        assert_eq!(found.error_code.0, code, "{topic}");
    }
    ada.publish("__strimzi_canary", "a").await.success();
    assert_eq!(ada.read("__strimzi_canary").await.values(), ["a"]);

    // A group's pattern would reach an internal topic through such a prefix.
    for (name, status) in [
        ("__strimzi*", 201),
        ("__*", 400),
        ("__au*", 400),
        ("__audit", 400),
    ] {
        let rule = acl_rule(&format!("ada allow read topic {name}"));
        admin.post("/v1/acls", rule).await.expect(status);
    }
}
