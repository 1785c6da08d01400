//! A node installs without Rust. The assertions are in tests/packages/run.

use std::path::Path;
use std::process::Command;

use crate::support::BINARY;

#[test]
#[ignore = "soak: packs the binary twice"]
fn the_archive_and_the_wheel_install_and_run_the_readmes_first_example() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/packages/run");
    assert!(Command::new(script).arg(BINARY).status().unwrap().success());
}
