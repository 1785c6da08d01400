//! The TypeScript client works with real nodes. Its tests are in sdk/typescript/tests.

use std::path::Path;
use std::process::Command;

use crate::ROOT;
use crate::support::binary;

#[test]
fn the_packed_typescript_client_passes_its_tests() {
    let script = Path::new(ROOT).join("sdk/typescript/tests/run");
    assert!(
        Command::new(script)
            .arg(binary())
            .status()
            .unwrap()
            .success()
    );
}
