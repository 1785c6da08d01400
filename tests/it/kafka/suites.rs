//! Java and Go clients and Apache Kafka's own programs work with real nodes. The suites are in tests/kafka/suites.

use std::process::Command;

use crate::support::{self, binary};

fn script(arguments: &[&str]) -> Command {
    let mut script = support::script("tests/kafka/suites/run");
    script.args(arguments).env("PILGRIMAGE_BIN", binary());
    script
}

fn run(arguments: &[&str]) {
    assert!(script(arguments).status().unwrap().success());
}

#[test]
#[ignore = "soak: a further client"]
fn the_java_client_works_with_default_settings() {
    run(&["clients", "java"]);
}

#[test]
#[ignore = "soak: a further client"]
fn franz_go_works_with_default_settings() {
    run(&["clients", "franz-go"]);
}

#[test]
fn admin_calls_that_are_not_announced_get_an_error() {
    run(&["differential", "calls_that_are_not_announced_get_an_error"]);
}

#[test]
fn the_manual_lists_every_accepted_difference_from_kafka() {
    run(&["differential", "the_manual_lists_the_same_differences"]);
}

#[test]
#[ignore = "soak: takes minutes"]
fn java_3_sarama_and_kafka_go_work_with_default_settings() {
    run(&["clients", "java3", "sarama", "kafka-go"]);
}

#[test]
#[ignore = "soak: takes minutes"]
fn java_and_go_clients_survive_a_kill_and_notice_lost_records() {
    run(&["faults"]);
}

#[test]
#[ignore = "soak: takes minutes"]
fn no_consumer_stalls_during_an_operators_day() {
    run(&["day"]);
}

#[test]
#[ignore = "soak: takes minutes"]
fn running_groups_change_their_protocol_one_member_at_a_time() {
    run(&["mixed_groups"]);
}

#[test]
#[ignore = "soak: installs Apache Kafka"]
fn responses_equal_those_of_apache_kafka() {
    run(&["differential", "responses_equal_those_of_kafka"]);
}

#[test]
#[ignore = "soak: installs Apache Kafka"]
fn the_tools_of_apache_kafka_work() {
    run(&["tools"]);
}

#[test]
#[ignore = "soak: installs Apache Kafka"]
fn streams_connect_and_spring_survive_a_kill() {
    run(&["applications"]);
}

#[test]
#[ignore = "soak: installs Apache Kafka"]
fn the_manuals_migration_from_kafka_loses_nothing() {
    run(&["migration", "the_guide"]);
}

#[test]
#[ignore = "soak: installs Apache Kafka"]
fn the_manuals_settings_for_mirrormaker_lose_nothing() {
    run(&[
        "migration",
        "back_to_kafka",
        "to_one_node",
        "to_three_nodes",
    ]);
}

#[test]
#[ignore = "soak: installs Apache Kafka"]
fn a_mirror_has_every_committed_record_of_kafka_at_its_offset() {
    run(&["mirror"]);
}

#[test]
#[ignore = "soak: installs Apache Kafka"]
fn a_mirror_skips_and_doubles_nothing_through_faults_on_either_side() {
    run(&["mirror_faults"]);
}

#[test]
#[ignore = "soak: installs Apache Kafka"]
fn a_mirror_reads_what_javas_consumer_reads() {
    run(&["mirror_origins"]);
}

#[test]
#[ignore = "soak: installs Apache Kafka"]
fn a_move_from_a_mirror_skips_no_record_or_is_refused() {
    run(&["mirror_moves"]);
}

#[test]
#[ignore = "soak: installs Apache Kafka"]
fn a_mirror_logs_in_as_java_does_and_exports_no_more_rights_than_kafka_gives() {
    run(&["mirror_logins"]);
}

mod java_transactions {
    use crate::clients::listed::{assert_listed, one_test_each, printed_list};

    fn run(case: &str) {
        super::run(&["transactions", &format!("java.{case}")]);
    }

    one_test_each! {
        run:
        commits_and_aborts_records_and_offsets,
        is_fenced_by_its_successor,
        is_fenced_by_its_timeout,
        commits_offsets_in_the_consumer_protocol,
        resumes_a_commit_in_another_process,
        administers_transactions,
        reads_past_markers_and_aborted_records,
    }

    #[test]
    fn every_case_has_a_test() {
        let cases = printed_list(super::script(&["transactions"]), "java.");
        assert_listed(LISTED, &cases);
    }
}

#[test]
#[ignore = "soak: a further client"]
fn transactions_work_with_confluent_kafka_franz_go_and_kafkajs() {
    run(&["transactions", "confluent-kafka", "franz-go", "kafkajs"]);
}

#[test]
#[ignore = "soak: a further client"]
fn a_pipeline_has_one_result_per_input_through_kills_and_pauses() {
    run(&["exactly_once", "pipeline"]);
}

#[test]
#[ignore = "soak: installs more clients"]
fn java_3_writes_transactions_and_sarama_and_kafka_go_read_them() {
    run(&["transactions", "java3", "sarama", "kafka-go"]);
}

#[test]
#[ignore = "soak: installs Apache Kafka"]
fn streams_connect_and_spring_have_one_result_per_input() {
    run(&["exactly_once", "streams", "connect", "spring"]);
}

#[test]
#[ignore = "soak: installs Flink"]
fn flink_has_one_result_per_input_after_recovering_from_checkpoints() {
    run(&["exactly_once", "flink"]);
}

#[test]
#[ignore = "soak: takes minutes"]
fn random_transactions_show_no_anomaly_through_kills_and_pauses() {
    run(&["anomalies"]);
}

/// No open record is committed after an unclean election.
mod lost_coordinators {
    use crate::clients::listed::{assert_listed, one_test_each, printed_list};

    fn run(case: &str) {
        crate::support::keep_deadlines();
        super::run(&["lost_coordinators", case]);
    }

    one_test_each! {
        run:
        a_successor_commits_only_its_own_records,
        a_transaction_that_lost_records_does_not_commit,
    }

    #[test]
    fn every_case_has_a_test() {
        let cases = printed_list(super::script(&["lost_coordinators"]), "");
        assert_listed(LISTED, &cases);
    }
}

#[test]
#[ignore = "soak: installs OpenTofu and the Kafka provider"]
fn terraforms_provider_replaces_nothing_and_shows_no_drift() {
    let status = support::script("tests/terraform/kafka/run")
        .env("PILGRIMAGE_BIN", binary())
        .status();
    assert!(status.unwrap().success());
}
