//! Whether the nodes of a test have deadlines. Without them, a node waits for anything slow, and only the end of a
//! process counts as a failure. `crates/core/src/tuning.rs` is the other side.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

/// Nextest gives each test a process of its own.
static ARE_KEPT: AtomicBool = AtomicBool::new(false);

/// Gives their deadlines to the nodes that this test starts from now on. A test needs them if it pauses a node, slows
/// or cuts a link, a disk or a store, or leaves the cluster without a quorum or a partition without enough replicas.
pub fn keep_deadlines() {
    ARE_KEPT.store(true, Ordering::Relaxed);
}

/// The soak runs every test with the real deadlines.
pub(super) fn are_kept() -> bool {
    ARE_KEPT.load(Ordering::Relaxed) || std::env::var_os("PILGRIMAGE_SOAK").is_some()
}

/// Applies the test's choice to the nodes that `command` starts.
pub(super) fn apply(command: &mut Command) {
    command.env("TEST_DEADLINES", if are_kept() { "on" } else { "off" });
}
