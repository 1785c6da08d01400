//! Reads an acknowledged record even if an open Kafka transaction hides it from readers (PROTOCOL Q15).

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::records::decode;
use super::{Reader, RecordCursor, report_corrupt};
use crate::FetchError;
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Offset, Partition, TopicName};
use pilgrimage_node::node::RouteError;
use pilgrimage_node::node::rpc::{Ask, NotLeader, PartitionKey, ask};
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_storage::ReadError;

/// Asks for the batch at an offset, which follows the response.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadHidden {
    partition: PartitionKey,
    offset: Offset,
}

ask!(
    ReadHidden,
    "/partition/read-hidden",
    Bulk,
    Result<Result<(), FetchError>, NotLeader>
);

impl Reader {
    /// The record whose write was acknowledged at this offset, unless it is gone.
    #[boxed]
    pub async fn acknowledged_record(
        self: &Arc<Self>,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<Option<StoredRecord>, FetchError> {
        let found = self.fetch_topic(topic).await?;
        let read = self.node.at_leader(
            &found,
            partition,
            |partition| ReadHidden { partition, offset },
            &[],
            |handle| async move { self.read_hidden_here(&handle, offset).await },
        );
        let (read, batches) = read.await?;
        read?;
        let cursor = RecordCursor::open(self.decompression(), batches).await;
        let (records, _) = decode(cursor, offset, 1, 1)
            .map_err(|cause| report_corrupt(topic, partition, offset, cause))?;
        Ok(records.into_iter().find(|it| it.offset == offset))
    }

    async fn read_hidden_here(
        &self,
        handle: &PartitionHandle,
        offset: Offset,
    ) -> Result<(Result<(), FetchError>, Bytes), NotLeader> {
        let failed = |error| Ok((Err(error), Bytes::new()));
        if let Err(error) = self.node.confirm_end(handle).await? {
            return failed(error.into());
        }
        // Even this read ends at the part of an undecided HTTP transaction, which takes only a moment.
        let log = handle.reader();
        if (log.end_before_open_parts()..log.high_watermark()).contains(&offset) {
            let partition = handle.name().clone();
            return failed(RouteError::EndUnknown { partition }.into());
        }
        match handle.read_uncommitted(offset, 1).await {
            Ok(batches) => Ok((Ok(()), batches)),
            Err(ReadError::Closed) => Err(NotLeader::default()),
            Err(error) => failed(self.unread(handle, offset, error)),
        }
    }

    /// Serves [`ReadHidden`].
    pub(crate) async fn serve_read_hidden(
        &self,
        request: ReadHidden,
    ) -> (<ReadHidden as Ask>::Answer, Bytes) {
        let read = async {
            let (_, handle) = self.node.led_partition(request.partition)?;
            self.read_hidden_here(&handle, request.offset).await
        };
        match read.await {
            Ok((read, batches)) => (Ok(read), batches),
            Err(not_leader) => (Err(not_leader), Bytes::new()),
        }
    }
}
