//! What the copier knows of one partition.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::fetch::Pace;
use crate::cursor::Cursor;
use crate::survey::Pair;
use pilgrimage_kafka_client::Leader;

/// A topic is not deleted, recreated and refilled within this time.
const UNNOTICED_RECREATION: Duration = Duration::from_secs(2);

/// Every failure leads back to `Unsynced`, so that the copy is verified before it continues.
pub(super) enum Phase {
    /// It waits for the ends of both sides.
    Unsynced,
    /// It is in a queue, a fetch or an append.
    Copying(Cursor, Leader),
    /// It has matched its origin, and is not to be copied.
    Verified,
    Stopped(String),
}

pub(super) struct Copy {
    pub(super) pair: Arc<Pair>,
    pub(super) index: u32,
    pub(super) phase: Phase,
    /// Up to where Kafka had committed records when it was last heard.
    pub(super) origin_end: u64,
    /// The same at the first fetch.
    pub(super) first_origin_end: Option<u64>,
    /// The offsets after that, from an open transaction on.
    pub(super) held_back: u64,
    pub(super) lag: u64,
    /// When a fetch last found nothing new.
    pub(super) fetched_at: Option<Instant>,
    /// When the last fetch since its ends were compared has returned.
    pub(super) heard_at: Option<Instant>,
    /// Since when its requests fail, and why the last one did.
    pub(super) failing: Option<(Instant, String)>,
}

impl Copy {
    pub(super) fn new(pair: Arc<Pair>, index: u32) -> Self {
        Self {
            pair,
            index,
            phase: Phase::Unsynced,
            origin_end: 0,
            first_origin_end: None,
            held_back: 0,
            lag: 0,
            fetched_at: None,
            heard_at: None,
            failing: None,
        }
    }

    pub(super) fn retry(&mut self, why: impl ToString) {
        let since = self.failing.take().map_or_else(Instant::now, |it| it.0);
        (self.phase, self.failing) = (Phase::Unsynced, Some((since, why.to_string())));
    }

    /// Notes that a fetch has returned, and says whether it may have read another topic. Before Kafka 3.1, a fetch names
    /// no topic id, and a recreated topic can have the same leader epoch.
    pub(super) fn may_be_recreated(&mut self, has_ids: bool) -> bool {
        let before = self.heard_at.replace(Instant::now());
        !has_ids && before.is_some_and(|it| UNNOTICED_RECREATION < it.elapsed())
    }

    /// The broker and the pace of its next fetch.
    pub(super) fn lane(&mut self) -> Option<(i32, Pace)> {
        let Phase::Copying(cursor, leader) = &self.phase else {
            return None;
        };
        self.lag = cursor.lag(self.origin_end + self.held_back);
        Some(match cursor.next() < self.origin_end {
            true => (leader.broker, Pace::Behind),
            false => (leader.broker, Pace::CaughtUp),
        })
    }

    /// Where the copy ends, if it is known to match its origin.
    pub(super) fn verified_end(&self) -> Option<u64> {
        match &self.phase {
            Phase::Copying(cursor, _) => self.first_origin_end.and(cursor.verified_end()),
            Phase::Unsynced | Phase::Verified | Phase::Stopped(_) => None,
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        matches!(self.phase, Phase::Stopped(_))
    }
}
