//! The alert rules and the dashboard work with a real Prometheus. The scenarios are in tests/monitoring.

use std::path::Path;
use std::process::Command;

use crate::ROOT;
use crate::support::binary;

fn script(arguments: &[&str]) -> Command {
    let mut script = Command::new(Path::new(ROOT).join("tests/monitoring/run"));
    script.args(arguments).env("PILGRIMAGE_BIN", binary());
    script
}

fn run(arguments: &[&str]) {
    assert!(script(arguments).status().unwrap().success());
}

mod gate {
    use crate::clients::listed::{assert_listed, one_test_each, printed_list};

    fn run(case: &str) {
        super::run(&[&format!("gate.{case}")]);
    }

    one_test_each! {
        run:
        every_alert_has_a_scenario,
        every_alert_links_to_a_heading_of_the_manual,
        every_selector_names_a_documented_metric_and_the_job,
        the_overview_shows_dead_nodes_and_unknown_ages_but_no_cap_of_a_histogram,
        nodes_die_one_by_one,
        each_queue_raises_only_its_own_cause_and_the_dashboard_has_data,
        keda_starts_no_pods_for_jobs_that_cannot_run,
    }

    #[test]
    fn every_case_has_a_test() {
        let cases = printed_list(super::script(&[]), "gate.");
        assert_listed(LISTED, &cases);
    }
}

#[test]
#[ignore = "soak: takes ten minutes, and needs root"]
fn every_other_trouble_raises_its_alert_and_a_healthy_cluster_none() {
    run(&["soak"]);
}
