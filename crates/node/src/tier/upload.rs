//! A leader uploads its partitions and commits their pointers (PROTOCOL O1 to O3).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::source::LocalSource;
use super::untiered::WithoutUntiered;
use super::{Tiering, is_groups};
use crate::node::Topic;
use crate::node::rpc::{PartitionKey, ask};
use crate::partition::PartitionHandle;
use crate::replica::segment_ms;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tier::{Commit, Pointer, Upload};
use pilgrimage_core::types::{LeaderEpoch, Offset, TopicId};
use pilgrimage_storage::KeySource;
use pilgrimage_tier::claim::Claim;
use pilgrimage_tier::upload::{Job, MAX_OBJECT_BYTES, Mode, Shape};
use pilgrimage_tier::{Listed, StoreError};

/// How long a node works on an [`UploadLed`] before it responds. Its uploads go on.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long an upload waits for a new leader's high watermark, and for open transactions.
const STABLE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// An upload that had to wait longer than this checks the claim again before it writes.
const CLAIM_MAX_AGE: Duration = Duration::from_secs(2);

/// Has a leader upload everything that is committed in these partitions.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct UploadLed {
    pub(super) partitions: Vec<PartitionKey>,
    /// The topic whose records should also leave the disk, as far as its limits say.
    pub(super) offloads: Option<TopicId>,
    /// Whether the older objects are checked too, as those of `offloads` always are.
    #[serde(default)]
    pub(super) verifies: bool,
}

/// For `__groups`, the commit that the round makes after all other partitions have made theirs.
pub(super) type Uploaded = Result<Option<Commit>, StoreError>;

// The response lacks the partitions whose uploads still run.
ask!(
    UploadLed,
    "/tier/upload",
    Bulk,
    Vec<(PartitionKey, Uploaded)>
);

/// An upload that took longer than its request. The next request builds on it, or a slow one would never count.
#[derive(Clone)]
pub(super) struct Undelivered {
    claim: Option<Claim>,
    verified_at: Option<Instant>,
    staged: Option<Commit>,
}

/// What one upload writes.
pub(super) struct Plan<'a> {
    pub(super) previous: &'a Upload,
    /// What the log holds afterwards.
    pub(super) offsets: Range<Offset>,
    pub(super) mode: Mode,
    pub(super) missing: &'a [Listed],
    /// Whether a small last object is merged with the new records.
    pub(super) rewrites_tail: bool,
}

/// A partition that this node leads.
#[derive(Clone)]
pub(super) struct Led {
    pub(super) topic: Arc<Topic>,
    pub(super) handle: PartitionHandle,
    pub(super) epoch: LeaderEpoch,
}

impl Led {
    pub(super) fn new(topic: &Arc<Topic>, handle: &PartitionHandle) -> Option<Self> {
        let role = handle.role();
        role.leads.then(|| Self {
            topic: topic.clone(),
            handle: handle.clone(),
            epoch: role.epoch,
        })
    }

    pub(super) fn key(&self) -> PartitionKey {
        PartitionKey::of(&self.handle)
    }

    /// A commit that changes nothing yet.
    pub(super) fn commit(&self) -> Commit {
        Commit {
            topic: self.topic.entry.id,
            partition: self.handle.name().partition,
            epoch: self.epoch,
            start: Offset::ZERO,
            local_start: Offset::ZERO,
            upload: None,
        }
    }

    /// Whether compaction has left the store with twice the bytes of the disk.
    fn is_bloated(&self, pointer: &Pointer) -> bool {
        self.topic.cleanup.compacts()
            && 2 * self.handle.reader().stats().bytes < pointer.upload.bytes
    }

    /// Whether it should upload before the next round.
    pub(super) fn is_due(&self, pointer: &Pointer, limits_disk: bool) -> bool {
        let reader = self.handle.reader();
        let (pending, is_sealed) = reader.bytes_from(pointer.end());
        let has_more = pointer.end() < reader.end_before_open_parts();
        (has_more && (MAX_OBJECT_BYTES <= pending || (is_sealed && limits_disk)))
            || pointer.has_deleted_objects()
            || self.is_bloated(pointer)
    }

    async fn wait_until(
        &self,
        what: &str,
        holds: impl Fn(&PartitionHandle) -> bool,
    ) -> Result<(), StoreError> {
        let deadline = Instant::now() + STABLE_TIMEOUT;
        while !holds(&self.handle) {
            if deadline <= Instant::now() {
                return Err(StoreError::Interrupted(format!(
                    "{} {what}",
                    self.handle.name()
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) async fn caught_up(&self) -> Result<(), StoreError> {
        let is_known =
            |handle: &PartitionHandle| handle.role().caught_up && handle.role().epoch == self.epoch;
        self.wait_until("has too few in-sync replicas to know its end", is_known)
            .await
    }
}

impl Tiering {
    /// The partition, if this node leads it by the metadata that it has applied (R2).
    pub(super) fn led(&self, key: PartitionKey) -> Result<Led, StoreError> {
        let view = self.node.view();
        let epoch = view
            .partition(key.topic, key.partition)
            .map(|it| it.leader_epoch);
        let led = self.node.led_partition(key).ok();
        let led = led.and_then(|(topic, handle)| Led::new(&topic, &handle));
        let led = led.filter(|led| Some(led.epoch) == epoch);
        led.ok_or_else(|| StoreError::interrupted("the leadership of a partition is moving"))
    }

    /// Serves [`UploadLed`].
    #[boxed]
    pub async fn upload_led(self: &Arc<Self>, request: UploadLed) -> Vec<(PartitionKey, Uploaded)> {
        let asked_at = Instant::now();
        let is_current = self
            .node
            .store()
            .read_barrier()
            .await
            .map_err(StoreError::interrupted);
        let each = request.partitions.iter().map(|&key| {
            let (offloads, is_current) = (request.offloads == Some(key.topic), is_current.clone());
            let verifies = request.verifies || offloads || self.incomplete.contains(key);
            async move {
                let uploaded = async {
                    is_current?;
                    self.upload_committed(self.led(key)?, offloads, verifies, asked_at)
                        .await
                };
                (key, uploaded.await)
            }
        });
        let each: FuturesUnordered<_> = each.collect();
        each.take_until(tokio::time::sleep(RESPONSE_TIMEOUT))
            .collect()
            .await
    }

    /// The upload runs in its own task, so that it outlasts the request.
    async fn upload_committed(
        self: &Arc<Self>,
        led: Led,
        offloads: bool,
        verifies: bool,
        asked_at: Instant,
    ) -> Uploaded {
        let is_known = led.caught_up().await;
        let committed = led.handle.reader().high_watermark();
        if !verifies && committed <= self.pointer(&led.handle).end() {
            return is_known.map(|()| None);
        }
        let (turn, tiering) = (led.handle.transfer().await, self.clone());
        let (reply, uploaded) = oneshot::channel();
        let (key, claim) = (led.key(), self.current_claim());
        let earlier = self
            .undelivered
            .remove(&key)
            .map(|(_, it)| it)
            .filter(|it| it.claim == claim);
        let is_verified = earlier
            .as_ref()
            .is_some_and(|it| Some(asked_at) <= it.verified_at);
        let verifies = verifies && !is_verified;
        let upload = async move {
            if is_groups(&led.topic.entry.name) {
                let staged = earlier.and_then(|it| it.staged);
                return tiering.stage_groups(&led, staged, verifies, asked_at).await;
            }
            let evicts = offloads
                && tiering
                    .node
                    .store()
                    .catalog()
                    .tier_of(led.topic.entry.id)
                    .limits_disk();
            if evicts {
                let sealed = led.handle.with_log(|log| log.seal_now()).await;
                sealed.map_err(StoreError::interrupted)?;
            }
            let is_stable =
                |handle: &PartitionHandle| committed <= handle.reader().end_before_open_parts();
            let is_stable = led
                .wait_until("has a transaction that is not complete", is_stable)
                .await;
            match verifies {
                true => tiering.upload_and_repair(&led, asked_at).await?,
                false => tiering.upload(&led, false, asked_at).await?,
            }
            if evicts {
                tiering.enforce_retention(&led, asked_at).await?;
            }
            is_stable.map(|()| None)
        };
        let tiering = self.clone();
        self.spawn("upload", async move {
            let (_turn, uploaded) = (turn, upload.await);
            if uploaded
                .as_ref()
                .is_err_and(|error| error.bad_object().is_some())
            {
                tiering.incomplete.insert(key);
            }
            if let Err(Ok(staged)) = reply.send(uploaded) {
                let verified_at = verifies.then(Instant::now);
                tiering.undelivered.insert(
                    key,
                    Undelivered {
                        claim,
                        verified_at,
                        staged,
                    },
                );
            }
        });
        let uploaded = uploaded
            .await
            .or(Err(StoreError::interrupted("the node is shutting down")))?;
        is_known.and(uploaded)
    }

    /// Uploads a compacted partition's new records, so that compaction may remove their tombstones. With `afresh`,
    /// replaces all its objects, so that what compaction removed leaves the store too. Failures are only logged.
    #[boxed]
    pub async fn upload_compacted(self: &Arc<Self>, handle: &PartitionHandle, afresh: bool) {
        let key = PartitionKey::of(handle);
        let is_tiered = self.node.store().catalog().tier_of(key.topic).tiered;
        let Some(led) = self.led(key).ok().filter(|_| is_tiered) else {
            return;
        };
        let (tiering, (done, ended)) = (self.clone(), oneshot::channel::<()>());
        let started = async move {
            let turn = led.handle.transfer().await;
            self.spawn("upload", async move {
                if let Err(error) = tiering.upload(&led, afresh, Instant::now()).await {
                    tracing::warn!(partition = %led.handle.name(), %error, "cannot upload");
                }
                drop((done, turn));
            });
            let _ = ended.await;
        };
        let _ = tokio::time::timeout(RESPONSE_TIMEOUT / 4, started).await;
    }

    /// Uploads what is committed, past open Kafka transactions. The caller has the partition's turn to transfer.
    #[boxed]
    pub(super) async fn upload(
        &self,
        led: &Led,
        mut afresh: bool,
        asked_at: Instant,
    ) -> Result<(), StoreError> {
        let compacts = led.topic.cleanup.compacts();
        let _keep = compacts.then(|| led.handle.keep());
        let until = led.handle.reader().end_before_open_parts();
        afresh |= led.is_bloated(&self.pointer(&led.handle));
        loop {
            let pointer = self.pointer(&led.handle);
            // A new leader may not know yet that all uploaded records are committed.
            let rewrites = std::mem::take(&mut afresh) && pointer.end() <= until;
            // A seeded log lacks older records, which a rewrite would drop from the store.
            let rewrites = rewrites && led.handle.reader().log_start() <= pointer.start;
            if !(rewrites || pointer.end() < until || pointer.has_deleted_objects()) {
                return Ok(());
            }
            let is_first = pointer.upload.manifest.is_none();
            let mode = match rewrites || (compacts && is_first) {
                true => Mode::Afresh,
                false => Mode::Step,
            };
            let start = match is_first {
                true => pointer.start.max(led.handle.reader().log_start()),
                false => pointer.start,
            };
            let plan = Plan {
                previous: &pointer.upload,
                offsets: start..until,
                mode,
                missing: &[],
                rewrites_tail: true,
            };
            self.commit(self.stage(led, plan, asked_at).await?).await?;
        }
    }

    /// `__groups` is trimmed without a commit, and only a start and an end that were seen together make sense.
    #[boxed]
    async fn stage_groups(
        &self,
        led: &Led,
        staged: Option<Commit>,
        verifies: bool,
        asked_at: Instant,
    ) -> Uploaded {
        let _keep = led.handle.keep();
        let (reader, mut pointer) = (led.handle.reader(), self.pointer(&led.handle));
        // Sweeps spare a staged upload for as long as it could be committed (O5).
        let staged = staged.and_then(|commit| pointer.after(&commit, led.epoch));
        let is_staged = staged.is_some();
        if let Some(staged) = staged {
            pointer = staged;
            pointer.upload.sequence -= 1;
        }
        let missing = match verifies {
            true => self.find_missing(led, &pointer, asked_at).await?,
            false => Vec::new(),
        };
        let offsets = pointer.start.max(reader.log_start())..reader.high_watermark();
        if !is_staged && missing.is_empty() && offsets.end <= pointer.end() {
            return Ok(None);
        }
        let plan = Plan {
            previous: &pointer.upload,
            offsets,
            mode: Mode::All,
            missing: &missing,
            rewrites_tail: !is_staged,
        };
        self.stage(led, plan, asked_at).await.map(Some)
    }

    /// Confirms the claim for work that may have waited since `asked_at`.
    pub(super) async fn confirm_recently(&self, asked_at: Instant) -> Result<Claim, StoreError> {
        let recently = Instant::now().checked_sub(CLAIM_MAX_AGE);
        self.confirm(asked_at.max(recently.unwrap_or(asked_at)))
            .await
    }

    /// Writes the objects of a plan, and returns the commit that makes them count.
    pub(super) async fn stage(
        &self,
        led: &Led,
        plan: Plan<'_>,
        asked_at: Instant,
    ) -> Result<Commit, StoreError> {
        let Plan {
            previous,
            offsets,
            mode,
            missing,
            rewrites_tail,
        } = plan;
        let (store, handle, settings) =
            (self.cold_store()?, &led.handle, &led.topic.entry.settings);
        let permit = self.uploads.acquire().await;
        let claim = self.confirm_recently(asked_at).await?;
        let damaged = self.replicas.damaged();
        let damaged = damaged
            .iter()
            .filter(|range| range.partition == *handle.name());
        let damaged = damaged
            .map(|range| range.offsets.end)
            .max()
            .unwrap_or_default();
        let job = Job {
            sink: store.reader.bucket(),
            source: &WithoutUntiered {
                local: LocalSource {
                    replicas: &self.replicas,
                    handle,
                },
                node: &self.node,
            },
            keys: Some(&**self.node.keyring() as &dyn KeySource),
            large_objects: &self.large_objects,
            dir: handle.dir(),
            generation: claim.generation,
            mode,
            shape: Shape::like_segments(settings.segment_bytes, segment_ms(settings)),
            now: self.node.now(),
            start: offsets.start,
            offsets: handle.reader().log_start()..offsets.end,
            unchanged_from: match rewrites_tail {
                true => damaged.max(handle.reader().horizon().reach),
                false => previous.end,
            },
            missing,
        };
        if mode == Mode::All && offsets.start < job.offsets.start {
            return Err(StoreError::Interrupted(format!(
                "{} was shortened meanwhile",
                handle.name()
            )));
        }
        let upload = job.run(Some(store.log(job.dir, previous))).await?;
        drop(permit);
        // A directory that was unmounted meanwhile has taken the objects without an error.
        if self.confirm(Instant::now()).await? != claim {
            return Err(StoreError::interrupted(
                "the object store was reclaimed during the upload",
            ));
        }
        Ok(Commit {
            start: offsets.start,
            upload: Some(upload),
            ..led.commit()
        })
    }

    pub(super) async fn commit(&self, commit: Commit) -> Result<(), StoreError> {
        match self.node.store().commit_pointer(commit).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(StoreError::interrupted(
                "a partition's leader or settings changed during its upload",
            )),
            Err(error) => Err(StoreError::interrupted(error)),
        }
    }
}
