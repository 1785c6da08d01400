//! Reads batches and decodes them into records.

use std::sync::Arc;

use super::Reader;
use crate::FetchError;
use crate::budget::record_memory;
use pilgrimage_core::record::{Batch, StoredRecord};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{FetchPosition, Offset, Partition, TopicName, TopicPartition};
use pilgrimage_storage::ReadError;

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
        let _turn = self.decompression().for_batches(&fetched.batches).await;
        let most = match self.budget.is_counted() {
            true => DECODED_BYTES.max(bytes),
            false => usize::MAX,
        };
        let Some((records, next)) = decode(fetched.batches, at.offset, bytes, most) else {
            let (topic, offset) = (topic.clone(), at.offset);
            let name = TopicPartition { topic, partition };
            return Err(FetchError::from_read(
                &name,
                offset,
                ReadError::Corrupt { offset },
            ));
        };
        Ok((records, next.unwrap_or(fetched.next)))
    }
}

/// The records from `at` on, up to the batch that reaches `bytes` or the record that reaches `most_memory`, and where
/// the rest begins if there is any. None if a batch is corrupt.
fn decode(
    mut batches: bytes::Bytes,
    at: Offset,
    bytes: usize,
    most_memory: usize,
) -> Option<(Vec<StoredRecord>, Option<FetchPosition>)> {
    let (mut records, mut unpacked, mut memory) = (Vec::new(), 0, 0);
    while !batches.is_empty() {
        let batch = Batch::take(&mut batches).ok()?;
        let epoch = Some(batch.header.leader_epoch);
        for record in batch.unpack().ok()?.records().skip_to(at) {
            let stored = record.ok()?.to_stored();
            let offset = Offset(stored.offset.0 + 1);
            memory += record_memory(&stored.record);
            records.push(stored);
            if most_memory <= memory {
                return Some((records, Some(FetchPosition { offset, epoch })));
            }
        }
        // Compressed batches may hold many times the bytes that were asked for.
        unpacked += batch.header.unpacked_len as usize;
        if bytes <= unpacked && !batches.is_empty() {
            let offset = batch.header.end_offset();
            return Some((records, Some(FetchPosition { offset, epoch })));
        }
    }
    Some((records, None))
}
