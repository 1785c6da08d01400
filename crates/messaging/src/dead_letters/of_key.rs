//! Finds the dead letters of known records for a trace or a job, by their key if they have one.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::DeadLetters;
use super::headers::{DEAD_LETTER_HEADERS, LAPSE, STACK, header, is_letter_of};
use super::list::LOOKED_AT;
use crate::GroupError;
use crate::read::keys::all::SearchBounds;
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, Offset, Partition, Timestamp, TopicName, limits};
use pilgrimage_engine::queue::shorten_stack;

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
    /// The error of a job that has died without a word from its worker.
    pub(crate) lapse: Option<String>,
    pub(crate) stack: Option<String>,
    pub(crate) written: Timestamp,
    /// Whether it was redriven, discarded or settled.
    pub(crate) is_handled: bool,
}

/// How far a search goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// As far back as a list looks.
    Recent,
    /// Through the whole topic, so that a letter that is not found does not exist.
    All,
}

/// One search for the letters that a queue has written for some records of a topic.
struct Search<'a> {
    queue: &'a GroupName,
    source: &'a TopicName,
    missing: BTreeSet<Origin>,
    found: Vec<FoundLetter>,
}

impl Search<'_> {
    /// The record that this is the letter of, if that is still missing.
    fn origin_of(&self, letter: &StoredRecord) -> Option<Origin> {
        let [_, topic, partition, offset, time, ..] =
            DEAD_LETTER_HEADERS.map(|name| header(&letter.record, name).unwrap_or_default());
        let origin = (
            Partition(partition.parse().ok()?),
            Offset(offset.parse().ok()?),
            Timestamp(time.parse().ok()?),
        );
        let is_own = is_letter_of(self.queue, letter) && topic == self.source.as_str();
        (is_own && self.missing.contains(&origin)).then_some(origin)
    }

    fn on_letter(&mut self, partition: Partition, letter: &StoredRecord) {
        let Some(origin) = self.origin_of(letter) else {
            return;
        };
        let [.., deliveries, reason] =
            DEAD_LETTER_HEADERS.map(|name| header(&letter.record, name).unwrap_or_default());
        let cut =
            |text: &str| text[..text.floor_char_boundary(limits::QUEUE_REASON_BYTES)].to_owned();
        self.missing.remove(&origin);
        self.found.push(FoundLetter {
            origin,
            at: (partition, letter.offset),
            deliveries: deliveries.parse().ok(),
            reason: cut(reason),
            lapse: header(&letter.record, LAPSE).map(cut),
            stack: header(&letter.record, STACK).map(shorten_stack),
            written: letter.timestamp,
            is_handled: false,
        });
    }
}

impl DeadLetters {
    /// The letters in `letter_topic` that `queue` has written for these records of `source`, as far as they are found.
    #[boxed]
    pub(crate) async fn letters_of(
        &self,
        queue: &GroupName,
        letter_topic: &TopicName,
        (source, key): (&TopicName, Option<&Bytes>),
        origins: Vec<Origin>,
        depth: Depth,
    ) -> Result<Vec<FoundLetter>, GroupError> {
        let topic = match depth {
            Depth::Recent => self.node.find_topic(letter_topic),
            Depth::All => self.node.known_topic(letter_topic).await?,
        };
        let Some(topic) = topic else {
            return Ok(Vec::new());
        };
        let handled = self.handled(queue, topic.entry.id).await?;
        let mut search = Search {
            queue,
            source,
            missing: origins.into_iter().collect(),
            found: Vec::new(),
        };
        // A letter that was cut may lack its key.
        let (mut hits, mut scans) = (Vec::new(), key.is_none() || depth == Depth::All);
        if let Some(key) = key {
            for (partition, searched) in self.reader.find_records(&topic, None, key, BOUNDS).await {
                let searched = searched?;
                scans |= !searched.is_complete;
                hits.extend(
                    searched
                        .hits
                        .iter()
                        .map(|it| (it.appended, partition, it.offset)),
                );
            }
        }
        hits.sort_unstable();
        while !search.missing.is_empty()
            && let Some((_, partition, offset)) = hits.pop()
        {
            if let Some(letter) = self
                .reader
                .record_at(letter_topic, partition, offset)
                .await?
            {
                search.on_letter(partition, &letter);
            }
        }
        if scans && !search.missing.is_empty() {
            // A record that has died twice may have a letter in each of two partitions.
            let missing = std::mem::take(&mut search.missing);
            for partition in (0..self.reader.partition_count(letter_topic)?).map(Partition) {
                search.missing = missing.clone();
                self.scan_back(letter_topic, partition, depth, &mut search)
                    .await?;
            }
        }
        let mut letters = search.found;
        letters.sort_unstable_by_key(|it| (it.origin, std::cmp::Reverse(it.written)));
        letters.dedup_by_key(|it| it.origin);
        for letter in &mut letters {
            letter.is_handled = handled.contains(letter.at.0, letter.at.1);
        }
        Ok(letters)
    }

    async fn scan_back(
        &self,
        topic: &TopicName,
        partition: Partition,
        depth: Depth,
        search: &mut Search<'_>,
    ) -> Result<(), GroupError> {
        let (start, mut to) = self.reader.bounds(topic, partition).await?;
        let oldest = match depth {
            Depth::Recent => Offset(to.0.saturating_sub(LOOKED_AT)).max(start),
            Depth::All => start,
        };
        while oldest < to && !search.missing.is_empty() {
            let from = Offset(to.0.saturating_sub(SCAN_STEP)).max(oldest);
            let is_wanted = |letter: &StoredRecord| search.origin_of(letter).is_some();
            let (found, is_cut) = self
                .letters_in(&is_wanted, topic, partition, from..to, search.missing.len())
                .await?;
            to = found
                .first()
                .filter(|_| is_cut)
                .map_or(from, |it| it.1.offset);
            found
                .iter()
                .rev()
                .for_each(|(_, it)| search.on_letter(partition, it));
        }
        Ok(())
    }
}
