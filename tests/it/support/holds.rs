//! Holds a background task of a node, and runs it one pass at a time. `crates/core/src/tasks/holds.rs` is the other side.

use std::path::{Path, PathBuf};

use super::wait_until;

/// The directory through which the tasks of the node in `storage` are held.
pub(super) fn directory(storage: &Path) -> PathBuf {
    storage.with_added_extension("holds")
}

/// A task that makes no pass until it is stepped, or this is dropped.
#[derive(Debug)]
pub struct Held {
    held: PathBuf,
    waiting: PathBuf,
}

impl Held {
    /// Holds the task from its next pass on, also in a node that starts later. A pass that has begun goes on.
    pub fn new(storage: &Path, task: &str) -> Self {
        let directory = directory(storage);
        let [held, waiting] = ["held", "waiting"].map(|it| directory.join(task).with_extension(it));
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(&held, "").unwrap();
        Self { held, waiting }
    }

    /// Returns once the task is between two passes.
    pub async fn idle(&self) {
        let what = self.waiting.display().to_string();
        wait_until(&what, || async { self.waiting.exists() }).await;
    }

    /// Runs one whole pass.
    pub async fn step(&self) {
        self.idle().await;
        std::fs::remove_file(&self.waiting).unwrap();
        self.idle().await;
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        // The test's directory may be gone.
        let _ = std::fs::remove_file(&self.held);
        let _ = std::fs::remove_file(&self.waiting);
    }
}
