//! Searches the records that an open transaction hides from readers (PROTOCOL Q15).

use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};

use crate::FetchError;
use crate::read::Reader;
use pilgrimage_core::types::{Offset, Partition, TopicName};
use pilgrimage_node::node::rpc::{Ask, NotLeader, PartitionKey, ask};
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_storage::ReadError;

/// Asks which keys occur between `since` and the high watermark, whatever becomes of their transactions. The keys
/// follow, each after its length.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FindHidden {
    partition: PartitionKey,
    since: Offset,
}

/// The confirmed high watermark, and for each key whether it occurs.
type Hidden = (Offset, Vec<bool>);

ask!(
    FindHidden,
    "/partition/find-hidden",
    Bulk,
    Result<Result<Hidden, FetchError>, NotLeader>
);

fn split_keys(mut body: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || {
        let length = body.try_get_u32().ok()? as usize;
        (length <= body.len()).then(|| body.split_to(length))
    })
}

impl Reader {
    /// The end of all writes that were acknowledged before the call.
    pub(crate) async fn acknowledged_end(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Result<Offset, FetchError> {
        Ok(self
            .find_hidden(topic, partition, Offset::ZERO, &[])
            .await?
            .0)
    }

    /// Sends [`FindHidden`] to the leader.
    pub(crate) async fn find_hidden(
        &self,
        topic: &TopicName,
        partition: Partition,
        since: Offset,
        keys: &[&Bytes],
    ) -> Result<Hidden, FetchError> {
        let topic = self.fetch_topic(topic).await?;
        topic.check_partition(partition)?;
        let mut body = Vec::new();
        for key in keys {
            body.put_u32(key.len() as u32);
            body.put_slice(key);
        }
        let body = &Bytes::from(body);
        let found = self.node.at_leader(
            &topic,
            partition,
            |partition| FindHidden { partition, since },
            std::slice::from_ref(body),
            |handle| async move {
                let found = self.find_hidden_here(&handle, since, body.clone()).await?;
                Ok((found, Bytes::new()))
            },
        );
        found.await?.0
    }

    async fn find_hidden_here(
        &self,
        handle: &PartitionHandle,
        since: Offset,
        keys: Bytes,
    ) -> <FindHidden as Ask>::Answer {
        if let Err(error) = self.node.confirm_end(handle).await? {
            return Ok(Err(error.into()));
        }
        let end = handle.reader().high_watermark();
        if keys.is_empty() {
            return Ok(Ok((end, Vec::new())));
        }
        let found = self
            .key_indexes
            .with_index(handle, move |index, handle, turn| {
                let log = handle.reader();
                let read =
                    |at, bytes| turn.read(|| log.decrypt(log.read_replica(at, bytes)?.batches));
                let occurs = |key: Bytes| {
                    let last = index.find(&read, &key, &|_, _| true, since..end)?;
                    Ok(last.is_some())
                };
                split_keys(keys.clone()).map(occurs).collect()
            });
        match found.await {
            Ok(found) => Ok(Ok((end, found))),
            Err(ReadError::Closed | ReadError::OutOfRange { .. }) => Err(NotLeader::default()),
            Err(error) => Ok(Err(self.unread(handle, since, error))),
        }
    }

    /// Serves [`FindHidden`].
    pub(crate) async fn serve_find_hidden(
        &self,
        request: FindHidden,
        keys: Bytes,
    ) -> (<FindHidden as Ask>::Answer, Bytes) {
        let found = match self.node.led_partition(request.partition) {
            Ok((_, handle)) => self.find_hidden_here(&handle, request.since, keys).await,
            Err(not_leader) => Err(not_leader),
        };
        (found, Bytes::new())
    }
}
