//! Kafka's calls for ACLs manage the same rules as HTTP.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::*;

use super::alter::{delete_records, edit, grow};
use super::consumer_groups::as_user;
use super::kafka_address;
use crate::security::auth::audit::records_through;
use crate::support::kafka::Connection;
use crate::support::server::{ADMIN_PASSWORD, Server};

const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const READ: i8 = 3;
const WRITE: i8 = 4;
const DELETE: i8 = 6;
const ALTER: i8 = 7;
const DESCRIBE_CONFIGS: i8 = 10;
const ALTER_CONFIGS: i8 = 11;
const IDEMPOTENT_WRITE: i8 = 12;

fn allow(operation: i8, resource_type: i8, resource_pattern_type: i8, name: &str) -> AclBinding {
    AclBinding {
        resource_type,
        resource_name: name.into(),
        resource_pattern_type,
        principal: "User:ada".into(),
        host: "*".into(),
        operation,
        permission_type: 3,
    }
}

async fn create(kafka: &mut Connection, acl: AclBinding) -> CreateAclsResponseResult {
    let creations = vec![acl];
    kafka
        .call(&CreateAclsRequest { creations })
        .await
        .results
        .remove(0)
}

/// Each as its name and operation.
async fn described(kafka: &mut Connection, filter: &AclFilter) -> Vec<String> {
    let resources = kafka.call(filter).await.resources;
    let each = resources.iter().flat_map(|on| {
        on.acls
            .iter()
            .map(|it| format!("{} {}", on.resource_name, it.operation))
    });
    each.collect()
}

#[tokio::test]
async fn admins_manage_the_acls_that_mean_the_same_and_others_are_refused_by_name() {
    let server = Server::start_with(&["--kafka-listen", "0"]).await;
    let (http, all) = (&server.admin, AclFilter::default());
    let address = kafka_address(http).await;
    http.topic("t", &["a"]).await;
    let mut admin = as_user(&address, "admin", ADMIN_PASSWORD).await;
    let mut ada = as_user(&address, "ada", http.user("ada", &[]).await.token()).await;

    let (read, denied) = (
        allow(READ, TOPIC, LITERAL, "t"),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    );
    assert_eq!(create(&mut ada, read.clone()).await.error_code, denied);
    assert_eq!(ada.call(&all).await.error_code, denied);
    for (acl, named) in [
        (
            AclBinding {
                host: "10.0.0.1".into(),
                ..read.clone()
            },
            "host 10.0.0.1",
        ),
        (
            AclBinding {
                principal: "User:*".into(),
                ..read.clone()
            },
            "User:*",
        ),
        (
            AclBinding {
                principal: "User:role:x".into(),
                ..read
            },
            "role:x",
        ),
        (allow(READ, TOPIC, LITERAL, "t*"), "t*"),
        (allow(WRITE, 6, LITERAL, "t"), "DELEGATION_TOKEN"),
        (
            AclBinding {
                permission_type: 2,
                ..allow(ALTER_CONFIGS, TOPIC, LITERAL, "t")
            },
            "ALTER_CONFIGS",
        ),
        (allow(2, 4, LITERAL, "kafka-cluster"), "ALL on a CLUSTER"),
    ] {
        let message = create(&mut admin, acl).await.error_message.unwrap();
        assert!(message.contains(named), "{message}");
    }

    for acl in [
        allow(DELETE, TOPIC, PREFIXED, "t"),
        allow(READ, GROUP, LITERAL, "shop:eu"),
    ] {
        assert_eq!(create(&mut admin, acl).await.error_message, None);
    }
    assert_eq!(delete_records(&mut ada, 0, 1).await, (0, 1));
    http.acl("ada allow read,write topic *").await;
    http.acl("ada allow read subject *").await;
    assert_eq!(
        described(&mut admin, &all).await,
        ["* 3", "* 4", "t 6", "shop:eu 3"]
    );
    let applying = AclFilter {
        pattern_type_filter: MATCH,
        resource_name_filter: Some("t2".into()),
        ..all.clone()
    };
    assert_eq!(
        described(&mut admin, &applying).await,
        ["* 3", "* 4", "t 6"]
    );

    let delete = DeleteAclsRequest {
        filters: vec![AclFilter {
            operation: READ,
            ..all.clone()
        }],
    };
    assert_eq!(ada.call(&delete).await.filter_results[0].error_code, denied);
    assert_eq!(
        admin.call(&delete).await.filter_results[0]
            .matching_acls
            .len(),
        2
    );
    assert_eq!(described(&mut admin, &all).await, ["* 4", "t 6"]);
    assert_eq!(
        ada.fetch("t", 1).await.error_code,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
    );
    assert!(http.get("/v1/acls").await.body.contains("subject"));
    records_through(http, "Kafka DeleteAcls allow ada to read topic *").await;
}

#[tokio::test]
async fn a_node_without_authentication_says_that_security_is_disabled() {
    let server = super::Server::start().await;
    let response = server.connect().await.call(&AclFilter::default()).await;
    assert_eq!(response.error_code, ErrorCode::SECURITY_DISABLED);
}

#[tokio::test]
async fn a_deny_stops_a_trim_and_a_prefix_ends_where_the_group_id_has_it() {
    let server = Server::start_with(&["--kafka-listen", "0"]).await;
    let (http, user) = (&server.admin, server.admin.user("ada", &[]).await);
    http.topic("t", &["a"]).await;
    let mut ada = as_user(&kafka_address(http).await, "ada", user.token()).await;
    http.acl("ada allow all topic t").await;
    for operation in ["delete", "alter"] {
        let deny = http.acl(&format!("ada deny {operation} topic t")).await;
        assert_eq!(delete_records(&mut ada, 0, 1).await.0, 29);
        http.delete(&deny).await.success();
    }
    assert_eq!(delete_records(&mut ada, 0, 1).await, (0, 1));

    http.acl("ada allow read group team_*").await;
    http.acl("ada allow read group shop_x3A_*").await;
    for (group, status) in [
        ("team_x64_a", 200),
        ("shop_x3A_eu", 200),
        ("team_x3A_secret", 403),
    ] {
        user.get(&format!("/v1/groups/{group}/lag"))
            .await
            .expect(status);
    }
}

#[tokio::test]
async fn kafkas_narrower_operations_allow_their_own_calls_and_nothing_else() {
    let server = Server::start_with(&["--kafka-listen", "0"]).await;
    let (http, user) = (&server.admin, server.admin.user("ada", &[]).await);
    http.topic("t", &["a"]).await;
    let address = kafka_address(http).await;
    let mut admin = as_user(&address, "admin", ADMIN_PASSWORD).await;
    let mut ada = as_user(&address, "ada", user.token()).await;
    let describe = DescribeConfigsRequest {
        resources: vec![DescribeConfigsRequestResource {
            resource_type: DescribeConfigsRequestResource::TOPIC,
            resource_name: "t".into(),
            configuration_keys: None,
        }],
        ..Default::default()
    };
    let change = edit("t", &[("retention.ms", 0, Some("86400000"))]);
    let mut codes = async |partitions| {
        [
            ada.call(&describe).await.results[0].error_code.0,
            ada.call(&change).await.responses[0].error_code.0,
            ada.call(&grow(partitions)).await.results[0].error_code.0,
            delete_records(&mut ada, 0, 1).await.0,
        ]
    };
    for (acl, expected) in [
        (
            allow(IDEMPOTENT_WRITE, 4, LITERAL, "kafka-cluster"),
            [29, 29, 29, 29],
        ),
        (
            allow(DESCRIBE_CONFIGS, TOPIC, LITERAL, "*"),
            [0, 29, 29, 29],
        ),
        (allow(ALTER_CONFIGS, TOPIC, LITERAL, "*"), [0, 0, 29, 29]),
        (allow(ALTER, TOPIC, LITERAL, "*"), [0, 0, 0, 29]),
    ] {
        assert_eq!(create(&mut admin, acl).await.error_message, None);
        assert_eq!(codes(2).await, expected);
    }
    let listed = described(&mut admin, &AclFilter::default()).await;
    assert_eq!(listed, ["* 7", "* 10", "* 11", "kafka-cluster 12"]);
    assert!(http.get("/v1/acls").await.body.contains("alter_configs"));
    user.get("/v1/topics/t").await.expect(403);
    user.get("/v1/cluster").await.expect(403);

    http.acl("ada deny alter topic t").await;
    assert_eq!(codes(3).await, [0, 29, 29, 29]);
}
