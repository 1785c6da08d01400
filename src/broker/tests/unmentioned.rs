//! Metadata that lacks a topic, as a snapshot of another node may.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc, watch};

use super::*;
use crate::broker::host::{Host, Hosting};
use crate::broker::reconcile::{Reconciler, Shows};
use crate::broker::witness::Witness;
use crate::metadata::View;
use crate::storage::{FileCache, StdDisk};
use crate::tasks::Tasks;

#[tokio::test]
async fn m8_no_files_are_deleted_for_a_topic_that_the_metadata_merely_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let broker = open(dir.path()).await;
    send(&broker, "t", Record::text("kept")).await.unwrap();
    let (inner, tasks) = (&broker.inner, Tasks::new());
    let host = Host {
        root: dir.path().join("topics"),
        disk: Arc::new(StdDisk),
        files: Arc::new(FileCache::new(1)),
        keys: Arc::default(),
        hosting: Hosting {
            tasks: tasks.clone(),
            clock: inner.clock.clone(),
            stats: Arc::default(),
            writers: Arc::new(Semaphore::new(1)),
            compressors: Arc::new(Semaphore::new(1)),
            proposals: mpsc::channel(1).0,
            discoveries: mpsc::channel(1).0,
        },
    };
    let shows = Shows {
        topics: inner.topics.clone(),
        settled: watch::Sender::default(),
        following: watch::Sender::default(),
    };
    let (store, own) = (inner.store.clone(), inner.own.subscribe());
    let witness = Witness::open(dir.path(), inner.node, &tasks);
    let mut owner = Reconciler::new(Arc::new(host), store, inner.node, own, shows, witness);
    owner.reconcile(&Arc::new(View::default())).await;
    drop(owner);
    tasks.shutdown(Duration::from_secs(30)).await.unwrap();
    broker.close().await;
    drop(broker);
    assert_eq!(texts(&open(dir.path()).await, "t", 0).await, ["kept"]);
}
