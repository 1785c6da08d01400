//! The TypeScript client works with real nodes. Its tests are in sdk/typescript/tests.

use std::path::Path;
use std::process::Command;

use crate::support::BINARY;

#[test]
fn the_packed_typescript_client_passes_its_tests() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../sdk/typescript/tests/run");
    assert!(Command::new(script).arg(BINARY).status().unwrap().success());
}
