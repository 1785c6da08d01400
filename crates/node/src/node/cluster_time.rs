//! Cluster time, for retention (PROTOCOL C3) and for scheduled messages.
//!
//! A wall clock may jump years ahead, which would put fresh records past their retention. So retention
//! never uses a time later than the median of the cluster's clocks, and pauses once this node's wall
//! clock has jumped against its monotonic clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;

use pilgrimage_core::types::{Clock, NodeId, Timestamp};

/// How far the wall clock may move against the counting one before it is no longer believed.
const JUMP_MS: i64 = 5 * 60 * 1000;
/// A reading of another node's clock that is older counts for nothing.
const FRESH_MS: i64 = 10_000;
const NONE: i64 = i64::MIN;

/// Milliseconds since the machine started, the time that it slept included.
fn counted() -> i64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    let since = Duration::try_from(now).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// The cluster's time, as this node knows it.
pub struct ClusterTime {
    wall: Arc<dyn Clock>,
    /// Wall time minus counted time, at the start.
    anchor: i64,
    /// The cluster's time minus this node's.
    ahead: AtomicI64,
    /// The cluster's time minus counted time, when it was last heard.
    cluster: AtomicI64,
    warned: AtomicBool,
}

impl ClusterTime {
    pub fn new(wall: Arc<dyn Clock>) -> Self {
        let anchor = wall.now().0.saturating_sub(counted());
        Self {
            wall,
            anchor,
            ahead: AtomicI64::new(NONE),
            cluster: AtomicI64::new(NONE),
            warned: AtomicBool::new(false),
        }
    }

    /// The controller says how far this node's clock, which showed `sent`, was behind the middle one (ahead:
    /// negative), if it knows.
    pub(crate) fn learn(&self, sent: Timestamp, behind: Option<i64>) {
        let Some(behind) = behind else { return };
        self.ahead.store(behind, Ordering::Relaxed);
        let cluster = sent.0.saturating_add(behind);
        self.cluster
            .store(cluster.saturating_sub(counted()), Ordering::Relaxed);
    }

    /// The time by which this node may delete, or none while its clock cannot be believed: nothing is old then.
    pub fn deletes_by(&self) -> Option<Timestamp> {
        let wall = self.wall.now();
        let ahead = Some(self.ahead.load(Ordering::Relaxed)).filter(|ahead| *ahead != NONE);
        let time = time_to_delete_by(wall, self.anchor, counted(), ahead);
        let warned = self.warned.swap(time.is_none(), Ordering::Relaxed);
        if time.is_none() && !warned {
            tracing::error!(
                "the wall clock has jumped by more than five minutes: time-based retention is paused \
                 until the clock is corrected or this node is restarted"
            );
        }
        metrics::gauge!(pilgrimage_core::telemetry::RETENTION_PAUSED).set(if time.is_none() {
            1.0
        } else {
            0.0
        });
        time
    }
}

/// The middle one of the cluster's clocks, also while this node's own is wrong. Alone it has no other.
impl Clock for ClusterTime {
    fn now(&self) -> Timestamp {
        match self.cluster.load(Ordering::Relaxed) {
            NONE => self.wall.now(),
            cluster => Timestamp(counted().saturating_add(cluster)),
        }
    }
}

fn time_to_delete_by(
    wall: Timestamp,
    anchor: i64,
    counted: i64,
    ahead: Option<i64>,
) -> Option<Timestamp> {
    let moved = wall.0.saturating_sub(counted).saturating_sub(anchor);
    if moved.checked_abs().is_none_or(|moved| JUMP_MS < moved) {
        return None;
    }
    // A clock that is behind the others deletes later, which harms nobody.
    Some(Timestamp(wall.0.saturating_add(ahead.unwrap_or(0).min(0))))
}

/// What the controller knows of the nodes' clocks: wall time minus its own counted time, and when
/// it was told.
#[derive(Default)]
pub(crate) struct ClusterClocks(ArcSwap<BTreeMap<NodeId, (i64, i64)>>);

impl ClusterClocks {
    /// A node says what time it is; answers how far it is behind the middle one of all clocks. None as long as
    /// no other clock is known, unless it is `alone`: a controller that has just begun would take the first one
    /// that it hears for right.
    pub(crate) fn told(&self, node: NodeId, wall: Timestamp, alone: bool) -> Option<i64> {
        let now = counted();
        let own = wall.0.saturating_sub(now);
        self.0.rcu(|known| {
            let mut known = BTreeMap::clone(known);
            known.insert(node, (own, now));
            known.retain(|_, (_, at)| now.saturating_sub(*at) <= FRESH_MS);
            known
        });
        let known = self.0.load();
        let middle = median(known.values().map(|(offset, _)| *offset));
        (alone || 1 < known.len()).then(|| middle.saturating_sub(own))
    }
}

/// The middle one; of two, the earlier.
fn median(offsets: impl Iterator<Item = i64>) -> i64 {
    let mut offsets: Vec<i64> = offsets.collect();
    offsets.sort_unstable();
    let middle = offsets.len().saturating_sub(1) / 2;
    offsets.get(middle).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_MS: i64 = 365 * 24 * 3600 * 1000;

    #[test]
    fn a_clock_that_jumps_stops_deleting_and_one_that_drifts_does_not() {
        let by = |wall, counted| time_to_delete_by(Timestamp(wall), 1_000_000, counted, None);
        assert_eq!(by(1_500_000, 500_000), Some(Timestamp(1_500_000)));
        assert_eq!(
            by(1_500_000 + JUMP_MS, 500_000),
            Some(Timestamp(1_500_000 + JUMP_MS))
        );
        assert_eq!(by(1_500_001 + JUMP_MS, 500_000), None);
        assert_eq!(by(1_500_000 + 10 * YEAR_MS, 500_000), None);
        assert_eq!(by(1_500_000 - 10 * YEAR_MS, 500_000), None);
        assert_eq!(by(i64::MIN, 500_000), None);
    }

    #[test]
    fn a_node_that_started_with_a_clock_ahead_deletes_by_the_time_of_the_others() {
        let by = |ahead| time_to_delete_by(Timestamp(10 * YEAR_MS), 10 * YEAR_MS, 0, ahead);
        assert_eq!(by(Some(-10 * YEAR_MS)), Some(Timestamp(0)));
        assert_eq!(by(Some(5_000)), Some(Timestamp(10 * YEAR_MS)));
    }

    #[test]
    fn what_is_scheduled_does_not_follow_a_clock_that_jumps_alone() {
        struct Wall(AtomicI64);
        impl Clock for Wall {
            fn now(&self) -> Timestamp {
                Timestamp(self.0.load(Ordering::Relaxed))
            }
        }
        let wall = Arc::new(Wall(AtomicI64::new(YEAR_MS)));
        let time = ClusterTime::new(wall.clone());
        assert_eq!(time.now(), Timestamp(YEAR_MS));
        time.learn(wall.now(), Some(5_000));
        for jumped in [11 * YEAR_MS, 0] {
            wall.0.store(jumped, Ordering::Relaxed);
            let off = time.now().0 - YEAR_MS - 5_000;
            assert!((0..60_000).contains(&off), "{off}");
        }
    }

    #[test]
    fn the_middle_clock_counts() {
        assert_eq!(median([7].into_iter()), 7);
        assert_eq!(median([10 * YEAR_MS, 7].into_iter()), 7);
        assert_eq!(median([10 * YEAR_MS, 7, 8].into_iter()), 8);
        assert_eq!(median([-YEAR_MS, 7, 8].into_iter()), 7);
        let clocks = ClusterClocks::default();
        let now = Timestamp(1_000_000_000_000);
        assert_eq!(clocks.told(NodeId(1), now, false), None);
        clocks.told(NodeId(2), now, false);
        let ahead = Timestamp(now.0 + 10 * YEAR_MS);
        let behind = clocks.told(NodeId(3), ahead, false).unwrap();
        assert!((behind + 10 * YEAR_MS).abs() < 60_000, "{behind}");
    }
}
