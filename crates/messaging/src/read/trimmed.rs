//! Keeps trimmed records out of reads: those of a batch that a trim has cut, and those on a stale replica.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::Reader;
use pilgrimage_core::record::{Header, cut_at};
use pilgrimage_core::tasks::{boxed, bulk};
use pilgrimage_core::tuning;
use pilgrimage_core::types::Offset;
use pilgrimage_node::partition::PartitionHandle;
use pilgrimage_storage::ReadError;

/// How long reads do not wait for the metadata again after a wait in vain.
const CATCH_UP_BACKOFF: Duration = Duration::from_secs(5);
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// When a read last failed to get a read index.
#[derive(Default)]
pub(super) struct CatchUps(Mutex<Option<Instant>>);

impl CatchUps {
    fn failed_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reader {
    /// A node that was paused or cut off may have missed a trim, so it applies the latest metadata before it reads.
    /// Without a quorum it serves what it has.
    pub(super) async fn learn_missed_trims(&self, handle: &PartitionHandle) {
        if !self.node.contact().is_current() {
            self.catch_up(handle).await;
        }
    }

    #[boxed]
    async fn catch_up(&self, handle: &PartitionHandle) {
        let view = self.node.view();
        let record = view.partition(handle.reader().topic_id(), handle.name().partition);
        let is_alone = record.is_some_and(|record| record.replicas.len() == 1);
        if !is_alone {
            self.catch_up_metadata().await;
        }
        handle.learn_start(&self.node.store().catalog());
    }

    /// Waits briefly for a read index, and returns whether this node has applied one.
    #[boxed]
    pub(crate) async fn catch_up_metadata(&self) -> bool {
        let failed_at = *self.catch_ups.failed_at();
        if failed_at.is_some_and(|at| at.elapsed() <= CATCH_UP_BACKOFF) {
            return false;
        }
        let round = async { self.node.next_round().await.await };
        let is_current =
            tokio::time::timeout(tuning::deadline(CATCH_UP_TIMEOUT), round).await == Ok(Ok(()));
        if !is_current {
            *self.catch_ups.failed_at() = Some(Instant::now());
        }
        is_current
    }

    /// The batches at `from`, without the records below the partition's start.
    pub(super) async fn read_untrimmed(
        &self,
        handle: &PartitionHandle,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Bytes, ReadError> {
        let batches = handle.read(from, max_bytes).await?;
        let Some(first) = Header::parse(&batches)
            .ok()
            .filter(|it| it.base_offset < from)
        else {
            return Ok(batches);
        };
        let start = handle.start().min(from);
        if start <= first.base_offset {
            return Ok(batches);
        }
        let turn = self.decompression().take(first.unpacked_len as usize).await;
        let cut = bulk::spawn(move || {
            let _turn = turn;
            cut_at(batches, start)
        });
        let offset = first.base_offset;
        cut.await
            .or(Err(ReadError::Closed))?
            .or(Err(ReadError::Corrupt { offset }))
    }
}
