//! A leader checks that the store still has its partitions' objects, and replaces missing ones (PROTOCOL O12).

use std::collections::BTreeMap;
use std::ops::Range;

use tokio::sync::watch;
use tokio::time::Instant;

use super::upload::{Led, Plan};
use super::{Tiering, is_groups};
use crate::node::rpc::PartitionKey;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::telemetry::OBJECT_STORE_CORRUPT;
use pilgrimage_core::tier::Pointer;
use pilgrimage_core::types::Offset;
use pilgrimage_tier::upload::Mode;
use pilgrimage_tier::{Listed, StoreError};

/// Lost objects that are reported for one partition.
const REPORTED_OBJECTS: usize = 8;

/// The partitions that lack objects, each with those that cannot be replaced. Every round checks them again.
#[derive(Default)]
pub(super) struct Incomplete(watch::Sender<BTreeMap<PartitionKey, Vec<String>>>);

impl Incomplete {
    pub(super) fn contains(&self, key: PartitionKey) -> bool {
        self.0.borrow().contains_key(&key)
    }

    /// Whether a repair is expected to complete the partition.
    pub(super) fn is_repairable(&self, key: PartitionKey) -> bool {
        self.0.borrow().get(&key).is_some_and(Vec::is_empty)
    }

    pub(super) fn insert(&self, key: PartitionKey) {
        self.0.send_modify(|all| {
            all.entry(key).or_default();
        });
    }

    /// The lost objects of the partitions that `is_ours` selects. Forgets the other partitions.
    pub(super) fn lost(&self, is_ours: impl Fn(PartitionKey) -> bool) -> Vec<String> {
        self.0.send_modify(|all| all.retain(|key, _| is_ours(*key)));
        self.0.borrow().values().flatten().cloned().collect()
    }

    /// Returns whether that is news.
    fn set(&self, key: PartitionKey, lost: Option<Vec<String>>) -> bool {
        self.0.send_if_modified(|all| match lost {
            Some(lost) => all.insert(key, lost.clone()) != Some(lost),
            None => all.remove(&key).is_some(),
        })
    }
}

impl Tiering {
    /// Fails unless the store has these uploaded records, so that they may leave the disk.
    pub(super) async fn check_stored(
        &self,
        led: &Led,
        pointer: &Pointer,
        offsets: Range<Offset>,
        since: Instant,
    ) -> Result<(), StoreError> {
        self.confirm(since).await?;
        let log = self.cold_store()?.log(led.handle.dir(), &pointer.upload);
        log.check_stored(offsets).await.inspect_err(|error| {
            if error.bad_object().is_some() {
                self.incomplete.insert(led.key());
            }
        })
    }

    /// The missing objects that this replica can replace. Fails if there are only others.
    pub(super) async fn find_missing(
        &self,
        led: &Led,
        pointer: &Pointer,
        asked_at: Instant,
    ) -> Result<Vec<Listed>, StoreError> {
        let (partition, mut missing) = (led.handle.name(), Vec::new());
        if pointer.upload.manifest.is_some() {
            let _permit = self.uploads.acquire().await;
            self.confirm_recently(asked_at).await?;
            let log = self.cold_store()?.log(led.handle.dir(), &pointer.upload);
            missing = log.missing(pointer.start).await?;
        }
        if missing.is_empty() {
            self.incomplete.set(led.key(), None);
            return Ok(missing);
        }
        let local_start = led.handle.reader().log_start();
        // `__groups` needs nothing below the start of its log.
        let (missing, lost): (Vec<_>, Vec<_>) = missing
            .into_iter()
            .partition(|it| is_groups(&partition.topic) || it.is_replaceable(local_start));
        let paths = lost.iter().take(REPORTED_OBJECTS).map(|it| it.path.clone());
        if self.incomplete.set(led.key(), Some(paths.collect())) {
            metrics::counter!(OBJECT_STORE_CORRUPT).increment((missing.len() + lost.len()) as u64);
            tracing::error!(
                %partition, on_disk = missing.len(), lost = lost.len(), %local_start,
                "objects are missing from the object store; those on disk are uploaded again"
            );
        }
        match lost.into_iter().next() {
            Some(lost) if missing.is_empty() => Err(StoreError::Missing(lost.path)),
            _ if led.handle.reader().high_watermark() < pointer.upload.end => {
                Err(StoreError::Interrupted(format!(
                    "{partition} has too few in-sync replicas to know its end"
                )))
            }
            _ => Ok(missing),
        }
    }

    /// Uploads what is new or missing, until the store has every object. The caller has the turn to transfer.
    #[boxed]
    pub(super) async fn upload_and_repair(
        &self,
        led: &Led,
        asked_at: Instant,
    ) -> Result<(), StoreError> {
        let mut repaired_from = u64::MAX;
        loop {
            // New records go first, so that a lost object does not hold them up.
            let uploaded = self.upload(led, false, asked_at).await;
            if uploaded
                .as_ref()
                .is_err_and(|error| error.bad_object().is_none())
            {
                return uploaded;
            }
            let pointer = self.pointer(&led.handle);
            let missing = self.find_missing(led, &pointer, asked_at).await?;
            // A store that does not list what it has just accepted would keep this going.
            let is_new = |it: &Listed| {
                it.sequence()
                    .is_some_and(|sequence| repaired_from < sequence)
            };
            if let Some(new) = missing.iter().find(|it| is_new(it)) {
                return Err(StoreError::Missing(new.path.clone()));
            }
            if missing.is_empty() {
                return uploaded;
            }
            repaired_from = repaired_from.min(pointer.upload.sequence);
            // The parts of a compacted log must all be from one moment, also after its topic has stopped compacting.
            let log = led.handle.reader();
            let was_compacted =
                log.log_start() <= pointer.start && pointer.start < log.horizon().purged;
            let compacts = led.topic.cleanup.compacts() || was_compacted;
            let _keep = compacts.then(|| led.handle.keep());
            let plan = Plan {
                previous: &pointer.upload,
                offsets: pointer.start
                    ..pointer
                        .end()
                        .max(led.handle.reader().end_before_open_parts()),
                mode: if compacts { Mode::Afresh } else { Mode::Step },
                missing: &missing,
                rewrites_tail: true,
            };
            self.commit(self.stage(led, plan, asked_at).await?).await?;
        }
    }
}
