//! Reads for Kafka's isolation level `read_uncommitted`.

use bytes::Bytes;

use crate::{LogReader, ReadError};
use pilgrimage_core::transaction::without_markers;
use pilgrimage_core::types::Offset;

impl LogReader {
    /// As [`read`](Self::read), with the records of open and aborted Kafka transactions. Blocking.
    pub fn read_uncommitted(&self, from: Offset, max_bytes: usize) -> Result<Bytes, ReadError> {
        let stored = self.read_below(Self::end_before_open_parts, from, max_bytes)?;
        self.decrypt(without_markers(&stored))
    }
}
