//! Reads for Kafka's isolation level `read_uncommitted`, from the disk or the object store.

use bytes::Bytes;

use super::PartitionHandle;
use super::cold::in_time;
use pilgrimage_core::tasks::bulk;
use pilgrimage_core::transaction::without_markers;
use pilgrimage_core::types::Offset;
use pilgrimage_storage::ReadError;

impl PartitionHandle {
    /// As [`read`](Self::read), with the records of open and aborted Kafka transactions.
    pub async fn read_uncommitted(
        &self,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Bytes, ReadError> {
        self.check_not_trimmed(from)?;
        if !self.prefers_store(from) {
            let reader = self.reader().clone();
            let read = bulk::spawn(move || reader.read_uncommitted(from, max_bytes));
            match read.await.unwrap_or(Err(ReadError::Closed)) {
                Err(ReadError::Trimmed { .. }) => {}
                read => return read,
            }
        }
        self.before_cold_read(from).await;
        let stored = in_time(from, self.read_cold_stored(from, max_bytes)).await?;
        self.reader().decrypt(without_markers(&stored))
    }
}
