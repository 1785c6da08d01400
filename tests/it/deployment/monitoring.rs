//! The alert rules and the dashboard work with a real Prometheus. The scenarios are in tests/monitoring.

use std::path::Path;
use std::process::Command;

use crate::ROOT;
use crate::support::binary;

fn run(tier: &str) {
    let script = Path::new(ROOT).join("tests/monitoring/run");
    let mut test = Command::new(script);
    test.arg(tier).env("PILGRIMAGE_BIN", binary());
    assert!(test.status().unwrap().success());
}

#[test]
fn dead_nodes_and_held_queues_raise_their_alerts_and_the_dashboard_has_data() {
    run("gate");
}

#[test]
#[ignore = "soak: takes ten minutes, and needs root"]
fn every_other_trouble_raises_its_alert_and_a_healthy_cluster_none() {
    run("soak");
}
