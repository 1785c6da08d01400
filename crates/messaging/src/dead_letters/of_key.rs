//! Finds the dead letters of known records for a trace or a job, by their key if they have one.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::DeadLetters;
use super::by_origin::{BLOCK_OFFSETS, Digest};
pub(crate) use super::headers::Origin;
use super::headers::{DEAD_LETTER_HEADERS, LAPSE, STACK, header, origin_of};
use super::list::LOOKED_AT;
use crate::read::keys::all::SearchBounds;
use crate::{FetchError, GroupError};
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

/// Letters that are at most this many offsets apart share a read of `NEAR_BYTES`.
const NEAR_OFFSETS: u64 = 16;
const NEAR_BYTES: usize = 32 * 1024;

/// What a letter says.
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

impl FoundLetter {
    /// It counts as pending.
    pub(crate) fn new(origin: Origin, partition: Partition, letter: &StoredRecord) -> Self {
        let [.., deliveries, reason] =
            DEAD_LETTER_HEADERS.map(|name| header(&letter.record, name).unwrap_or_default());
        let cut =
            |text: &str| text[..text.floor_char_boundary(limits::QUEUE_REASON_BYTES)].to_owned();
        Self {
            origin,
            at: (partition, letter.offset),
            deliveries: deliveries.parse().ok(),
            reason: cut(reason),
            lapse: header(&letter.record, LAPSE).map(cut),
            stack: header(&letter.record, STACK).map(shorten_stack),
            written: letter.timestamp,
            is_handled: false,
        }
    }
}

/// How far a search goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// For the newest letter of each record, until it has read as many letters as a list does. Those that earlier
    /// searches have indexed do not count.
    Recent,
    /// For all letters, through the whole topic, so that a letter that is not found does not exist.
    All,
}

/// One search for the letters that a queue has written for some records of a topic.
struct Search<'a> {
    queue: &'a GroupName,
    source: &'a TopicName,
    depth: Depth,
    /// The records whose letters are still looked for.
    missing: BTreeSet<Origin>,
    found: Vec<FoundLetter>,
}

impl Search<'_> {
    /// None unless it is the letter of a record that is still missing.
    fn describe(&self, partition: Partition, letter: &StoredRecord) -> Option<FoundLetter> {
        let (queue, topic, origin) = origin_of(&letter.record)?;
        let is_own = queue == self.queue.as_str() && topic == self.source.as_str();
        (is_own && self.missing.contains(&origin))
            .then(|| FoundLetter::new(origin, partition, letter))
    }

    /// Letters must come newest first.
    fn add(&mut self, letter: FoundLetter) {
        if self.depth == Depth::All || self.missing.remove(&letter.origin) {
            self.found.push(letter);
        }
    }
}

impl DeadLetters {
    /// The letters in `letter_topic` that `queue` has written for these records of `source`, as far as they are found.
    /// They are sorted by record, and then the newest comes first.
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
            depth,
            missing: origins.into_iter().collect(),
            found: Vec::new(),
        };
        let (mut hits, mut scans) = (Vec::new(), key.is_none());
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
                && let Some(found) = search.describe(partition, &letter)
            {
                search.add(found);
            }
        }
        if !scans && depth == Depth::All {
            // A letter that was cut may lack its key.
            for letter in &search.found {
                search.missing.remove(&letter.origin);
            }
            scans = true;
        }
        if scans && !search.missing.is_empty() {
            // A record that has died twice may have a letter in each of two partitions.
            let missing = std::mem::take(&mut search.missing);
            for partition in (0..self.reader.partition_count(letter_topic)?).map(Partition) {
                search.missing = missing.clone();
                self.search_back(letter_topic, partition, &mut search)
                    .await?;
            }
        }
        let mut letters = search.found;
        letters.sort_unstable_by_key(|it| (it.origin, std::cmp::Reverse((it.written, it.at))));
        letters.dedup_by_key(|it| (it.origin, (depth == Depth::All).then_some(it.at)));
        for letter in &mut letters {
            letter.is_handled = handled.contains(letter.at.0, letter.at.1);
        }
        Ok(letters)
    }

    /// Goes back through the index of a partition, and reads the letters that it names.
    async fn search_back(
        &self,
        name: &TopicName,
        partition: Partition,
        search: &mut Search<'_>,
    ) -> Result<(), GroupError> {
        let depth = search.depth;
        let (start, mut to) = self.reader.bounds(name, partition).await?;
        // Only now, because that request may have waited for a new leader epoch.
        let topic = self.node.existing_topic(name).await?;
        let (queue, source) = (search.queue.as_str(), search.source.as_str());
        let digests = Vec::from_iter(
            search
                .missing
                .iter()
                .map(|it| Digest::of(queue, source, *it)),
        );
        let mut read = 0;
        while start < to && !search.missing.is_empty() && (depth == Depth::All || read < LOOKED_AT)
        {
            let from = Offset((to.0 - 1) / BLOCK_OFFSETS * BLOCK_OFFSETS);
            let (block, indexed) = self.block((&*topic, partition), from..to).await?;
            let mut offsets = Vec::from_iter(digests.iter().flat_map(|it| block.candidates(*it)));
            offsets.sort_unstable();
            let found = self.read_candidates((name, partition), &offsets, search);
            for letter in found.await?.into_iter().rev() {
                search.add(letter);
            }
            (to, read) = (from, read + indexed);
        }
        Ok(())
    }

    /// The missing letters at these ascending offsets, oldest first.
    async fn read_candidates(
        &self,
        (topic, partition): (&TopicName, Partition),
        mut offsets: &[Offset],
        search: &Search<'_>,
    ) -> Result<Vec<FoundLetter>, FetchError> {
        let mut found = Vec::new();
        while let [first, rest @ ..] = offsets {
            let is_near = rest
                .first()
                .is_some_and(|it| it.0 - first.0 <= NEAR_OFFSETS);
            let bytes = if is_near { NEAR_BYTES } else { 1 };
            let read = self
                .reader
                .records_from(topic, partition, (*first).into(), bytes);
            let (letters, next) = match read.await {
                Ok((letters, next)) => (letters, next.offset),
                Err(error) => (Vec::new(), error.goes_on().ok_or(error)?),
            };
            let named = letters
                .iter()
                .filter(|it| offsets.binary_search(&it.offset).is_ok());
            found.extend(named.filter_map(|it| search.describe(partition, it)));
            offsets = &rest[rest.partition_point(|it| *it < next)..];
        }
        Ok(found)
    }
}
