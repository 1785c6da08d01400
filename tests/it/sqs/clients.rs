//! SQS clients work with real nodes. The suites are in tests/sqs.

use std::path::Path;
use std::process::Command;

use crate::ROOT;
use crate::support::binary;

fn run(arguments: &[&str]) {
    let script = Path::new(ROOT).join("tests/sqs/run");
    let mut suite = Command::new(script);
    suite.args(arguments).env("PILGRIMAGE_BIN", binary());
    assert!(suite.status().unwrap().success());
}

#[test]
fn boto3_makes_every_call_to_a_default_node() {
    run(&["calls", "one_node", "an_encrypting_node"]);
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
fn sqs_dead_letters_go_back_once() {
    run(&[
        "dead_letters",
        "one_node",
        "tasks_need_rights_on_both_queues",
    ]);
}

#[test]
fn sqs_move_tasks_lose_and_double_nothing_through_kills() {
    run(&[
        "dead_letters",
        "a_node_is_killed",
        "a_coordinator_is_killed",
    ]);
}

#[test]
fn sqs_calls_need_a_valid_signature_and_rights() {
    run(&["signatures"]);
}

#[test]
#[ignore = "soak: a further client"]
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
#[ignore = "soak: installs two more versions of Celery"]
fn older_versions_of_celery_work() {
    run(&["sdks", "celery-53", "celery-54"]);
}

#[test]
#[ignore = "soak: installs OpenTofu and the AWS provider"]
fn the_aws_provider_applies_queues_without_drift() {
    run(&["../terraform/aws/suite"]);
}

#[test]
#[ignore = "soak: installs ElasticMQ"]
fn responses_equal_those_of_elasticmq() {
    run(&["differential"]);
}
