//! Searches a queue's pending or handled letters by task, key and error, in bounded steps that a token continues.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;

use super::DeadLetters;
use super::handled::HandledLetters;
use super::headers::{DEAD_LETTER_HEADERS, LAPSE, header, is_letter_of};
use super::letter_queue::LetterQueue;
use super::list::LOOKED_AT;
use crate::GroupError;
use pilgrimage_api::v1::LetterState;
use pilgrimage_core::record::{Record, task_of};
use pilgrimage_core::types::{GroupName, Offset, Partition, TopicId, TopicName, limits};

/// One request reads about this much at most, and [`LOOKED_AT`] records.
const SEARCH_BYTES: usize = 64 * 1024 * 1024;
/// A window of offsets begins small, and grows while its letters fit into [`WINDOW_BYTES`].
const FIRST_WINDOW: u64 = 16;
const MAX_WINDOW: u64 = 4_096;
const WINDOW_BYTES: u64 = 1024 * 1024;
const READ_BYTES: usize = 128 * 1024;
const NO_REASON: &str = "no reason given";

/// An error with `#` for each of its numbers.
pub(crate) fn error_pattern(error: &str) -> String {
    let mut pattern = String::with_capacity(error.len());
    let mut is_in_number = false;
    for character in error.chars() {
        let is_digit = character.is_ascii_digit();
        if !(is_digit && is_in_number) {
            pattern.push(if is_digit { '#' } else { character });
        }
        is_in_number = is_digit;
    }
    pattern
}

/// The error that the letter's job shows.
fn error_of(letter: &Record) -> &str {
    let error = header(letter, LAPSE).or_else(|| header(letter, DEAD_LETTER_HEADERS[6]));
    let error = error.filter(|it| !it.is_empty()).unwrap_or(NO_REASON);
    &error[..error.floor_char_boundary(limits::QUEUE_REASON_BYTES)]
}

/// Which letters a search finds.
pub(crate) struct LetterFilter {
    pub(crate) state: LetterState,
    pub(crate) task: Option<String>,
    /// The forms in which the queue's topics store the key. Empty for any key.
    pub(crate) keys: Vec<Bytes>,
    /// An [`error_pattern`].
    pub(crate) pattern: Option<String>,
    /// The topics of their messages. None for any.
    pub(crate) topics: Option<BTreeSet<TopicName>>,
}

impl LetterFilter {
    fn admits(&self, letter: &Record) -> bool {
        (self.task.is_none() || self.task.as_deref() == task_of(letter))
            && (self.keys.is_empty() || self.keys.iter().any(|it| letter.key.as_ref() == Some(it)))
            && (self.pattern.as_ref()).is_none_or(|it| *it == error_pattern(error_of(letter)))
            && (self.topics.as_ref()).is_none_or(|topics| {
                header(letter, DEAD_LETTER_HEADERS[1]).is_some_and(|it| topics.contains(it))
            })
    }
}

/// The order within each partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    NewestFirst,
    OldestFirst,
}

/// A letter that a search has found.
pub(crate) struct Match {
    pub(crate) at: (Partition, Offset),
    pub(crate) error: String,
}

/// A search of the letters that existed when it began.
pub(crate) struct LetterSearch<'a> {
    letters: &'a DeadLetters,
    queue: &'a GroupName,
    topic: &'a TopicName,
    topic_id: TopicId,
    handled: HandledLetters,
    filter: LetterFilter,
    /// By partition.
    unread: Vec<Range<u64>>,
}

impl DeadLetters {
    /// None if the dead-letter topic does not exist yet.
    pub(crate) async fn search<'a>(
        &'a self,
        queue: &'a GroupName,
        topic: &'a TopicName,
        filter: LetterFilter,
    ) -> Result<Option<LetterSearch<'a>>, GroupError> {
        self.await_copies(queue).await;
        let Some(found) = self.node.known_topic(topic).await? else {
            return Ok(None);
        };
        let (mut handled, mut unread) = (self.handled(queue, found.entry.id).await?, Vec::new());
        for partition in (0..found.partitions.len() as u32).map(Partition) {
            let (start, end) = self.reader.bounds(topic, partition).await?;
            let open = handled.first_open(partition, start).min(end);
            if let Some(sqs) = LetterQueue::of(self, topic) {
                let (deleted, _) = sqs.finished(partition, open.0..end.0).await?;
                handled.removed.add(partition, &deleted);
            }
            unread.push(match filter.state {
                LetterState::Pending => open.0..end.0,
                _ => start.0..end.0,
            });
        }
        Ok(Some(LetterSearch {
            letters: self,
            queue,
            topic,
            topic_id: found.entry.id,
            handled,
            filter,
            unread,
        }))
    }
}

impl LetterSearch<'_> {
    /// Names the unread offsets. None if there are none.
    pub(crate) fn token(&self) -> Option<String> {
        let ranges = self.unread.iter();
        let ranges = Vec::from_iter(ranges.map(|it| format!("{:x}-{:x}", it.start, it.end)));
        let has_rest = self.unread.iter().any(|it| !it.is_empty());
        has_rest.then(|| format!("{}.{}", self.topic_id, ranges.join(".")))
    }

    /// Leaves out what a token does not name. None if that is malformed, or of another topic.
    pub(crate) fn resume(mut self, token: &str) -> Option<Self> {
        let mut parts = token.split('.');
        parts.next().filter(|it| *it == self.topic_id.to_string())?;
        for unread in &mut self.unread {
            // A partition that the token lacks is newer than it.
            let (start, end) = parts.next().unwrap_or("0-0").split_once('-')?;
            let [start, end] = [start, end].map(|it| u64::from_str_radix(it, 16).ok());
            *unread = unread.start.max(start?)..unread.end.min(end?);
        }
        Some(self)
    }

    /// Counts this letter as unread again, with all that a newest-first search has passed after it in its partition.
    pub(crate) fn put_back(&mut self, (partition, offset): (Partition, Offset)) {
        let unread = &mut self.unread[partition.0 as usize];
        unread.end = unread.end.max(offset.0 + 1);
    }

    /// Passes up to `most` letters to `visit`. It may stop before it has found any.
    pub(crate) async fn run(
        &mut self,
        order: Order,
        mut most: usize,
        visit: &mut (dyn FnMut(Match) + Send),
    ) -> Result<(), GroupError> {
        let (mut records, mut bytes, mut width) = (0, 0, FIRST_WINDOW);
        while 0 < most
            && records < LOOKED_AT
            && bytes < SEARCH_BYTES
            && let Some(index) = self.unread.iter().position(|it| !it.is_empty())
        {
            let Range { start, end } = self.unread[index];
            let window = match order {
                Order::NewestFirst => end.saturating_sub(width).max(start)..end,
                Order::OldestFirst => start..start.saturating_add(width).min(end),
            };
            let partition = Partition(index as u32);
            let (mut found, size) = match self.may_have_any(partition, &window) {
                true => self.read(partition, window.clone()).await?,
                false => (Vec::new(), 0),
            };
            if order == Order::NewestFirst {
                found.reverse();
            }
            let next = found.get(most).map(|it| it.at.1.0);
            self.unread[index] = match order {
                Order::NewestFirst => start..next.map_or(window.start, |it| it + 1),
                Order::OldestFirst => next.unwrap_or(window.end)..end,
            };
            found.truncate(most);
            most -= found.len();
            found.into_iter().for_each(&mut *visit);
            let length = window.end - window.start;
            (records, bytes) = (records + if size == 0 { 1 } else { length }, bytes + size);
            width = match size as u64 {
                // The next letters may be large.
                0 => width.max(MAX_WINDOW / 16),
                size => (length * WINDOW_BYTES / size).clamp(1, MAX_WINDOW.min(4 * width)),
            };
        }
        Ok(())
    }

    fn may_have_any(&self, partition: Partition, window: &Range<u64>) -> bool {
        let open = self.handled.first_open(partition, Offset(window.start));
        let pending = (self.handled.removed).remaining(partition, open, Offset(window.end));
        match self.filter.state {
            LetterState::Pending => pending != 0,
            _ => pending != window.end - window.start,
        }
    }

    /// The matches among these offsets, oldest first, and the bytes of all their records.
    async fn read(
        &self,
        partition: Partition,
        window: Range<u64>,
    ) -> Result<(Vec<Match>, usize), GroupError> {
        let (mut found, mut bytes, mut at) = (Vec::new(), 0, Offset(window.start));
        let wants_handled = self.filter.state == LetterState::Handled;
        while at.0 < window.end {
            let read =
                (self.letters.reader).records_from(self.topic, partition, at.into(), READ_BYTES);
            let (records, next) = match read.await {
                Ok((records, next)) => (records, next.offset),
                Err(error) => (Vec::new(), error.goes_on().ok_or(error)?),
            };
            for letter in records.iter().take_while(|it| it.offset.0 < window.end) {
                bytes += letter.record.size();
                if is_letter_of(self.queue, letter)
                    && self.handled.contains(partition, letter.offset) == wants_handled
                    && self.filter.admits(&letter.record)
                {
                    found.push(Match {
                        at: (partition, letter.offset),
                        error: error_of(&letter.record).to_owned(),
                    });
                }
            }
            if next <= at {
                break;
            }
            at = next;
        }
        Ok((found, bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_has_one_sign_for_each_number_and_is_its_own_pattern() {
        let pattern = error_pattern("é: 503 after 1.25 s on #7");
        assert_eq!(pattern, "é: # after #.# s on ##");
        assert_eq!(error_pattern(&pattern), pattern);
    }
}
