//! Stores how far the windows of deduplication were shortened, so that a node still reports it after a restart.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use super::Node;
use super::shutdown_marker::replace_file;
use pilgrimage_core::producer::memory::Kind;
use pilgrimage_core::types::Timestamp;
use pilgrimage_storage::deduplication::DeduplicationMemory;

const FILE: &str = "deduplication.json";
const STORE_INTERVAL: Duration = Duration::from_secs(1);

/// The time of the newest forgotten entry, by the name of its kind.
type Forgotten = BTreeMap<String, Timestamp>;

fn forgotten(memory: &DeduplicationMemory) -> Forgotten {
    let times = memory.forgotten().into_iter();
    times
        .map(|(kind, time)| (kind.name().to_owned(), time))
        .collect()
}

fn store(storage: &Path, times: &Forgotten) -> std::io::Result<()> {
    replace_file(storage, FILE, &serde_json::to_vec(times)?)
}

/// Only reports depend on the file, so a node also starts if it is missing or corrupt.
pub(super) fn restore(storage: &Path, memory: &DeduplicationMemory) {
    let bytes = std::fs::read(storage.join(FILE)).unwrap_or_default();
    let times: Forgotten = serde_json::from_slice(&bytes).unwrap_or_default();
    for kind in [Kind::Keys, Kind::Producers, Kind::Transactions] {
        if let Some(through) = times.get(kind.name()) {
            memory.note_forgotten(kind, *through);
        }
    }
}

/// Keeps the file current until the node stops. A write that fails is retried.
pub async fn keep_stored(node: &Node, memory: &DeduplicationMemory) {
    let (stop, mut stored) = (node.tasks().stopping(), Forgotten::new());
    while !stop.is_cancelled() {
        stop.run_until_cancelled(tokio::time::sleep(STORE_INTERVAL))
            .await;
        let times = forgotten(memory);
        if times != stored {
            let storage = node.options().storage.clone();
            let written =
                tokio::task::spawn_blocking(move || store(&storage, &times).map(|()| times));
            if let Ok(Ok(times)) = written.await {
                stored = times;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use pilgrimage_storage::StdDisk;

    #[test]
    fn a_shortened_window_is_reported_after_a_restart() {
        let (dir, now) = (tempfile::tempdir().unwrap(), Timestamp(5_000));
        let start = || {
            let memory = DeduplicationMemory::new(
                1,
                Default::default(),
                Arc::new(StdDisk),
                dir.path(),
                move || now,
            );
            restore(dir.path(), &memory);
            memory
        };
        let memory = start();
        assert_eq!(memory.shortened_windows(now), []);
        memory.note_forgotten(Kind::Transactions, Timestamp(1_000));
        store(dir.path(), &forgotten(&memory)).unwrap();
        assert_eq!(
            start().shortened_windows(now),
            [(Kind::Transactions, 4_000)]
        );
    }
}
