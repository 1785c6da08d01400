//! Measures what heartbeats report: which peers are unreachable, and whether the disk is slow (PROTOCOL
//! E5, E6).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::node::Node;
use pilgrimage_core::telemetry::Stats;
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Incarnation, NodeId};
use pilgrimage_metadata::View;

/// The shortest interval between two pings of a node.
const MIN_INTERVAL: Duration = Duration::from_millis(400);
/// With more nodes than this, each is pinged less often: the sum of pings is bounded.
pub(super) const FEW: usize = 8;
/// While a node neither takes nor serves records, only one in so many of its pings is padded.
const IDLE_PADDING: u32 = 16;
/// Intervals within which a response still counts.
const LATE: u32 = 4;

/// For each process that was pinged, the intervals in a row in which it did not respond.
pub(super) type Missed = BTreeMap<(NodeId, Incarnation), u32>;

/// Pings the nodes that share partitions with this one, or all nodes while this one is the controller.
pub(super) async fn run(local: Arc<Node>, shown: watch::Sender<Missed>) {
    let (stop, mut views) = (local.tasks().stopping(), local.store().view());
    let (mut near, mut pings) = (BTreeSet::new(), JoinSet::new());
    let (mut traffic, mut idle_rounds) = (0, 0_u32);
    // Peers that have responded to a padded ping, and missed none since.
    let mut proven = BTreeSet::new();
    views.mark_changed();
    loop {
        let stats = local.stats();
        let bytes = [&stats.bytes_in, &stats.bytes_out, &stats.replicated_bytes];
        let bytes = bytes.map(|it| it.load(Ordering::Relaxed)).iter().sum();
        idle_rounds = match std::mem::replace(&mut traffic, bytes) == bytes {
            true => (idle_rounds + 1) % IDLE_PADDING,
            false => 0,
        };
        if idle_rounds == 0 {
            proven.clear();
        }
        if views.has_changed().unwrap_or(false) {
            near = neighbours(&views.borrow_and_update(), local.id());
        }
        let (view, is_controller) = (local.view(), local.store().is_leader());
        let others = view.nodes().filter(|node| node.id != local.id());
        let targets = others.filter(|node| is_controller || near.contains(&node.id));
        let mut silent: BTreeSet<_> = targets.map(|node| (node.id, node.incarnation)).collect();
        shown.send_modify(|missed| missed.retain(|process, _| silent.contains(process)));
        let interval = MIN_INTERVAL.max(2 * local.options().cluster.round_trip.get())
            * silent.len().div_ceil(FEW).max(1) as u32;
        for process in silent.iter().copied() {
            let (peering, is_padded) = (local.peering().clone(), !proven.contains(&process));
            pings.spawn(async move {
                let responds = peering.ping_with(process.0, is_padded, LATE * interval);
                responds.await.then_some((process, is_padded))
            });
        }
        let began = Instant::now();
        loop {
            let length = match pings.is_empty() {
                true => interval,
                false => tuning::deadline(interval),
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(responded) = pings.join_next() => if let Ok(Some((process, was_padded))) = responded {
                    proven.extend(was_padded.then_some(process));
                    silent.remove(&process);
                    shown.send_modify(|missed| *missed.entry(process).or_default() = 0);
                },
                () = tokio::time::sleep_until(began + length) => break,
            }
        }
        proven.retain(|process| !silent.contains(process));
        shown.send_modify(|missed| {
            for process in silent {
                let count = missed.entry(process).or_default();
                *count = count.saturating_add(1);
            }
        });
    }
}

/// The live nodes that a heartbeat reports as unreachable (E5).
pub(super) fn unreachable(missed: &Missed, view: &View) -> BTreeSet<NodeId> {
    let is_live = |id: &NodeId| view.node(*id).is_some_and(|node| node.status.is_live());
    let silent = missed.iter().filter(|(_, missed)| 2 <= **missed);
    silent.map(|((id, _), _)| *id).filter(is_live).collect()
}

/// Live nodes that hold copies of what this one holds.
pub(super) fn neighbours(view: &View, own: NodeId) -> BTreeSet<NodeId> {
    let mut near = BTreeSet::new();
    for (_, _, record) in view.partitions() {
        if record.replica(own).is_some() {
            near.extend(record.replicas.iter().map(|replica| replica.node));
        }
    }
    near.retain(|node| *node != own && view.node(*node).is_some_and(|node| node.status.is_live()));
    near
}

/// Windows in a row that are bad before a disk counts as slow, and good before it does no more.
const BAD: u32 = 5;
const GOOD: u32 = 10;

/// Tells a disk that has been slow for a while from one that was once (E6). Pure: one look at the
/// counters each second.
#[derive(Debug, Default)]
pub(super) struct Pace {
    begun: u64,
    ended: u64,
    late: u64,
    unmended: u64,
    bad: u32,
    good: u32,
    slow: bool,
}

impl Pace {
    pub(super) fn look(&mut self, stats: &Stats) -> bool {
        let read = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        // In this order, so that a sync that begins meanwhile is not taken for one that hangs.
        let (late, ended) = (read(&stats.late_fsyncs), read(&stats.fsyncs));
        let unmended = read(&stats.unmended_reads);
        if std::mem::replace(&mut self.unmended, unmended) != unmended {
            // That does not pass by itself.
            (self.slow, self.good) = (true, 0);
        }
        self.window(read(&stats.fsyncs_begun), ended, late)
    }

    /// The counters of syncs that have begun, ended, and taken more than a second.
    fn window(&mut self, begun: u64, ended: u64, late: u64) -> bool {
        let hung = self.ended < self.begun && ended == self.ended;
        let done = ended.saturating_sub(self.ended);
        let bad = hung || 0 < done && done <= late.saturating_sub(self.late).saturating_mul(100);
        (self.begun, self.ended, self.late) = (begun, ended, late);
        match bad {
            true => (self.bad, self.good) = (self.bad + 1, 0),
            false => (self.bad, self.good) = (0, self.good + 1),
        }
        match self.slow {
            false => self.slow = BAD <= self.bad,
            true => self.slow = self.good < GOOD,
        }
        self.slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_hangs_or_is_late_for_seconds_is_slow_until_it_is_quick_for_a_while() {
        for (done, late) in [(0, 0), (3, 1), (100, 1)] {
            let mut pace = Pace::default();
            let (mut ended, mut lates) = (10, 0);
            assert!(!pace.window(11, ended, lates));
            for second in 1..=6 {
                ended += done;
                lates += late;
                let slow = pace.window(ended + 1, ended, lates);
                assert_eq!(slow, 5 <= second, "{done} {late} {second}");
            }
            for second in 1..=11 {
                ended += 200;
                assert_eq!(pace.window(ended + 1, ended, lates), second < 10);
            }
        }
    }

    #[test]
    fn an_idle_disk_and_one_late_sync_among_many_are_not_slow() {
        let mut idle = Pace::default();
        assert!((0..20).all(|_| !idle.window(10, 10, 0)));
        let mut busy = Pace::default();
        assert!((1..20).all(|n| !busy.window(n * 200, n * 200, n)));
    }
}
