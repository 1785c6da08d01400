//! Deletes the objects that the latest restore point does not reach (PROTOCOL O5).
//!
//! The caller has written that restore point, and has then confirmed that the cluster still owns the store.

use std::collections::BTreeMap;

use crate::names::{self, Stamp, TOPICS};
use crate::{Bucket, Dir, RemoteLog, StoreError};
use pilgrimage_core::tier::Upload;
use pilgrimage_core::types::TopicId;

/// Paths that are collected before they are deleted.
const MAX_PATHS: usize = 100_000;

/// Whether no later upload can refer to an object with this stamp, unless `upload` does.
fn is_decided(stamp: Stamp, generation: u64, upload: &Upload) -> bool {
    let sequence = upload.sequence;
    stamp
        <= Stamp {
            generation,
            sequence,
        }
}

/// Lists all objects. Returns the partitions that have any, and whether they have others than their uploads reach.
/// It only counts, so a tidy partition costs no request of its own.
pub async fn survey(
    bucket: &Bucket,
    generation: u64,
    upload_of: impl Fn(Dir) -> Upload,
) -> Result<Vec<(Dir, bool)>, StoreError> {
    let mut found = BTreeMap::<Dir, (Upload, u64)>::new();
    let count = |path: &str| {
        if let Some((dir, _, stamp)) = names::parse(path) {
            let (upload, count) = found.entry(dir).or_insert_with(|| (upload_of(dir), 0));
            *count += u64::from(is_decided(stamp, generation, upload));
        }
    };
    bucket.list(TOPICS, count).await?;
    let found = found.into_iter();
    Ok(found
        .map(|(dir, (upload, count))| (dir, count != upload.objects))
        .collect())
}

pub async fn partition(log: RemoteLog<'_>, generation: u64) -> Result<(), StoreError> {
    let reached = log.names().await?;
    let is_garbage =
        |name: &str, stamp| is_decided(stamp, generation, log.upload) && !reached.contains(name);
    delete_where(log.reader.bucket(), &log.dir.to_string(), is_garbage).await
}

/// For a topic that existed before the restore point, which lacks it.
pub async fn topic(bucket: &Bucket, generation: u64, topic: TopicId) -> Result<(), StoreError> {
    let is_garbage = |_: &str, stamp: Stamp| stamp.generation <= generation;
    delete_where(bucket, &format!("{TOPICS}/{topic}"), is_garbage).await
}

async fn delete_where(
    bucket: &Bucket,
    prefix: &str,
    is_garbage: impl Fn(&str, Stamp) -> bool,
) -> Result<(), StoreError> {
    loop {
        let mut garbage = Vec::new();
        let collect = |path: &str| {
            let found = names::parse(path).filter(|(_, name, stamp)| is_garbage(name, *stamp));
            if found.is_some() && garbage.len() < MAX_PATHS {
                garbage.push(path.to_owned());
            }
        };
        bucket.list(prefix, collect).await?;
        bucket.delete(&garbage).await?;
        if garbage.len() < MAX_PATHS {
            return Ok(());
        }
    }
}
