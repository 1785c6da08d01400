//! Finds the dead letters of known records for a trace, by their key if they have one.

use std::time::Duration;

use bytes::Bytes;

use super::DeadLetters;
use super::headers::{DEAD_LETTER_HEADERS, header, is_letter_of};
use super::list::LOOKED_AT;
use crate::GroupError;
use crate::read::keys::all::SearchBounds;
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, Timestamp, TopicName, limits};

/// The search of one dead-letter topic.
const BOUNDS: SearchBounds = SearchBounds {
    before: None,
    most: 200,
    timeout: Duration::from_secs(1),
};

/// The letters that a search without a key reads in one step back.
const SCAN_STEP: u64 = 1_000;

/// A record that has died. Its timestamp tells it from one of an earlier topic of the same name.
pub(crate) type Origin = (Partition, Offset, Timestamp);

/// What the newest letter of a record says.
pub(crate) struct FoundLetter {
    pub(crate) origin: Origin,
    pub(crate) at: (Partition, Offset),
    pub(crate) deliveries: Option<u32>,
    pub(crate) reason: String,
    /// Whether it was redriven, discarded or settled.
    pub(crate) is_handled: bool,
}

fn comes_from(letter: &StoredRecord, source: &TopicName, origin: &Origin) -> bool {
    let [_, topic, partition, offset, time, ..] =
        DEAD_LETTER_HEADERS.map(|name| header(&letter.record, name).unwrap_or_default());
    topic == source.as_str()
        && partition.parse() == Ok(origin.0.0)
        && offset.parse() == Ok(origin.1.0)
        && time.parse() == Ok(origin.2.0)
}

impl DeadLetters {
    /// The letters in `letter_topic` that `queue` has written for these records of `source`, as far as they are found.
    #[boxed]
    pub(crate) async fn letters_of(
        &self,
        queue: &GroupName,
        letter_topic: &TopicName,
        (source, key): (&TopicName, Option<&Bytes>),
        mut origins: Vec<Origin>,
    ) -> Result<Vec<FoundLetter>, GroupError> {
        let Some(topic) = self.node.find_topic(letter_topic) else {
            return Ok(Vec::new());
        };
        let handled = self.handled(queue, topic.entry.id).await?;
        let mut hits = Vec::new();
        if let Some(key) = key {
            for (partition, searched) in self.reader.find_records(&topic, None, key, BOUNDS).await {
                hits.extend(
                    searched?
                        .hits
                        .iter()
                        .map(|it| (it.appended, partition, it.offset)),
                );
            }
        } else {
            let is_wanted = |letter: &StoredRecord| {
                is_letter_of(queue, letter)
                    && origins.iter().any(|it| comes_from(letter, source, it))
            };
            hits = self.newest_wanted(letter_topic, &is_wanted).await?;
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
            let [.., deliveries, reason] =
                DEAD_LETTER_HEADERS.map(|name| header(&letter.record, name).unwrap_or_default());
            let named = origins
                .iter()
                .position(|it| comes_from(&letter, source, it));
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

    /// The newest wanted letter of each partition, as far back as a list looks.
    async fn newest_wanted(
        &self,
        topic: &TopicName,
        is_wanted: &(dyn Fn(&StoredRecord) -> bool + Sync),
    ) -> Result<Vec<(Timestamp, Partition, Offset)>, GroupError> {
        let mut hits = Vec::new();
        for partition in (0..self.reader.partition_count(topic)?).map(Partition) {
            let (start, mut to) = self.reader.bounds(topic, partition).await?;
            let oldest = Offset(to.0.saturating_sub(LOOKED_AT)).max(start);
            while oldest < to {
                let from = Offset(to.0.saturating_sub(SCAN_STEP)).max(oldest);
                let (found, _) = self
                    .letters_in(is_wanted, topic, partition, from..to, 1)
                    .await?;
                if let Some((_, letter)) = found.last() {
                    hits.push((letter.timestamp, partition, letter.offset));
                    break;
                }
                to = from;
            }
        }
        Ok(hits)
    }
}
