//! Reads batches and decodes them into records.

use std::sync::Arc;

use super::Reader;
use crate::FetchError;
use pilgrimage_core::record::{Batch, Header, StoredRecord};
use pilgrimage_core::types::{FetchPosition, Offset, Partition, TopicName, TopicPartition};
use pilgrimage_storage::ReadError;

impl Reader {
    /// Some records from `at` on, in batches of about so many bytes, and where the next ones are. There is at
    /// least one, unless the partition has none from there on.
    pub async fn records_from(
        self: &Arc<Self>,
        topic: &TopicName,
        partition: Partition,
        at: FetchPosition,
        bytes: usize,
    ) -> Result<(Vec<StoredRecord>, FetchPosition), FetchError> {
        let fetched = self.fetch_records(topic, partition, at, bytes).await?;
        let (mut batches, mut records) = (fetched.batches, Vec::new());
        let mut unpacked = 0;
        while !batches.is_empty() {
            let Some((header, read)) = unpack(&mut batches, at.offset) else {
                let name = TopicPartition {
                    topic: topic.clone(),
                    partition,
                };
                let offset = at.offset;
                return Err(FetchError::from_read(
                    &name,
                    offset,
                    ReadError::Corrupt { offset },
                ));
            };
            records.extend(read);
            // Compressed batches may hold many times the bytes that were asked for.
            unpacked += header.unpacked_len as usize;
            if bytes <= unpacked && !batches.is_empty() {
                let (offset, epoch) = (header.end_offset(), Some(header.leader_epoch));
                return Ok((records, FetchPosition { offset, epoch }));
            }
        }
        Ok((records, fetched.next))
    }
}

/// The header of the first batch, and its records from `at` on. `None`: damaged.
fn unpack(batches: &mut bytes::Bytes, at: Offset) -> Option<(Header, Vec<StoredRecord>)> {
    let batch = Batch::take(batches).ok()?;
    let unpacked = batch.unpack().ok()?;
    let records = unpacked
        .records()
        .map(|record| record.map(|record| record.to_stored()));
    let mut records = records.collect::<Result<Vec<_>, _>>().ok()?;
    records.retain(|record| at <= record.offset);
    Some((batch.header.clone(), records))
}
