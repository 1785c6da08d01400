//! Lists and counts the dead letters of a queue.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use super::DeadLetters;
use super::headers::is_letter_of;
use super::letter_queue::LetterQueue;
use crate::{FetchError, GroupError};
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicName};
use pilgrimage_engine::queue::Standing;
use pilgrimage_node::read_memory::step_aside;

/// Records of a partition that are looked at: several queues may have one topic for their letters.
pub(super) const LOOKED_AT: u64 = 100_000;
/// Bytes of letters that are shown at once, unless a single one has more.
const BYTES: usize = 16 * 1024 * 1024;
/// Bytes that are read at a time.
const READ_BYTES: usize = 1024 * 1024;
/// Bytes that are read of a shared dead-letter topic's partition to tell whose letters it holds.
const SCAN_BYTES: usize = 256 * 1024;
/// The longest wait for dead messages to be copied, and for the next one of them.
const COPY_TIMEOUT: Duration = Duration::from_secs(20);
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The poll interval of that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The oldest dead letter of a queue that was neither redriven nor discarded.
#[derive(Debug, Clone)]
pub struct PendingLetter {
    /// The dead-letter topic.
    pub topic: TopicName,
    /// Whether a partition has a pending letter that is too far back for lists and searches to reach.
    pub is_beyond_search: bool,
}

impl DeadLetters {
    /// The newest dead letters of a queue, at most `limit` and 16 MiB of them, the oldest first, each with its
    /// partition in the dead-letter topic; none if the queue keeps none. With a `key`, only its letters that were not
    /// redriven yet.
    #[boxed]
    pub async fn list(
        &self,
        queue: &GroupName,
        key: Option<&[u8]>,
        limit: usize,
    ) -> Result<Option<Vec<(Partition, StoredRecord)>>, GroupError> {
        let Some(topic) = self.await_dead(queue).await? else {
            return Ok(None);
        };
        let mut letters = Vec::new();
        // None has died until there is one.
        let Some(found) = self.node.known_topic(&topic).await? else {
            return Ok(Some(letters));
        };
        let handled = self.handled(queue, found.entry.id).await?;
        for partition in (0..self.reader.partition_count(&topic)?).map(Partition) {
            let is_listed = |letter: &StoredRecord| {
                key.is_none_or(|key| letter.record.key.as_deref() == Some(key))
                    && is_letter_of(queue, letter)
                    && !handled.removed.contains(partition, letter.offset)
            };
            let (start, end) = self.reader.bounds(&topic, partition).await?;
            let start = key.map_or(start, |_| handled.first_open(partition, start));
            let oldest = Offset(end.0.saturating_sub(LOOKED_AT)).max(start);
            let (mut to, mut back, mut found) = (end, limit.max(1) as u64, Vec::new());
            while oldest < to && found.len() < limit {
                let from = Offset(to.0.saturating_sub(back)).max(oldest);
                let older = self.letters_in(&is_listed, &topic, partition, from..to, limit);
                let (older, cut) = older.await?;
                found.splice(..0, older);
                // What is older than one that is left out is left out, too.
                if keep_newest(&mut found, limit, self.reader.budget.bound(BYTES)) || cut {
                    break;
                }
                (to, back) = (from, back * 10);
            }
            letters.append(&mut found);
            letters.sort_by_key(|(_, letter)| letter.timestamp);
            keep_newest(&mut letters, limit, self.reader.budget.bound(BYTES));
        }
        Ok(Some(letters))
    }

    /// None if no letter is pending. In a topic that other queues share, it may be one of theirs that the search has
    /// stopped at.
    #[boxed]
    pub async fn oldest_pending(
        &self,
        queue: &GroupName,
    ) -> Result<Option<PendingLetter>, GroupError> {
        let name = self.queues.queue_settings(queue).await?.dead_letter;
        let Some(found) = name.and_then(|name| self.node.find_topic(&name)) else {
            return Ok(None);
        };
        let topic = &found.entry.name;
        let handled = self.handled(queue, found.entry.id).await?;
        let (mut is_found, mut is_beyond_search) = (false, false);
        for partition in (0..self.reader.partition_count(topic)?).map(Partition) {
            let (start, end) = self.reader.bounds(topic, partition).await?;
            let first = handled.first_open(partition, start);
            let is_pending = |letter: &&StoredRecord| {
                first.0 + LOOKED_AT <= letter.offset.0
                    || (is_letter_of(queue, letter)
                        && !handled.removed.contains(partition, letter.offset))
            };
            let mut at = first;
            while at < end && handled.removed.remaining(partition, at, end) != 0 {
                let read = self.reader.records_from(
                    topic,
                    partition,
                    at.into(),
                    threshold("letter_list_bytes", 512, READ_BYTES),
                );
                let (letters, next) = match read.await {
                    Ok((letters, next)) => (letters, next.offset),
                    Err(error) => (Vec::new(), error.goes_on().ok_or(error)?),
                };
                if let Some(letter) = letters.iter().find(is_pending) {
                    is_found = true;
                    is_beyond_search |= letter.offset.0 + LOOKED_AT < end.0;
                    break;
                }
                if next <= at {
                    break;
                }
                at = next;
            }
        }
        Ok(is_found.then(|| PendingLetter {
            topic: topic.clone(),
            is_beyond_search,
        }))
    }

    /// Counts the letters that were neither redriven nor discarded. Up to `dead` unread ones count as this queue's.
    pub(crate) async fn count_pending(
        &self,
        queue: &GroupName,
        topic: &TopicName,
        dead: u64,
    ) -> Result<u64, GroupError> {
        let Some(id) = self.node.view().topic(topic).map(|it| it.id) else {
            return Ok(0);
        };
        let mut handled = self.handled(queue, id).await?;
        let (mut own, mut unread) = (0, 0);
        for partition in (0..self.reader.partition_count(topic)?).map(Partition) {
            let bounds = self.reader.bounds(topic, partition);
            let (start, end) = self.reader.while_led(topic, partition, bounds).await?;
            let mut from = handled.first_open(partition, start);
            if let Some(queue) = LetterQueue::of(self, topic) {
                handled.removed.add(
                    partition,
                    &queue.finished(partition, from.0..end.0).await?.0,
                );
            }
            // The usual topic holds exactly this queue's letters, and need not be read.
            if end.0 != dead && handled.removed.remaining(partition, from, end) != 0 {
                let (mut letters, next) = self
                    .reader
                    .records_from(topic, partition, from.into(), SCAN_BYTES)
                    .await?;
                letters.retain(|it| {
                    is_letter_of(queue, it) && !handled.removed.contains(partition, it.offset)
                });
                own += letters.len() as u64;
                from = next.offset;
            }
            unread += handled.removed.remaining(partition, from, end);
        }
        Ok(own + unread.min(dead.saturating_sub(own)))
    }

    /// Waits until the messages that are dead by now are in the dead-letter topic, and returns its name. It gives
    /// up on those that cannot be copied, so that the other letters stay available.
    pub(crate) async fn await_dead(
        &self,
        queue: &GroupName,
    ) -> Result<Option<TopicName>, GroupError> {
        let (settings, standings) = self.queues.coordinated_state(queue).await?;
        // A message counts as `dying` until it is copied, and as `dead` from then on.
        let target = |at: &Standing| ((at.topic, at.partition), at.counts.dead + at.counts.dying);
        let targets: BTreeMap<_, _> = standings.iter().map(target).collect();
        let uncopied = |standings: &[Standing]| -> u64 {
            let of_partition = |at: &Standing| {
                let target = targets.get(&(at.topic, at.partition))?;
                Some(target.saturating_sub(at.counts.dead).min(at.counts.dying))
            };
            standings.iter().filter_map(of_partition).sum()
        };
        let began = Instant::now();
        let (mut left, mut progressed) = (uncopied(&standings), began);
        while left != 0 && began.elapsed() < COPY_TIMEOUT && progressed.elapsed() < STALL_TIMEOUT {
            if STALL_TIMEOUT / 20 < progressed.elapsed() {
                // The copier is probably waiting for the object store or another node.
                step_aside("dead letters").await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            let still_left = uncopied(&self.queues.coordinated_state(queue).await?.1);
            if still_left < left {
                (left, progressed) = (still_left, Instant::now());
            }
        }
        Ok(settings.dead_letter)
    }

    /// The newest letters between these offsets, and whether others were left out.
    async fn letters_in(
        &self,
        is_listed: &(dyn Fn(&StoredRecord) -> bool + Sync),
        topic: &TopicName,
        partition: Partition,
        offsets: Range<Offset>,
        limit: usize,
    ) -> Result<(Vec<(Partition, StoredRecord)>, bool), FetchError> {
        let (mut letters, mut cut, mut at) = (Vec::new(), false, offsets.start);
        while at < offsets.end {
            let read = self.reader.records_from(
                topic,
                partition,
                at.into(),
                threshold("letter_list_bytes", 512, READ_BYTES),
            );
            match read.await {
                Ok((_, next)) if next.offset <= at => break,
                Ok((mut records, next)) => {
                    at = next.offset;
                    records.retain(|letter| letter.offset < offsets.end && is_listed(letter));
                    letters.extend(records.into_iter().map(|letter| (partition, letter)));
                    cut |= keep_newest(&mut letters, limit, self.reader.budget.bound(BYTES));
                }
                // What is gone for good is passed over.
                Err(error) => at = error.goes_on().filter(|next| at < *next).ok_or(error)?,
            }
        }
        Ok((letters, cut))
    }
}

/// Leaves out the oldest letters that are too many, and answers whether there were any.
fn keep_newest(
    letters: &mut Vec<(Partition, StoredRecord)>,
    limit: usize,
    max_bytes: usize,
) -> bool {
    let mut bytes = 0;
    let newest = letters.iter().rev().enumerate().take(limit);
    let fitting = newest.take_while(|(index, (_, letter))| {
        bytes += letter.record.size();
        *index == 0 || bytes <= max_bytes
    });
    let surplus = letters.len() - fitting.count();
    letters.drain(..surplus);
    surplus != 0
}
