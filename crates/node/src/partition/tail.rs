//! Where a partition ends for consumer groups. Kafka clients commit only past records that they have received, so
//! offsets without such a record at the end of the log would look like lag for ever.

use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::PartitionHandle;
use pilgrimage_core::record::{Batch, largest_sparse, split_batches, without_redriven};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{LeaderEpoch, Offset};
use pilgrimage_storage::ReadError;

const READ_BYTES: usize = 64 * 1024;
/// How long a search waits for the object store. The next one continues where it stopped.
const COLD_TIMEOUT: Duration = Duration::from_millis(250);

/// Offsets at the end of the log that groups skip, as of the last search. Valid for one leader epoch, in which the log
/// is never truncated.
#[derive(Default)]
struct Tail(Mutex<Known>);

#[derive(Default, Clone)]
struct Known {
    epoch: LeaderEpoch,
    offsets: Range<Offset>,
    /// Whether the search stopped at a failed read, so that earlier offsets may belong to them.
    is_partial: bool,
}

#[derive(Default)]
pub(super) struct Tails {
    /// Redriven copies.
    copies: Tail,
    /// Offsets without records.
    gap: Tail,
}

impl Tail {
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PartitionHandle {
    /// Offsets that are known to hold only redriven copies, which groups skip.
    pub fn known_copies(&self) -> Range<Offset> {
        let known = self.shared.tail.copies.lock().clone();
        match known.epoch == self.role().epoch {
            true => known.offsets,
            false => Range::default(),
        }
    }

    /// The last stable offset, less the redriven copies just before it. Compaction never lowers it. `turn` waits until a batch
    /// of so many bytes may be decompressed.
    pub async fn end_before_copies<F: Future>(&self, turn: impl Fn(usize) -> F) -> Offset {
        let (epoch, known) = (self.role().epoch, self.known_copies());
        let stable = self.reader().last_stable_offset();
        let end_of = |batch: &Batch| Some(batch.header.end_offset());
        let local = known.end.max(self.reader().log_start())..stable;
        let (Ok(found) | Err(found)) = self.search_back(local, end_of, &turn).await;
        let end = match found {
            end if end == known.end => known.start,
            end => end,
        };
        *self.shared.tail.copies.lock() = Known {
            epoch,
            offsets: end..stable,
            is_partial: false,
        };
        end.max(self.start())
    }

    /// The offset after the last record below `end` that groups receive. Later ones may be compacted or aborted.
    pub async fn end_of_records<F: Future>(
        &self,
        end: Offset,
        is_compacted: bool,
        turn: impl Fn(usize) -> F,
    ) -> Offset {
        let end_of = |batch: &Batch| {
            let header = &batch.header;
            let last = || Some(batch.unpack().ok()?.records().last()?.ok()?.offset);
            match header.record_count {
                0 => None,
                count if header.last_offset_delta < count => Some(header.end_offset()),
                _ => Some(last().map_or(header.end_offset(), |last| Offset(last.0 + 1))),
            }
        };
        let (epoch, mut known) = (self.role().epoch, self.shared.tail.gap.lock().clone());
        if known.epoch != epoch || end < known.offsets.end {
            known = Known::default();
        }
        let (start, gap) = (self.start(), known.offsets);
        let searched = match self
            .search_back(gap.end.max(start)..end, end_of, &turn)
            .await
        {
            searched if searched != Ok(gap.end) => searched,
            // Compaction may have removed more since.
            _ if is_compacted || known.is_partial => {
                self.search_back(start..gap.start, end_of, &turn).await
            }
            _ => Ok(gap.start),
        };
        let (Ok(found) | Err(found)) = searched;
        let found = found.max(start).min(end);
        *self.shared.tail.gap.lock() = Known {
            epoch,
            offsets: found..end,
            is_partial: searched.is_err(),
        };
        found
    }

    /// The last `end_of` a batch in `range` that is no redriven copy, or else the start of the range. If a read fails,
    /// the error is the offset that the search had reached.
    async fn search_back<F: Future>(
        &self,
        range: Range<Offset>,
        end_of: fn(&Batch) -> Option<Offset>,
        turn: impl Fn(usize) -> F,
    ) -> Result<Offset, Offset> {
        let (floor, deadline) = (range.start, Instant::now() + tuning::deadline(COLD_TIMEOUT));
        // Logs are read forwards, so the search goes back in windows that double.
        let (mut until, mut window) = (range.end, 1_u64);
        while floor < until {
            let from = Offset(until.0.saturating_sub(window)).max(floor);
            let (mut next, mut found) = (from, None);
            while next < until {
                let read = self.read(next, READ_BYTES);
                let bytes = match next < self.reader().log_start() || self.prefers_store(next) {
                    true => timeout_at(deadline, read).await.or(Err(until))?,
                    false => read.await,
                };
                let bytes = match bytes {
                    Ok(bytes) => bytes,
                    // Corrupt offsets count as records.
                    Err(ReadError::Corrupt { .. }) => return Ok(until),
                    Err(_) => return Err(until),
                };
                let _turn = turn(largest_sparse(&bytes)).await;
                let batches = split_batches(bytes).unwrap_or_default();
                let Some(last) = batches.last() else {
                    return Err(until);
                };
                next = last.header.end_offset();
                let mut shown = batches.iter().rev().filter(|it| {
                    it.header.base_offset < until && !without_redriven(it.bytes()).is_empty()
                });
                found = shown.find_map(end_of).or(found);
            }
            if let Some(end) = found {
                return Ok(end.clamp(floor, until));
            }
            (until, window) = (from, window.saturating_mul(2));
        }
        Ok(until)
    }
}
