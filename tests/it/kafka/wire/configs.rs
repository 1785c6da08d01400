//! Configs read back as they were set, unless the topic has changed in another way.

use pilgrimage_kafka_wire::messages::{IncrementalAlterConfigsRequestConfig as Edit, *};
use serde_json::json;

use super::Server;
use super::admin::create;
use super::alter::edit;
use crate::support::caller::Reply;
use crate::support::kafka::Connection;

/// The configs whose source is the topic, as `NAME=VALUE ...`.
pub(super) async fn overrides(kafka: &mut Connection, topic: &str) -> String {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsRequestResource {
            resource_type: DescribeConfigsRequestResource::TOPIC,
            resource_name: topic.into(),
            configuration_keys: None,
        }],
        ..Default::default()
    };
    let configs = kafka.call(&request).await.results.remove(0).configs;
    let own = configs.into_iter().filter(|it| it.config_source == 1);
    Vec::from_iter(own.map(|it| format!("{}={}", it.name, it.value.unwrap()))).join(" ")
}

#[tokio::test]
async fn the_overrides_are_exactly_those_that_were_set() {
    let server = Server::start().await;
    let mut kafka = server.connect().await;
    for (topic, given) in [
        ("none", ""),
        ("default", "cleanup.policy=delete retention.ms=604800000"),
        ("compacted", "cleanup.policy=compact"),
        ("tuned", "flush.ms=5 min.cleanable.dirty.ratio=0.25"),
        ("short", "max.compaction.lag.ms=1 segment.ms=10"),
        ("local", "local.retention.bytes=-1 local.retention.ms=5"),
        ("in-sync", "min.insync.replicas=2"),
        ("lag", "max.compaction.lag.ms=7000"),
        ("overruled", "max.compaction.lag.ms=7000 segment.ms=9000"),
        (
            "near",
            "compression.type=lz4 max.message.bytes=99000000 retention.ms=0",
        ),
    ] {
        let configs: Vec<_> = given
            .split(' ')
            .filter_map(|it| it.split_once('='))
            .collect();
        kafka.call(&create(topic, 1, &configs)).await;
        assert_eq!(overrides(&mut kafka, topic).await, given);
        for (operation, expected) in [(Edit::DELETE, ""), (Edit::SET, given)] {
            let edits = Vec::from_iter(configs.iter().map(|it| (it.0, operation, Some(it.1))));
            kafka.call(&edit(topic, &edits)).await;
            assert_eq!(overrides(&mut kafka, topic).await, expected);
        }
    }
}

#[tokio::test]
async fn retention_returns_with_deletion_and_a_change_over_http_shows() {
    let server = Server::start().await;
    let (http, mut kafka) = (&server.http, server.connect().await);
    kafka
        .call(&create("t", 1, &[("retention.ms", "7000")]))
        .await;
    for (policy, retention) in [("compact", json!(null)), ("delete", json!(7000))] {
        kafka
            .call(&edit("t", &[("cleanup.policy", Edit::SET, Some(policy))]))
            .await;
        assert_eq!(
            http.get("/v1/topics/t").await.json()["retention_ms"],
            retention
        );
    }
    let patch = http.request(reqwest::Method::PATCH, "/v1/topics/t");
    Reply::to(patch.json(&json!({"retention_ms": 8000, "segment_ms": 500})))
        .await
        .success();
    assert_eq!(
        overrides(&mut kafka, "t").await,
        "cleanup.policy=delete retention.ms=8000 segment.ms=500"
    );

    for change in [json!({"retention_ms": null}), json!({"cleanup": "compact"})] {
        Reply::to(
            http.request(reqwest::Method::PATCH, "/v1/topics/t")
                .json(&change),
        )
        .await
        .success();
    }
    kafka
        .call(&edit(
            "t",
            &[("cleanup.policy", Edit::APPEND, Some("delete"))],
        ))
        .await;
    assert_eq!(
        http.get("/v1/topics/t").await.json()["retention_ms"],
        json!(null)
    );

    // No Kafka client has asked for the default retention of this one.
    http.put("/v1/topics/u", json!({"cleanup": "compact"}))
        .await
        .success();
    kafka
        .call(&edit("u", &[("cleanup.policy", Edit::DELETE, None)]))
        .await;
    assert_eq!(overrides(&mut kafka, "u").await, "retention.ms=-1");
}
