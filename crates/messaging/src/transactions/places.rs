//! Finds where each record of a completed transaction is stored.

use super::checks::ByTopic;
use super::decision::Name;
use super::{TransactionRequest, Transactions};
use crate::Placed;
use crate::write::batching;
use pilgrimage_core::record::Record;
use pilgrimage_core::types::{Offset, Partition, Timestamp, TimestampType, TopicName};
use pilgrimage_node::partition::Appended;

/// A batch that a transaction has appended.
pub(super) struct StoredBatch<'a> {
    topic: &'a TopicName,
    partition: Partition,
    /// The indexes of its records in the request.
    indexes: Vec<usize>,
    appended: Appended,
    has_append_time: bool,
}

impl Transactions {
    /// Matches the appends with their records. `spread` has each topic's number of partitions at the decision.
    pub(super) fn stored_batches<'a>(
        &self,
        topics: &ByTopic<'a>,
        name: &Name,
        spread: &[u32],
        appended: &[Appended],
    ) -> Vec<StoredBatch<'a>> {
        let (mut stored, mut appended) = (Vec::new(), appended.iter());
        for ((topic, (indexes, records)), partitions) in topics.iter().zip(spread) {
            let has_append_time = (self.node.find_topic(topic))
                .is_some_and(|it| it.entry.settings.timestamp_type == TimestampType::Append);
            let batches = went(records, name.key.as_bytes(), *partitions).into_iter();
            for ((partition, of_batch), appended) in batches.zip(&mut appended) {
                stored.push(StoredBatch {
                    topic,
                    partition,
                    indexes: of_batch.into_iter().map(|it| indexes[it]).collect(),
                    appended: *appended,
                    has_append_time,
                });
            }
        }
        stored
    }
}

/// The places of the records in the order of the request, which arrived at `now`.
pub(super) fn places(
    request: &TransactionRequest,
    stored: Vec<StoredBatch<'_>>,
    now: Timestamp,
) -> Vec<(TopicName, Placed)> {
    let mut placed = vec![None; request.records.len()];
    for batch in stored {
        let first = batch.appended;
        let append_time = batch.has_append_time.then_some(first.append_time);
        for (offset, index) in (first.base_offset.0..).zip(batch.indexes) {
            let own = request.records[index].2.timestamp;
            let place = Placed {
                partition: batch.partition,
                offset: Offset(offset),
                timestamp: append_time.or(own).or(first.replayed).unwrap_or(now),
            };
            placed[index] = Some((batch.topic.clone(), place));
        }
    }
    placed.into_iter().flatten().collect()
}

/// The batches that a transaction's records became in a topic that had so many partitions: the
/// partition of each, and which of the records it has.
fn went(
    records: &[(Option<Partition>, Record)],
    key: &[u8],
    partitions: u32,
) -> Vec<(Partition, Vec<usize>)> {
    let mut batches: Vec<(Partition, Vec<usize>)> = Vec::new();
    for (index, (partition, record)) in records.iter().enumerate() {
        let chosen = batching::place(record, Some(key), partitions).unwrap_or_default();
        let partition = partition.unwrap_or(Partition(chosen));
        match batches.iter_mut().find(|(other, _)| *other == partition) {
            Some((_, indexes)) => indexes.push(index),
            None => batches.push((partition, vec![index])),
        }
    }
    batches
}
