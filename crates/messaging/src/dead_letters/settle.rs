//! Reads a queue's pending letters, and settles those whose events were sent in another way (PROTOCOL Q26).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::vec;

use super::DeadLetters;
use super::handled::HandledLetters;
use super::headers::{DEAD_LETTER_HEADERS, header, is_cut, is_letter_of, lineage_of};
use crate::GroupError;
use pilgrimage_core::record::{Lineage, Record, StoredRecord};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicName};
use pilgrimage_engine::group::REMOVED_RUNS;
use pilgrimage_node::node::Topic;

const PAGE_BYTES: usize = 256 * 1024;

/// What a pending letter says of its message. Clients can write letters too, so it may be wrong.
pub struct ScannedLetter {
    /// Its offset in the dead-letter topic.
    pub offset: Offset,
    /// The message's topic.
    pub topic: TopicName,
    /// The dead record, and its event.
    pub lineage: Lineage,
    /// That of the message's last delivery. None if it died below cluster level 7.
    pub generation: Option<u64>,
    /// A record with the message's key and value, unless the letter was cut.
    pub contents: Option<Record>,
}

impl ScannedLetter {
    fn parse(StoredRecord { offset, record, .. }: StoredRecord) -> Option<Self> {
        let (lineage, generation) = lineage_of(&record)?;
        Some(Self {
            offset,
            topic: header(&record, DEAD_LETTER_HEADERS[1])?.parse().ok()?,
            lineage,
            generation,
            contents: (!is_cut(&record)).then_some(record),
        })
    }
}

/// One pass over the letters of a queue that were pending when it began, in the order of a redrive.
pub struct LetterScan {
    pub(super) letters: Arc<DeadLetters>,
    queue: GroupName,
    topic: Arc<Topic>,
    handled: HandledLetters,
    chosen: Option<BTreeSet<(Partition, Offset)>>,
    /// Each with its log start and end.
    later_partitions: vec::IntoIter<(Partition, (Offset, Offset))>,
    partition: Partition,
    log_start: Offset,
    unread: Range<Offset>,
}

impl DeadLetters {
    /// None if the queue has never had a letter.
    #[boxed]
    pub async fn scan(
        self: &Arc<Self>,
        queue: &GroupName,
    ) -> Result<Option<LetterScan>, GroupError> {
        let Some(name) = self.await_dead(queue).await? else {
            return Ok(None);
        };
        let Some(topic) = self.node.known_topic(&name).await? else {
            return Ok(None);
        };
        let handled = self.handled(queue, topic.entry.id).await?;
        let mut partitions = Vec::new();
        for partition in (0..topic.entry.settings.partitions).map(Partition) {
            partitions.push((partition, self.reader.bounds(&name, partition).await?));
        }
        Ok(Some(LetterScan {
            letters: self.clone(),
            queue: queue.clone(),
            later_partitions: partitions.into_iter(),
            topic,
            handled,
            chosen: None,
            partition: Partition(0),
            log_start: Offset::ZERO,
            unread: Offset::ZERO..Offset::ZERO,
        }))
    }
}

impl LetterScan {
    /// Skips all other letters.
    pub fn restrict_to(&mut self, letters: &[(Partition, Offset)]) {
        self.chosen = Some(letters.iter().copied().collect());
    }

    /// The first offset of the current partition, from `from` on, that is not skipped.
    fn next_chosen(&self, from: Offset) -> Option<Offset> {
        let Some(chosen) = &self.chosen else {
            return Some(from);
        };
        let &(partition, offset) = chosen.range((self.partition, from)..).next()?;
        (partition == self.partition).then_some(offset)
    }

    /// The next letters, which are of one partition. A page may be empty before the end.
    pub async fn next_page(&mut self) -> Result<Option<Vec<ScannedLetter>>, GroupError> {
        let (reader, topic) = (&self.letters.reader, &self.topic.entry.name);
        let at = loop {
            let at = self
                .handled
                .removed
                .next_remaining(self.partition, self.unread.start);
            if let Some(at) = self.next_chosen(at).filter(|it| *it < self.unread.end) {
                break at;
            }
            let Some((partition, (start, end))) = self.later_partitions.next() else {
                return Ok(None);
            };
            (self.partition, self.log_start) = (partition, start);
            self.unread = self.handled.first_open(partition, start)..end;
        };
        let bytes = threshold("letter_list_bytes", 512, PAGE_BYTES);
        let read = reader.records_from(topic, self.partition, at.into(), bytes);
        let (mut records, next) = match read.await {
            Ok((records, next)) => (records, next.offset),
            Err(error) => (Vec::new(), error.goes_on().ok_or(error)?),
        };
        self.unread.start = if at < next { next } else { self.unread.end };
        records.retain(|it| {
            is_letter_of(&self.queue, it)
                && it.offset < self.unread.end
                && self.next_chosen(it.offset) == Some(it.offset)
                && !self.handled.contains(self.partition, it.offset)
        });
        Ok(Some(
            records
                .into_iter()
                .filter_map(ScannedLetter::parse)
                .collect(),
        ))
    }

    /// Stores that these letters of the last page are handled, unless that would leave too little room for discards.
    pub async fn settle(&mut self, offsets: Vec<Offset>) -> Result<(), GroupError> {
        let (partition, topic) = (self.partition, self.topic.entry.id);
        let starts = BTreeMap::from([(partition, self.log_start)]);
        self.handled.removed.trim(&starts);
        if offsets.is_empty() || REMOVED_RUNS / 2 <= self.handled.removed.runs() {
            return Ok(());
        }
        let settled = Vec::from_iter(offsets.into_iter().map(|it| (partition, it)));
        self.letters
            .remove_sent(&self.queue, topic, starts, settled)
            .await?;
        self.handled = self.letters.handled(&self.queue, topic).await?;
        Ok(())
    }
}
