//! The shell examples of the manual work, in order, with real nodes. The runner is tests/guides/run.

use std::path::Path;
use std::process::Command;

use crate::support::BINARY;

#[test]
fn the_examples_of_the_manual_run_in_order() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/guides/run");
    assert!(Command::new(script).arg(BINARY).status().unwrap().success());
}
