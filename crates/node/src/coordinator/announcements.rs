//! Announces the results of jobs once they are committed, to the nodes whose callers wait for them (PROTOCOL Q35).

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Context;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::queue::{JobTimes, Position, Token};

/// A reader that is further behind must read the states of its jobs.
const LOG_BYTES: usize = 256 * 1024;
/// The values of one announcement. Further ones are left out, and are read from their topic.
const VALUE_BYTES: usize = LOG_BYTES / 2;

/// A job that is done.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AnnouncedResult {
    /// The job.
    pub at: Position,
    /// The delivery that has finished it.
    pub token: Token,
    /// Its result as JSON, unless that is too large to announce.
    pub value: Option<Arc<str>>,
    /// Whether that delivery may have reported progress.
    pub has_progress: bool,
    /// When it began and ended.
    pub times: JobTimes,
}

/// The results of one request.
#[derive(Debug)]
pub(super) struct Announcement {
    queue: GroupName,
    results: Vec<AnnouncedResult>,
    bytes: usize,
}

/// The latest announcements of one coordinator.
#[derive(Debug)]
pub struct AnnouncementLog {
    /// It starts at random, so that a position in another log fits nowhere.
    end: u64,
    latest: VecDeque<Announcement>,
    bytes: usize,
}

/// The results of a queue after a position.
#[derive(Debug, Serialize, Deserialize)]
pub struct Announced {
    /// The position for the next read.
    pub end: u64,
    /// None if the log does not have the position, so that any job may have ended.
    pub results: Option<Vec<AnnouncedResult>>,
}

impl AnnouncementLog {
    pub(super) fn new() -> Self {
        Self {
            end: rand::random(),
            latest: VecDeque::new(),
            bytes: 0,
        }
    }

    pub(super) fn push(&mut self, announcement: Announcement) {
        self.bytes += announcement.bytes;
        while LOG_BYTES < self.bytes
            && let Some(oldest) = self.latest.pop_front()
        {
            self.bytes -= oldest.bytes;
        }
        self.latest.push_back(announcement);
        self.end = self.end.wrapping_add(1);
    }

    /// Reads the results of a queue from a position on.
    pub fn since(&self, position: Option<u64>, queue: &GroupName) -> Announced {
        let length = self.latest.len() as u64;
        let first = position.and_then(|it| length.checked_sub(self.end.wrapping_sub(it)));
        let results = first.map(|first| {
            let later = self.latest.range(first as usize..);
            let own = later.filter(|it| it.queue == *queue);
            own.flat_map(|it| it.results.iter().cloned()).collect()
        });
        Announced {
            end: self.end,
            results,
        }
    }
}

impl Announcement {
    fn new(queue: GroupName, mut results: Vec<AnnouncedResult>) -> Self {
        let mut values = 0;
        for result in &mut results {
            result.value.take_if(|it| VALUE_BYTES < values + it.len());
            values += result.value.as_deref().map_or(0, str::len);
        }
        Self {
            bytes: size_of::<Self>() + size_of_val(&results[..]) + values,
            queue,
            results,
        }
    }
}

impl Context<'_> {
    /// Announces results once this request is committed, which also wakes their copier.
    pub fn announce(&mut self, queue: GroupName, results: Vec<AnnouncedResult>) {
        self.announcements.push(Announcement::new(queue, results));
    }

    /// Tells the copier of results that a request waits for it.
    pub fn hasten_copies(&mut self) {
        self.hastens_copies = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::{Offset, Partition, TopicId};

    fn announcement(queue: &str, sizes: &[usize]) -> Announcement {
        let results = sizes.iter().map(|size| AnnouncedResult {
            at: Position {
                topic: TopicId(uuid::Uuid::nil()),
                partition: Partition(0),
                offset: Offset::ZERO,
            },
            token: "0000000000".parse().unwrap(),
            value: Some("1".repeat(*size).into()),
            has_progress: false,
            times: JobTimes::default(),
        });
        Announcement::new(queue.parse().unwrap(), results.collect())
    }

    fn sizes(log: &AnnouncementLog, after: Option<u64>) -> Option<Vec<Option<usize>>> {
        let results = log.since(after, &"a".parse().unwrap()).results?;
        Some(Vec::from_iter(
            results.iter().map(|it| it.value.as_deref().map(str::len)),
        ))
    }

    #[test]
    fn a_reader_gets_the_results_of_its_queue_or_learns_that_it_has_missed_some() {
        let mut log = AnnouncementLog::new();
        let start = Some(log.end);
        log.push(announcement("a", &[1, VALUE_BYTES, 2]));
        log.push(announcement("b", &[3]));
        assert_eq!(sizes(&log, None), None);
        assert_eq!(sizes(&log, start), Some(vec![Some(1), None, Some(2)]));
        assert_eq!(sizes(&log, Some(log.end)), Some(vec![]));
        log.push(announcement("a", &[VALUE_BYTES]));
        let before_last = Some(log.end);
        log.push(announcement("a", &[VALUE_BYTES]));
        assert_eq!(sizes(&log, start), None);
        assert_eq!(sizes(&log, before_last), Some(vec![Some(VALUE_BYTES)]));
        assert!(log.bytes <= LOG_BYTES);
    }
}
