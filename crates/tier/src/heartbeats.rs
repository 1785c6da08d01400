//! The objects by which a restore tells whether the store's cluster still runs (PROTOCOL O14).

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;

use crate::{Bucket, Retry, Sink, StoreError, envelope};
use pilgrimage_core::types::NodeId;

const PREFIX: &str = "heartbeats";
/// The longest time between two heartbeats of a node. A restore after a crash waits a little longer.
pub const MAX_INTERVAL: Duration = Duration::from_secs(15);
/// How much later than after one and a half intervals a heartbeat may arrive.
const GRACE: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Heartbeat {
    name: String,
    interval_ms: u64,
    /// Differs each time, so that no clocks are compared.
    nonce: Uuid,
}

fn path(node: NodeId) -> String {
    format!("{PREFIX}/{}", node.0)
}

/// Replaces the heartbeat of the node with this id and name.
pub async fn write(
    bucket: &Bucket,
    (node, name): (NodeId, &str),
    interval: Duration,
) -> Result<(), StoreError> {
    let heartbeat = Heartbeat {
        name: name.to_owned(),
        interval_ms: interval.as_millis() as u64,
        nonce: Uuid::new_v4(),
    };
    bucket
        .put(&path(node), vec![envelope::pack(&heartbeat)?])
        .await
}

pub async fn delete(bucket: &Bucket, node: NodeId) -> Result<(), StoreError> {
    bucket.delete(&[path(node)]).await
}

pub async fn delete_all(bucket: &Bucket) -> Result<(), StoreError> {
    bucket.delete(&list(bucket).await?).await
}

async fn list(bucket: &Bucket) -> Result<Vec<String>, StoreError> {
    let mut paths = Vec::new();
    bucket
        .list(PREFIX, |path, _| paths.push(path.to_owned()))
        .await?;
    Ok(paths)
}

async fn read_all(bucket: &Bucket) -> Result<BTreeMap<String, Heartbeat>, StoreError> {
    let mut all = BTreeMap::new();
    for path in list(bucket).await? {
        let bytes = bucket.get(&path, None).await;
        match bytes.and_then(|bytes| envelope::unpack(&path, &bytes)) {
            Ok(heartbeat) => drop(all.insert(path, heartbeat)),
            Err(error) if error.bad_object().is_some() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(all)
}

/// The name of a node that still writes heartbeats. `on_wait` is told how long it may take to find out.
pub async fn running_node(
    bucket: &Bucket,
    on_wait: impl FnOnce(Duration),
) -> Result<Option<String>, StoreError> {
    let mut retry = Retry::default();
    let before = retry.run(|| read_all(bucket)).await?;
    let Some(interval_ms) = before.values().map(|it| it.interval_ms).max() else {
        return Ok(None);
    };
    let wait = Duration::from_millis(interval_ms).min(MAX_INTERVAL) * 3 / 2 + GRACE;
    on_wait(wait);
    let mut deadline = Instant::now() + wait;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let all = match read_all(bucket).await {
            Ok(all) => all,
            Err(error) => {
                retry.back_off(error).await?;
                // The nodes could not write either.
                deadline = Instant::now() + wait;
                continue;
            }
        };
        if let Some((_, new)) = all.iter().find(|(path, it)| before.get(*path) != Some(it)) {
            return Ok(Some(new.name.clone()));
        }
        if all.is_empty() || deadline <= Instant::now() {
            return Ok(None);
        }
    }
}
