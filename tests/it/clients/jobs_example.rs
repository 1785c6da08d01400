//! The app of src/docs/jobs.md works with a real node. Its tests are in examples/jobs.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::ROOT;
use crate::support::binary;

/// Runs Python in the folder of an example, with the packages that it pins.
pub(super) fn run_python(example: &str, arguments: &[&str]) {
    let root = Path::new(ROOT);
    let example = root.join("examples").join(example);
    let installed = Command::new(root.join(".ci/install-tools"))
        .arg(&example)
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    assert!(installed.status.success());
    let tools = String::from_utf8(installed.stdout).unwrap();
    let status = Command::new(Path::new(tools.trim()).join("venv/bin/python"))
        .args(arguments)
        .current_dir(&example)
        .env("PILGRIMAGE_BINARY", binary())
        .env("PYTHONPATH", root.join("sdk/python/src"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("no_proxy", "*")
        .status();
    assert!(status.unwrap().success());
}

#[test]
fn the_app_gets_through_deploys_a_cancellation_and_a_killed_node() {
    let pytest = ["-m", "pytest", "--quiet", "-p", "no:cacheprovider"];
    run_python("jobs", &pytest);
}
