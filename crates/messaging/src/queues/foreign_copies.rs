//! Decides whether a queue needs the copies that other queues have redriven into a compacted topic.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::record_cursor::RecordCursor;
use super::{MessageReader, find};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, TopicName};
use pilgrimage_engine::queue::{Position, Read};

/// For each original and its copy, returns whether the queue has finished the original.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindRedundant(GroupName, Vec<(Position, Offset)>);

coordinator_request!(
    FindRedundant,
    "/queue/redundant-copies",
    Vec<bool>,
    |asked, context| {
        let (queue, copies) = (find(context, &asked.0)?, asked.1.into_iter());
        Ok(copies
            .map(|(original, copy)| queue.has_finished_original(original, copy))
            .collect())
    }
);

/// The offsets of the copies whose originals the queue has certainly finished. In doubt, it gets a duplicate.
#[boxed]
pub(super) async fn redundant(
    messages: &MessageReader,
    queue: &GroupName,
    (topic, read): (&TopicName, &Read),
    copies: &[(Offset, StoredRecord)],
) -> BTreeSet<Offset> {
    let finished = finished(messages, queue, read, copies)
        .await
        .unwrap_or_default();
    let mut originals = RecordCursor::new(&messages.reader, topic, read.partition);
    let mut redundant = BTreeSet::new();
    for ((original, copy), is_finished) in copies.iter().zip(finished) {
        // A queue also gets past a record that compaction has removed, so the original must still exist.
        let was_read = is_finished
            && matches!(originals.get(*original).await, Ok((Some(StoredRecord { record, .. }), _))
                if record.key == copy.record.key && record.value == copy.record.value);
        if was_read || redundant.contains(original) {
            redundant.insert(copy.offset);
        }
    }
    redundant
}

async fn finished(
    messages: &MessageReader,
    queue: &GroupName,
    &Read {
        topic, partition, ..
    }: &Read,
    copies: &[(Offset, StoredRecord)],
) -> Result<Vec<bool>, GroupError> {
    let position = |offset| Position {
        topic,
        partition,
        offset,
    };
    let pairs = (copies.iter()).map(|(original, copy)| (position(*original), copy.offset));
    let request = FindRedundant(queue.clone(), pairs.collect());
    messages.coordinators.request(queue, request).await
}
