//! The Python client works with real nodes. Its tests are in sdk/python/tests.

use std::path::Path;
use std::process::Command;

use crate::ROOT;
use crate::support::binary;

#[test]
fn the_python_wheel_passes_its_tests() {
    let script = Path::new(ROOT).join("sdk/python/tests/run");
    assert!(
        Command::new(script)
            .arg(binary())
            .status()
            .unwrap()
            .success()
    );
}
