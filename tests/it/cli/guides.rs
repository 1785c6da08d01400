//! The shell examples of the manual work with real nodes. The runner is tests/guides/run.

use std::path::Path;
use std::process::Command;

use crate::support::BINARY;

#[test]
fn the_examples_of_the_manual_run_without_the_data_of_other_pages() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/guides/run");
    assert!(Command::new(script).arg(BINARY).status().unwrap().success());
}
