//! Finds the first pending letter in a partition, which retention and compaction must not pass (PROTOCOL Q7).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::DeadLetters;
use super::handled::HandledLetters;
use super::headers::{DEAD_LETTER_HEADERS, header};
use super::letter_queue::LetterQueue;
use crate::GroupError;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{GroupName, Offset, TopicName};
use pilgrimage_node::partition::PartitionHandle;

const PAGE_BYTES: usize = 256 * 1024;

/// How far a partition is known to have no pending letter. It is kept, so that no record is read twice.
#[derive(Debug, Clone, Default)]
pub(crate) struct LetterCursor {
    /// No letter below it is pending.
    pub(crate) at: Offset,
    /// The queue whose letter was found there.
    pub(crate) queue: Option<GroupName>,
}

impl DeadLetters {
    /// Whether the topic is an SQS queue itself, whose own settings say how long its letters stay.
    pub(crate) fn is_letter_queue(&self, topic: &TopicName) -> bool {
        LetterQueue::of(self, topic).is_some()
    }

    /// Moves the cursor to the first pending letter of these `queues`, which are sorted, or at least to `until`.
    /// The cursor stays valid if this fails or is cancelled.
    #[boxed]
    pub(crate) async fn seek_pending(
        &self,
        log: &PartitionHandle,
        queues: &[GroupName],
        cursor: &mut LetterCursor,
        until: Offset,
    ) -> Result<(), GroupError> {
        let (id, topic) = (log.reader().topic_id(), &log.name().topic);
        let partition = log.name().partition;
        if cursor.at < log.start() {
            (cursor.at, cursor.queue) = (log.start(), None);
        }
        let mut handled = BTreeMap::<GroupName, HandledLetters>::new();
        if let Some(queue) = cursor.queue.clone() {
            let of_queue = self.handled(&queue, id).await?;
            if !of_queue.contains(partition, cursor.at) {
                return Ok(());
            }
            cursor.queue = None;
            handled.insert(queue, of_queue);
        }
        while cursor.at < until {
            let bytes = threshold("letter_list_bytes", 512, PAGE_BYTES);
            let read = self
                .reader
                .records_from(topic, partition, cursor.at.into(), bytes);
            let (records, next) = match read.await {
                Ok((records, next)) => (records, next.offset),
                Err(error) => (Vec::new(), error.goes_on().ok_or(error)?),
            };
            for letter in &records {
                let name = header(&letter.record, DEAD_LETTER_HEADERS[0]);
                let index = queues.binary_search_by(|it| Some(it.as_str()).cmp(&name));
                let Ok(queue) = index.map(|it| &queues[it]) else {
                    continue;
                };
                cursor.at = letter.offset;
                let of_queue = match handled.entry(queue.clone()) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => new.insert(self.handled(queue, id).await?),
                };
                if !of_queue.contains(partition, letter.offset) {
                    cursor.queue = Some(queue.clone());
                    return Ok(());
                }
            }
            if next <= cursor.at {
                break;
            }
            cursor.at = next;
        }
        Ok(())
    }
}
