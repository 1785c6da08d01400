//! Reads the records that the router compares.

use super::table::Chunk;
use crate::Fetched;
use crate::budget::Share;
use crate::queues::Queues;
use pilgrimage_core::record::{Batch, StoredRecord};
use pilgrimage_core::types::Offset;
use pilgrimage_node::node::rpc::PartitionKey;

/// What a decoded record costs besides its key, value and headers.
const RECORD_OVERHEAD: usize = 64;

pub(super) fn memory_of(stored: &StoredRecord) -> usize {
    size_of::<StoredRecord>() + stored.record.size()
}

/// About `max_bytes` of records, with their share of the read budget. None if the partition cannot be read now.
pub(super) async fn read(
    queues: &Queues,
    key: PartitionKey,
    from: u64,
    max_bytes: usize,
) -> Option<(Chunk, Share)> {
    let (reader, topic) = (&queues.reader, queues.node.topic_by_id(key.topic)?);
    let (name, share) = (&topic.entry.name, reader.budget.take(max_bytes).await);
    let fetching = reader.fetch(name, key.partition, Offset(from), max_bytes);
    let chunk = match reader.while_led(name, key.partition, fetching).await {
        Ok(fetched) => decode(fetched, from, max_bytes)?,
        Err(error) => Chunk {
            offsets: from..error.goes_on()?.0,
            records: None,
            is_last: false,
        },
    };
    (chunk.is_last || !chunk.offsets.is_empty()).then_some((chunk, share))
}

/// None if a batch is corrupt.
fn decode(mut fetched: Fetched, from: u64, max_bytes: usize) -> Option<Chunk> {
    let (mut records, mut end, mut bytes) = (Vec::new(), from, 0);
    'batches: while !fetched.batches.is_empty() {
        let batch = Batch::take(&mut fetched.batches).ok()?;
        for record in batch.unpack().ok()?.records().skip_to(Offset(from)) {
            let record = record.ok()?;
            if max_bytes <= bytes {
                end = record.offset.0;
                break 'batches;
            }
            bytes += record.size() + RECORD_OVERHEAD;
            records.push(record.to_stored());
        }
        end = end.max(batch.header.end_offset().0);
    }
    Some(Chunk {
        offsets: from..end,
        records: Some(records),
        is_last: fetched.high_watermark.0 <= end,
    })
}
