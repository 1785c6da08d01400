//! Support for tests of the layers above.
#![allow(clippy::unwrap_used)]

use super::*;
use pilgrimage_core::tasks::Tasks;
use pilgrimage_storage::FileCache;

/// Runs a second reconciler over the node's topic table once, with `view`, and waits for its tasks.
pub async fn reconcile_once(local: &Node, view: View) {
    let (storage, tasks) = (&local.options().storage, Tasks::new());
    let host = Host {
        root: storage.join("topics"),
        disk: Arc::new(StdDisk),
        files: Arc::new(FileCache::new(1)),
        keys: Arc::default(),
        forbidden: None,
        key_source: None,
        cold_store: None,
        group_commit: None,
        executor: Default::default(),
        hosting: Hosting {
            tasks: tasks.clone(),
            clock: local.clock().clone(),
            stats: Arc::default(),
            writers: Arc::new(Semaphore::new(1)),
            compressors: Arc::new(Semaphore::new(1)),
            proposals: mpsc::channel(1).0,
            discoveries: mpsc::channel(1).0,
        },
    };
    let shows = Shows {
        topics: local.topic_table().clone(),
        settled: watch::Sender::default(),
        following: watch::Sender::default(),
    };
    let (store, own) = (local.store().clone(), local.hello());
    let witness = Witness::open(storage, local.id(), &tasks);
    let mut owner = Reconciler::new(Arc::new(host), store, local.id(), own, shows, witness);
    owner.reconcile(&Arc::new(view)).await;
    drop(owner);
    tasks.shutdown(Duration::from_secs(30)).await.unwrap();
}
