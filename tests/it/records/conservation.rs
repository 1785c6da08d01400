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

/// Each of these seeds finds a different fault of version 0.3.0, if the move tasks that it lacks are skipped. Together
/// they cancel and kill such tasks, use both encodings, and try to grow the topic of a FIFO queue.
#[test]
fn random_operations_on_one_node_lose_nothing() {
    run(&["--shrink", "60", "--seeds", "1", "6", "7", "9"]);
}

/// The first seed changes replication factors during kills, and the second has an object store.
#[test]
fn random_operations_on_three_nodes_lose_nothing() {
    run(&["--shrink", "60", "--seeds", "60", "196"]);
}

#[test]
#[ignore = "soak: takes an hour"]
fn random_operations_from_fresh_seeds_lose_nothing() {
    let minutes = std::env::var("PILGRIMAGE_CONSERVATION_MINUTES");
    run(&["--minutes", minutes.as_deref().unwrap_or("60")]);
}
