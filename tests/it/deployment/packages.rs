//! A node installs without Rust. The assertions are in tests/packages/run.

use std::path::Path;
use std::process::Command;

use crate::ROOT;
use crate::support::binary;

#[test]
#[ignore = "soak: packs the binary twice"]
fn the_archive_and_the_wheel_install_and_run_the_readmes_first_example() {
    let script = Path::new(ROOT).join("tests/packages/run");
    assert!(
        Command::new(script)
            .arg(binary())
            .status()
            .unwrap()
            .success()
    );
}
