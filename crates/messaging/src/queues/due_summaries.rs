//! Describes a backlog from summaries of its stretches, so that the log is read once for all samples and all queues.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

use quick_cache::sync::Cache;
use tokio::time::Instant;

use super::look::deliver_at;
use crate::budget::Decompression;
use crate::read::{RecordCursor, report_corrupt};
use pilgrimage_core::record::{BatchError, RedrivenCopy};
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::memory::MemoryPlan;
use pilgrimage_core::types::{GroupName, LeaderEpoch, Offset, Timestamp};
use pilgrimage_engine::queue::Ranges;
use pilgrimage_node::node::rpc::PartitionKey;
use pilgrimage_node::partition::{PartitionHandle, RecordsVersion};

/// The memory of all summaries, and the most that one takes.
const CACHE_BYTES: usize = 10 * 1024 * 1024;
const SUMMARY_BYTES: usize = 512;
/// The bytes of the log that one summary covers.
pub(super) const STRETCH_BYTES: usize = 1024 * 1024;
/// The due times that a summary keeps. Once they have passed, its stretch is read again.
const DUE_TIMES: usize = 32;

/// A partition in one leader epoch, during which its committed records are never truncated.
type Source = (PartitionKey, LeaderEpoch);
/// The first offset of a stretch, and the [owner](Selection::owner) of a summary that is not for all queues.
type Key = (Source, u64, Option<u64>);

/// The records of a partition that count for a queue.
pub(super) struct Selection {
    /// Records that were redriven for others do not count.
    pub(super) queue: Option<GroupName>,
    pub(super) only: Ranges,
    /// The end of the log.
    pub(super) end: u64,
    pub(super) is_compacted: bool,
    pub(super) now: Timestamp,
}

#[derive(Clone, Copy, PartialEq, Hash)]
enum Purpose {
    Count,
    OldestDue,
}

impl Selection {
    /// The next run of offsets that count.
    fn next(&self, from: u64) -> Option<Range<u64>> {
        self.only.within(from..self.end).next()
    }

    /// The two purposes select different offsets, so each has its own summaries.
    fn owner(&self, purpose: Purpose) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.queue, purpose).hash(&mut hasher);
        hasher.finish()
    }

    fn hash_within(&self, offsets: Range<u64>) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.only
            .within(offsets)
            .for_each(|it| it.hash(&mut hasher));
        hasher.finish()
    }
}

#[derive(Debug, Default)]
struct Summary {
    end: u64,
    bytes: usize,
    /// Whether it is short because the log ended. Once the log has grown, a longer one replaces it.
    is_short: bool,
    /// A hash of the offsets that count, and how many of them have no record for the queue.
    selected: u64,
    gaps: u64,
    has_copies: bool,
    made_at: Timestamp,
    /// The number of records that were due after `made_at`, their earliest due times in order, and the last one.
    delayed: u64,
    earliest: Vec<Timestamp>,
    last: Timestamp,
    first_due: Option<FirstDue>,
}

/// The earliest time at which one of some records is due, and when the last of them was appended.
#[derive(Debug, Clone, Copy)]
struct FirstDue {
    due: Timestamp,
    appended: Timestamp,
}

impl FirstDue {
    /// No later record can have been due before its append.
    fn is_final(self) -> bool {
        self.due <= self.appended
    }

    fn after(self, earlier: Option<Self>) -> Self {
        match earlier {
            Some(earlier) if earlier.is_final() => earlier,
            Some(earlier) => Self {
                due: self.due.min(earlier.due),
                ..self
            },
            None => self,
        }
    }
}

impl Summary {
    /// Covers the offsets from `start` as far as the batches go, or up to one at which another summary `begins`.
    fn of(
        mut cursor: RecordCursor,
        start: u64,
        selection: &Selection,
        begins: impl Fn(u64) -> bool,
    ) -> Result<Option<Self>, BatchError> {
        let (mut summary, mut records, mut due) = (Self::default(), 0, Vec::new());
        let (mut end, now) = (start, selection.now);
        while !cursor.is_empty()
            && let Some(next) = selection.next(end)
            && (end == start || !begins(next.start))
        {
            let batch = cursor.next_batch()?;
            end = batch.header.end_offset().0.min(selection.end);
            summary.bytes += batch.weight();
            for record in batch.decompress()?.records().skip_to(Offset(start)) {
                let record = record?;
                if end <= record.offset.0 || !selection.only.contains(record.offset.0) {
                    continue;
                }
                let copy = RedrivenCopy::of(&batch.header, &record);
                summary.has_copies |= copy.is_some();
                let foreign =
                    copy.filter(|it| selection.queue.as_ref().is_some_and(|own| !it.is_for(own)));
                let at = deliver_at(&record);
                if foreign.is_none_or(|it| it.replaces.is_some()) {
                    records += 1;
                    due.extend(at.filter(|at| now < *at));
                }
                if foreign.is_none() {
                    // A rewritten batch may not know its append time.
                    let appended = Some(batch.header.append_time).filter(|it| it.0 != 0);
                    let appended = appended.unwrap_or(record.timestamp);
                    let due = at.map_or(appended, |it| it.max(appended));
                    summary.first_due = Some(FirstDue { due, appended }.after(summary.first_due));
                }
            }
        }
        due.sort_unstable();
        let selected = selection
            .only
            .within(start..end)
            .map(|it| it.end - it.start);
        Ok((start < end).then(|| Self {
            end,
            is_short: end == selection.end && summary.bytes < stretch_bytes() / 4,
            selected: selection.hash_within(start..end),
            gaps: selected.sum::<u64>().saturating_sub(records),
            made_at: now,
            delayed: due.len() as u64,
            earliest: due[..due.len().min(threshold("summary_due_times", 1, DUE_TIMES))].to_vec(),
            last: due.last().copied().unwrap_or_default(),
            ..summary
        }))
    }

    /// Whether it has counted the same offsets from `start` on as this selection would.
    fn is_of(&self, start: u64, selection: &Selection) -> bool {
        (self.end == selection.end || (self.end < selection.end && !self.is_short))
            && self.selected == selection.hash_within(start..self.end)
    }

    /// The number of records that are due after `now`, if the summary can tell.
    fn delayed_at(&self, now: Timestamp) -> Option<u64> {
        let passed = self.earliest.partition_point(|due| *due <= now);
        match self.last <= now {
            _ if now < self.made_at => None,
            true => Some(0),
            false => (passed < self.earliest.len()).then(|| self.delayed - passed as u64),
        }
    }
}

fn stretch_bytes() -> usize {
    threshold("summary_bytes", 512, STRETCH_BYTES)
}

/// What a count may spend.
pub(super) struct Allowance {
    /// The bytes at the start of the backlog to which the other bounds do not apply.
    pub(super) bytes: usize,
    /// The number of partitions that are being counted, and share the cache.
    pub(super) partitions: usize,
    /// No further read begins after this. The next count gets further, because it finds the summaries of this one.
    pub(super) deadline: Instant,
}

/// The summaries of the partitions that this node leads.
pub(super) struct DueSummaries {
    cache: Arc<Cache<Key, (RecordsVersion, Arc<Summary>)>>,
    capacity: usize,
    decompression: Decompression,
}

impl DueSummaries {
    pub(super) fn new(memory: MemoryPlan, decompression: Decompression) -> Self {
        let capacity = memory.cache(CACHE_BYTES) / SUMMARY_BYTES;
        let cache = Arc::new(Cache::new(capacity));
        Self {
            cache,
            capacity,
            decompression,
        }
    }

    pub(super) fn clear(&self) {
        self.cache.clear();
    }

    /// From the offset `from` on, counts the records that are not due yet, and the offsets without a record. It stops at
    /// records that cannot be read.
    pub(super) async fn count(
        &self,
        handle: &PartitionHandle,
        mut from: u64,
        selection: Selection,
        allowance: Allowance,
    ) -> (u64, u64) {
        let selection = Arc::new(selection);
        let (mut delayed, mut gaps, mut bytes, mut has_read) = (0, 0, 0, false);
        // A backlog that does not fit would evict its own summaries, and be read again by every count.
        let mut room = self.capacity / 2 / allowance.partitions;
        while let Some(Range { start, .. }) = selection.next(from)
            && (bytes < allowance.bytes || room != 0)
        {
            let is_late = || has_read && allowance.deadline <= Instant::now();
            let summary = match self.known(handle, start, &selection, Purpose::Count) {
                None if allowance.bytes <= bytes && is_late() => None,
                None => {
                    has_read = true;
                    let stretch = (start, stretch_bytes());
                    self.read(handle, stretch, &selection, Purpose::Count).await
                }
                known => known,
            };
            let Some(summary) = summary else { break };
            delayed += summary.delayed_at(selection.now).unwrap_or(0);
            (gaps, bytes) = (gaps + summary.gaps, bytes + summary.bytes);
            (from, room) = (summary.end, room.saturating_sub(1));
        }
        (delayed, gaps)
    }

    /// Since when the oldest record has been due. It gives up after a stretch of delayed records.
    pub(super) async fn oldest_due(
        &self,
        handle: &PartitionHandle,
        selection: Selection,
    ) -> Option<Timestamp> {
        let (selection, purpose) = (Arc::new(selection), Purpose::OldestDue);
        let (mut from, mut bytes, mut first) = (handle.start().0, 0, None);
        while let Some(Range { start, .. }) = selection.next(from)
            && bytes < STRETCH_BYTES
            && !first.is_some_and(FirstDue::is_final)
        {
            // Usually the first batch settles it.
            let stretch = (start, if bytes == 0 { 1 } else { stretch_bytes() });
            let summary = match self.known(handle, start, &selection, purpose) {
                None => self.read(handle, stretch, &selection, purpose).await,
                known => known,
            };
            let Some(summary) = summary else { break };
            first = summary.first_due.map(|it| it.after(first)).or(first);
            (from, bytes) = (summary.end, bytes + summary.bytes);
        }
        let first = first.filter(|it| it.is_final() || it.due <= selection.now)?;
        Some(first.due)
    }

    fn known(
        &self,
        handle: &PartitionHandle,
        start: u64,
        selection: &Selection,
        purpose: Purpose,
    ) -> Option<Arc<Summary>> {
        let (source, version) = (source_of(handle), handle.version_at(Offset(start))?);
        // Retention gives all that remains in the object store a new version, but only compaction changes it.
        let is_lasting = !version.is_local() && !selection.is_compacted;
        let valid = |owner| {
            let (known, summary) = self.cache.get(&(source, start, owner))?;
            let is_timely =
                purpose == Purpose::OldestDue || summary.delayed_at(selection.now).is_some();
            (is_timely && (is_lasting || known == version) && summary.is_of(start, selection))
                .then_some(summary)
        };
        valid(None).or_else(|| valid(Some(selection.owner(purpose))))
    }

    /// Summarises about so many `bytes` from `start` on.
    async fn read(
        &self,
        handle: &PartitionHandle,
        (start, bytes): (u64, usize),
        selection: &Arc<Selection>,
        purpose: Purpose,
    ) -> Option<Arc<Summary>> {
        let (source, version) = (source_of(handle), handle.version_at(Offset(start))?);
        let batches = handle.read(Offset(start), bytes).await.ok()?;
        let cursor = RecordCursor::open(&self.decompression, batches).await;
        let (cache, name) = (self.cache.clone(), handle.name().clone());
        let (selection, owner) = (selection.clone(), Some(selection.owner(purpose)));
        let summarised = tokio::task::spawn_blocking(move || {
            let begins = |at| {
                [None, owner]
                    .iter()
                    .any(|it| cache.contains_key(&(source, at, *it)))
            };
            let summary = Summary::of(cursor, start, &selection, begins)
                .map_err(|cause| report_corrupt(&name.topic, name.partition, Offset(start), cause));
            let summary = Arc::new(summary.ok()??);
            let is_for_all = !summary.has_copies && summary.end <= selection.next(start)?.end;
            let key = (source, start, owner.filter(|_| !is_for_all));
            cache.insert(key, (version, summary.clone()));
            Some(summary)
        });
        summarised.await.ok()?
    }
}

fn source_of(handle: &PartitionHandle) -> Source {
    (PartitionKey::of(handle), handle.role().epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_counts_until_its_due_times_have_passed_and_again_after_the_last() {
        let summary = Summary {
            made_at: Timestamp(5),
            delayed: 100,
            earliest: vec![Timestamp(10), Timestamp(20)],
            last: Timestamp(90),
            ..Summary::default()
        };
        let counts = [4, 9, 10, 20, 90].map(|now| summary.delayed_at(Timestamp(now)));
        assert_eq!(counts, [None, Some(100), Some(99), None, Some(0)]);
    }
}
