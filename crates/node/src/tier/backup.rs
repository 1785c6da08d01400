//! Streams a backup of the running cluster, in the layout of an object store (PROTOCOL O10).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, mpsc, oneshot};
use uuid::Uuid;

use super::cut::{Extent, Extents, HOLD_TIMEOUT, Step};
use super::restore_point::RestorePoint;
use super::source::LocalSource;
use super::untiered::without_deleted;
use super::{Tiering, is_groups};
use crate::node::rpc::{Ask, FETCH_BYTES, NotLeader, PartitionKey, ask, bare};
use crate::replica::segment_ms;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tier::Pointer;
use pilgrimage_core::types::{Code, FetchPosition, LeaderEpoch, Offset, Partition};
use pilgrimage_metadata::TopicEntry;
use pilgrimage_metadata::tier::{CLAIM, pointer_entry};
use pilgrimage_storage::{Horizon, KeySource, ReadError};
use pilgrimage_tier::restore_points::Name;
use pilgrimage_tier::upload::{Chunk, Job, MAX_OBJECT_BYTES, Mode, Shape, Source};
use pilgrimage_tier::{Dir, ObjectStoreError, Retry, Sink, StoreError};

/// How long the reader of a backup may take for one file. Compaction waits meanwhile.
const READER_TIMEOUT: Duration = Duration::from_secs(300);

type File = Result<(String, Bytes), StoreError>;

/// A backup that is being taken. Dropping it ends the work.
#[derive(Debug)]
pub struct Backup {
    files: mpsc::Receiver<File>,
    estimated_bytes: u64,
    has_ended: bool,
}

impl Backup {
    /// About how many bytes its files have.
    pub fn estimated_bytes(&self) -> u64 {
        self.estimated_bytes
    }

    /// The next file, with its path in the backup's directory. The backup is complete only if this returns none
    /// without an error before.
    pub async fn next_file(&mut self) -> Option<Result<(String, Bytes), ObjectStoreError>> {
        if self.has_ended {
            return None;
        }
        let stopped = || {
            Err(StoreError::interrupted(
                "the node is shutting down, or the backup was not read for too long",
            ))
        };
        let file = self.files.recv().await.unwrap_or_else(stopped);
        self.has_ended = !file
            .as_ref()
            .is_ok_and(|(path, _)| path.starts_with("topics/"));
        Some(file.map_err(Into::into))
    }
}

/// Returns stored batches for a backup that was cut in `epoch`; they follow the response.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReadStored {
    key: PartitionKey,
    offsets: Range<Offset>,
    epoch: LeaderEpoch,
    max_bytes: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Found {
    Batches(Horizon),
    Lost { end: Offset },
    Deleted { start: Offset },
}

ask!(
    ReadStored,
    "/backup/read",
    Bulk,
    Result<Result<Found, StoreError>, NotLeader>
);

struct Files(mpsc::Sender<File>);

#[async_trait]
impl Sink for Files {
    async fn put(&self, path: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        let sent = self
            .0
            .send_timeout(Ok((path.to_owned(), parts.concat().into())), READER_TIMEOUT);
        sent.await
            .map_err(|_| StoreError::interrupted("the backup is not being read"))
    }
}

/// A partition, read from whichever node leads it.
struct LeaderSource<'a> {
    tiering: &'a Tiering,
    key: PartitionKey,
    epoch: LeaderEpoch,
    /// Rises if records are deleted while the backup runs.
    start: AtomicU64,
}

#[async_trait]
impl Source for LeaderSource<'_> {
    async fn read(&self, offsets: Range<Offset>, max_bytes: usize) -> Result<Chunk, StoreError> {
        Retry::default()
            .run(|| self.read_once(offsets.clone(), max_bytes))
            .await
    }
}

impl LeaderSource<'_> {
    async fn read_once(
        &self,
        offsets: Range<Offset>,
        max_bytes: usize,
    ) -> Result<Chunk, StoreError> {
        let (node, key, end) = (&self.tiering.node, self.key, offsets.end);
        let request = ReadStored {
            key,
            offsets,
            epoch: self.epoch,
            max_bytes,
        };
        let here = |_| async {
            let (found, batches) = self.tiering.read_stored(request.clone()).await;
            Ok((found?, batches))
        };
        let response = match node.topic_by_id(key.topic) {
            Some(topic) => {
                let response =
                    node.at_leader(&topic, key.partition, |_| request.clone(), &[], here);
                response.await.map_err(StoreError::interrupted)
            }
            None => Err(StoreError::interrupted("the node is shutting down")),
        };
        let deleted = |start: Offset| {
            self.start.fetch_max(start.min(end).0, Ordering::Relaxed);
            Ok(Chunk::Gap(start))
        };
        match response.and_then(|(found, batches)| Ok((found?, batches))) {
            Ok((Found::Batches(horizon), batches)) => Ok(Chunk::Batches(batches, horizon)),
            Ok((Found::Lost { end }, _)) => Ok(Chunk::Gap(end)),
            Ok((Found::Deleted { start }, _)) => deleted(start),
            Err(_) if node.view().topic_by_id(key.topic).is_none() => deleted(end),
            Err(error) => Err(error),
        }
    }
}

impl Tiering {
    /// Serves [`ReadStored`].
    #[boxed]
    pub async fn read_stored(&self, request: ReadStored) -> (<ReadStored as Ask>::Answer, Bytes) {
        let (topic, handle) = match self.node.led_partition(request.key) {
            Ok(led) => led,
            Err(not_leader) => return bare(Err(not_leader)),
        };
        let cut = FetchPosition {
            offset: request.offsets.end,
            epoch: Some(request.epoch),
        };
        let source = LocalSource {
            replicas: &self.replicas,
            handle: &handle,
        };
        let chunk = source
            .chunk(request.offsets, request.max_bytes.min(FETCH_BYTES), false)
            .await;
        let view = self.node.view();
        let record = view.partition(request.key.topic, request.key.partition);
        if record.is_some_and(|record| record.lost_from(cut).is_some()) {
            let why = format!(
                "{} had an unclean election during the backup",
                handle.name()
            );
            return bare(Ok(Err(StoreError::Interrupted(why))));
        }
        let chunk = match chunk {
            Ok(chunk) => match without_deleted(&self.node, &handle, chunk, |_, _| false).await {
                Ok(chunk) => Ok(chunk),
                Err(error) => return bare(Ok(Err(error))),
            },
            failed => failed,
        };
        match chunk {
            Ok(Chunk::Batches(batches, horizon)) => (Ok(Ok(Found::Batches(horizon))), batches),
            Ok(Chunk::Gap(end)) => bare(Ok(Ok(Found::Lost { end }))),
            Err(ReadError::Trimmed { start }) if !is_groups(&topic.entry.name) => {
                bare(Ok(Ok(Found::Deleted { start })))
            }
            Err(ReadError::Closed) => bare(Err(NotLeader::default())),
            Err(error) => bare(Ok(Err(source.failure(&error)))),
        }
    }

    /// Cuts the logs, and starts to stream them.
    pub async fn backup(self: &Arc<Self>) -> Result<Backup, ObjectStoreError> {
        let busy = |_| {
            ObjectStoreError::new(
                Code::Overloaded,
                "this node is already taking as many backups as it can",
            )
        };
        let permit = self.backups.clone().try_acquire_owned().map_err(busy)?;
        let ((sender, files), (begun, estimate)) = (mpsc::channel(1), oneshot::channel());
        let (tiering, id) = (self.clone(), Uuid::new_v4());
        self.spawn("backup", async move {
            let files = Files(sender);
            let work = async {
                let (extents, point) = tiering.cut(id).await?;
                let _ = begun.send(extents.values().map(|extent| extent.bytes).sum::<u64>());
                tokio::select! {
                    point = tiering.write_logs(&files, &extents, point) => point.map(Some),
                    () = tiering.renew_holds(id) => Ok(None),
                    () = files.0.closed() => Ok(None),
                }
            };
            let last = work.await;
            tiering.step(id, Step::Release).await;
            drop(permit);
            if let Some(last) = last.transpose() {
                let _ = files.0.send_timeout(last, READER_TIMEOUT).await;
            }
        });
        let estimate = estimate.await;
        let mut backup = Backup {
            files,
            estimated_bytes: *estimate.as_ref().unwrap_or(&0),
            has_ended: false,
        };
        if estimate.is_err()
            && let Some(Err(error)) = backup.next_file().await
        {
            return Err(error);
        }
        Ok(backup)
    }

    async fn renew_holds(&self, backup: Uuid) {
        loop {
            tokio::time::sleep(HOLD_TIMEOUT / 4).await;
            self.step(backup, Step::Hold).await;
        }
    }

    /// Writes all partitions, and returns the file with the restore point.
    #[boxed]
    async fn write_logs(&self, files: &Files, extents: &Extents, mut point: RestorePoint) -> File {
        let view = point.metadata.view().clone();
        let mut topics: Vec<_> = view.topics().collect();
        topics.sort_by_key(|topic| !is_groups(&topic.name));
        for topic in topics {
            for partition in (0..topic.settings.partitions).map(Partition) {
                let key = PartitionKey {
                    topic: topic.id,
                    partition,
                };
                let pointer = match extents.get(&key) {
                    Some(extent) => self.write_log(files, topic, key, extent).await?,
                    None => Pointer::default(),
                };
                point
                    .metadata
                    .put(pointer_entry(topic.id, partition, &pointer));
            }
        }
        point.metadata.put((CLAIM.into(), None));
        let name = Name {
            generation: 0,
            applied: view.applied,
        };
        Ok((
            name.to_string(),
            point.pack(self.node.keyring().masters()).await?,
        ))
    }

    async fn write_log(
        &self,
        files: &Files,
        topic: &TopicEntry,
        key: PartitionKey,
        extent: &Extent,
    ) -> Result<Pointer, StoreError> {
        let source = LeaderSource {
            tiering: self,
            key,
            epoch: extent.epoch,
            start: extent.start.0.into(),
        };
        let job = Job {
            sink: files,
            source: &source,
            keys: Some(&**self.node.keyring() as &dyn KeySource),
            // A slow reader must not hold up the uploads.
            large_objects: &Semaphore::new(1),
            dir: Dir {
                topic: key.topic,
                partition: key.partition,
            },
            generation: 0,
            mode: Mode::Afresh,
            shape: Shape::like_segments(MAX_OBJECT_BYTES, segment_ms(&topic.settings)),
            now: self.node.now(),
            start: extent.start,
            offsets: extent.start..extent.end,
            unchanged_from: Offset::ZERO,
            missing: &[],
        };
        let upload = job.run(None).await?;
        Ok(Pointer {
            start: Offset(source.start.load(Ordering::Relaxed)),
            local_start: Offset::ZERO,
            epoch: extent.epoch,
            upload,
        })
    }
}
