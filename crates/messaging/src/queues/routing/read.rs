//! Reads the records that the router compares.

use super::table::Chunk;
use crate::Fetched;
use crate::budget::{READ_COPIES, Share, header_memory};
use crate::queues::Queues;
use pilgrimage_core::record::Batch;
use pilgrimage_core::types::Offset;
use pilgrimage_node::node::rpc::PartitionKey;

/// What a decoded record costs besides its key, value and headers.
const RECORD_OVERHEAD: usize = 64;

/// About `max_bytes` of records, with their share of the read budget. None if the partition cannot be read now.
pub(super) async fn read(
    queues: &Queues,
    key: PartitionKey,
    from: u64,
    max_bytes: usize,
) -> Option<(Chunk, Share)> {
    let (reader, topic) = (&queues.reader, queues.node.topic_by_id(key.topic)?);
    let (name, mut memory) = (&topic.entry.name, reader.budget.reserve(max_bytes).await);
    let fetching = reader.fetch(name, key.partition, Offset(from), max_bytes);
    let chunk = match memory
        .run(reader.while_led(name, key.partition, fetching))
        .await
    {
        Ok(fetched) => {
            let _turn = reader.decompression().for_batches(&fetched.batches).await;
            decode(fetched, from, max_bytes)?
        }
        Err(error) => Chunk {
            offsets: from..error.goes_on()?.0,
            records: None,
            is_last: false,
        },
    };
    (chunk.is_last || !chunk.offsets.is_empty()).then_some((chunk, memory.read))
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
            let stored = record.to_stored();
            // The share is several times `max_bytes`, and must hold the decoded headers too.
            bytes += RECORD_OVERHEAD
                + record
                    .size()
                    .max(header_memory(&stored.record) / READ_COPIES);
            records.push(stored);
        }
        end = end.max(batch.header.end_offset().0);
    }
    Some(Chunk {
        offsets: from..end,
        records: Some(records),
        is_last: fetched.high_watermark.0 <= end,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::record::{BatchBuilder, Codec, Producer, Record};
    use pilgrimage_core::types::Timestamp;

    #[test]
    fn a_chunk_with_many_small_headers_fits_its_share() {
        let record = (0..60).fold(Record::text(""), |it, _| it.with_header("a", ""));
        let mut builder = BatchBuilder::default();
        (0..1000).for_each(|_| builder.push(&record, Timestamp(0)));
        let fetched = Fetched {
            batches: builder
                .build(Codec::None, Producer::default())
                .unwrap()
                .into(),
            next: Offset(1000).into(),
            high_watermark: Offset(1000),
        };
        let records = decode(fetched, 0, 100_000).unwrap().records.unwrap();
        let memory: usize = records[1..]
            .iter()
            .map(|it| header_memory(&it.record))
            .sum();
        assert!(memory <= READ_COPIES * 100_000, "{memory}");
    }
}
