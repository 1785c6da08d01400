//! The apps of src/docs/tasks.md and the support for Django work with real nodes.

use super::jobs_example::run_python;
use crate::support::{self, binary};

fn run(script: &str, arguments: &[&str]) {
    let mut command = support::script(script);
    let status = command.arg(binary()).args(arguments).status();
    assert!(status.unwrap().success());
}

#[test]
fn the_django_app_passes_its_tests() {
    run_python("django", &["manage.py", "test"]);
}

#[test]
fn the_express_app_passes_its_tests() {
    run("examples/express/test", &[]);
}

#[test]
fn a_task_that_one_language_submits_runs_in_the_other() {
    run("tests/both_languages/run", &[]);
}

#[test]
fn django_needs_only_settings() {
    run("tests/django/run", &[]);
}

#[test]
#[ignore = "soak: installs PostgreSQL, and restarts it ten times"]
fn django_workers_outlast_restarts_of_their_database() {
    run("tests/django/run", &["restarts"]);
}
