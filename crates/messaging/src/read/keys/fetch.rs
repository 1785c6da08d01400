//! Fetches the records of one key through the key index.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::index::{History, SoughtKey};
use crate::FetchError;
use crate::read::peer::FetchedAt;
use crate::read::{Fetched, Reader};
use pilgrimage_core::types::{FetchPosition, LeaderEpoch, Offset, Partition, TopicName};
use pilgrimage_node::node::rpc::{Ask, FETCH_BYTES, NotLeader, PartitionKey, ask};
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_storage::ReadError;

/// Fetches the records with the key that follows.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FetchKey {
    partition: PartitionKey,
    from: Offset,
    /// The leader epoch of the record before `from`.
    epoch: Option<LeaderEpoch>,
    max_bytes: usize,
    /// See [`SoughtKey::decodes`].
    decodes: bool,
}

ask!(
    FetchKey,
    "/partition/fetch-key",
    Bulk,
    Result<Result<FetchedAt, FetchError>, NotLeader>
);

impl Reader {
    /// As [`fetch`](Self::fetch), or with `local` as a read of the local replica, but it may leave out records that
    /// lack this key. One call does bounded work, so there may be no batches although `next` has advanced
    /// and is still below the high watermark.
    pub(crate) async fn fetch_key(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: FetchPosition,
        max_bytes: usize,
        key: &SoughtKey,
        local: bool,
    ) -> Result<Fetched, FetchError> {
        if local
            && let Some(copy) = self.follower(topic, partition)
            && copy.reader().log_start() <= from.offset
        {
            let end = self.follower_end(&copy, from).await?;
            if end <= from.offset {
                return Ok(Fetched {
                    batches: Bytes::new(),
                    next: from,
                    high_watermark: end,
                });
            }
            match Box::pin(self.read_key(&copy, from, end, max_bytes, key)).await {
                Ok(fetched) => return Ok(fetched),
                Err(error) => self.replicas.read_failed(&copy, from.offset, &error),
            }
        }
        let found = self.fetch_topic(topic).await?;
        let leader = found.leading(partition)?.cloned();
        let here = |handle: PartitionHandle| async move {
            Box::pin(self.fetch_key_here(&handle, from, max_bytes, key)).await
        };
        let served = match leader {
            Some(handle) => here(handle).await.ok(),
            None => None,
        };
        let (fetched, batches) = match served {
            Some(served) => served,
            None => {
                let request = |partition| FetchKey {
                    partition,
                    from: from.offset,
                    epoch: from.epoch,
                    max_bytes,
                    decodes: key.decodes,
                };
                let body = std::slice::from_ref(&key.bytes);
                let served =
                    Box::pin(self.node.at_leader(&found, partition, request, body, here)).await?;
                self.budget.observe_read(&served.1);
                served
            }
        };
        let FetchedAt {
            next: offset,
            epoch,
            high_watermark,
        } = fetched?;
        Ok(Fetched {
            batches,
            next: FetchPosition { offset, epoch },
            high_watermark,
        })
    }

    async fn fetch_key_here(
        &self,
        handle: &PartitionHandle,
        from: FetchPosition,
        max_bytes: usize,
        key: &SoughtKey,
    ) -> Result<(Result<FetchedAt, FetchError>, Bytes), NotLeader> {
        let read = match self.end_of_read(handle, from).await? {
            Ok(Some(end)) => self.read_key(handle, from, end, max_bytes, key).await,
            Ok(None) => Ok(self.fetched(Bytes::new(), from, from.offset)),
            Err(error) => return Ok((Err(error), Bytes::new())),
        };
        match read {
            Ok(fetched) => Ok((Ok(FetchedAt::from(&fetched)), fetched.batches)),
            Err(ReadError::Closed) => Err(NotLeader::default()),
            Err(error) => {
                self.replicas.read_failed(handle, from.offset, &error);
                Ok((Err(self.unread(handle, from.offset, error)), Bytes::new()))
            }
        }
    }

    /// Reads a replica that shows everything below `end`.
    async fn read_key(
        &self,
        handle: &PartitionHandle,
        from: FetchPosition,
        end: Offset,
        max_bytes: usize,
        key: &SoughtKey,
    ) -> Result<Fetched, ReadError> {
        self.learn_missed_trims(handle).await;
        let (log, start) = (handle.reader(), handle.start());
        // The object store may have tombstones that the disk had lost when it was indexed.
        let may_lack_tombstones = from.offset < log.horizon().purged && start < log.log_start();
        if may_lack_tombstones || !(start..end).contains(&from.offset) {
            let batches = self.read_untrimmed(handle, from.offset, max_bytes).await?;
            return Ok(self.fetched(batches, from, end));
        }
        let history = History {
            key: key.clone(),
            end,
            max_bytes,
            batches: Vec::new(),
            next: from,
        };
        let History { batches, next, .. } = self.key_indexes.advance(handle, history).await?;
        let fetched = self.fetched(batches.into(), from, end.max(next.offset));
        Ok(Fetched { next, ..fetched })
    }

    /// Serves [`FetchKey`].
    pub(crate) async fn serve_fetch_key(
        &self,
        request: FetchKey,
        key: Bytes,
    ) -> (<FetchKey as Ask>::Answer, Bytes) {
        let from = FetchPosition {
            offset: request.from,
            epoch: request.epoch,
        };
        let key = SoughtKey {
            bytes: key,
            decodes: request.decodes,
        };
        let max_bytes = request.max_bytes.min(FETCH_BYTES);
        let served = match self.node.led_partition(request.partition) {
            Ok((_, handle)) => self.fetch_key_here(&handle, from, max_bytes, &key).await,
            Err(not_leader) => Err(not_leader),
        };
        match served {
            Ok((fetched, batches)) => (Ok(fetched), batches),
            Err(not_leader) => (Err(not_leader), Bytes::new()),
        }
    }
}
