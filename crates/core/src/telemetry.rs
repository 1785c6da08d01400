//! Counters of the node, and the declarations of all metrics.

mod declarations;

pub use declarations::*;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// What a node has done since it started. Counted here once; `/metrics` and `/v1/node` read it.
#[derive(Debug, Default)]
pub struct Stats {
    /// Records appended.
    pub records_in: AtomicU64,
    /// Batch bytes appended.
    pub bytes_in: AtomicU64,
    /// Records handed to readers.
    pub records_out: AtomicU64,
    /// Batch bytes handed to readers.
    pub bytes_out: AtomicU64,
    /// fdatasync calls on segments that have begun.
    pub fsyncs_begun: AtomicU64,
    /// fdatasync calls on segments that have ended.
    pub fsyncs: AtomicU64,
    /// Those of them that took more than a second.
    pub late_fsyncs: AtomicU64,
    /// Nanoseconds that those took in all.
    pub fsync_nanos: AtomicU64,
    /// Produce requests recognised as repeats.
    pub duplicates: AtomicU64,
    /// Bytes cut from torn tails during recovery.
    pub recovery_truncated_bytes: AtomicU64,
    /// Reads refused because bytes did not match their checksum.
    pub corrupt_reads: AtomicU64,
    /// Times that a leader could not read, and its own disk kept it from mending that.
    pub unmended_reads: AtomicU64,
    /// Bytes that compression saves in the segments that were recompressed.
    pub compression_saved_bytes: AtomicU64,
    /// Bytes deleted by retention.
    pub retention_deleted_bytes: AtomicU64,
    /// Batch bytes copied from leaders.
    pub replicated_bytes: AtomicU64,
    /// Batch bytes read again to see whether they are what they were.
    pub scrubbed_bytes: AtomicU64,
    /// Ranges of records that were found damaged.
    pub damaged_ranges: AtomicU64,
    /// Ranges of records that were replaced by those of other copies.
    pub repaired_ranges: AtomicU64,
}

/// A sync that takes longer holds up everybody who waits for the partition.
const LATE: Duration = Duration::from_secs(1);

impl Stats {
    /// Counts one fdatasync that has ended; its beginning is counted in `fsyncs_begun`.
    pub fn fsynced(&self, took: Duration) {
        self.fsyncs.fetch_add(1, Ordering::Relaxed);
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.fsync_nanos.fetch_add(nanos, Ordering::Relaxed);
        if LATE < took {
            self.late_fsyncs.fetch_add(1, Ordering::Relaxed);
        }
        metrics::histogram!(FSYNC_SECONDS).record(took.as_secs_f64());
    }

    /// Every counter with the name under which it is exported.
    pub fn counters(&self) -> [(&'static str, u64); 14] {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        [
            (RECORDS_IN, read(&self.records_in)),
            (BYTES_IN, read(&self.bytes_in)),
            (RECORDS_OUT, read(&self.records_out)),
            (BYTES_OUT, read(&self.bytes_out)),
            (FSYNCS, read(&self.fsyncs)),
            (DUPLICATES, read(&self.duplicates)),
            (
                RECOVERY_TRUNCATED_BYTES,
                read(&self.recovery_truncated_bytes),
            ),
            (CORRUPT_READS, read(&self.corrupt_reads)),
            (COMPRESSION_SAVED_BYTES, read(&self.compression_saved_bytes)),
            (RETENTION_DELETED_BYTES, read(&self.retention_deleted_bytes)),
            (REPLICATED_BYTES, read(&self.replicated_bytes)),
            (SCRUBBED_BYTES, read(&self.scrubbed_bytes)),
            (DAMAGED_RANGES, read(&self.damaged_ranges)),
            (REPAIRED_RANGES, read(&self.repaired_ranges)),
        ]
    }
}
