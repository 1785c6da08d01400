//! Finds the offsets at which a backup cuts all logs (PROTOCOL O10).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use super::restore_point::RestorePoint;
use super::{PEER_TIMEOUT, Tiering, is_groups};
use crate::node::rpc::{PartitionKey, ask};
use crate::partition::PartitionHandle;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{LeaderEpoch, Offset};
use pilgrimage_metadata::View;
use pilgrimage_tier::StoreError;

/// How long a node keeps its logs for a backup that it does not hear from.
pub(super) const HOLD_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest pause of the coordinators.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a cut is tried while leaders change.
const CUT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
const MAX_HOLDS: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Step {
    /// Keeps the records of `__groups` and of compacted logs in place.
    Hold,
    /// Pauses the coordinators, and returns the extents of `__groups`.
    Pause,
    /// Returns the extents of all other partitions.
    Measure,
    /// Returns the extents of `__groups` again, and ends the pause.
    Resume,
    Release,
}

/// One step of a backup's cut. Returns extents of the partitions that the node leads.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Cut {
    backup: Uuid,
    step: Step,
}

ask!(Cut, "/backup/cut", Bulk, Vec<(PartitionKey, Extent)>);

/// The committed records of a partition.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Extent {
    pub(super) start: Offset,
    pub(super) end: Offset,
    pub(super) epoch: LeaderEpoch,
    pub(super) bytes: u64,
}

pub(super) type Extents = BTreeMap<PartitionKey, Extent>;

/// What backups hold on this node. Removing an entry ends the task that holds it.
pub(super) struct Holds(Cache<(Uuid, Step), Arc<DropGuard>>);

impl Default for Holds {
    fn default() -> Self {
        Self(Cache::new(MAX_HOLDS))
    }
}

/// A partition of `__groups`, or of another topic, that has no extent.
fn missing(view: &View, extents: &Extents, of_groups: bool) -> Option<String> {
    let topics = view
        .topics()
        .filter(|topic| is_groups(&topic.name) == of_groups);
    let mut all = topics.flat_map(|topic| {
        view.partitions_of(topic.id)
            .map(move |(partition, _)| (topic, partition))
    });
    let found = all.find(|&(topic, partition)| {
        !extents.contains_key(&PartitionKey {
            topic: topic.id,
            partition,
        })
    });
    found.map(|(topic, partition)| {
        format!(
            "{}/{partition} has no leader that knows its end",
            topic.name
        )
    })
}

impl Tiering {
    /// Serves [`Cut`].
    #[boxed]
    pub async fn cut_here(&self, request: Cut) -> Vec<(PartitionKey, Extent)> {
        let Cut { backup, step } = request;
        let topics = self.node.topics();
        let groups = topics.values().filter(|topic| is_groups(&topic.entry.name));
        let groups: Vec<PartitionHandle> =
            groups.flat_map(|topic| topic.hosted().cloned()).collect();
        match step {
            Step::Hold => {
                let compacted = topics.values().filter(|topic| topic.cleanup.compacts());
                let logs = compacted.flat_map(|topic| topic.hosted()).chain(&groups);
                let keeps: Vec<_> = logs.map(PartitionHandle::keep).collect();
                self.hold(request, keeps, HOLD_TIMEOUT);
                Vec::new()
            }
            Step::Pause => {
                let pauses: Vec<_> = groups.iter().map(PartitionHandle::pause).collect();
                self.hold(request, join_all(pauses).await, PAUSE_TIMEOUT);
                self.extents(true).await
            }
            Step::Measure => self.extents(false).await,
            Step::Resume => {
                let extents = self.extents(true).await;
                self.holds.0.remove(&(backup, Step::Pause));
                extents
            }
            Step::Release => {
                self.holds.0.retain(|(id, _), _| *id != backup);
                Vec::new()
            }
        }
    }

    fn hold(&self, request: Cut, held: impl Send + 'static, timeout: Duration) {
        let released = CancellationToken::new();
        let guard = Arc::new(released.clone().drop_guard());
        self.holds.0.insert((request.backup, request.step), guard);
        self.spawn("backup-hold", async move {
            let _ = tokio::time::timeout(timeout, released.cancelled()).await;
            drop(held);
        });
    }

    async fn extents(&self, of_groups: bool) -> Vec<(PartitionKey, Extent)> {
        // R2: a deposed leader would give an end that is too early.
        if self.node.store().read_barrier().await.is_err() {
            return Vec::new();
        }
        let topics = self.node.topics();
        let topics = topics
            .values()
            .filter(|topic| is_groups(&topic.entry.name) == of_groups);
        let extent = |handle: &PartitionHandle| {
            let key = PartitionKey::of(handle);
            let led = self.led(key).ok().filter(|_| handle.role().caught_up)?;
            let (reader, pointer) = (handle.reader(), self.pointer(handle));
            let start = if of_groups {
                reader.log_start()
            } else {
                handle.start()
            };
            let cold_bytes = if start < reader.log_start() {
                pointer.upload.bytes
            } else {
                0
            };
            let local_from = if cold_bytes == 0 {
                start
            } else {
                pointer.end()
            };
            let extent = Extent {
                start,
                end: reader.high_watermark(),
                epoch: led.epoch,
                bytes: cold_bytes + reader.bytes_from(local_from).0,
            };
            Some((key, extent))
        };
        topics
            .flat_map(|topic| topic.hosted())
            .filter_map(extent)
            .collect()
    }

    /// Has all live nodes take a step. Nodes that do not respond add nothing.
    #[boxed]
    pub(super) async fn step(&self, backup: Uuid, step: Step) -> Extents {
        let (node, request, view) = (&self.node, Cut { backup, step }, self.node.view());
        let live: Vec<_> = view
            .nodes()
            .filter(|it| it.status.is_live())
            .map(|it| it.id)
            .collect();
        let each = live.into_iter().map(|id| async move {
            if id == node.id() {
                return Some(self.cut_here(request).await);
            }
            let response = node.peering().ask(id, &request, &[]);
            Some(
                tokio::time::timeout(tuning::deadline(PEER_TIMEOUT), response)
                    .await
                    .ok()?
                    .ok()?
                    .0,
            )
        });
        join_all(each)
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    /// The extents of all partitions while no coordinator decides anything, and the metadata that they need.
    pub(super) async fn cut(&self, backup: Uuid) -> Result<(Extents, RestorePoint), StoreError> {
        let deadline = Instant::now() + tuning::deadline(CUT_TIMEOUT);
        loop {
            match self.try_cut(backup).await {
                Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_BACKOFF).await,
                cut => return cut,
            }
        }
    }

    async fn try_cut(&self, backup: Uuid) -> Result<(Extents, RestorePoint), StoreError> {
        self.step(backup, Step::Hold).await;
        let groups = self.step(backup, Step::Pause).await;
        let is_current = self.node.store().read_barrier().await;
        let view = self.node.view();
        let mut extents = self.step(backup, Step::Measure).await;
        let after = self.step(backup, Step::Resume).await;
        is_current.map_err(StoreError::interrupted)?;
        let point = self.current_point().await?;
        let unknown = missing(&view, &extents, false)
            .or_else(|| missing(point.metadata.view(), &groups, true));
        if let Some(why) = unknown {
            return Err(StoreError::Interrupted(why));
        }
        if groups
            .iter()
            .any(|(key, extent)| after.get(key).is_none_or(|it| it.end != extent.end))
        {
            return Err(StoreError::interrupted(
                "the coordinators could not be paused",
            ));
        }
        extents.extend(groups);
        Ok((extents, point))
    }
}
