//! Settles the letters of the messages that a reset delivers again, so that no redrive adds a second run (PROTOCOL Q10).

use super::{LetterScan, ScannedLetter};
use crate::queues::record_cursor::RecordCursor;
use crate::{FetchError, GroupError, Place};
use pilgrimage_core::record::{JOB_EXPIRES, RecordId, StoredRecord};
use pilgrimage_core::tasks::boxed;
use pilgrimage_node::read_memory;

/// Whether this record is the one that has died, and will run again. A recreated topic has another record in its place,
/// and a job with an expiry may now be too late.
fn runs_again(record: &StoredRecord, died: RecordId) -> bool {
    record.timestamp == died.timestamp && record.record.header_text(JOB_EXPIRES).is_none()
}

impl LetterScan {
    /// The queue has been reset to these places since the scan began.
    #[boxed]
    pub(crate) async fn settle_repeated(mut self, starts: &[Place]) -> Result<(), GroupError> {
        let reader = self.letters.reader.clone();
        while let Some(mut page) = self.next_page().await? {
            // The letters of one partition then share their reads.
            page.sort_by_key(|it| (it.lineage.parent.partition, it.lineage.parent.offset));
            let mut settled = Vec::new();
            for start in starts {
                let mut records = RecordCursor::new(&reader, &start.topic, start.partition);
                let is_repeated = |it: &&ScannedLetter| {
                    let died = it.lineage.parent;
                    it.topic == start.topic
                        && died.partition == start.partition
                        && start.offset <= died.offset
                };
                for letter in page.iter().filter(is_repeated) {
                    let died = letter.lineage.parent;
                    let record = match records.get(died.offset).await {
                        Err(FetchError::OutOfRange { .. }) => None,
                        read => read?.0,
                    };
                    if record.is_some_and(|it| runs_again(&it, died)) {
                        settled.push(letter.offset);
                    }
                }
            }
            self.settle(settled).await?;
            read_memory::clear();
        }
        Ok(())
    }
}
