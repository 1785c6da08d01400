//! The TypeScript client's tarball works with real nodes. Each test runs a file of sdk/typescript/tests.

use super::listed::{assert_listed, file_stems, one_test_each};
use crate::support::{self, binary};

fn run(name: &str) {
    // This file pauses nodes.
    if name == "cluster" {
        support::keep_deadlines();
    }
    let mut script = support::script("sdk/typescript/tests/run");
    script.arg(binary()).arg(name);
    assert!(script.status().unwrap().success());
}

one_test_each! {
    run:
    bundles,
    caches,
    cluster,
    command,
    commonjs,
    compression,
    connections,
    consumers,
    http,
    isolation,
    job_failures,
    job_flows,
    job_history,
    job_monitoring,
    job_results,
    jobs,
    live,
    messages,
    processes,
    producer,
    raw_values,
    readme,
    records,
    schedules,
    shared_jobs,
    shared_writes,
    standby,
    task_behaviours,
    task_declarations,
    task_flows,
    task_workers,
    webhooks,
    workerd,
    workers,
}

#[test]
fn every_file_has_a_test() {
    assert_listed(LISTED, &file_stems("sdk/typescript/tests", "", ".test.mjs"));
}
