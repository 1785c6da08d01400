//! Reads scattered records of a partition without their whole batches.
//!
//! A batch has one checksum, and may be compressed and encrypted, so the log can only give it whole. If a large one is
//! read again and again for a few records, its leader copies it to a temporary file in small [`pieces`].

mod index;
mod pieces;

pub(crate) use index::SplitBatches;

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::cache::ReadCache;
use super::peer::{Fetch, FetchedAt};
use super::{Amount, Fetched, Reader};
use crate::FetchError;
use crate::budget::Holder;
use pilgrimage_core::record::{Batch, Header};
use pilgrimage_core::tasks::{boxed, bulk};
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{Offset, Partition, TopicName};
use pilgrimage_node::node::rpc::{Ask, FETCH_BYTES, NotLeader, PartitionKey, ask, bare};
use pilgrimage_node::partition::{PartitionHandle, RecordsVersion};

/// A response ends with the batch that takes it beyond this.
const RESPONSE_BYTES: usize = 256 * 1024;
/// Reading across a gap of this size costs no more than finding the next batch in the log's index.
const GAP_BYTES: u64 = 4096;
/// A smaller batch is always read whole.
const LARGE_BATCH_BYTES: u32 = 8 * 1024;
/// A read is sparse if it wants fewer than one in so many records of a batch.
const SPARSENESS: u64 = 16;

/// The request of [`Reader::fetch_sparse`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FetchSparse {
    key: PartitionKey,
    wanted: Wanted,
    max_bytes: usize,
}

ask!(
    FetchSparse,
    "/partition/fetch-sparse",
    Bulk,
    <Fetch as Ask>::Answer
);

/// Ascending ranges of offsets that do not overlap.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Wanted(pub(crate) Vec<Range<Offset>>);

impl Wanted {
    /// A single range.
    pub(crate) fn range(offsets: Range<Offset>) -> Self {
        Self(std::iter::once(offsets).collect())
    }

    /// What a read of all offsets from the first to the last asks for.
    fn amount(&self, max_bytes: usize) -> Amount {
        let end = self.0.last().map_or(0, |range| range.end.0);
        Amount::part(max_bytes, end.saturating_sub(self.start().0))
    }

    fn start(&self) -> Offset {
        self.next(Offset::ZERO).unwrap_or(Offset::ZERO)
    }

    fn rest(&self, from: Offset) -> impl Iterator<Item = Range<Offset>> {
        let done = self.0.partition_point(|range| range.end <= from);
        self.0[done..]
            .iter()
            .map(move |range| range.start.max(from)..range.end)
    }

    fn next(&self, from: Offset) -> Option<Offset> {
        self.rest(from).next().map(|range| range.start)
    }

    fn is_sparse_in(&self, batch: &Header) -> bool {
        if batch.unpacked_len < threshold("large_batch_bytes", 16, LARGE_BATCH_BYTES) {
            return false;
        }
        let end = batch.end_offset();
        let inside = self.rest(batch.base_offset).take_while(|it| it.start < end);
        let count: u64 = inside
            .map(|it| it.end.min(end).0.saturating_sub(it.start.0))
            .sum();
        count * threshold("sparseness", 1, SPARSENESS) < batch.record_count.into()
    }

    /// The bytes from `from` to the first long gap, if each offset takes `offset_bytes`.
    fn bytes_to_gap(&self, from: Offset, offset_bytes: u64) -> usize {
        let bytes =
            |from: Offset, to: Offset| to.0.saturating_sub(from.0).saturating_mul(offset_bytes);
        let mut end = from;
        for range in self.rest(from) {
            if GAP_BYTES < bytes(end, range.start) {
                break;
            }
            end = range.end;
        }
        bytes(from, end).min(RESPONSE_BYTES as u64) as usize
    }
}

/// What a leader has found on its disk.
#[derive(Default)]
struct Gathered {
    batches: Vec<u8>,
    /// The last of them, if it should now be split.
    to_split: Option<(Batch, RecordsVersion)>,
}

/// Reads the cache or pieces where they have an offset, and the log elsewhere. It stops at whatever it cannot read, because an ordinary
/// fetch reports that. Blocking.
fn gather(
    cache: &ReadCache,
    split: &SplitBatches,
    handle: &PartitionHandle,
    wanted: &Wanted,
    holder: &Holder,
) -> Gathered {
    let (key, mut found) = (PartitionKey::of(handle), Gathered::default());
    let (mut at, mut offset_bytes) = (Offset::ZERO, None);
    while found.batches.len() < RESPONSE_BYTES
        && let Some(from) = wanted.next(at)
        && let Some(version) = handle.version_at(from)
    {
        if let Some(batch) = cache.get(handle, from, Amount::part(1, 1))
            && let Ok(header) = Header::parse(&batch)
        {
            found.batches.extend_from_slice(&batch);
            at = header.end_offset();
            continue;
        }
        if let Some(end) = split.read(key, from, version, &mut found.batches) {
            at = end;
            continue;
        }
        if !version.is_local() {
            break;
        }
        let bytes = offset_bytes.map_or(1, |each| wanted.bytes_to_gap(from, each));
        let mut batches = handle.reader().read(from, bytes).unwrap_or_default();
        while let Ok(batch) = Batch::take(&mut batches) {
            let header = &batch.header;
            at = header.end_offset();
            offset_bytes = (header.batch_len < LARGE_BATCH_BYTES).then(|| {
                u64::from(header.batch_len).div_ceil(u64::from(header.last_offset_delta) + 1)
            });
            if wanted
                .next(header.base_offset)
                .is_none_or(|next| at <= next)
            {
                continue;
            }
            found.batches.extend_from_slice(batch.bytes());
            if wanted.is_sparse_in(header) && split.count_read(key, header, version, holder) {
                found.to_split = Some((batch, version));
                return found;
            }
        }
        if at <= from {
            break;
        }
    }
    found
}

impl Reader {
    /// As [`fetch`](Self::fetch) from the first wanted offset, but the batches may leave out offsets that are not
    /// wanted, and may have trimmed records before the first one. `max_bytes` applies where it falls back to that.
    #[boxed]
    pub(crate) async fn fetch_sparse(
        &self,
        topic: &TopicName,
        partition: Partition,
        wanted: &Wanted,
        max_bytes: usize,
    ) -> Result<Fetched, FetchError> {
        let found = self.fetch_topic(topic).await?;
        if let Some(handle) = found.leading(partition)?
            && let Ok(fetched) = self.fetch_sparse_here(handle, wanted, max_bytes).await
        {
            return fetched;
        }
        let request = |key| FetchSparse {
            key,
            wanted: wanted.clone(),
            max_bytes,
        };
        let here = |handle: PartitionHandle| async move {
            let fetched = self.fetch_sparse_here(&handle, wanted, max_bytes).await?;
            Ok(FetchedAt::with_batches(fetched))
        };
        let (fetched, batches) =
            Box::pin(self.node.at_leader(&found, partition, request, &[], here)).await?;
        Ok(self.received(fetched?, batches))
    }

    /// Serves [`FetchSparse`].
    #[boxed]
    pub(crate) async fn serve_fetch_sparse(
        &self,
        ask: FetchSparse,
    ) -> (<Fetch as Ask>::Answer, Bytes) {
        let max_bytes = ask.max_bytes.min(FETCH_BYTES);
        let fetched = match self.node.led_partition(ask.key) {
            Ok((_, handle)) => {
                self.fetch_sparse_here(&handle, &ask.wanted, max_bytes)
                    .await
            }
            Err(not_leader) => Err(not_leader),
        };
        match fetched.map(FetchedAt::with_batches) {
            Ok((fetched, batches)) => (Ok(fetched), batches),
            Err(not_leader) => bare(Err(not_leader)),
        }
    }

    async fn fetch_sparse_here(
        &self,
        handle: &PartitionHandle,
        wanted: &Wanted,
        max_bytes: usize,
    ) -> Result<Result<Fetched, FetchError>, NotLeader> {
        let (key, from) = (PartitionKey::of(handle), wanted.start());
        let end = match self.end_of_read(handle, from.into()).await? {
            Ok(Some(end)) => end,
            Ok(None) => return Ok(Ok(self.fetched(Bytes::new(), from.into(), from))),
            Err(error) => return Ok(Err(error)),
        };
        self.learn_missed_trims(handle).await;
        let fetched = |batches| Ok(Ok(self.fetched(batches, from.into(), end)));
        let (amount, is_scattered) = (wanted.amount(max_bytes), 1 < wanted.0.len());
        if !is_scattered && let Some(batches) = self.cache.get(handle, from, amount) {
            return fetched(batches);
        }
        if is_scattered || self.split_batches.has_pieces(key, from) {
            let (cache, split) = (self.cache.clone(), self.split_batches.clone());
            let (partition, wanted, holder) = (handle.clone(), wanted.clone(), Holder::current());
            let gathering = move || gather(&cache, &split, &partition, &wanted, &holder);
            let found = handle.read_with(from, gathering).await.unwrap_or_default();
            if let Some((batch, version)) = found.to_split {
                self.split(handle, batch, version).await;
            }
            if !found.batches.is_empty() {
                return fetched(found.batches.into());
            }
        }
        // Before the read, so that old records never get the version of a rewrite.
        let version = handle.version_at(from);
        let read = match self.read_untrimmed(handle, from, max_bytes).await {
            Ok(read) => read,
            Err(error) => return self.failed(handle, from, error).map(Err),
        };
        if let Some(version) = version
            && let Ok(batch) = Batch::take(&mut read.clone())
            && wanted.is_sparse_in(&batch.header)
            && self
                .split_batches
                .count_read(key, &batch.header, version, &Holder::current())
        {
            self.split(handle, batch, version).await;
        }
        fetched(self.cache.keep(handle, version, from, amount, read).await)
    }

    #[boxed]
    async fn split(&self, handle: &PartitionHandle, batch: Batch, version: RecordsVersion) {
        let turn = self
            .decompression()
            .take(batch.header.unpacked_len as usize)
            .await;
        let (split, key) = (self.split_batches.clone(), PartitionKey::of(handle));
        let encrypts = handle.reader().encrypting().is_some();
        let splitting = bulk::spawn(move || {
            let _turn = turn;
            split.split(key, &batch, version, encrypts)
        });
        // A batch that could not be split is read whole.
        let _ = splitting.await;
    }
}
