//! Reads batches and decodes them into records.

use std::sync::Arc;

use super::{Reader, RecordCursor, report_corrupt};
use crate::FetchError;
use crate::budget::record_memory;
use pilgrimage_core::record::{BatchError, StoredRecord};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{FetchPosition, Offset, Partition, TopicName};

/// The memory of decoded records from which a read ends within a batch. The next read decompresses that batch again.
const DECODED_BYTES: usize = 4 * 1024 * 1024;

impl Reader {
    /// Some records from `at` on, in batches of about so many bytes, and where the next ones are. There is at
    /// least one, unless the partition has none from there on.
    #[boxed]
    pub async fn records_from(
        self: &Arc<Self>,
        topic: &TopicName,
        partition: Partition,
        at: FetchPosition,
        bytes: usize,
    ) -> Result<(Vec<StoredRecord>, FetchPosition), FetchError> {
        let fetched = self.fetch_records(topic, partition, at, bytes).await?;
        let cursor = RecordCursor::open(self.decompression(), fetched.batches).await;
        let most = match self.budget.is_counted() {
            true => DECODED_BYTES.max(bytes),
            false => usize::MAX,
        };
        let (records, next) = decode(cursor, at.offset, bytes, most)
            .map_err(|cause| report_corrupt(topic, partition, at.offset, cause))?;
        Ok((records, next.unwrap_or(fetched.next)))
    }
}

/// The records from `at` on, up to the batch that reaches `bytes` or the record that reaches `most_memory`, and where
/// the rest begins if there is any.
pub(super) fn decode(
    mut cursor: RecordCursor,
    at: Offset,
    bytes: usize,
    most_memory: usize,
) -> Result<(Vec<StoredRecord>, Option<FetchPosition>), BatchError> {
    let (mut records, mut unpacked, mut memory) = (Vec::new(), 0, 0);
    while !cursor.is_empty() {
        let batch = cursor.next_batch()?;
        let epoch = Some(batch.header.leader_epoch);
        for record in batch.decompress()?.records().skip_to(at) {
            let stored = record?.to_stored();
            let offset = Offset(stored.offset.0 + 1);
            memory += record_memory(&stored.record);
            records.push(stored);
            if most_memory <= memory {
                return Ok((records, Some(FetchPosition { offset, epoch })));
            }
        }
        // Compressed batches may hold many times the bytes that were asked for.
        unpacked += batch.header.unpacked_len as usize;
        let offset = batch.header.end_offset();
        if bytes <= unpacked && !cursor.is_empty() {
            return Ok((records, Some(FetchPosition { offset, epoch })));
        }
    }
    Ok((records, None))
}
