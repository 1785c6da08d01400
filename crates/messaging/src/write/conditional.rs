//! Appends a record unless its key was written since an offset (PROTOCOL Q12).

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::batching::{self, Spread};
use super::validate::RecordLimit;
use super::{Once, Placed, Writer};
use crate::ProduceError;
use pilgrimage_core::record::{Batch, Record};
use pilgrimage_core::types::{Acks, Offset, Partition, limits};
use pilgrimage_node::node::rpc::{NotLeader, PartitionKey, ask, bare};
use pilgrimage_node::node::{Claim, Topic};
use pilgrimage_node::partition::{
    AppendError, AppendRequest, Appended, PartitionHandle, lacks_key,
};

/// The most that is searched for the key, such as the records behind an open transaction.
const SEARCH_BYTES: usize = 256 * 1024 * 1024;

type Response = Result<Result<Vec<Appended>, AppendError>, NotLeader>;

/// A batch of one record follows, with an idempotency key.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppendIfUnchanged {
    partition: PartitionKey,
    since: Offset,
}

ask!(
    AppendIfUnchanged,
    "/partition/append-if-unchanged",
    Bulk,
    Response
);

fn key_of(mut batch: Bytes) -> Option<Bytes> {
    let batch = Batch::take(&mut batch).ok()?;
    let unpacked = batch.unpack().ok()?;
    unpacked
        .records()
        .next()?
        .ok()?
        .key
        .map(Bytes::copy_from_slice)
}

impl Writer {
    /// Appends a copy of a stored record, and returns its position and whether it is new. Fails with an offset mismatch if the
    /// partition may have a record with its key from `since` on.
    pub(crate) async fn append_if_unchanged(
        &self,
        topic: &Arc<Topic>,
        (partition, since): (Partition, Offset),
        record: Record,
        idempotency_key: String,
    ) -> Result<Option<(Placed, bool)>, ProduceError> {
        let (records, now) = ([(Some(partition), record)], self.node.now());
        let mut marking = Once::Key(idempotency_key).marking(&records, now, Spread::FIRST);
        marking.limit = Some(RecordLimit::FromQueue);
        let Some((_, batch, _)) = batching::batches(topic, &records, now, &marking)?.pop() else {
            return Ok(None);
        };
        let batch = &Bytes::from(batch);
        let appended = self.node.at_leader(
            topic,
            partition,
            |partition| AppendIfUnchanged { partition, since },
            std::slice::from_ref(batch),
            |handle| async move {
                self.append_if_unchanged_here(&handle, since, batch)
                    .await
                    .map(bare)
            },
        );
        let appended = appended.await?.0?;
        let times = (records[0].1.timestamp, now);
        Ok(appended.first().map(|it| {
            (
                Placed::of(topic, partition, it, 0, times),
                it.replayed.is_none(),
            )
        }))
    }

    async fn append_if_unchanged_here(
        &self,
        handle: &PartitionHandle,
        since: Offset,
        batch: &Bytes,
    ) -> Response {
        let key = key_of(batch.clone()).unwrap_or_default();
        // Searching first leaves the partition's task only the last few batches to read.
        let (log, sought) = (handle.reader().clone(), key.clone());
        let committed = log.high_watermark().max(since);
        let is_unchanged = since == committed || {
            let turn = self.reads.decompression.take(limits::BATCH_BYTES).await;
            let search = move || {
                let _turn = turn;
                lacks_key(&log, &sought, since, SEARCH_BYTES)
            };
            tokio::task::spawn_blocking(search).await.unwrap_or(false)
        };
        let request = AppendRequest {
            batches: vec![BytesMut::from(batch.as_ref())],
            expected: Some(if is_unchanged { committed } else { since }),
        };
        let reservation = match handle.reserve(&request) {
            Ok(Some(reservation)) if is_unchanged => reservation.conditional_on(&key),
            // The log has passed `since`, so this succeeds only as a retry.
            Ok(Some(reservation)) => reservation,
            Ok(None) => return Err(NotLeader::default()),
            Err(error) => return Ok(Err(error)),
        };
        match self
            .append_claiming(handle, reservation, request, Acks::All, Claim::Redrive)
            .await
        {
            Err(AppendError::NotLeader { .. }) => Err(NotLeader::default()),
            appended => Ok(appended),
        }
    }

    /// Serves [`AppendIfUnchanged`].
    pub(crate) async fn serve_append_if_unchanged(
        &self,
        request: AppendIfUnchanged,
        batch: Bytes,
    ) -> (Response, Bytes) {
        bare(match self.node.led_partition(request.partition) {
            Ok((_, handle)) => {
                self.append_if_unchanged_here(&handle, request.since, &batch)
                    .await
            }
            Err(not_leader) => Err(not_leader),
        })
    }
}
