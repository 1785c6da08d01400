//! Builds batches whose offsets have gaps, for the copy of a log that has them.

use super::{Batch, BatchBuilder, Codec, Record};
use crate::types::Timestamp;

/// The most offsets of one batch. Kafka's clients take no more.
const MAX_SPAN: u32 = i32::MAX as u32;
/// A mirror writes a whole backlog at once, so speed counts more than size.
const ZSTD_LEVEL: i32 = 1;

/// Collects records and the gaps between them. With a gap, the batch is a [rewritten](super::Header::is_rewritten) one,
/// which the readers of every release know from compaction.
#[derive(Debug, Default)]
pub struct SparseBuilder {
    records: BatchBuilder,
    span: u32,
}

impl SparseBuilder {
    /// Leaves out up to so many offsets, and returns how many of them fit.
    pub fn skip(&mut self, offsets: u64) -> u64 {
        let taken = offsets.min((MAX_SPAN - self.span).into());
        self.span += taken as u32;
        taken
    }

    /// Adds a valid record at the next offset. The batch must not be [full](Self::is_full).
    pub fn push(&mut self, record: &Record) {
        self.records.push_at(self.span, record, Timestamp(0));
        self.span += 1;
    }

    /// Whether it can span no more offsets.
    pub fn is_full(&self) -> bool {
        self.span == MAX_SPAN
    }

    /// Length of the batch so far, uncompressed.
    pub fn batch_len(&self) -> usize {
        self.records.batch_len()
    }

    /// The batch, not yet assigned to a log. None if it spans no offset.
    pub fn build(self, codec: Codec) -> Option<Batch> {
        self.records.build_spanning(self.span, codec, ZSTD_LEVEL)
    }
}
