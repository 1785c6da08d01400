//! Snapshots of a storage directory, which a node cannot tell from the directory itself.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// No process may write to the directory meanwhile.
pub fn take(storage: &Path) {
    let snapshot = storage.with_extension("snapshot");
    let mut copy = Command::new("cp");
    assert!(
        copy.arg("-a")
            .args([storage, &snapshot])
            .status()
            .unwrap()
            .success()
    );
    // A hard link keeps the identity of the file by which a node tells a copy.
    fs::remove_file(snapshot.join("original")).unwrap();
    fs::hard_link(storage.join("original"), snapshot.join("original")).unwrap();
}

pub async fn put_back(storage: &Path) {
    fs::remove_dir_all(storage).unwrap();
    fs::rename(storage.with_extension("snapshot"), storage).unwrap();
    // A start skips ids by its downtime, and no real volume returns within a second.
    tokio::time::sleep(Duration::from_secs(1)).await;
}
