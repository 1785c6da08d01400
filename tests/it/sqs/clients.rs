//! SQS clients work with real nodes. The suites are in tests/sqs.

use std::path::Path;
use std::process::Command;

use crate::support::BINARY;

fn run(arguments: &[&str]) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/sqs/run");
    let mut suite = Command::new(script);
    suite.args(arguments).env("PILGRIMAGE_BIN", BINARY);
    assert!(suite.status().unwrap().success());
}

#[test]
fn boto3_makes_every_call_to_a_default_node() {
    run(&["calls", "one_node"]);
}

#[test]
fn boto3_makes_every_call_through_any_node() {
    run(&["calls", "three_nodes"]);
}

#[test]
fn sqs_messages_are_shared_records_that_survive_kills() {
    run(&["storage"]);
}

#[test]
fn sqs_calls_need_a_valid_signature_and_rights() {
    run(&["signatures"]);
}

#[test]
fn the_javascript_sdk_and_sqs_consumer_work() {
    run(&["sdks", "javascript"]);
}

#[test]
#[ignore = "soak: makes over a thousand receives"]
fn sqs_deliveries_are_unlimited_without_a_redrive_policy() {
    run(&["calls", "unlimited_deliveries"]);
}

#[test]
#[ignore = "soak: takes minutes"]
fn celery_and_the_java_and_go_sdks_work() {
    run(&["sdks", "celery", "java", "go"]);
}

#[test]
#[ignore = "soak: installs ElasticMQ"]
fn responses_equal_those_of_elasticmq() {
    run(&["differential"]);
}
