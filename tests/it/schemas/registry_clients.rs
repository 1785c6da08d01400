//! Confluent's registry clients and the standardwebhooks package work with a real node. The scripts are in tests/registry_clients.

use std::path::Path;
use std::process::Command;

use pilgrimage::api::v1::{
    AclOperation, AclResource, AclRule, Effect, SchemaDefinition, SchemaType, UserPatch,
};
use pilgrimage::client::Credentials;

use crate::ROOT;
use crate::support::{Node, command};

const ADMIN_PASSWORD: &str = "admin's password";
const PASSWORD: &str = "ada's password";

fn run(client: &str, node: &Node, login: &[&str]) {
    let script = Path::new(ROOT).join("tests/registry_clients/run");
    let mut script = Command::new(script);
    let status = script.arg(client).arg(node.url()).args(login).status();
    assert!(status.unwrap().success());
}

/// Runs a client as a user who has no role, and ACLs only for names that start with "shop".
async fn run_with_acls(client: &str) {
    let dir = tempfile::tempdir().unwrap();
    let mut start = command(dir.path());
    start.args(["start", "--auth"]);
    start.env("PILGRIMAGE_ADMIN_PASSWORD", ADMIN_PASSWORD);
    let node = Node::start_as(start, &dir.path().join("data"), "127.0.0.1:0").await;
    let admin = Credentials::password("admin", ADMIN_PASSWORD);
    let admin = node.client().with_credentials(admin);

    let salary = SchemaDefinition::new(SchemaType::Avro, r#""long""#);
    admin
        .register_schema("salaries-value", &salary)
        .await
        .unwrap();
    let ada = UserPatch::default().password(PASSWORD);
    admin.put_user("ada", &ada).await.unwrap();
    for resource in [AclResource::Subject, AclResource::Topic] {
        let rule = AclRule::new("ada", Effect::Allow, [AclOperation::All], resource, "shop*");
        admin.add_acl(&rule).await.unwrap();
    }

    run(client, &node, &["ada", PASSWORD]);
    assert_eq!(admin.schema_versions("salaries-value").await.unwrap(), [1]);
}

#[tokio::test]
async fn confluent_kafka_serializes_all_formats_with_references() {
    run("python", &Node::start().await, &[]);
}

#[tokio::test]
async fn confluent_kafka_logs_in_and_is_bound_by_acls() {
    run_with_acls("python").await;
}

#[tokio::test]
async fn standardwebhooks_verifies_push_deliveries() {
    run("webhooks", &Node::start().await, &[]);
}

#[tokio::test]
async fn kafkajs_serializes_all_formats_with_references() {
    run("node", &Node::start().await, &[]);
}

#[tokio::test]
async fn kafkajs_logs_in_and_is_bound_by_acls() {
    run_with_acls("node").await;
}
