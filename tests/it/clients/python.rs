//! The Python client's wheel works with real nodes. Each test runs a file of sdk/python/tests.

use super::listed::{assert_listed, file_stems, one_test_each};
use crate::support::{self, binary};

fn run(name: &str) {
    let mut script = support::script("sdk/python/tests/run");
    script.arg(binary()).arg(format!("test_{name}.py"));
    assert!(script.status().unwrap().success());
}

one_test_each! {
    run:
    api,
    bundles,
    bystanders,
    command,
    compression,
    connections,
    consumers,
    coverage,
    exchanges,
    failover,
    gateways,
    hosts,
    isolation,
    job_deadlines,
    job_failures,
    job_flows,
    job_lists,
    job_results,
    jobs,
    lifecycle,
    messages,
    outcomes,
    package,
    processes,
    producer,
    raw_values,
    records,
    rules,
    schedules,
    shared_waits,
    shared_writes,
    task_flows,
    task_rules,
    task_values,
    task_workers,
    tasks,
    times,
    tokens,
    tracers,
    transport,
    verdicts,
    webhooks,
    workers,
}

#[test]
fn every_file_has_a_test() {
    assert_listed(LISTED, &file_stems("sdk/python/tests", "test_", ".py"));
}
