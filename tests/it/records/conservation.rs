//! Random sequences of operations keep the guarantees. The test itself is in tests/conservation.

use std::path::Path;
use std::process::Command;

use crate::ROOT;
use crate::support::binary;

fn run(arguments: &[&str]) {
    let script = Path::new(ROOT).join("tests/conservation/run");
    let mut test = Command::new(script);
    test.args(arguments).env("PILGRIMAGE_BIN", binary());
    assert!(test.status().unwrap().success());
}

/// Fails unless these seeds together run every operation and rare path that their number of nodes calls for.
fn run_complete(seeds: &[&str]) {
    run(&[&["--shrink", "60", "--complete", "--seeds"], seeds].concat());
}

#[test]
fn random_operations_with_an_object_store_and_encryption_lose_nothing() {
    run(&["--shrink", "60", "--seeds", "349"]);
}

#[test]
fn random_operations_on_a_small_disk_lose_nothing() {
    run(&["--shrink", "60", "--seeds", "22"]);
}

/// This seed begins as a mirror.
#[test]
fn random_operations_on_three_nodes_lose_nothing() {
    run(&["--shrink", "60", "--seeds", "604"]);
}

#[test]
#[ignore = "soak: takes a quarter of an hour"]
fn random_operations_on_one_node_reach_every_rare_path_and_lose_nothing() {
    run_complete(&["161", "237", "349", "415", "22"]);
}

#[test]
#[ignore = "soak: takes twenty minutes"]
fn random_operations_on_three_nodes_reach_every_operation_and_lose_nothing() {
    run_complete(&["604", "1868", "12"]);
}

#[test]
#[ignore = "soak: takes half an hour"]
fn random_operations_from_fresh_seeds_lose_nothing() {
    let minutes = std::env::var("PILGRIMAGE_CONSERVATION_MINUTES");
    run(&["--minutes", minutes.as_deref().unwrap_or("30")]);
}
