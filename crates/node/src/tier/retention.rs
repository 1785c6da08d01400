//! Deletes and evicts the records of tiered partitions, and uploads what cannot wait for a round (PROTOCOL O3).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::sync::watch;
use tokio::time::Instant;

use super::claim::LACKS_STORE;
use super::upload::Led;
use super::{Tiering, UPLOADS, is_groups};
use crate::node::Fatal;
use crate::node::rpc::PartitionKey;
use crate::partition::{MaintainError, PartitionHandle, chain};
use pilgrimage_core::tasks::{boxed, wait_while_held};
use pilgrimage_core::tier::{Commit, Pointer, Retention};
use pilgrimage_core::types::{Cutoff, Offset};
use pilgrimage_tier::StoreError;

/// After a failed upload, others wait so long. Rounds try in any case.
const BACKOFF: Duration = Duration::from_secs(15);
/// How long a trim waits for its restore point, and between its attempts to write it.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);
const SAVE_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The most milliseconds and bytes that a topic keeps in all, and on disk.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Limits {
    total: (Option<u64>, Option<u64>),
    local: (Option<u64>, Option<u64>),
}

impl Tiering {
    pub(super) async fn run_upkeep(self: Arc<Self>) {
        let retry_at = watch::Sender::new(Instant::now());
        loop {
            let _ =
                tokio::time::timeout(self.node.options().maintenance, self.wake.notified()).await;
            wait_while_held("tier-upkeep").await;
            let (catalog, began) = (self.node.store().catalog(), Instant::now());
            if !catalog.has_object_store() {
                continue;
            }
            if self.options.is_none() {
                // It joined at the moment when the others claimed the store.
                tracing::error!(reason = LACKS_STORE, "the node stops");
                return self.node.fail(Fatal::Metadata);
            }
            let mut led = Vec::new();
            for topic in self.node.topics().values() {
                if catalog.tier_of(topic.entry.id).tiered && !is_groups(&topic.entry.name) {
                    led.extend(topic.hosted().filter_map(|handle| Led::new(topic, handle)));
                }
            }
            let each = stream::iter(led);
            each.for_each_concurrent(UPLOADS, |led| self.look_after(led, began, &retry_at))
                .await;
        }
    }

    async fn look_after(
        self: &Arc<Self>,
        led: Led,
        began: Instant,
        retry_at: &watch::Sender<Instant>,
    ) {
        if let Err(error) = self.enforce_retention(&led, began).await {
            tracing::debug!(partition = %led.handle.name(), %error, "retention waits");
        }
        let limits_disk = self
            .node
            .store()
            .catalog()
            .tier_of(led.topic.entry.id)
            .limits_disk();
        let repairs = self.incomplete.is_repairable(led.key());
        let is_due = *retry_at.borrow() <= began
            && (repairs || led.is_due(&self.pointer(&led.handle), limits_disk));
        let Some(turn) = is_due.then(|| led.handle.try_transfer()).flatten() else {
            return;
        };
        let (tiering, retry_at) = (self.clone(), retry_at.clone());
        self.spawn("upload", async move {
            let _turn = turn;
            let uploaded = match repairs {
                true => tiering.upload_and_repair(&led, began).await,
                false => tiering.upload(&led, false, began).await,
            };
            match uploaded {
                Ok(()) if limits_disk => drop(tiering.enforce_retention(&led, began).await),
                Ok(()) => {}
                // The next round reports it, if it lasts.
                Err(StoreError::Interrupted(error)) => tracing::debug!(error, "cannot upload"),
                Err(_) => drop(retry_at.send_replace(Instant::now() + BACKOFF)),
            }
        });
    }

    /// Commits what the topic's limits delete or evict, and then removes it from the disk. Without the store,
    /// only records that are on disk are deleted, and an eviction fails.
    #[boxed]
    pub(super) async fn enforce_retention(
        &self,
        led: &Led,
        since: Instant,
    ) -> Result<(), StoreError> {
        let (handle, pointer) = (&led.handle, self.pointer(&led.handle));
        let log_start = handle.reader().log_start();
        let cutoff = self.node.clock().cutoff();
        let keep = self.replicas.needed_from(PartitionKey::of(handle));
        // An upload may have taken long since `led` was made.
        let Some(limits) = self.limits(led) else {
            return Ok(());
        };
        let on_disk = self.expired_on_disk(led, limits, &pointer, cutoff, keep);
        let (expired, evicted) = on_disk.await?;
        // A trim may have ended between its two commits.
        let trimmed = handle.learn_start(&self.node.store().catalog());
        let mut start = pointer.start.max(trimmed);
        if let Some(expired) = expired {
            start = start.max(expired);
        } else if start < log_start.min(keep) {
            let retention = Retention {
                age: cutoff.zip(limits.total.0),
                bytes: limits.total.1,
            };
            let cold = self.expired_in_store(led, &pointer, retention, log_start.min(keep), since);
            start = start.max(cold.await.unwrap_or_default());
        }
        let mut local_start = log_start;
        let evicted = evicted.unwrap_or_default().max(pointer.local_start);
        let (leaving, mut stored) = (log_start.max(start)..evicted, Ok(()));
        if !leaving.is_empty() {
            stored = self.check_stored(led, &pointer, leaving, since).await;
            if stored.is_ok() {
                local_start = evicted;
            }
        }
        // A seeded log starts later without any eviction.
        let cold_end = local_start.min(pointer.upload.end);
        let is_colder =
            start.max(pointer.local_start) < cold_end && pointer.upload.manifest.is_some();
        if pointer.start < start || is_colder {
            // The store may have been slow, and another node may have raised a limit.
            self.node.latest_catalog().await;
            if self.limits(led) != Some(limits) {
                return Ok(());
            }
            let local_start = if is_colder { cold_end } else { Offset::ZERO };
            self.commit(Commit {
                start,
                local_start,
                ..led.commit()
            })
            .await?;
        }
        if log_start < start.max(local_start) {
            let before = handle.reader().stats().bytes;
            handle
                .trim(start.max(local_start))
                .await
                .map_err(StoreError::interrupted)?;
            if local_start <= start {
                let deleted = before.saturating_sub(handle.reader().stats().bytes);
                self.node
                    .stats()
                    .retention_deleted_bytes
                    .fetch_add(deleted, Ordering::Relaxed);
            }
        }
        stored
    }

    /// The topic's present limits. None if it was deleted.
    fn limits(&self, led: &Led) -> Option<Limits> {
        let (view, id) = (self.node.view(), led.topic.entry.id);
        let (settings, tier) = (&view.topic_by_id(id)?.settings, view.catalog.tier_of(id));
        Some(Limits {
            total: (settings.retention_ms, settings.retention_bytes),
            local: (tier.local_retention_ms, tier.local_retention_bytes),
        })
    }

    /// Where the log on disk would start by the limits of the whole log, and by the local ones. None where they
    /// remove nothing: the log's own start may be the result of a concurrent eviction, which deletes no record.
    async fn expired_on_disk(
        &self,
        led: &Led,
        Limits { total, local }: Limits,
        pointer: &Pointer,
        cutoff: Option<Cutoff>,
        keep: Offset,
    ) -> Result<(Option<Offset>, Option<Offset>), StoreError> {
        let stats = led.handle.reader().stats();
        let exceeds = |limit: Option<u64>| limit.is_some_and(|limit| limit < stats.bytes);
        // Only sealed segments are evicted, and on a full disk no append will seal this one.
        let seals = exceeds(local.1) && stats.segments == 1 && self.node.space().is_short();
        if stats.segments < 2 && !(seals || exceeds(total.1)) {
            return Ok((None, None));
        }
        let uploaded = pointer.upload.end;
        let expired = led.handle.with_log(move |log| {
            if seals && let Err(error) = log.seal_now() {
                tracing::debug!(%error, "cannot seal the segment for its eviction");
            }
            Ok((
                log.expired(total, cutoff, keep),
                log.evictable(local, cutoff, uploaded),
            ))
        });
        expired.await.map_err(StoreError::interrupted)
    }

    async fn expired_in_store(
        &self,
        led: &Led,
        pointer: &Pointer,
        retention: Retention,
        until: Offset,
        since: Instant,
    ) -> Result<Offset, StoreError> {
        let upload = &pointer.upload;
        if !upload.oldest.is_some_and(|oldest| {
            retention.drops(&oldest, upload.bytes) || retention.is_undated(&oldest)
        }) {
            return Ok(Offset::ZERO);
        }
        // While the store hangs, one shared check fails instead of a read for each partition.
        self.confirm(since).await?;
        self.cold_store()?
            .log(led.handle.dir(), upload)
            .expired(retention, until)
            .await
    }

    /// Deletes the records below `before`, wherever they are. Returns the first offset that is left.
    #[boxed]
    pub async fn trim(
        &self,
        handle: &PartitionHandle,
        before: Offset,
    ) -> Result<Offset, MaintainError> {
        let (key, partition) = (PartitionKey::of(handle), || handle.name().clone());
        if self.node.store().catalog().tier_of(key.topic).tiered
            && self.pointer(handle).start < before
        {
            let led = self
                .led(key)
                .map_err(|_| MaintainError::NotLeader(partition()))?;
            let commit = Commit {
                start: before,
                ..led.commit()
            };
            match self.node.store().commit_pointer(commit).await {
                Ok(true) => {}
                Ok(false) => return Err(MaintainError::NotLeader(partition())),
                Err(error) => {
                    let (partition, reason) = (partition(), chain(&error));
                    return Err(MaintainError::Storage { partition, reason });
                }
            }
        }
        handle.trim(before).await?;
        self.wake.notify_one();
        Ok(handle.start())
    }

    /// Writes a restore point, so that a restore does not undo the trims so far. After a failure, the next round does.
    #[boxed]
    pub async fn save_trims(&self) -> Result<(), StoreError> {
        let mut failure = StoreError::Unavailable("it did not respond in time".to_owned());
        let save = async {
            loop {
                let permit = self.trim_saves.acquire().await;
                match self.save(false).await {
                    // A bucket that another cluster has taken over no longer restores this one.
                    Ok(_) | Err(StoreError::TakenOver) => return,
                    Err(error) => failure = error,
                }
                drop(permit);
                tokio::time::sleep(SAVE_RETRY_INTERVAL).await;
            }
        };
        let saved = tokio::time::timeout(SAVE_TIMEOUT, save).await;
        saved.map_err(|_| failure)
    }
}
