//! Reads single records of a partition, decoding a batch once for all that are near each other.

use std::ops::Range;
use std::sync::Arc;

use crate::FetchError;
use crate::read::Reader;
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{Offset, Partition, TopicName};

const READ_BYTES: usize = 32 * 1024;

/// The last read of a partition.
pub struct RecordCursor<'a> {
    reader: &'a Arc<Reader>,
    topic: &'a TopicName,
    partition: Partition,
    /// What the last read covered, and its records.
    offsets: Range<Offset>,
    records: Vec<StoredRecord>,
}

impl<'a> RecordCursor<'a> {
    /// A cursor that has read nothing yet.
    pub fn new(reader: &'a Arc<Reader>, topic: &'a TopicName, partition: Partition) -> Self {
        Self {
            reader,
            topic,
            partition,
            offsets: Offset::ZERO..Offset::ZERO,
            records: Vec::new(),
        }
    }

    /// The record at `offset` unless it is gone, and the next offset that may have one.
    pub async fn get(
        &mut self,
        offset: Offset,
    ) -> Result<(Option<StoredRecord>, Offset), FetchError> {
        if !self.offsets.contains(&offset) {
            let read = self.reader.records_from(
                self.topic,
                self.partition,
                offset.into(),
                threshold("cursor_bytes", 512, READ_BYTES),
            );
            (self.records, self.offsets) = match read.await {
                Ok((records, next)) => (records, offset..next.offset),
                Err(error) => (Vec::new(), offset..error.goes_on().ok_or(error)?),
            };
        }
        let (upto, after) = self
            .records
            .split_at(self.records.partition_point(|it| it.offset <= offset));
        let next = after.first().map_or(self.offsets.end, |it| it.offset);
        let record = upto.last().filter(|it| it.offset == offset).cloned();
        Ok((record, next.max(Offset(offset.0.saturating_add(1)))))
    }
}
