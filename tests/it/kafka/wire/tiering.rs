//! The configs that keep a topic out of the object store.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

use super::Server;
use super::admin::create;
use super::alter::edit;
use super::configs::overrides;
use crate::support::kafka::Connection;
use crate::support::wait_until;

type Edit = IncrementalAlterConfigsRequestConfig;

const ENABLE: &str = "remote.storage.enable";
const NO_COPY: &str = "remote.log.copy.disable";

async fn described(kafka: &mut Connection, topic: &str) -> Option<String> {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsRequestResource {
            resource_type: DescribeConfigsRequestResource::TOPIC,
            resource_name: topic.into(),
            configuration_keys: Some(vec![ENABLE.into()]),
        }],
        ..Default::default()
    };
    let mut configs = kafka.call(&request).await.results.remove(0).configs;
    configs.pop()?.value
}

fn replace(topic: &str, name: &str, value: &str) -> AlterConfigsRequest {
    AlterConfigsRequest {
        resources: vec![AlterConfigsRequestResource {
            resource_type: DescribeConfigsRequestResource::TOPIC,
            resource_name: topic.into(),
            configs: vec![CreateTopicsRequestConfig {
                name: name.into(),
                value: Some(value.into()),
            }],
        }],
        validate_only: false,
    }
}

#[tokio::test]
async fn only_an_explicit_config_changes_whether_a_topic_is_uploaded() {
    let dir = tempfile::tempdir().unwrap();
    let store = format!("file://{}", dir.path().join("bucket").display());
    let server = Server::start_in(dir, &["--object-store", &store]).await;
    let mut kafka = server.connect().await;
    let is_tiered = async |topic: &str| {
        let topic = server.http.get(&format!("/v1/topics/{topic}")).await;
        topic.success().json()["tiered"] == true
    };
    kafka.call(&create("t", 1, &[])).await;
    wait_until("the claim of the store", || is_tiered("t")).await;
    for (topic, configs) in [
        ("off", &[(ENABLE, "False")][..]),
        ("uncopied", &[(NO_COPY, "true"), (ENABLE, "true")][..]),
    ] {
        kafka.call(&create(topic, 1, configs)).await;
        assert!(!is_tiered(topic).await, "{topic}");
    }

    for (name, operation, value, validate_only, tiered) in [
        (ENABLE, Edit::DELETE, None, false, true),
        (ENABLE, Edit::SET, Some("false"), true, true),
        (ENABLE, Edit::SET, Some("false"), false, false),
        (ENABLE, Edit::DELETE, None, false, false),
        (NO_COPY, Edit::SET, Some("false"), false, false),
        (ENABLE, Edit::SET, Some("true"), false, true),
        (NO_COPY, Edit::SET, Some("true"), false, false),
    ] {
        let mut request = edit("t", &[(name, operation, value)]);
        request.validate_only = validate_only;
        let code = kafka.call(&request).await.responses[0].error_code;
        // Where the other config overrules it, this one still reads as it was set.
        let is_enabled = tiered || (name, value) == (NO_COPY, Some("true"));
        let seen = (code, is_tiered("t").await, described(&mut kafka, "t").await);
        assert_eq!(
            seen,
            (ErrorCode::NONE, tiered, Some(is_enabled.to_string())),
            "{request:?}"
        );
    }
    for (name, value, tiered) in [
        ("retention.ms", "-1", false),
        (ENABLE, "true", true),
        (ENABLE, "false", false),
    ] {
        kafka.call(&replace("t", name, value)).await;
        assert_eq!(is_tiered("t").await, tiered, "{name}={value}");
    }
}

#[tokio::test]
async fn without_a_store_a_topic_can_be_kept_out_and_validation_agrees() {
    let server = Server::start().await;
    let mut kafka = server.connect().await;
    server.http.topic("t", &[]).await;
    assert_eq!(described(&mut kafka, "t").await, None);
    for (value, code) in [
        ("true", ErrorCode::INVALID_CONFIG),
        ("false", ErrorCode::NONE),
    ] {
        for validate_only in [true, false] {
            let mut created = create("u", 1, &[(ENABLE, value)]);
            let mut edited = edit("t", &[(ENABLE, Edit::SET, Some(value))]);
            (created.validate_only, edited.validate_only) = (validate_only, validate_only);
            assert_eq!(kafka.call(&created).await.topics[0].error_code, code);
            assert_eq!(kafka.call(&edited).await.responses[0].error_code, code);
        }
    }
    for topic in ["t", "u"] {
        assert_eq!(described(&mut kafka, topic).await.as_deref(), Some("false"));
    }

    // Terraform waits until a config that it has dropped is no longer listed as set.
    for value in ["5000", "7000"] {
        kafka.call(&replace("t", "retention.ms", value)).await;
        assert_eq!(
            overrides(&mut kafka, "t").await,
            format!("retention.ms={value}")
        );
        assert_eq!(described(&mut kafka, "t").await.as_deref(), Some("false"));
    }
}

#[tokio::test]
async fn local_retention_limits_the_disk_while_the_topic_is_tiered() {
    let dir = tempfile::tempdir().unwrap();
    let store = format!("file://{}", dir.path().join("bucket").display());
    let server = Server::start_in(dir, &["--object-store", &store]).await;
    let mut kafka = server.connect().await;
    let topic = async |name: &str| {
        server
            .http
            .get(&format!("/v1/topics/{name}"))
            .await
            .success()
            .json()
    };
    kafka.call(&create("first", 1, &[])).await;
    wait_until("the claim of the store", || async {
        topic("first").await["tiered"] == true
    })
    .await;
    let local = "local.retention.ms";
    kafka.call(&create("t", 1, &[(local, "5000")])).await;
    assert_eq!(topic("t").await["local_retention_ms"], 5000);

    for (name, operation, value, limit, shown) in [
        (local, Edit::SET, "7000", Some(7000), true),
        (ENABLE, Edit::SET, "false", None, true),
        (ENABLE, Edit::SET, "true", Some(7000), true),
        ("cleanup.policy", Edit::SET, "compact", None, true),
        ("cleanup.policy", Edit::DELETE, "", Some(7000), true),
        (local, Edit::DELETE, "", None, false),
    ] {
        let request = edit("t", &[(name, operation, Some(value))]);
        assert_eq!(kafka.call(&request).await.responses[0].error_message, None);
        let is_shown = overrides(&mut kafka, "t")
            .await
            .contains("local.retention.ms=7000");
        let seen = (topic("t").await["local_retention_ms"].as_u64(), is_shown);
        assert_eq!(seen, (limit, shown), "{request:?}");
    }
}
