//! Random sequences of operations keep the guarantees. The test itself is in tests/conservation.

use std::path::Path;
use std::process::Command;

use crate::support::BINARY;

fn run(arguments: &[&str]) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/conservation/run");
    let mut test = Command::new(script);
    test.args(arguments).env("PILGRIMAGE_BIN", BINARY);
    assert!(test.status().unwrap().success());
}

/// Each of these seeds finds a different fault of version 0.3.0.
#[test]
fn random_operations_on_one_node_lose_nothing() {
    run(&["--shrink", "60", "--seeds", "2", "3", "9", "11"]);
}

#[test]
fn random_operations_on_three_nodes_lose_nothing() {
    run(&["--shrink", "60", "--seeds", "4"]);
}

#[test]
#[ignore = "soak: takes an hour"]
fn random_operations_from_fresh_seeds_lose_nothing() {
    let minutes = std::env::var("PILGRIMAGE_CONSERVATION_MINUTES");
    run(&["--minutes", minutes.as_deref().unwrap_or("60")]);
}
