//! Reads batches and decodes them into records.

use std::sync::Arc;

use super::{Amount, Reader, RecordCursor, report_corrupt};
use crate::FetchError;
use crate::budget::record_memory;
use pilgrimage_core::record::{BatchError, RedrivenCopy, StoredRecord};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{FetchPosition, Offset, Partition, TopicName};

/// The memory of decoded records from which a read ends within a batch. The next read decompresses that batch again.
const DECODED_BYTES: usize = 4 * 1024 * 1024;
/// A caller that asks for fewer bytes wants a few records, of about `RECORD_BYTES` each, and not the rest of their batch.
const PARTIAL_BYTES: usize = 32 * 1024;
const RECORD_BYTES: usize = 256;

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
        let amount = match bytes < PARTIAL_BYTES {
            true => Amount::part(bytes, bytes.div_ceil(RECORD_BYTES)),
            false => bytes.into(),
        };
        let fetched = self.fetch_records(topic, partition, at, amount).await?;
        let cursor = RecordCursor::open(self.decompression(), fetched.batches).await;
        let most = match self.budget.is_counted() {
            true => DECODED_BYTES.max(bytes),
            false => usize::MAX,
        };
        let (records, next) = decode(cursor, at.offset, bytes, most)
            .map_err(|cause| report_corrupt(topic, partition, at.offset, cause))?;
        Ok((records, next.unwrap_or(fetched.next)))
    }

    /// As [`records_from`](Self::records_from), without the redriven copies that plain reads skip.
    #[boxed]
    pub async fn originals_from(
        self: &Arc<Self>,
        topic: &TopicName,
        partition: Partition,
        mut at: FetchPosition,
        bytes: usize,
    ) -> Result<(Vec<StoredRecord>, FetchPosition), FetchError> {
        let id = self.fetch_topic(topic).await?.entry.id;
        loop {
            let (mut records, next) = self.records_from(topic, partition, at, bytes).await?;
            let is_end = records.is_empty();
            records.retain(|it| {
                !RedrivenCopy::of_record(id, &it.record).is_some_and(RedrivenCopy::is_skipped)
            });
            if is_end || !records.is_empty() {
                return Ok((records, next));
            }
            at = next;
        }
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
