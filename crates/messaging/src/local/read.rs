//! Reads of a partition that this node leads.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::read::gaps::GAP_READ_BYTES;
use crate::read::{Fetched, From, end_of};
use crate::{FetchError, LedPartition};
use pilgrimage_core::record::{TransactionKey, with_records, without_redriven};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::transaction::last_tag;
use pilgrimage_core::types::{FetchPosition, Offset, Timestamp, limits};
use pilgrimage_node::node::RouteError;
use pilgrimage_storage::ReadError;

impl LedPartition {
    /// The first offset that can be read.
    pub fn log_start(&self) -> Offset {
        self.handle.start()
    }

    /// With `true`, its reads also return the records of open and aborted Kafka transactions.
    pub fn reading_uncommitted(self, reads_uncommitted: bool) -> Self {
        Self {
            reads_uncommitted,
            ..self
        }
    }

    /// Where its [reads](Self::read) end.
    pub fn readable_end(&self) -> Offset {
        match self.reads_uncommitted {
            true => self.log().end_before_open_parts(),
            false => self.last_stable_offset(),
        }
    }

    /// The end of what readers may see, as far as this node knows now.
    pub fn last_stable_offset(&self) -> Offset {
        self.handle.reader().last_stable_offset()
    }

    /// The same, covering all that any leader has acknowledged before the call.
    pub async fn confirmed_end(&self) -> Result<Offset, FetchError> {
        let resolved = self
            .local
            .reader
            .resolve_here(&self.handle, From::Latest, None);
        resolved.await.map_err(|_| self.not_leader())?
    }

    /// The readable end, less the redriven copies just before it as far as they are known without a read.
    pub fn known_end(&self) -> Offset {
        match (self.handle.known_copies(), self.readable_end()) {
            (copies, stable) if copies.end == stable => copies.start.max(self.log_start()),
            (_, stable) => stable,
        }
    }

    /// Whether a [`read`](Self::read) at `offset` is known to find nothing. It is much cheaper than the read.
    pub fn ends_at(&self, offset: Offset) -> bool {
        let (role, log) = (self.handle.role(), self.handle.reader());
        self.is_served()
            && (role.caught_up || self.follows)
            && log.high_watermark() == offset
            && self.readable_end() == offset
            && self.local.node.contact().is_current()
    }

    /// The high watermark, if an open Kafka transaction keeps readers from it.
    pub fn hidden_end(&self) -> Option<Offset> {
        let log = self.handle.reader();
        log.first_open_transaction().map(|_| log.high_watermark())
    }

    /// The first record of this time or later, and its time, if it is below `end`.
    #[boxed]
    pub async fn offset_for_timestamp(
        &self,
        time: Timestamp,
        end: Offset,
    ) -> Result<Option<(Offset, Timestamp)>, FetchError> {
        let turn = |bytes| self.local.reader.decompression().take(bytes);
        let found = self.handle.seek_in_turns(time, turn).await;
        let found = found.map_err(|error| self.read_failed(self.log_start(), error))?;
        Ok(found.filter(|(offset, _)| *offset < end))
    }

    /// The same among the records from `stable`, an earlier last stable offset, to the high watermark. They may be open or aborted.
    #[boxed]
    pub async fn unstable_offset_for_timestamp(
        &self,
        time: Timestamp,
        stable: Offset,
    ) -> Result<Option<(Offset, Timestamp)>, FetchError> {
        let log = self.handle.reader().clone();
        let offsets = stable.min(log.last_stable_offset())..log.high_watermark();
        if offsets.is_empty() {
            return Ok(None);
        }
        let decompression = self.local.reader.decompression();
        let turn = decompression.take(limits::BATCH_BYTES).await;
        let lookup = move || {
            let _turn = turn;
            log.unstable_offset_for_timestamp(time, offsets)
        };
        let found = tokio::task::spawn_blocking(lookup).await;
        let found = found.unwrap_or(Err(ReadError::Closed));
        found.map_err(|error| self.read_failed(self.log_start(), error))
    }

    fn read_failed(&self, from: Offset, error: ReadError) -> FetchError {
        if let ReadError::Closed = error {
            return self.not_leader();
        }
        let (local, handle) = (&self.local, &self.handle);
        local.replicas.read_failed(handle, from, &error);
        local.reader.unread(handle, from, error)
    }

    /// About `max_bytes` of batches with the records that a consumer group would get: without gaps, the copies of
    /// redrives and what is corrupt on every replica. No batches means that there is no such record up to `next`.
    /// The caller [counts](Self::count_returned) what it passes on. Also returns the Kafka transaction that the last offset
    /// belongs to.
    pub async fn read(
        &self,
        mut from: Offset,
        mut max_bytes: usize,
    ) -> Result<(Fetched, Option<TransactionKey>), FetchError> {
        let (asked, copies) = (from, self.handle.known_copies());
        if copies.contains(&from) {
            from = copies.end;
        }
        let (mut epoch, mut last) = (None, None);
        loop {
            if !self.is_served() {
                return Err(self.not_leader());
            }
            let batches = match self.read_batches(from, max_bytes).await {
                Ok(batches) => batches,
                // The producer may know this offset from `acks=leader`, before it is committed.
                Err(FetchError::OutOfRange { .. }) if from <= self.handle.reader().log_end() => {
                    Bytes::new()
                }
                Err(FetchError::Corrupt {
                    offset,
                    goes_on: Some(next),
                    ..
                }) if offset <= from && from < next => {
                    from = next;
                    continue;
                }
                Err(error) => return Err(error),
            };
            self.local.reader.budget.observe_read(&batches);
            let (mut next, _) = end_of(&batches).unwrap_or((
                FetchPosition {
                    offset: from,
                    epoch,
                },
                0,
            ));
            if !batches.is_empty() {
                last = last_tag(&batches).map(|tag| tag.key);
            }
            let turn = self.local.reader.decompression().for_sparse(&batches).await;
            let batches = without_redriven(&with_records(batches, from));
            drop(turn);
            if !batches.is_empty() || next.offset <= from {
                let returned = end_of(&batches).map_or(asked, |(end, _)| end.offset);
                // A consumer that passed the copies at the end would be beyond the end that it is told.
                if returned < next.offset && next.offset <= self.last_stable_offset() {
                    let end = Box::pin(self.end_before_copies()).await;
                    next.offset = end.clamp(returned, next.offset);
                }
                let high_watermark = self.known_end();
                return Ok((
                    Fetched {
                        batches,
                        next,
                        high_watermark,
                    },
                    last,
                ));
            }
            epoch = next.epoch;
            (from, max_bytes) = (next.offset, max_bytes.max(GAP_READ_BYTES));
        }
    }

    async fn read_batches(&self, from: Offset, max_bytes: usize) -> Result<Bytes, FetchError> {
        if self.follows {
            return self.read_followed(from, max_bytes).await;
        }
        let (reader, handle) = (&self.local.reader, &self.handle);
        // At the end, both kinds of read need the same checks that this node knows where that is.
        if !self.reads_uncommitted || self.readable_end() <= from {
            let read = reader.read_here(handle, from.into(), max_bytes).await;
            let (batches, _) = read.map_err(|_| self.not_leader())??;
            if !self.reads_uncommitted || batches.is_empty() {
                return Ok(batches);
            }
        }
        let read = Box::pin(handle.read_uncommitted(from, max_bytes)).await;
        read.map_err(|error| self.read_failed(from, error))
    }

    /// Counts records and their bytes as returned to a reader.
    pub fn count_returned(&self, records: u64, bytes: u64) {
        let stats = self.local.node.stats();
        stats.records_out.fetch_add(records, Ordering::Relaxed);
        stats.bytes_out.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Whether this node still has the role that it had at the lookup.
    fn is_served(&self) -> bool {
        match self.follows {
            true => self.is_in_sync_follower(),
            false => self.handle.role().leads,
        }
    }

    pub(super) fn not_leader(&self) -> FetchError {
        let partition = self.handle.name().clone();
        RouteError::NoLeader { partition }.into()
    }
}
