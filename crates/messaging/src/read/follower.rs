//! Reads a partition from its leader or from the local replica (PROTOCOL R4, R5; KIP-392).
//!
//! A follower serves what is below its own high watermark. That is committed but may not be everything,
//! so a follower never reports the partition's end or an offset as out of range. Records that it should
//! have but cannot serve, because they are deleted or corrupt or their data key has not arrived yet, are
//! fetched from the leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::keys::SoughtKey;
use super::{Amount, Fetched, From, Reader};
use crate::FetchError;
use pilgrimage_core::types::{FetchPosition, Offset, Partition, ReadReplica, TopicName};
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_node::shutdown::KeepOpen;

/// A partition, and which of its copies is read. Made by `Broker::source`.
#[derive(Debug, Clone)]
pub struct Source {
    pub(crate) _open: KeepOpen,
    pub(super) reader: Arc<Reader>,
    topic: TopicName,
    partition: Partition,
    replica: ReadReplica,
}

/// How long a follower is waited for that is behind a reader: it hears of a commit a moment after its leader.
const FOLLOWER: Duration = Duration::from_millis(250);
/// How long a leader is: what it alone has acknowledged is committed a moment later.
const LEADER: Duration = Duration::from_secs(1);

impl Reader {
    /// This node's replica, if it follows, is in sync and has applied every trim, as far as this node has heard.
    pub(super) fn follower(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Option<PartitionHandle> {
        let topic = self.node.find_topic(topic)?;
        let place = topic.place(partition).ok()?;
        let (record, own) = (&place.record, self.node.id());
        let follows = record.isr.contains(&own) && record.leader.is_some_and(|id| id != own);
        let replica = place.hosted.clone().filter(|_| follows)?;
        // Until its process is registered, a node has only the metadata of its last run.
        replica.role().leader?;
        let start = replica.learn_start(&self.node.store().catalog());
        (start <= replica.reader().log_start()).then_some(replica)
    }

    /// The end of what a follower shows to a reader at `from`.
    pub(super) async fn follower_end(
        &self,
        copy: &PartitionHandle,
        from: FetchPosition,
    ) -> Result<Offset, FetchError> {
        self.check_kept(copy, from).await?;
        let committed = copy.reader().high_watermark();
        if committed < from.offset {
            return Ok(committed);
        }
        let end = self.coordinators.stable_end(copy, from.offset).await?;
        Ok(end.max(from.offset))
    }

    /// A partition to read.
    pub fn source(
        self: &Arc<Self>,
        topic: &TopicName,
        partition: Partition,
        replica: ReadReplica,
    ) -> Source {
        Source {
            reader: self.clone(),
            _open: None,
            topic: topic.clone(),
            partition,
            replica,
        }
    }
}

impl Source {
    #[doc(hidden)]
    pub fn keep_open(&mut self, broker: KeepOpen) {
        self._open = broker;
    }

    /// As [`fetch`](Self::fetch), but it may leave out the records of other keys. If the reader `decodes` keys, it
    /// keeps those in the schema registry's wire format.
    pub async fn fetch_key(
        &self,
        from: FetchPosition,
        max_bytes: usize,
        key: &Bytes,
        decodes: bool,
    ) -> Result<Fetched, FetchError> {
        let key = SoughtKey {
            bytes: key.clone(),
            decodes,
        };
        let (reader, local) = (&self.reader, self.replica == ReadReplica::Local);
        reader
            .fetch_key(&self.topic, self.partition, from, max_bytes, &key, local)
            .await
    }

    /// The partition.
    pub fn partition(&self) -> Partition {
        self.partition
    }

    /// The position at `offset` for a reader that cannot read the record before it. It has the earliest leader epoch
    /// that this record can have had, which is enough to notice a recreated topic (R6). Once a start has skipped
    /// epochs, it has the latest (B5).
    pub fn position_at(&self, offset: Offset) -> FetchPosition {
        let view = self.reader.node.view();
        let topic = view.topic(&self.topic).filter(|_| offset != Offset::ZERO);
        let Some(record) = topic.and_then(|topic| view.partition(topic.id, self.partition)) else {
            return offset.into();
        };
        if view.catalog.needs_true_epochs(record) {
            let epoch = Some(record.leader_epoch);
            return FetchPosition { offset, epoch };
        }
        std::iter::once(&record.first_epoch)
            .chain(record.unclean_epochs.iter())
            .map(|epoch| FetchPosition {
                offset,
                epoch: Some(*epoch),
            })
            .find(|at| record.lost_from(*at).is_none())
            .unwrap_or_else(|| offset.into())
    }

    /// This node's replica, if that is to be read and can be.
    fn follower(&self) -> Option<PartitionHandle> {
        if self.replica == ReadReplica::Leader {
            return None;
        }
        self.reader.follower(&self.topic, self.partition)
    }

    /// Sees to it that what is read from now on is no older than `seen`, up to where the reader has had the
    /// partition from any copy (R5). A follower that is not there a moment after the reader `asked` is passed over
    /// for the leader.
    ///
    /// # Errors
    /// [`FetchError::OutOfRange`] if the partition does not go so far; see [`FetchError`].
    pub async fn reach(&mut self, seen: FetchPosition, asked: Instant) -> Result<(), FetchError> {
        let mut progress = self.reader.progress(&self.topic).await?;
        if let Some(copy) = self.follower() {
            self.reader.check_kept(&copy, seen).await?;
            let shows = async {
                let is_committed = |_: &u64| seen.offset <= copy.reader().high_watermark();
                progress.wait_for(is_committed).await.ok()?;
                // It hears late that a transaction is complete, unless it asks.
                let last = Offset(seen.offset.0.saturating_sub(1));
                self.reader.coordinators.stable_end(&copy, last).await.ok()
            };
            let shows = tokio::time::timeout_at(asked + FOLLOWER, shows).await;
            if shows.ok().flatten().is_some_and(|end| seen.offset <= end) {
                return Ok(());
            }
        }
        self.replica = ReadReplica::Leader;
        let until = asked + FOLLOWER + LEADER;
        loop {
            progress.mark_unchanged();
            match self.check_position(seen).await {
                Ok(()) | Err(FetchError::Trimmed { .. }) => return Ok(()),
                Err(behind @ FetchError::OutOfRange { .. }) => {
                    let waited = tokio::time::timeout_at(until, progress.changed()).await;
                    if !matches!(waited, Ok(Ok(()))) || until <= Instant::now() {
                        return Err(behind);
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// As `Broker::resolve`. Only the beginning is a follower's to say (R2).
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn resolve(&self, from: From) -> Result<Offset, FetchError> {
        // A follower may evict records before its metadata says that they are in the object store.
        let catalog = self.reader.node.store().catalog();
        match (self.follower(), from) {
            (Some(copy), From::Earliest) if !catalog.has_object_store() => {
                Ok(copy.reader().log_start())
            }
            _ => self.reader.resolve(&self.topic, self.partition, from).await,
        }
    }

    /// As `Broker::check_position`; for a follower no offset is too high.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn check_position(&self, at: FetchPosition) -> Result<(), FetchError> {
        match self.follower() {
            Some(copy) if copy.reader().log_start() <= at.offset => {
                self.reader.check_kept(&copy, at).await
            }
            _ => {
                self.reader
                    .check_position(&self.topic, self.partition, at)
                    .await
            }
        }
    }

    /// The end of what the copy shows.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn high_watermark(&self) -> Result<Offset, FetchError> {
        match self.follower() {
            Some(copy) => Ok(copy.reader().last_stable_offset()),
            None => Ok(self.reader.bounds(&self.topic, self.partition).await?.1),
        }
    }

    /// As `Broker::fetch`. A follower that has not come as far as `from` gives no batches, and a high watermark
    /// below it (R4).
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn fetch(
        &self,
        from: FetchPosition,
        max_bytes: usize,
    ) -> Result<Fetched, FetchError> {
        self.fetch_amount(from, max_bytes.into()).await
    }

    pub(super) async fn fetch_amount(
        &self,
        from: FetchPosition,
        amount: Amount,
    ) -> Result<Fetched, FetchError> {
        let reader = &self.reader;
        let is_on_disk = |copy: &PartitionHandle| copy.reader().log_start() <= from.offset;
        if let Some(copy) = self.follower().filter(is_on_disk) {
            let end = reader.follower_end(&copy, from).await?;
            if end <= from.offset {
                return Ok(Fetched {
                    batches: Bytes::new(),
                    next: from,
                    high_watermark: end,
                });
            }
            match reader.read_replica(&copy, from.offset, amount).await {
                Ok(batches) => return Ok(reader.fetched(batches, from, end)),
                Err(error) => reader.replicas.read_failed(&copy, from.offset, &error),
            }
        }
        reader
            .fetch(&self.topic, self.partition, from, amount)
            .await
    }
}
