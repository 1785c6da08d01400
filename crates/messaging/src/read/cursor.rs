//! The cursor through which stored records are read.

use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use crate::FetchError;
use crate::budget::{Decompression, Share};
use pilgrimage_core::record::{Batch, BatchError, StoredRecord, Unpacked};
use pilgrimage_core::types::{Offset, Partition, TopicName, TopicPartition};

/// The batches of a read, with the turn to decompress them one at a time. Drop it before waiting for anything else.
#[derive(Debug)]
pub struct RecordCursor {
    rest: Bytes,
    _turn: Share,
}

impl RecordCursor {
    /// Waits for the turn, unless no batch is compressed. The caller must not hold another.
    pub async fn open(decompression: &Decompression, batches: Bytes) -> Self {
        Self {
            _turn: decompression.for_batches(&batches).await,
            rest: batches,
        }
    }

    /// For a caller whose own turn covers these batches.
    pub(crate) fn in_callers_turn(batches: Bytes) -> Self {
        Self {
            rest: batches,
            _turn: Share::default(),
        }
    }

    /// Whether all batches have been taken.
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next batch. It fails if there is none.
    #[inline]
    pub fn next_batch(&mut self) -> Result<LentBatch<'_>, BatchError> {
        Batch::take(&mut self.rest).map(LentBatch::in_callers_turn)
    }

    /// The next batch that ends after `offset`. Those before it are skipped by their headers.
    pub(crate) fn seek(&mut self, offset: Offset) -> Result<Option<LentBatch<'_>>, BatchError> {
        while !self.is_empty() {
            let batch = Batch::take(&mut self.rest)?;
            if offset < batch.header.end_offset() {
                return Ok(Some(LentBatch::in_callers_turn(batch)));
            }
        }
        Ok(None)
    }

    /// A copy of the next batch's first record at or after `offset`. A read at the end of a log has no batch.
    pub(crate) fn first_from(mut self, offset: Offset) -> Result<Option<StoredRecord>, BatchError> {
        if self.is_empty() {
            return Ok(None);
        }
        let batch = self.next_batch()?;
        let unpacked = batch.decompress()?;
        let record = unpacked.records().skip_to(offset).next().transpose()?;
        Ok(record.map(|it| it.to_stored()))
    }
}

/// A batch that may be decompressed for as long as its cursor lends it.
#[derive(Debug)]
pub struct LentBatch<'a>(Batch, PhantomData<&'a Share>);

impl LentBatch<'_> {
    /// For a caller whose own turn covers this batch.
    pub(crate) fn in_callers_turn(batch: Batch) -> Self {
        Self(batch, PhantomData)
    }

    /// Its records. Those of an uncompressed batch borrow the stored bytes.
    pub fn decompress(&self) -> Result<Unpacked<'_>, BatchError> {
        self.0.unpack()
    }

    /// The bytes that it counts for in a read: as it is stored or decompressed, whichever is more.
    pub fn weight(&self) -> usize {
        self.bytes().len().max(self.header.unpacked_len as usize)
    }
}

impl Deref for LentBatch<'_> {
    type Target = Batch;

    fn deref(&self) -> &Batch {
        &self.0
    }
}

/// Logs why the records read at `offset` cannot be decoded, and returns the error for their reader.
#[cold]
pub fn report_corrupt(
    topic: &TopicName,
    partition: Partition,
    offset: Offset,
    cause: BatchError,
) -> FetchError {
    static FAILURES: AtomicU64 = AtomicU64::new(0);
    // Readers retry, so ever fewer of their failures are logged.
    let failures = FAILURES.fetch_add(1, Ordering::Relaxed) + 1;
    if failures.is_power_of_two() {
        tracing::warn!(%topic, %partition, %offset, failures, "cannot decode stored records: {cause}");
    }
    let topic = topic.clone();
    FetchError::Corrupt {
        partition: TopicPartition { topic, partition },
        offset,
        goes_on: None,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use pilgrimage_core::record::{BatchBuilder, Codec, HEADER_LEN, Producer, Record};
    use pilgrimage_core::types::Timestamp;

    /// A batch with the offsets from 0 to `records`.
    fn batch(records: usize, codec: Codec) -> Bytes {
        let mut builder = BatchBuilder::default();
        (0..records).for_each(|_| builder.push(&Record::text("x".repeat(1 << 20)), Timestamp(0)));
        builder.build(codec, Producer::default()).unwrap().into()
    }

    #[test]
    fn only_compressed_batches_hold_a_turn_and_others_lend_the_stored_bytes() {
        let (budget, compressed, plain) = (
            Decompression::default(),
            batch(2, Codec::Zstd),
            batch(2, Codec::None),
        );
        let open = |batches: &Bytes| RecordCursor::open(&budget, batches.clone()).now_or_never();
        let held = Vec::from_iter((0..1000).map_while(|_| open(&compressed)));
        assert!(open(&compressed).is_none());

        let mut cursor = open(&plain).unwrap();
        let batch = cursor.next_batch().unwrap();
        let unpacked = batch.decompress().unwrap();
        let value = unpacked.records().next().unwrap().unwrap().value.unwrap();
        assert!(plain.as_ptr_range().contains(&value.as_ptr()));

        drop(held);
        assert!(open(&compressed).is_some());
    }

    #[test]
    fn a_corrupt_batch_fails_only_the_reader_of_its_records() {
        let mut batches = [batch(1, Codec::Zstd), batch(2, Codec::Zstd)].concat();
        batches[HEADER_LEN] ^= 0xff;
        let cursor = || RecordCursor::in_callers_turn(batches.clone().into());
        assert!(matches!(
            cursor().first_from(Offset(0)),
            Err(BatchError::Unpack(_))
        ));
        assert!(cursor().seek(Offset(2)).unwrap().is_none());
        let mut cursor = cursor();
        let later = cursor.seek(Offset(1)).unwrap().unwrap();
        assert_eq!(later.decompress().unwrap().records().flatten().count(), 2);
    }
}
