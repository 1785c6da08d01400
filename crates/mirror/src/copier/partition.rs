//! What the copier knows of one partition.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::cursor::Cursor;
use crate::fetch::Pace;
use crate::survey::Pair;
use pilgrimage_kafka_client::Leader;

/// A topic is not deleted, recreated and refilled within this time.
const UNNOTICED_RECREATION: Duration = Duration::from_secs(2);
/// Offsets count as compacted away once so many fetches, over so long, have found nothing in them.
const GAP_FETCHES: u32 = 3;
const GAP_TIME: Duration = Duration::from_secs(2);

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
    /// None before the ends of both sides are known.
    pub(super) lag: Option<u64>,
    /// When a fetch last found nothing new.
    pub(super) fetched_at: Option<Instant>,
    /// When the copy last advanced, or was found to be complete.
    pub(super) progressed_at: Option<Instant>,
    /// Since when it waits at an open transaction.
    pub(super) held_since: Option<Instant>,
    /// Where the copy ends, as far as this command knows.
    pub(super) end: Option<u64>,
    /// When the last fetch of new records since its ends were compared was sent, if that named no topic id.
    pub(super) asked_by_name_at: Option<Instant>,
    /// Offsets that Kafka has deleted, and that the next append skips.
    pub(super) skipped: Option<Range<u64>>,
    /// Offsets below Kafka's end in which fetches find nothing, since when, and how many fetches.
    empty: Option<(Range<u64>, Instant, u32)>,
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
            lag: None,
            fetched_at: None,
            progressed_at: None,
            held_since: None,
            end: None,
            asked_by_name_at: None,
            skipped: None,
            empty: None,
            failing: None,
        }
    }

    /// Notes that the copy has advanced, or is complete.
    pub(super) fn progress(&mut self) {
        (self.progressed_at, self.held_since, self.failing) = (Some(Instant::now()), None, None);
    }

    /// Notes why it does not advance.
    pub(super) fn hinder(&mut self, why: impl ToString) {
        let since = self.failing.take().map_or_else(Instant::now, |it| it.0);
        self.failing = Some((since, why.to_string()));
    }

    /// Whether a fetch at that time may read another topic than the last one did. Before Kafka 3.1, a fetch names no
    /// topic id, and a recreated topic can have the same leader epoch.
    pub(super) fn may_be_recreated(&self, at: Instant) -> bool {
        (self.asked_by_name_at).is_some_and(|before| UNNOTICED_RECREATION < at - before)
    }

    /// Notes that Kafka had the room and the time to return records from these offsets, and has returned none. Says
    /// whether they are gone. Only compaction removes a log's last batch, and Kafka tiers no compacted topic.
    pub(super) fn is_gap(&mut self, offsets: Range<u64>) -> bool {
        let known = self.empty.take().filter(|it| it.0 == offsets);
        let (since, fetches) =
            known.map_or((Instant::now(), 1), |it| (it.1, it.2.saturating_add(1)));
        self.empty = Some((offsets, since, fetches));
        self.pair.tombstone_retention.is_some()
            && GAP_FETCHES <= fetches
            && GAP_TIME <= since.elapsed()
    }

    /// The broker and the pace of its next fetch.
    pub(super) fn lane(&mut self) -> Option<(i32, Pace)> {
        let Phase::Copying(cursor, leader) = &self.phase else {
            return None;
        };
        self.lag = Some(cursor.lag(self.origin_end + self.held_back));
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

    /// With the partition's name.
    pub(super) fn why_stopped(&self) -> Option<String> {
        match &self.phase {
            Phase::Stopped(why) => Some(format!("{}/{}: {why}", self.pair.name, self.index)),
            _ => None,
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        matches!(self.phase, Phase::Stopped(_))
    }
}
