//! Reads the records of acquired messages again, for a consumer that has not kept them in memory.

use bytes::Bytes;

use crate::queues::MessageReader;
use pilgrimage_core::record::{Batch, StoredRecord};
use pilgrimage_core::tasks::boxed;
use pilgrimage_engine::queue::{Position, Read, ReadKind};

/// Bytes read at a time, unless a batch is larger.
const READ_BYTES: usize = 32 * 1024;

impl MessageReader {
    /// The record at each position, unless it is gone or corrupt. None if a partition cannot be read now. The caller
    /// must have charged the records to a budget.
    #[boxed]
    pub async fn reread(&self, positions: &[Position]) -> Option<Vec<Option<StoredRecord>>> {
        let mut memory = self.reader.budget.reserve(READ_BYTES).await;
        let mut found = Vec::with_capacity(positions.len());
        let follows = |one: &Position, next: &Position| {
            (one.topic, one.partition) == (next.topic, next.partition) && one.offset < next.offset
        };
        while let Some(run) = positions[found.len()..].chunk_by(follows).next() {
            memory.filled = 0;
            let records = memory.run(self.reread_start(run)).await?;
            if records.is_empty() {
                found.push(None);
            }
            found.extend(records);
        }
        Some(found)
    }

    /// What one read finds of ascending positions in a partition. It is empty if the first record is gone.
    async fn reread_start(&self, run: &[Position]) -> Option<Vec<Option<StoredRecord>>> {
        let (first, mut found) = (run.first()?, Vec::new());
        let Some(topic) = self.node.topic_by_id(first.topic) else {
            return Some(found);
        };
        let read = Read {
            topic: first.topic,
            partition: first.partition,
            from: first.offset,
            kind: ReadKind::Messages(run.len() as u32),
        };
        let reads = [read];
        let fetching = self.fetch_for_queue(&topic.entry.name, &reads, first.offset, READ_BYTES);
        match fetching.await {
            // A new leader may not show the record yet.
            Ok((_, end)) if end <= first.offset => return None,
            Ok((batches, _)) => {
                let _turn = self.reader.decompression().for_batches(&batches).await;
                pick(batches, run, &mut found);
            }
            Err(error) => _ = error.goes_on()?,
        }
        Some(found)
    }
}

/// Adds the records at the first positions of `run` to `found`, as far as the batches are valid and reach.
fn pick(mut batches: Bytes, run: &[Position], found: &mut Vec<Option<StoredRecord>>) -> Option<()> {
    loop {
        let wanted = run.get(found.len())?.offset;
        let batch = Batch::take(&mut batches).ok()?;
        if batch.header.end_offset() <= wanted {
            continue;
        }
        for record in batch.unpack().ok()?.records().skip_to(wanted) {
            let record = record.ok()?;
            while run.get(found.len())?.offset < record.offset {
                found.push(None);
            }
            if run.get(found.len())?.offset == record.offset {
                found.push(Some(record.to_stored()));
            }
        }
    }
}
