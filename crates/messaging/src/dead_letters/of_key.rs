//! Finds the dead letters of known records by their key, for a trace.

use std::time::Duration;

use bytes::Bytes;

use super::DeadLetters;
use super::headers::{DEAD_LETTER_HEADERS, header, is_letter_of};
use crate::GroupError;
use crate::read::keys::all::SearchBounds;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, Timestamp, TopicName, limits};

/// The search of one dead-letter topic.
const BOUNDS: SearchBounds = SearchBounds {
    before: None,
    most: 200,
    timeout: Duration::from_secs(1),
};

/// A record that has died. Its timestamp tells it from one of an earlier topic of the same name.
pub(crate) type Origin = (Partition, Offset, Timestamp);

/// What the newest letter of a record says.
pub(crate) struct FoundLetter {
    pub(crate) origin: Origin,
    pub(crate) at: (Partition, Offset),
    pub(crate) deliveries: Option<u32>,
    pub(crate) reason: String,
    /// Whether it was redriven or discarded.
    pub(crate) is_handled: bool,
}

impl DeadLetters {
    /// The letters in `letter_topic` that `queue` has written for these records of `source`, as far as they are found.
    #[boxed]
    pub(crate) async fn letters_of(
        &self,
        queue: &GroupName,
        letter_topic: &TopicName,
        (source, key): (&TopicName, &Bytes),
        mut origins: Vec<Origin>,
    ) -> Result<Vec<FoundLetter>, GroupError> {
        let Some(topic) = self.node.find_topic(letter_topic) else {
            return Ok(Vec::new());
        };
        let handled = self.handled(queue, topic.entry.id).await?;
        let mut hits = Vec::new();
        for (partition, searched) in self.reader.find_records(&topic, None, key, BOUNDS).await {
            hits.extend(
                searched?
                    .hits
                    .iter()
                    .map(|it| (it.appended, partition, it.offset)),
            );
        }
        hits.sort_unstable();
        let mut letters = Vec::new();
        while !origins.is_empty()
            && let Some((_, partition, offset)) = hits.pop()
        {
            let letter = self
                .reader
                .record_at(letter_topic, partition, offset)
                .await?;
            let Some(letter) = letter.filter(|it| is_letter_of(queue, it)) else {
                continue;
            };
            let [
                _,
                from,
                from_partition,
                from_offset,
                time,
                deliveries,
                reason,
            ] = DEAD_LETTER_HEADERS.map(|name| header(&letter.record, name).unwrap_or_default());
            let named = origins.iter().position(|it| {
                from == source.as_str()
                    && from_partition.parse() == Ok(it.0.0)
                    && from_offset.parse() == Ok(it.1.0)
                    && time.parse() == Ok(it.2.0)
            });
            letters.extend(named.map(|index| FoundLetter {
                origin: origins.swap_remove(index),
                at: (partition, offset),
                deliveries: deliveries.parse().ok(),
                reason: reason[..reason.floor_char_boundary(limits::QUEUE_REASON_BYTES)].to_owned(),
                is_handled: handled.contains(partition, offset),
            }));
        }
        Ok(letters)
    }
}
