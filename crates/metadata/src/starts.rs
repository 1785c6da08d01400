//! The catalog's entries about the starts of nodes, by which no id is issued twice after storage was put back to a
//! snapshot (PROTOCOL B5). Pure. From cluster level 10.
#![allow(missing_docs, reason = "exported only to our other crates")]

use super::catalog::{Catalog, CatalogEntry};
use super::tier::entry;
use super::view::View;
use pilgrimage_core::types::{LeaderEpoch, PartitionRecord, Timestamp};

/// The time of the last start. Every start writes it.
pub const STARTED_AT: &str = "cluster/started-at";
const OUTAGE_ENDED_AT: &str = "cluster/outage-ended-at";
const EPOCH_FLOOR: &str = "cluster/epoch-floor";
const FIRST_EPOCH_FLOOR: &str = "cluster/first-epoch-floor";

/// One number is skipped for so much downtime. A crash loop therefore skips no more than one long stop.
const MS_PER_SKIP: u64 = 200;
/// The count for 39 days. A longer downtime, which a wrong clock may feign, skips less than twice as many.
const LONG_SKIP: u64 = 1 << 24;
/// Skips end here, after 12 years of downtime. That leaves 147 million elections below the limit of Kafka's epochs.
const MAX_FLOOR: u32 = 2_000_000_000;

/// The start of a node that has run before.
#[derive(Debug, Clone, Copy)]
pub struct Start {
    pub last_run: Timestamp,
    pub now: Timestamp,
    /// Whether the whole cluster was down for long.
    pub ends_outage: bool,
}

impl Start {
    /// How many numbers it skips. That is more than all starts together have skipped since its storage was last used,
    /// in a run that the storage knows nothing of.
    pub fn skip(&self, catalog: &Catalog) -> u32 {
        let since = self.last_run.0.max(catalog.started_at().cast_signed());
        let count = self.now.0.saturating_sub(since).max(0).cast_unsigned() / MS_PER_SKIP;
        count.min(LONG_SKIP + count % LONG_SKIP) as u32
    }

    /// The writes that record it.
    pub fn entries(&self, view: &View) -> Vec<CatalogEntry> {
        let catalog = &view.catalog;
        let epochs = view.partitions().map(|(.., record)| record.leader_epoch);
        let highest = epochs.fold(catalog.epoch_floor(), LeaderEpoch::max).0;
        let skipped = highest.saturating_add(self.skip(catalog));
        let floor = skipped.min(MAX_FLOOR).max(highest);
        let mut entries = vec![entry(STARTED_AT, &self.now.0), entry(EPOCH_FLOOR, &floor)];
        if catalog.get(FIRST_EPOCH_FLOOR).is_none() {
            entries.push(entry(FIRST_EPOCH_FLOOR, &floor));
        }
        entries.extend(
            self.ends_outage
                .then(|| entry(OUTAGE_ENDED_AT, &self.now.0)),
        );
        entries
    }
}

impl Catalog {
    /// When a node last started again, in milliseconds since 1970; 0 if never.
    pub fn started_at(&self) -> u64 {
        self.parsed(STARTED_AT).unwrap_or(0)
    }

    /// When the whole cluster last started after a long downtime, in milliseconds since 1970; 0 if never.
    pub fn outage_ended_at(&self) -> u64 {
        self.parsed(OUTAGE_ENDED_AT).unwrap_or(0)
    }

    /// A new partition, and one whose replicas have all been out of sync, continues above this epoch.
    pub(crate) fn epoch_floor(&self) -> LeaderEpoch {
        LeaderEpoch(self.parsed(EPOCH_FLOOR).unwrap_or(0))
    }

    /// The latest epoch that the records before a position with `epoch` can have; none if the partition has no later one.
    /// Positions from before the first skip may name an earlier epoch than their record's.
    pub fn epoch_bound(&self, record: &PartitionRecord, epoch: LeaderEpoch) -> Option<LeaderEpoch> {
        // The usual case, which needs no lookup.
        if record.leader_epoch <= epoch {
            return None;
        }
        let bound = epoch.max(LeaderEpoch(self.parsed(FIRST_EPOCH_FLOOR)?));
        (bound < record.leader_epoch).then_some(bound)
    }

    /// Whether a position in this partition must not name an earlier epoch than its record's.
    pub fn needs_true_epochs(&self, record: &PartitionRecord) -> bool {
        self.epoch_bound(record, LeaderEpoch(0)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;

    fn started(view: &View, last_run: i64, now: i64) -> View {
        let start = Start {
            last_run: Timestamp(last_run),
            now: Timestamp(now),
            ends_outage: false,
        };
        let mut after = view.clone();
        after.catalog = view.catalog.with_writes(start.entries(view));
        after
    }

    #[test]
    fn a_crash_loop_skips_no_more_than_the_start_of_an_earlier_snapshot() {
        let snapshot = View::default();
        // It never runs for long enough to save the time.
        let looped = (1..=1_000).fold(snapshot.clone(), |view, it| started(&view, 0, it * 1_000));
        assert_eq!(looped.catalog.epoch_floor(), LeaderEpoch(5_000));
        let restored = started(&snapshot, 0, 1_001_000);
        assert_eq!(restored.catalog.epoch_floor(), LeaderEpoch(5_005));
    }

    #[test]
    fn wrong_clocks_neither_lower_nor_exhaust_the_epochs() {
        let ahead = |view: &View, ms| started(view, 0, 36_500 * DAY_MS + ms);
        let [once, later] =
            [0, 1_000].map(|ms| ahead(&View::default(), ms).catalog.epoch_floor().0);
        assert!(u64::from(once) < 2 * LONG_SKIP, "{once}");
        assert_eq!(later, once + 5);
        let mut view = View::default();
        for _ in 0..200 {
            view = ahead(&view, 0);
            let floor = view.catalog.epoch_floor();
            view = started(&view, DAY_MS, 0);
            assert_eq!(view.catalog.epoch_floor(), floor);
        }
        assert_eq!(view.catalog.epoch_floor(), LeaderEpoch(MAX_FLOOR));
    }

    #[test]
    fn the_epochs_before_the_first_skip_count_as_one() {
        let bound = |view: &View, leader_epoch, epoch| {
            let record = PartitionRecord {
                leader_epoch: LeaderEpoch(leader_epoch),
                ..PartitionRecord::default()
            };
            view.catalog
                .epoch_bound(&record, LeaderEpoch(epoch))
                .map(|it| it.0)
        };
        assert_eq!(bound(&View::default(), 9, 1), None);
        let view = started(&started(&View::default(), 0, 2_000), 3_000, 9_000);
        let bounds = [(9, 1), (41, 1), (41, 11), (41, 41)].map(|(of, at)| bound(&view, of, at));
        assert_eq!(bounds, [None, Some(10), Some(11), None]);
    }
}
