//! Tells when an open Kafka transaction blocks a consumer.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::types::{Offset, TopicPartition};

/// How long a transaction may hold back the records of others.
const OTHERS_MS: u64 = 15_000;
/// How long it may stay open otherwise. Flink keeps one open for each checkpoint interval.
const ALONE_MS: u64 = 15 * 60_000;

/// What open transactions hide from the readers of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withheld {
    /// The partition.
    pub partition: TopicPartition,
    /// From the last stable offset to the high watermark.
    pub offsets: Range<Offset>,
    /// Whether records were found there that belong to no open transaction.
    pub has_other_records: bool,
}

/// A partition whose last stable offset has not moved.
#[derive(Debug, Clone)]
pub(super) struct Wait {
    pub(super) offsets: Range<Offset>,
    since: u64,
    /// Since when the records of others have waited.
    others_since: Option<u64>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Waits(BTreeMap<TopicPartition, Wait>);

impl Waits {
    pub(super) fn observe(&mut self, all: &[Withheld], now: u64) {
        let waits = all.iter().map(|it| {
            let before = self.0.get(&it.partition);
            let before = before.filter(|wait| wait.offsets.start == it.offsets.start);
            let others_since = before.and_then(|wait| wait.others_since);
            let wait = Wait {
                offsets: it.offsets.clone(),
                since: before.map_or(now, |wait| wait.since),
                others_since: others_since.or(it.has_other_records.then_some(now)),
            };
            (it.partition.clone(), wait)
        });
        self.0 = waits.collect();
    }

    /// Whether the records of others have waited ever since this time.
    pub(super) fn has_lasted_since(&self, time: u64) -> bool {
        self.0.values().any(|it| it.others_since == Some(time))
    }

    /// The longest wait that has lasted too long, and when it began.
    pub(super) fn overdue(&self, now: u64) -> Option<(u64, &TopicPartition, &Wait)> {
        let overdue = self.0.iter().filter_map(|(partition, wait)| {
            let others = wait.others_since.filter(|since| since + OTHERS_MS <= now);
            let alone = Some(wait.since).filter(|since| since + ALONE_MS <= now);
            Some((alone.or(others)?, partition, wait))
        });
        overdue.min_by_key(|(since, ..)| *since)
    }
}
