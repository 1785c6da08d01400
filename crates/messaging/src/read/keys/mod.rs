//! Finds the latest value of a key for a lookup or a redrive, at the leader of each partition that is searched.

pub(crate) mod all;
pub(crate) mod fetch;
mod format;
pub(crate) mod hidden;
mod index;
mod indexes;
mod latest;
pub(crate) mod many;
mod plan;
mod runs;
#[cfg(test)]
mod tests;

pub(crate) use index::SoughtKey;
pub(crate) use indexes::KeyIndexes;
pub use latest::LEADER_SKEW_MS;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use self::index::Index;
use self::indexes::Turn;
use super::{Reader, RecordCursor, report_corrupt};
use crate::FetchError;
use pilgrimage_core::record::{
    Assignment, BatchBuilder, BatchError, Codec, Header, Producer, RecordRef, RedrivenCopy,
    StoredRecord, assign, partition_for_key,
};
use pilgrimage_core::types::{Code, Offset, Partition, Timestamp, TopicName};
use pilgrimage_node::node::rpc::{Ask, NotLeader, PartitionKey, ask};
use pilgrimage_node::node::{RouteError, Topic};
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_storage::ReadError;

/// Lookups that read logs at the same time.
const CONCURRENT_LOOKUPS: usize = 16;
/// How often one lookup searches: the log, and then what was appended meanwhile.
const PASSES: usize = 3;
/// How long a redrive waits for open Kafka transactions, whose records may replace its key.
const HIDDEN_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a key could not be looked up.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum LookupError {
    /// The topic's cleanup policy does not include compaction.
    #[error(
        "topic {0} is not compacted: set its cleanup to \"compact\", or read it with a key filter"
    )]
    NotCompacted(TopicName),
    /// The partition could not be read.
    #[error(transparent)]
    Fetch(#[from] FetchError),
}

impl LookupError {
    /// The code on the wire.
    pub fn code(&self) -> Code {
        match self {
            Self::NotCompacted(_) => Code::InvalidRequest,
            Self::Fetch(error) => error.code(),
        }
    }
}

/// Finds the last record with the key that follows. The response is its offset, followed by a batch of that
/// one record. The batch's append time is [`Last::written`], which older versions leave at zero and ignore.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FindKey {
    partition: PartitionKey,
    #[serde(flatten)]
    how: Search,
}

/// How the search of a redrive or a job differs from a user's lookup, which is the default.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Search {
    /// Whether to wait for the records that open Kafka transactions hide.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) waits: bool,
    /// Where the dead message was. The search then includes the object store, and does not pass over a redriven
    /// copy at that position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) origin: Option<(Partition, Offset)>,
    /// Whether the search includes the object store even without an origin.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) in_any_tier: bool,
}

ask!(
    FindKey,
    "/partition/find-key",
    Bulk,
    Result<Result<Option<Offset>, FetchError>, NotLeader>
);

/// The last record of a key in one partition.
struct Last {
    partition: Partition,
    stored: StoredRecord,
    /// Orders it among the records of other partitions, as in a read with `key=`.
    written: Timestamp,
}

/// When a record was appended. A merged batch has only the time of its latest part, so the record's own has to do.
fn written_at(batch: &Header, own: Timestamp) -> Timestamp {
    match batch.append_time {
        Timestamp(0) => own,
        appended if batch.may_be_merged() => own.min(appended),
        appended => appended,
    }
}

/// The record of a response to [`FindKey`].
fn batch_of(stored: &StoredRecord, found_in: &Header) -> Option<Bytes> {
    let mut builder = BatchBuilder::default();
    builder.push(&stored.record, stored.timestamp);
    let batch = builder.build(Codec::None, Producer::default())?;
    let mut batch = BytesMut::from(Bytes::from(batch));
    let place = Assignment {
        topic_id: found_in.topic_id,
        partition: found_in.partition,
        leader_epoch: found_in.leader_epoch,
        base_offset: stored.offset,
        durable_at_append: Offset::ZERO,
        append_time: written_at(found_in, stored.timestamp),
        use_append_time: false,
        prev_crc: 0,
    };
    assign(&mut batch, &place).ok()?;
    Some(batch.freeze())
}

/// The last record with this key, and the header of its batch.
fn search(
    index: &Index<'_>,
    handle: &PartitionHandle,
    turn: &Turn,
    key: &[u8],
    how: Search,
) -> Result<Option<(StoredRecord, Header)>, ReadError> {
    let (reader, origin) = (handle.reader(), how.origin);
    // Older nodes send only the origin.
    let in_any_tier = how.in_any_tier || origin.is_some();
    let (mut from, mut found) = (
        if in_any_tier {
            handle.start()
        } else {
            reader.log_start()
        },
        None,
    );
    let read = |at, bytes| match in_any_tier {
        true => turn.read_any_tier(handle, at, bytes),
        false => turn.read(|| reader.read(at, bytes)),
    };
    let found_in = Cell::new(None);
    let counts = |batch: &Header, record: &RecordRef<'_>| {
        let counts = origin == Some((handle.name().partition, record.offset))
            || !RedrivenCopy::of(batch, record).is_some_and(RedrivenCopy::is_skipped);
        if counts {
            found_in.set(Some(batch.clone()));
        }
        counts
    };
    // During a pass, compaction may remove the key's record in favour of one beyond the end of that pass.
    for _ in 0..PASSES {
        let end = reader.last_stable_offset();
        found = index.find(&read, key, &counts, from..end)?.or(found);
        from = from.max(end);
    }
    Ok(found.zip(found_in.take()))
}

/// The key's partition under each partition count that the topic has had, the current one first.
pub(crate) fn partitions_of(topic: &Topic, key: &[u8]) -> Vec<Partition> {
    let steps = topic.partitions.windows(2).zip(1..);
    let grown = steps.filter(|(pair, _)| pair[0].record.added_at != pair[1].record.added_at);
    let counts = grown.map(|(_, count)| count);
    let counts = counts.chain([topic.partitions.len() as u32]);
    let mut partitions: Vec<_> = counts
        .map(|count| Partition(partition_for_key(key, count)))
        .collect();
    partitions.reverse();
    partitions.dedup();
    partitions
}

impl Reader {
    pub(crate) async fn compacted_topic(
        &self,
        name: &TopicName,
    ) -> Result<Arc<Topic>, LookupError> {
        let mut topic = self.fetch_topic(name).await?;
        if !topic.cleanup.compacts() {
            // Another node may have changed the policy a moment ago.
            let _ = self.node.next_round().await.await;
            self.node.settle().await;
            topic = self.fetch_topic(name).await?;
        }
        match topic.cleanup.compacts() {
            true => Ok(topic),
            false => Err(LookupError::NotCompacted(name.clone())),
        }
    }

    async fn last_with_key(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        key: &Bytes,
        how: Search,
    ) -> Result<Option<Last>, FetchError> {
        topic.check_partition(partition)?;
        let found = self.node.at_leader(
            topic,
            partition,
            |partition| FindKey { partition, how },
            std::slice::from_ref(key),
            |handle| async move { self.find_key_here(&handle, key.clone(), how).await },
        );
        let (offset, batch) = found.await?;
        let Some(offset) = offset? else {
            return Ok(None);
        };
        let header = Header::parse(&batch);
        let cursor = RecordCursor::open(self.decompression(), batch).await;
        let record = cursor
            .first_from(Offset::ZERO)
            .and_then(|first| first.ok_or(BatchError::Malformed))
            .map_err(|cause| report_corrupt(&topic.entry.name, partition, offset, cause))?;
        Ok(Some(Last {
            partition,
            written: header.map_or(record.timestamp, |it| written_at(&it, record.timestamp)),
            stored: StoredRecord { offset, ..record },
        }))
    }

    async fn find_key_here(
        &self,
        handle: &PartitionHandle,
        key: Bytes,
        how: Search,
    ) -> Result<(Result<Option<Offset>, FetchError>, Bytes), NotLeader> {
        let failed = |error: FetchError| Ok((Err(error), Bytes::new()));
        // The response must cover every write that was acknowledged before the request (PROTOCOL R2, X4).
        if let Err(error) = self.node.confirm_end(handle).await? {
            return failed(error.into());
        }
        let last = Offset(handle.reader().high_watermark().0.saturating_sub(1));
        if let Err(error) = self.coordinators.stable_end(handle, last).await {
            return failed(error.into());
        }
        let is_hidden = || {
            handle
                .reader()
                .first_open_transaction()
                .is_some_and(|first| first <= last)
        };
        if let Some(topic) = self
            .node
            .find_topic(&handle.name().topic)
            .filter(|_| how.waits)
        {
            let mut progress = topic.progress.subscribe();
            let _ = tokio::time::timeout(HIDDEN_TIMEOUT, progress.wait_for(|_| !is_hidden())).await;
            if is_hidden() {
                return failed(
                    RouteError::EndUnknown {
                        partition: handle.name().clone(),
                    }
                    .into(),
                );
            }
        }
        let found = self
            .key_indexes
            .with_index(handle, move |index, handle, turn| {
                search(index, handle, turn, &key, how)
            });
        match found.await {
            Ok(None) => Ok((Ok(None), Bytes::new())),
            Ok(Some((stored, found_in))) => {
                let batch = batch_of(&stored, &found_in).unwrap_or_default();
                Ok((Ok(Some(stored.offset)), batch))
            }
            Err(ReadError::Closed | ReadError::OutOfRange { .. }) => Err(NotLeader::default()),
            Err(error) => {
                let start = handle.reader().log_start();
                self.replicas.read_failed(handle, start, &error);
                failed(self.unread(handle, start, error))
            }
        }
    }

    /// Serves [`FindKey`].
    pub(crate) async fn serve_find_key(
        &self,
        request: FindKey,
        key: Bytes,
    ) -> (<FindKey as Ask>::Answer, Bytes) {
        let found = match self.node.led_partition(request.partition) {
            Ok((_, handle)) => self.find_key_here(&handle, key, request.how).await,
            Err(not_leader) => Err(not_leader),
        };
        match found {
            Ok((offset, batch)) => (Ok(offset), batch),
            Err(not_leader) => (Err(not_leader), Bytes::new()),
        }
    }
}
