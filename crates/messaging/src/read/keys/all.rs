//! Finds the newest records of a key in all partitions of a topic, for a trace.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use super::index::Index;
use super::{CONCURRENT_LOOKUPS, Turn, partitions_of};
use crate::FetchError;
use crate::read::Reader;
use pilgrimage_core::record::{Header, RecordRef, RedrivenCopy, StoredRecord};
use pilgrimage_core::types::{Offset, Partition, Timestamp, TopicName};
use pilgrimage_node::node::Topic;
use pilgrimage_node::node::rpc::{Ask, NotLeader, PartitionKey, ask};
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_storage::ReadError;

/// Finds the newest records with the key that follows.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FindRecords {
    partition: PartitionKey,
    bounds: SearchBounds,
}

ask!(
    FindRecords,
    "/partition/find-records",
    Bulk,
    Result<Result<Searched, FetchError>, NotLeader>
);

/// Where the search of a partition begins, and what ends it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct SearchBounds {
    pub(crate) before: Option<Offset>,
    pub(crate) most: usize,
    pub(crate) timeout: Duration,
}

/// A record with the key.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Hit {
    pub(crate) offset: Offset,
    /// Zero if compaction has lost that time.
    pub(crate) appended: Timestamp,
    pub(crate) is_redriven: bool,
}

/// What the search of one partition has found.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Searched {
    /// All records with the key from `from` on, oldest first.
    pub(crate) hits: Vec<Hit>,
    pub(crate) from: Offset,
    /// No record below `from` was appended after this time.
    pub(crate) since: Option<Timestamp>,
    /// Whether no record with the key is stored below `from`.
    pub(crate) is_complete: bool,
    /// The error that ended the search.
    pub(crate) error: Option<String>,
    /// The offset from which an open transaction hides records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hidden_from: Option<Offset>,
}

impl Searched {
    /// Leaves out the oldest hit.
    pub(crate) fn drop_oldest(&mut self) {
        let Hit {
            offset, appended, ..
        } = self.hits.remove(0);
        (self.from, self.is_complete) = (Offset(offset.0 + 1), false);
        self.since = Some(appended).filter(|time| time.0 != 0);
    }
}

/// Searches back from `end`. What it has indexed stays, so the next search gets further in the same time. Blocking.
fn search(
    index: &Index<'_>,
    (handle, turn): (&PartitionHandle, &Turn),
    key: &[u8],
    end: Offset,
    (most, deadline): (usize, Instant),
) -> Searched {
    let (start, hits) = (handle.start(), RefCell::new(BTreeMap::new()));
    let read = |at, bytes| match Instant::now() < deadline {
        true => turn.read_any_tier(handle, at, bytes),
        false => Err(ReadError::Closed),
    };
    // One more than is wanted shows that the search is not complete.
    let collect = |batch: &Header, record: &RecordRef<'_>| {
        let hit = Hit {
            offset: record.offset,
            appended: batch.append_time,
            is_redriven: RedrivenCopy::of(batch, record).is_some(),
        };
        let mut hits = hits.borrow_mut();
        hits.insert(hit.offset, hit);
        if most + 1 < hits.len() {
            hits.pop_first();
        }
        false
    };
    let mut from = end;
    let walked = index.walk(&read, key, &collect, start..end, &mut |reached| {
        from = reached;
        hits.borrow().len() <= most
    });
    let error = walked.err().filter(|_| Instant::now() < deadline);
    let first = (from < end).then(|| turn.read_any_tier(handle, from, 1));
    let first = first.and_then(|batch| Header::parse(&batch.ok()?).ok());
    let mut searched = Searched {
        hits: hits.into_inner().split_off(&from).into_values().collect(),
        from,
        since: first.map(|it| it.append_time).filter(|time| time.0 != 0),
        is_complete: from <= start,
        error: error.map(|it| it.to_string()),
        hidden_from: None,
    };
    if most < searched.hits.len() {
        searched.drop_oldest();
    }
    searched
}

impl Reader {
    /// Searches one partition or all of them, because a producer may have chosen any. The timeout covers them all.
    pub(crate) async fn find_records(
        &self,
        topic: &Arc<Topic>,
        only: Option<Partition>,
        key: &Bytes,
        bounds: SearchBounds,
    ) -> BTreeMap<Partition, Result<Searched, FetchError>> {
        let (began, usual) = (Instant::now(), partitions_of(topic, key));
        let all = (0..topic.partitions.len() as u32).map(Partition);
        let mut partitions = Vec::from_iter(all.filter(|it| only.is_none_or(|only| only == *it)));
        partitions.sort_by_key(|it| !usual.contains(it));
        let each = partitions.into_iter().map(|partition| async move {
            let timeout = bounds.timeout.saturating_sub(began.elapsed());
            let found = self.find_in(topic, partition, key, SearchBounds { timeout, ..bounds });
            let found = self.while_led(&topic.entry.name, partition, found);
            (partition, found.await)
        });
        // The other permits stay free for lookups.
        let each = stream::iter(Vec::from_iter(each)).buffer_unordered(CONCURRENT_LOOKUPS / 2);
        each.collect().await
    }

    async fn find_in(
        &self,
        topic: &Arc<Topic>,
        partition: Partition,
        key: &Bytes,
        bounds: SearchBounds,
    ) -> Result<Searched, FetchError> {
        let found = self.node.at_leader(
            topic,
            partition,
            |partition| FindRecords { partition, bounds },
            std::slice::from_ref(key),
            |handle| async move {
                let found = self.find_records_here(&handle, key.clone(), bounds).await?;
                Ok((found, Bytes::new()))
            },
        );
        Box::pin(found).await?.0
    }

    async fn find_records_here(
        &self,
        handle: &PartitionHandle,
        key: Bytes,
        bounds: SearchBounds,
    ) -> <FindRecords as Ask>::Answer {
        let limits = (bounds.most, Instant::now() + bounds.timeout);
        if let Err(error) = self.node.confirm_end(handle).await? {
            return Ok(Err(error.into()));
        }
        let committed = handle.reader().high_watermark();
        let last = Offset(committed.0.saturating_sub(1));
        let end = match self.coordinators.stable_end(handle, last).await {
            Ok(end) => bounds.before.map_or(end, |before| before.min(end)),
            Err(error) => return Ok(Err(error.into())),
        };
        let hidden_from = (end < committed && bounds.before != Some(end)).then_some(end);
        let searched = self
            .key_indexes
            .with_index(handle, move |index, handle, turn| {
                Ok(Searched {
                    hidden_from,
                    ..search(index, (handle, turn), &key, end, limits)
                })
            });
        searched.await.map(Ok).map_err(|_| NotLeader::default())
    }

    /// Serves [`FindRecords`].
    pub(crate) async fn serve_find_records(
        &self,
        request: FindRecords,
        key: Bytes,
    ) -> (<FindRecords as Ask>::Answer, Bytes) {
        let found = match self.node.led_partition(request.partition) {
            Ok((_, handle)) => self.find_records_here(&handle, key, request.bounds).await,
            Err(not_leader) => Err(not_leader),
        };
        (found, Bytes::new())
    }

    /// The record at an offset, unless it was deleted or compacted away.
    pub(crate) async fn record_at(
        self: &Arc<Self>,
        topic: &TopicName,
        partition: Partition,
        offset: Offset,
    ) -> Result<Option<StoredRecord>, FetchError> {
        match self.records_from(topic, partition, offset.into(), 1).await {
            Ok((records, _)) => Ok(records.into_iter().find(|it| it.offset == offset)),
            Err(error) => error.goes_on().map(|_| None).ok_or(error),
        }
    }
}
