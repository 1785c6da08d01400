//! Rebuilds a cluster's logs and metadata on one node, from an object store or a backup (PROTOCOL O8).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::sync::watch;
use uuid::Uuid;

use super::claim::{IS_USED, unusable};
use super::restore_point::{RestorePoint, off_thread};
use super::{IncompleteRestore, RoundStatus, Tiering, is_groups};
use crate::coordinator;
use crate::node::{
    Hold, Keyring, OpenError, lock_directory, mark_restored, topics_dir, wall_clock,
};
use crate::partition::{chain, snapshot_capacity};
use crate::replica::log_options;
use pilgrimage_core::auth::directory::{REVISION, SIGNING_KEY};
use pilgrimage_core::record::seal::random;
use pilgrimage_core::tasks::{Tasks, boxed};
use pilgrimage_core::tier::Pointer;
use pilgrimage_core::types::{Code, Offset, PartitionRecord, Timestamp, TopicName};
use pilgrimage_metadata::data_keys::SESSION_KEY;
use pilgrimage_metadata::restore::{Backup, Restore};
use pilgrimage_metadata::tier::{CLAIM, STATUS, entry, pointer_entry};
use pilgrimage_metadata::{Catalog, CatalogEntry, Export, MasterKeys, Store, View};
use pilgrimage_storage::deduplication::DeduplicationMemory;
use pilgrimage_storage::{FileCache, KeySource, LogOptions, PartitionLog, StdDisk};
use pilgrimage_tier::seed::{Seeding, Step};
use pilgrimage_tier::{
    Bucket, Dir, ObjectStoreError, Reader, RemoteLog, Retry, StoreError, claim, heartbeats,
};

/// More epochs than a partition goes through in years.
const MIN_SKIP: u32 = 100_000;
/// A random part is added, so that two restores of one backup issue different numbers too.
const RANDOM_SKIP: u32 = 1 << 20;
/// Logs that are written at once, and the memory for their blocks.
const CONCURRENT_LOGS: usize = 8;
const CACHE_BYTES: u64 = 64 << 20;
/// A restore that fails starts over, so it waits longer for the store than other operations do.
const OUTAGE: Duration = Duration::from_secs(60);
pub(super) const NO_RESTORE_POINT: &str =
    "it has no restore point: check the address, or start a new cluster without --restore";

/// Returns the writes that make the layers above skip so many of the ids that they keep in the catalog.
pub type SkipIds = fn(&Catalog, u32) -> Vec<CatalogEntry>;

/// B3: how many numbers a restore skips.
pub(crate) fn random_skip() -> u32 {
    MIN_SKIP + rand::random_range(0..RANDOM_SKIP)
}

/// What was restored from a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoredBackup {
    /// When the backup was taken.
    pub taken_at: Timestamp,
    /// Topics, without internal ones.
    pub topics: u64,
    /// Bytes of records.
    pub bytes: u64,
    /// The topics whose records retention deletes within the hour for which a start holds deletion by age, each with
    /// the time from a start now until it first does. Earliest first.
    pub expiring: Vec<(TopicName, Duration)>,
    /// Whether the cluster has run with authentication, so that a node needs the setting `auth` to start.
    pub was_secured: bool,
}

/// See [`RestoredBackup::expiring`].
fn expiring(view: &View, taken_at: Timestamp, hold: Option<Hold>) -> Vec<(TopicName, Duration)> {
    let now = restore_time();
    let hold = Hold::of_restore(hold, taken_at, now);
    let topics = view.topics().filter(|topic| !is_groups(&topic.name));
    let expiring = topics.filter_map(|topic| {
        let pointers = view.catalog.pointers(topic.id);
        let oldest = pointers.filter_map(|(_, pointer)| pointer.upload.oldest);
        let appended = oldest.map(|oldest| oldest.appended).min()?;
        let at = hold.deletes_at(appended, topic.settings.retention_ms?, now)?;
        Some((
            topic.name.clone(),
            Duration::from_millis(at.0.abs_diff(now.0)),
        ))
    });
    let mut expiring: Vec<_> = expiring.collect();
    expiring.sort_by_key(|(_, after)| *after);
    expiring
}

#[expect(clippy::disallowed_methods, reason = "there is no cluster yet")]
fn restore_time() -> Timestamp {
    wall_clock()
}

/// Makes the next start hold deletion by age (C6).
async fn hold_retention(
    storage: &Path,
    taken_at: Timestamp,
    hold: Option<Hold>,
) -> Result<(), StoreError> {
    let storage = storage.to_owned();
    off_thread(move || mark_restored(&storage, taken_at, hold).map_err(StoreError::interrupted))
        .await
}

struct Logs<'a> {
    bucket: &'a Bucket,
    storage: &'a Path,
    masters: Option<Arc<MasterKeys>>,
    /// Whether the cluster goes on with this store, which can then keep the older records.
    keeps_store: bool,
    /// Whether to go on without missing or corrupt objects.
    accepts_loss: bool,
    /// Is told the bytes written so far.
    progress: &'a (dyn Fn(u64) + Send + Sync),
}

impl Logs<'_> {
    /// Writes all logs, and updates their pointers in `metadata`. Returns their bytes, and the topic of each log that
    /// lacks the records of a corrupt or missing object.
    #[boxed]
    async fn write(&self, metadata: &mut Export) -> Result<(u64, Vec<TopicName>), StoreError> {
        let view = Arc::new(metadata.view().clone());
        let keys = Keyring::new(
            self.masters.as_deref().cloned(),
            watch::channel(view.clone()).1,
        );
        let reader = Reader::new(self.bucket.clone(), CACHE_BYTES, Tasks::new());
        let (done, failure) = (AtomicU64::new(0), &OnceLock::<StoreError>::new());
        // Without it, the logs would drop the overflow of their seeds (P9).
        let memory = &DeduplicationMemory::new(
            usize::MAX,
            snapshot_capacity(),
            Arc::new(StdDisk),
            self.storage,
            restore_time,
        );
        let mut all = Vec::new();
        for topic in view.topics() {
            let is_tiered = self.keeps_store && view.catalog.stored_tier_of(topic.id).tiered;
            let is_whole =
                !is_tiered || is_groups(&topic.name) || view.cleanup_of(topic.id).compacts();
            let options = log_options(&topic.settings, &PartitionRecord::default());
            for (partition, pointer) in view.catalog.pointers(topic.id) {
                if !is_tiered {
                    // An election needs the epoch of a log that has no records.
                    let rest = Pointer {
                        epoch: pointer.epoch,
                        ..pointer.emptied()
                    };
                    metadata.put(pointer_entry(topic.id, partition, &rest));
                }
                let (dir, options) = (
                    Dir {
                        topic: topic.id,
                        partition,
                    },
                    options.clone(),
                );
                let (reader, keys, done) = (&reader, Some(&keys as &dyn KeySource), &done);
                all.push(async move {
                    if pointer.end().0 == 0 || failure.get().is_some() {
                        return Ok((None, None));
                    }
                    let log = RemoteLog {
                        reader,
                        dir,
                        upload: &pointer.upload,
                        keys,
                    };
                    let lacks_objects = self.lacks_objects(log, pointer.start).await?;
                    let mut seeding = Seeding::new(log, pointer.start, is_whole)
                        .filling_with(coordinator::filler().filter(|_| is_groups(&topic.name)));
                    let log_start = self
                        .write_log(dir, options, memory, &mut seeding, done)
                        .await?;
                    let incomplete =
                        (lacks_objects || seeding.has_skipped()).then(|| topic.name.clone());
                    // O3: from the first request on, settings must respect the records that stay in the store.
                    let restored = Pointer {
                        local_start: pointer.local_start.max(log_start),
                        ..pointer
                    };
                    let is_partial = !is_whole && restored.start < log_start;
                    Ok((
                        is_partial.then(|| pointer_entry(topic.id, partition, &restored)),
                        incomplete,
                    ))
                });
            }
        }
        // After a failure no further log begins, but those that have begun end before anybody cleans up.
        let mut results = stream::iter(all).buffer_unordered(CONCURRENT_LOGS);
        let mut incomplete = Vec::new();
        while let Some(result) = results.next().await {
            match result {
                Ok((pointer, topic)) => {
                    incomplete.extend(topic);
                    if let Some(pointer) = pointer {
                        metadata.put(pointer);
                    }
                }
                Err(error) => _ = failure.set(error),
            }
        }
        if let Some(error) = failure.get() {
            return Err(error.clone());
        }
        Ok((done.load(Ordering::Relaxed), incomplete))
    }

    /// Also finds those that the log is not made of, because their records stay in the store.
    async fn lacks_objects(&self, log: RemoteLog<'_>, start: Offset) -> Result<bool, StoreError> {
        if !self.keeps_store {
            return Ok(false);
        }
        let mut missing = Retry::outlasting(OUTAGE).run(|| log.missing(start)).await?;
        match missing.pop() {
            Some(object) if !self.accepts_loss => Err(StoreError::Missing(object.path)),
            object => Ok(object.is_some()),
        }
    }

    async fn next_step(&self, seeding: &mut Seeding<'_>) -> Result<Option<Step>, StoreError> {
        let mut retry = Retry::outlasting(if self.keeps_store {
            OUTAGE
        } else {
            Duration::ZERO
        });
        loop {
            let step = match self.accepts_loss {
                true => seeding.next_or_skip().await,
                false => seeding.next().await,
            };
            match step {
                Err(error) => retry.back_off(error).await?,
                step => return step,
            }
        }
    }

    /// Returns the offset at which the log starts.
    async fn write_log(
        &self,
        dir: Dir,
        options: LogOptions,
        memory: &Arc<DeduplicationMemory>,
        seeding: &mut Seeding<'_>,
        done: &AtomicU64,
    ) -> Result<Offset, StoreError> {
        let failed = |error: &dyn std::error::Error| StoreError::Interrupted(chain(error));
        let path = topics_dir(self.storage)
            .join(dir.topic.to_string())
            .join(dir.partition.to_string());
        let files = FileCache::new(4).deduplicating_in(Some(memory.clone()));
        let (mut log, _) = off_thread(move || {
            let (disk, files) = (Arc::new(StdDisk), Arc::new(files));
            PartitionLog::open(disk, files, &path, dir.topic, dir.partition, options)
                .map_err(|error| failed(&error))
        })
        .await?;
        while let Some(step) = self.next_step(seeding).await? {
            let bytes = step.bytes();
            log = off_thread(move || {
                step.apply(&mut log, restore_time())
                    .map_err(|error| failed(&*error))?;
                Ok(log)
            })
            .await?;
            (self.progress)(done.fetch_add(bytes, Ordering::Relaxed) + bytes);
        }
        let start = log.reader().log_start();
        off_thread(move || log.close().map_err(|error| failed(&error))).await?;
        Ok(start)
    }
}

/// Replaces the state of a store that has nothing yet. Elections follow when the node has registered (B2).
async fn install(
    store: &Store,
    metadata: Export,
    mut entries: Vec<CatalogEntry>,
    skip_ids: SkipIds,
) -> Result<(), StoreError> {
    let (catalog, skip) = (metadata.view().catalog.clone(), random_skip());
    entries.extend(skip_ids(&catalog, skip));
    if catalog.get(REVISION).is_some() && catalog.get(SESSION_KEY).is_none() {
        entries.push(entry(SIGNING_KEY, &hex::encode(random::<32>())));
    }
    let backup = Backup {
        present: BTreeSet::from([store.node()]),
        at: restore_time(),
        export: Some(metadata),
    };
    let restore = Restore {
        survivor: store.node(),
        skip,
        backup: Some(backup),
        entries,
    };
    store
        .restore(restore)
        .await
        .map_err(|error| StoreError::Interrupted(chain(&*error)))
}

/// Removes the entries of a directory that `is_ours` selects.
async fn clear(dir: PathBuf, is_ours: fn(&str) -> bool) -> Result<(), StoreError> {
    off_thread(move || {
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            let path = entry.path();
            if entry.file_name().to_str().is_some_and(is_ours) {
                let removed = if path.is_dir() {
                    std::fs::remove_dir_all(path)
                } else {
                    std::fs::remove_file(path)
                };
                removed.map_err(StoreError::interrupted)?;
            }
        }
        Ok(())
    })
    .await
}

impl Tiering {
    /// Refuses to found a cluster on a used store, or to restore one that cannot be restored.
    #[boxed]
    pub(crate) async fn check_founding(&self) -> Result<(), OpenError> {
        let Some(options) = &self.options else {
            return Ok(());
        };
        let check = || async {
            let (bucket, masters) = (self.bucket()?, self.node.keyring().masters());
            match options.restore {
                true => {
                    let point = RestorePoint::read(bucket, masters, NO_RESTORE_POINT).await?;
                    self.refuse_if_running(point.metadata.view()).await?;
                    self.check_abandoned().await
                }
                false if claim::is_used(bucket).await? => Err(StoreError::Refused(IS_USED.into())),
                false => Ok(()),
            }
        };
        let checked = Retry::default().run(check).await;
        checked.map_err(|error| unusable(options, error))
    }

    /// Restores the store's cluster if that was asked for, and this node has founded one that has nothing yet. A
    /// restore that was interrupted starts over.
    #[boxed]
    pub(crate) async fn restore_if_asked(&self) -> Result<(), OpenError> {
        let store = self.node.store();
        let Some(options) = self.options.as_ref().filter(|options| options.restore) else {
            return Ok(());
        };
        let restored = async {
            if self.node.view().applied != 0 || 1 < store.status().voters.len() {
                return Ok(());
            }
            store
                .read_barrier()
                .await
                .map_err(StoreError::interrupted)?;
            if self.node.view().applied != 0 || !store.is_leader() {
                return Ok(());
            }
            self.restore(options.accept_data_loss).await
        };
        restored.await.map_err(|error| unusable(options, error))
    }

    async fn restore(&self, accepts_loss: bool) -> Result<(), StoreError> {
        let (bucket, options, masters) = (
            self.bucket()?,
            self.node.options(),
            self.node.keyring().masters(),
        );
        let mut retry = Retry::outlasting(OUTAGE);
        let read = || RestorePoint::read(bucket, masters.clone(), NO_RESTORE_POINT);
        // A wrong master key must not fence the cluster that has the store.
        retry.run(read).await?;
        self.check_abandoned().await?;
        let claim = retry.run(|| claim::take_over(bucket)).await?;
        retry.run(|| heartbeats::delete_all(bucket)).await?;
        let mut point = retry.run(read).await?;
        options
            .waits
            .send_replace("it restores its cluster from the object store".into());
        clear(topics_dir(&options.storage), |name| {
            name.parse::<Uuid>().is_ok()
        })
        .await?;
        let logs = Logs {
            bucket,
            storage: &options.storage,
            masters,
            keeps_store: true,
            accepts_loss,
            progress: &drop,
        };
        let written = logs.write(&mut point.metadata).await;
        let (_, incomplete) = written.map_err(|error| match error.bad_object() {
            Some(path) => StoreError::Refused(format!(
                "its object {path} is missing or corrupt. Put it back and start again, or add --accept-data-loss to \
                 restore without the records of such objects"
            )),
            None => error,
        })?;
        let incomplete = IncompleteRestore::new(self.node.now(), incomplete);
        hold_retention(&options.storage, point.taken_at, point.hold).await?;
        let status = RoundStatus {
            restorable_at: Some(self.node.now()),
            ..RoundStatus::default()
        };
        let mut entries = vec![entry(CLAIM, &claim), entry(STATUS, &status)];
        entries.extend(incomplete.as_ref().map(IncompleteRestore::entry));
        install(self.node.store(), point.metadata, entries, self.skip_ids).await?;
        options.waits.send_replace(String::new());
        let age_s = (self.node.now().0 - point.taken_at.0) / 1000;
        tracing::warn!(
            age_s,
            "restored the cluster from the object store: whatever was not uploaded is lost"
        );
        if let Some(IncompleteRestore { partitions, .. }) = incomplete {
            tracing::error!(
                partitions,
                "the restore is incomplete: `pilgrimage cluster status` names the topics that lack records"
            );
        }
        Ok(())
    }
}

/// Restores the backup in a directory into `storage`, which must be empty or absent. It is empty after a failure.
#[boxed]
pub async fn restore_backup(
    backup: &Path,
    storage: &Path,
    masters: Option<MasterKeys>,
    progress: &(dyn Fn(u64, u64) + Send + Sync),
    skip_ids: SkipIds,
) -> Result<RestoredBackup, ObjectStoreError> {
    let refused = |error: StoreError| {
        ObjectStoreError::new(
            Code::Conflict,
            format!("cannot restore {}: {error}", backup.display()),
        )
    };
    let (masters, path) = (masters.map(Arc::new), backup.to_owned());
    let bucket = off_thread(move || Bucket::directory(&path))
        .await
        .map_err(refused)?;
    let absent = "it has no restore point, so it is not a backup, or is incomplete";
    let point = RestorePoint::read(&bucket, masters.clone(), absent).await;
    let RestorePoint {
        taken_at,
        hold,
        mut metadata,
    } = point.map_err(refused)?;
    let path = storage.to_owned();
    let lock = off_thread(move || {
        let entries = std::fs::read_dir(&path).into_iter().flatten().flatten();
        if entries
            .into_iter()
            .any(|entry| entry.file_name() != "lost+found")
        {
            return Err(StoreError::Refused(format!(
                "storage {} is not empty",
                path.display()
            )));
        }
        lock_directory(&path).map_err(StoreError::interrupted)
    });
    let _lock = lock.await.map_err(refused)?;

    let view = metadata.view().clone();
    let pointers = view
        .topics()
        .flat_map(|topic| view.catalog.pointers(topic.id));
    let total = pointers.map(|(_, pointer)| pointer.upload.bytes).sum();
    let progress = |done| progress(done, total);
    let logs = Logs {
        bucket: &bucket,
        storage,
        masters,
        keeps_store: false,
        accepts_loss: false,
        progress: &progress,
    };
    let restored = async {
        // The metadata comes last: a node does not start on logs without it.
        let (bytes, _) = logs.write(&mut metadata).await?;
        hold_retention(storage, taken_at, hold).await?;
        let store = Store::open(&storage.join("metadata.db")).await;
        let store = store.map_err(|error| StoreError::Interrupted(chain(&error)))?;
        let installed = install(&store, metadata, vec![(CLAIM.into(), None)], skip_ids).await;
        store.close().await;
        installed.map(|()| bytes)
    };
    let restored = restored.await;
    if restored.is_err() {
        let _ = clear(storage.to_owned(), |name| name != "lost+found").await;
    }
    Ok(RestoredBackup {
        taken_at,
        topics: view
            .topics()
            .filter(|topic| !topic.name.is_internal())
            .count() as u64,
        bytes: restored.map_err(refused)?,
        expiring: expiring(&view, taken_at, hold),
        was_secured: view.catalog.was_secured(),
    })
}
