//! A leader's last small append, kept in memory for the followers and readers that wait for it.
//!
//! Reading it back would cost each of them a system call, and a walk over up to 4 KiB of earlier batches. The copy
//! is dropped before any other job runs on the log, so it never differs from the log, and an idle partition has none.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::{Bytes, BytesMut};

use pilgrimage_core::record::{Header, TransactionTag};
use pilgrimage_core::types::Offset;
use pilgrimage_storage::LogReader;

/// Most bytes that a partition keeps. A larger append gains little.
const KEPT_BYTES: usize = 8 * 1024;

#[derive(Default)]
pub(super) struct Recent(Mutex<Option<Kept>>);

struct Kept {
    offsets: Range<Offset>,
    batches: Bytes,
    /// Whether readers get them as they are: neither encrypted nor of a Kafka transaction.
    is_plain: bool,
}

impl Recent {
    /// Keeps batches that were just appended behind others in the same segment.
    pub(super) fn keep(&self, headers: &[Header], batches: &[BytesMut]) {
        let is_small = batches.iter().map(BytesMut::len).sum::<usize>() <= KEPT_BYTES;
        let ends = headers.first().zip(headers.last());
        // Only the log knows whether a batch without a predecessor begins a chain.
        let ends =
            ends.filter(|(first, _)| is_small && first.prev_crc != 0 && !first.is_rewritten());
        *self.kept() = ends.map(|(first, last)| Kept {
            offsets: first.base_offset..last.end_offset(),
            batches: batches.concat().into(),
            is_plain: headers
                .iter()
                .zip(batches)
                .all(|(header, batch)| header.key_id == 0 && TransactionTag::of(batch).is_none()),
        });
    }

    pub(super) fn clear(&self) {
        *self.kept() = None;
    }

    /// Drops the copy if it ends at or before `end`.
    pub(super) fn clear_below(&self, end: Offset) {
        self.kept().take_if(|kept| kept.offsets.end <= end);
    }

    /// What [`LogReader::read`] would return, if that is the copy.
    pub(super) fn read(&self, log: &LogReader, from: Offset, max_bytes: usize) -> Option<Bytes> {
        let kept = self.kept();
        let kept = kept.as_ref().filter(|kept| kept.is_plain)?;
        // Under the lock, so that the offset is not one of records that have replaced these.
        kept.covering(from..log.last_stable_offset(), max_bytes)
    }

    /// The batches that [`LogReader::read_replica`] would return, if they are the copy.
    pub(super) fn read_replica(
        &self,
        log: &LogReader,
        from: Offset,
        max_bytes: usize,
    ) -> Option<Bytes> {
        let kept = self.kept();
        kept.as_ref()?.covering(from..log.log_end(), max_bytes)
    }

    fn kept(&self) -> MutexGuard<'_, Option<Kept>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Kept {
    fn covering(&self, offsets: Range<Offset>, max_bytes: usize) -> Option<Bytes> {
        (self.offsets == offsets && self.batches.len() <= max_bytes).then(|| self.batches.clone())
    }
}
