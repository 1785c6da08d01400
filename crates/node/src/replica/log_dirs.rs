//! Opens and removes the log directories of this node's replicas.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};

use super::repair::{DamageState, Discovery};
use crate::node::{OpenError, Topic};
use crate::partition::{
    self, ColdStore, Executor, Forbidden, GroupCommit, Hosted, PartitionHandle, Proposal,
};
use pilgrimage_core::tasks::Tasks;
use pilgrimage_core::telemetry::Stats;
use pilgrimage_core::types::{
    Clock, NodeId, Partition, PartitionRecord, TimestampType, TopicId, TopicPartition,
    TopicSettings,
};
use pilgrimage_metadata::{TopicEntry, View};
use pilgrimage_storage::{
    self as storage, Disk, FileCache, KeySource, KnownKeys, LogOptions, PartitionLog, Recovery,
};

/// What all partitions of the node share.
pub(super) struct Hosting {
    pub(super) tasks: Tasks,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) stats: Arc<Stats>,
    pub(super) writers: Arc<Semaphore>,
    pub(super) compressors: Arc<Semaphore>,
    pub(super) proposals: mpsc::Sender<Proposal>,
    pub(super) discoveries: mpsc::Sender<Discovery>,
}

/// Opens and removes logs.
pub(super) struct Host {
    pub(super) root: PathBuf,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) files: Arc<FileCache>,
    pub(super) keys: Arc<KnownKeys>,
    pub(super) forbidden: Option<Arc<Forbidden>>,
    pub(super) key_source: Option<Arc<dyn KeySource>>,
    pub(super) cold_store: Option<Arc<ColdStore>>,
    pub(super) group_commit: Option<GroupCommit>,
    pub(super) executor: Executor,
    pub(super) hosting: Hosting,
}

impl Host {
    fn topic_dir(&self, id: TopicId) -> PathBuf {
        self.root.join(id.to_string())
    }

    /// Blocking. Opens the log of one partition.
    pub(super) fn open_log(
        &self,
        topic: &TopicEntry,
        partition: Partition,
        record: &PartitionRecord,
    ) -> Result<(PartitionLog, Recovery), OpenError> {
        let dir = self.topic_dir(topic.id).join(partition.to_string());
        let replayed = self.group_commit.as_ref().map_or(Ok(()), |group| {
            group.replayed().before_open(self.disk.as_ref(), &dir)
        });
        let opened = replayed.map_err(Into::into).and_then(|()| {
            PartitionLog::open(
                self.disk.clone(),
                self.files.clone(),
                &dir,
                topic.id,
                partition,
                log_options(&topic.settings, record),
            )
        });
        let name = TopicPartition {
            topic: topic.name.clone(),
            partition,
        };
        let (mut log, recovery) = opened.map_err(|error| OpenError::Log {
            partition: name.clone(),
            reason: partition::chain(&error),
        })?;
        if recovery.truncated_bytes != 0 || !recovery.quarantined.is_empty() {
            tracing::warn!(partition = %name, ?recovery, "recovered");
            let truncated = &self.hosting.stats.recovery_truncated_bytes;
            truncated.fetch_add(
                recovery.truncated_bytes,
                std::sync::atomic::Ordering::Relaxed,
            );
        }
        if 1 < record.replicas.len() {
            // The partition would read them itself, and hold up those that share its task. It reports a failure.
            let _ = log.epochs();
        }
        Ok((log, recovery))
    }

    /// Notes that the cluster knows that these copies may lack records.
    pub(super) async fn loss_is_known(&self, copies: Vec<(TopicId, Partition)>) {
        let disk = self.disk.clone();
        let dirs = copies
            .into_iter()
            .map(|(topic, partition)| self.topic_dir(topic).join(partition.to_string()));
        let dirs: Vec<_> = dirs.collect();
        let noted = tokio::task::spawn_blocking(move || {
            let mut dirs = dirs.iter();
            dirs.try_for_each(|dir| storage::loss_is_known(disk.as_ref(), dir))
        });
        if let Ok(Err(error)) = noted.await {
            tracing::warn!(%error, "cannot update a replica's marker; it will be treated as corrupt again");
        }
    }

    /// Starts the task that owns `log`, and has what opening it found seen to. Must be called inside
    /// the runtime.
    pub(super) fn host(
        &self,
        topic: &Topic,
        partition: Partition,
        mut log: PartitionLog,
        recovery: Recovery,
    ) -> PartitionHandle {
        log.share_keys(self.keys.clone());
        if let Some(source) = &self.key_source {
            log.set_key_source(source.clone());
        }
        let hosted = Hosted {
            tasks: self.hosting.tasks.clone(),
            clock: self.hosting.clock.clone(),
            stats: self.hosting.stats.clone(),
            progress: topic.progress.clone(),
            led: topic.led.clone(),
            writers: self.hosting.writers.clone(),
            compressors: self.hosting.compressors.clone(),
            proposals: self.hosting.proposals.clone(),
        };
        let (name, group_commit) = (topic.name_of(partition), self.group_commit.clone());
        let handle = partition::spawn_with(
            name,
            log,
            hosted,
            group_commit,
            self.forbidden.clone(),
            &self.executor,
        );
        handle.set_mirror(topic.is_mirror);
        if let Some(store) = &self.cold_store {
            handle.set_cold_store(store.clone());
        }
        let damaged = recovery.corrupt.iter().map(|range| Discovery::Unreadable {
            partition: handle.clone(),
            at: range.start,
            reply: None,
        });
        let cut = (recovery.truncated_bytes != 0).then(|| Discovery::Noted {
            partition: handle.clone(),
            offsets: recovery.log_end..recovery.log_end,
            bytes: recovery.truncated_bytes,
            state: DamageState::CutOff,
        });
        for discovery in damaged.chain(cut) {
            // What does not fit is found again by whoever reads it.
            let _ = self.hosting.discoveries.try_send(discovery);
        }
        handle
    }

    /// Blocking. Deletes what is left of a deleted topic.
    pub(super) fn remove_topic(&self, id: TopicId) -> Result<(), OpenError> {
        let dir = self.topic_dir(id);
        let gone = |done: std::io::Result<()>| match done {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            done => done,
        };
        // Durably: the metadata is about to forget the topic, and nobody would find files that a
        // power loss brings back.
        gone(std::fs::remove_dir_all(&dir))
            .and_then(|()| gone(self.disk.sync_dir(&self.root)))
            .map_err(|error| OpenError::Unusable {
                path: dir,
                reason: error.to_string(),
            })
    }
}

impl Host {
    /// Blocking. Removes copies that went to other nodes while this one was away: partitions of
    /// living topics whose record in `view`, which is newer than this process's registration, does
    /// not name this node. What `view` does not know stays (PROTOCOL M8), and what nobody leads: it may
    /// be all that is left.
    pub(super) fn sweep(&self, view: &View, node: NodeId) -> std::io::Result<()> {
        let entries = |dir: &Path| match std::fs::read_dir(dir) {
            Ok(entries) => entries.collect::<std::io::Result<Vec<_>>>(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        };
        for topic in entries(&self.root)? {
            let id = topic
                .file_name()
                .to_str()
                .and_then(|name| name.parse().ok());
            let Some(id) = id.map(TopicId) else { continue };
            if view.topic_by_id(id).is_none() && view.deleted().all(|deleted| deleted.id != id) {
                tracing::warn!(path = %topic.path().display(), "the cluster does not know this topic, and its files are kept: either it was deleted while this node was offline, or they are its last replica. `pilgrimage log dump` reads them");
            }
            for partition in entries(&topic.path())? {
                let number = partition
                    .file_name()
                    .to_str()
                    .and_then(|name| name.parse().ok());
                let record = number.and_then(|number| view.partition(id, Partition(number)));
                let is_elsewhere = |record: &Arc<PartitionRecord>| {
                    record.replica(node).is_none() && record.leader.is_some()
                };
                if record.is_some_and(is_elsewhere) {
                    tracing::info!(path = %partition.path().display(), "deleting a replica that has moved to another node");
                    std::fs::remove_dir_all(partition.path())?;
                }
            }
        }
        Ok(())
    }
}

/// The age at which a segment is sealed. Retention deletes only sealed segments, so a short retention time
/// shortens it.
pub(crate) fn segment_ms(settings: &TopicSettings) -> u64 {
    shortened(settings.segment_ms, settings.retention_ms)
}

pub(super) fn shortened(segment_ms: u64, retention_ms: Option<u64>) -> u64 {
    segment_ms.min(retention_ms.map_or(u64::MAX, |kept| (kept / 4).max(1_000)))
}

pub(crate) fn log_options(settings: &TopicSettings, record: &PartitionRecord) -> LogOptions {
    LogOptions {
        segment_bytes: settings.segment_bytes,
        segment_ms: segment_ms(settings),
        retention_ms: settings.retention_ms,
        retention_bytes: settings.retention_bytes,
        compression: settings.compression,
        use_append_time: settings.timestamp_type == TimestampType::Append,
        replicated: 1 < record.replicas.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::{LeaderEpoch, Offset, Replica, SystemClock, Timestamp};
    use pilgrimage_storage::testing::sim::{Faults, SimDisk};
    use pilgrimage_storage::testing::{PARTITION, TOPIC, batch};
    use uuid::Uuid;

    fn host(disk: &SimDisk, dir: &Path) -> Host {
        Host {
            root: dir.join("topics"),
            disk: Arc::new(disk.clone()),
            files: Arc::new(FileCache::new(1)),
            keys: Arc::default(),
            forbidden: None,
            key_source: None,
            cold_store: None,
            group_commit: None,
            executor: Executor::default(),
            hosting: Hosting {
                tasks: Tasks::new(),
                clock: Arc::new(SystemClock),
                stats: Arc::default(),
                writers: Arc::new(Semaphore::new(1)),
                compressors: Arc::new(Semaphore::new(1)),
                proposals: mpsc::channel(1).0,
                discoveries: mpsc::channel(1).0,
            },
        }
    }

    #[test]
    fn an_opened_replica_knows_its_epochs_without_reading() {
        let disk = SimDisk::default();
        let host = host(&disk, Path::new("/data"));
        let topic = TopicEntry {
            name: "t".parse().unwrap(),
            id: TOPIC,
            settings: TopicSettings::default(),
            created_at: Timestamp(0),
            changed_at: Timestamp(0),
        };
        let replicas = [1, 2].map(|id| Replica {
            node: NodeId(id),
            generation: 1,
        });
        let record = PartitionRecord {
            replicas: replicas.to_vec(),
            ..PartitionRecord::default()
        };
        let open = || host.open_log(&topic, PARTITION, &record).unwrap().0;
        let mut log = open();
        for epoch in [1, 4] {
            log.append(vec![batch(&["a"])], LeaderEpoch(epoch), Timestamp(1_000))
                .unwrap();
        }
        log.close().unwrap();

        let mut log = open();
        let read = disk.bytes_read();
        assert_eq!(
            log.epochs().unwrap(),
            [(LeaderEpoch(1), Offset(0)), (LeaderEpoch(4), Offset(1))]
        );
        assert_eq!(disk.bytes_read(), read);
    }

    #[test]
    fn a_deleted_topic_is_not_forgotten_before_its_files_are_gone_for_good() {
        let dir = tempfile::tempdir().unwrap();
        let disk = SimDisk::default();
        let host = host(&disk, dir.path());
        let id = TopicId(Uuid::from_u128(1));
        std::fs::create_dir_all(host.topic_dir(id).join("0")).unwrap();
        disk.set_faults(Faults {
            fail_sync_after: Some(0),
            ..Faults::default()
        });
        assert!(matches!(
            host.remove_topic(id),
            Err(OpenError::Unusable { .. })
        ));
        assert!(host.remove_topic(id).is_ok(), "it can be tried again");
        assert!(!host.topic_dir(id).exists());
    }
}
