//! SQS clients work with real nodes. The suites are in tests/sqs.

use std::process::Command;

use crate::support::{self, binary};

fn script(arguments: &[&str]) -> Command {
    let mut script = support::script("tests/sqs/run");
    script.args(arguments).env("PILGRIMAGE_BIN", binary());
    script
}

fn run(arguments: &[&str]) {
    assert!(script(arguments).status().unwrap().success());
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
fn an_encrypting_node_reports_its_queues_as_encrypted() {
    run(&["calls", "an_encrypting_node"]);
}

mod storage {
    use crate::clients::listed::{assert_listed, one_test_each, printed_list};

    fn run(case: &str) {
        super::run(&["storage", case]);
    }

    one_test_each! {
        run:
        curl_and_kafka_share_the_log,
        existing_topics_and_queues_are_served,
        a_redriven_dead_letter_is_delivered_again,
        state_survives_kills_and_ages_with_the_clock,
        a_new_leader_keeps_order_and_drops_duplicates,
    }

    #[test]
    fn every_case_has_a_test() {
        let cases = printed_list(super::script(&["storage"]), "");
        assert_listed(LISTED, &cases);
    }
}

mod dead_letters {
    use crate::clients::listed::{assert_listed, one_test_each, printed_list};

    fn run(case: &str) {
        super::run(&["dead_letters", case]);
    }

    one_test_each! {
        run:
        one_node,
        tasks_need_rights_on_both_queues,
        a_node_is_killed,
        a_coordinator_is_killed,
    }

    #[test]
    fn every_case_has_a_test() {
        let cases = printed_list(super::script(&["dead_letters"]), "");
        assert_listed(LISTED, &cases);
    }
}

mod signatures {
    use crate::clients::listed::{assert_listed, one_test_each, printed_list};

    fn run(case: &str) {
        super::run(&["signatures", case]);
    }

    one_test_each! {
        run:
        only_an_intact_and_recent_signature_is_accepted,
        calls_need_the_rights_that_the_manual_lists,
        a_key_works_on_every_node_until_it_is_revoked_or_expires,
    }

    #[test]
    fn every_case_has_a_test() {
        let cases = printed_list(super::script(&["signatures"]), "");
        assert_listed(LISTED, &cases);
    }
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
