//! The verdicts, the holds and their effect on a partition.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::types::{LeaderEpoch, Replica, Timestamp};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SLOW: NodeId = NODES[2];

/// A delay after these samples, each of which follows a pause of 200 ms.
fn delay(samples: impl IntoIterator<Item = u32>) -> Delay {
    let mut window = Window::default();
    samples.into_iter().for_each(|ms| window.push(ms, 200 + ms));
    window.summary()
}

fn steady(ms: u32) -> Delay {
    delay([ms; 30])
}

/// The cause for which each of three healthy nodes is slow after `change`.
fn causes(change: impl Fn(NodeId, &mut Delays)) -> [Option<Cause>; 3] {
    let all = BTreeMap::from(NODES.map(|node| {
        let peers = NODES.into_iter().filter(|peer| *peer != node);
        let mut delays = Delays {
            flush: steady(2),
            round_trips: peers.map(|peer| (peer, steady(1))).collect(),
            ..Delays::default()
        };
        change(node, &mut delays);
        (node, delays)
    }));
    NODES.map(|node| judge(node, &all, 200).map(|it| it.cause))
}

fn of_one(change: impl Fn(&mut Delays)) -> [Option<Cause>; 3] {
    causes(|node, delays| {
        if node == SLOW {
            change(delays);
        }
    })
}

/// Sets the round trips that the slow node measures.
fn distant(ms: u32) -> impl Fn(&mut Delays) {
    move |it| it.round_trips.values_mut().for_each(|it| *it = steady(ms))
}

#[test]
fn one_node_is_slow_by_its_disk_its_cpu_or_its_network() {
    let only = |cause| [None, None, Some(cause)];
    assert_eq!(of_one(|it| it.flush = steady(100)), only(Cause::Disk));
    assert_eq!(of_one(|it| it.flushing_ms = HUNG_MS), only(Cause::Disk));
    assert_eq!(of_one(distant(300)), only(Cause::Network));
    let starved = |it: &mut Delays| {
        (it.stall, it.flush) = (steady(300), steady(300));
        distant(300)(it);
    };
    assert_eq!(of_one(starved), only(Cause::Cpu));
}

#[test]
fn nobody_is_slow_for_a_hiccup_a_distance_its_own_load_or_what_others_share() {
    let hiccup = |ms| delay([2; 30].into_iter().chain([ms]));
    let busy = |it: &mut Delays| {
        distant(900)(it);
        it.is_busy = true;
    };
    let one_link = |it: &mut Delays| _ = it.round_trips.insert(NODES[0], steady(900));
    let two_disks = |node, it: &mut Delays| it.flush = steady(if node == SLOW { 2 } else { 600 });
    // The flush of one node still runs, while those of the others have just ended.
    let shared_stall = |node, it: &mut Delays| match node == SLOW {
        true => it.flushing_ms = 2_100,
        false => it.flush = hiccup(2_100),
    };
    for (name, verdicts) in [
        ("healthy", of_one(|_| {})),
        ("a little slower", of_one(|it| it.flush = steady(40))),
        ("hiccup", of_one(|it| it.flush = hiccup(1_900))),
        ("during a hiccup", of_one(|it| it.flushing_ms = 1_900)),
        ("paused", of_one(|it| it.stall = hiccup(60_000))),
        ("distant", of_one(distant(220))),
        ("busy", of_one(busy)),
        ("one link", of_one(one_link)),
        ("all disks", causes(|it, d| d.flush = steady(300 * it.0))),
        ("all cores", causes(|it, d| d.stall = steady(40 * it.0))),
        ("two disks", causes(two_disks)),
        ("shared stall", causes(shared_stall)),
    ] {
        assert_eq!(verdicts, [None; 3], "{name}");
    }
    let alone = Delays {
        flushing_ms: 60_000,
        ..Delays::default()
    };
    assert_eq!(judge(SLOW, &[(SLOW, alone)].into(), 200), None);
}

#[test]
fn a_delay_is_sustained_after_half_of_the_window_and_no_longer_after_another_half() {
    let sustained =
        |slow, fast| delay([vec![2; 30], vec![300; slow], vec![2; fast]].concat()).sustained;
    assert_eq!([sustained(4, 0), sustained(5, 0)], [2, 300]);
    assert_eq!([sustained(10, 12), sustained(10, 13)], [300, 2]);
}

const DISK: Option<Slowness> = Some(Slowness {
    cause: Cause::Disk,
    delay_ms: 300,
    peers_ms: 2,
});

#[derive(Default)]
struct Cluster {
    holds: Holds,
    recovery: Recovery,
    seconds: u64,
}

impl Cluster {
    /// Lets a second pass with these verdicts, and returns whether the third node is held out.
    fn second(&mut self, verdicts: &[Option<Slowness>]) -> bool {
        self.seconds += 1;
        let verdicts = NODES.into_iter().zip(verdicts.iter().copied()).collect();
        let now = (self.seconds * 1000, Timestamp(self.seconds as i64 * 1000));
        self.holds = (self.recovery).next_holds(&self.holds, &NODES.into(), &verdicts, now);
        self.holds.nodes().contains(&SLOW)
    }

    /// Makes the third node slow for a moment, and returns for how many seconds it is held out.
    fn relapse(&mut self, then: [Option<Slowness>; 3]) -> usize {
        assert!(self.second(&[None, None, DISK]));
        (0..).take_while(|_| self.second(&then)).count()
    }
}

#[test]
fn a_node_that_alternates_is_held_out_longer_each_time_until_it_has_been_well_for_an_hour() {
    let mut cluster = Cluster::default();
    let seconds = [(); 8].map(|()| cluster.relapse([None; 3]));
    assert_eq!(seconds, [10, 20, 40, 80, 160, 320, 640, 640]);
    assert_eq!(cluster.relapse([DISK, None, None]), 10, "it is needed");
    (0..3_700).for_each(|_| assert!(!cluster.second(&[None; 3])));
    assert!(cluster.holds.is_empty());
    assert_eq!(cluster.relapse([None; 3]), 10);
}

#[test]
fn a_node_returns_only_after_it_has_reported_and_kept_up_without_a_break() {
    let mut cluster = Cluster::default();
    for interruption in [&[None, None, DISK][..], &[None, None], &[None, None, DISK]] {
        assert!(cluster.second(interruption));
        (0..10).for_each(|_| assert!(cluster.second(&[None; 3])));
    }
    let (holds, now) = (&cluster.holds, (0, Timestamp(0)));
    let removed = (cluster.recovery).next_holds(holds, &BTreeSet::new(), &BTreeMap::new(), now);
    assert!(removed.is_empty());
}

#[test]
fn a_held_node_gives_up_its_leadership_and_leaves_only_an_isr_that_can_spare_it() {
    for (replicas, min, may_lead, leader, isr) in [
        (&[3, 1, 2][..], 2, true, 1, &[1, 2][..]),
        (&[1, 3, 2], 1, true, 1, &[1, 2]),
        (&[3, 1, 2], 3, true, 1, &[1, 2, 3]),
        (&[3, 1], 1, true, 1, &[1, 3]),
        (&[3, 1, 2], 2, false, 3, &[1, 2, 3]),
        (&[3], 1, true, 3, &[3]),
    ] {
        let replicas = Vec::from_iter(replicas.iter().map(|&node| Replica {
            node: NodeId(node),
            generation: 1,
        }));
        let mut record = control::create(&replicas, LeaderEpoch(1), |_| true);
        let _ = hold_out(&mut record, SLOW, min, |_| may_lead);
        let isr = BTreeSet::from_iter(isr.iter().copied().map(NodeId));
        assert_eq!((record.leader, &record.isr), (Some(NodeId(leader)), &isr));
        assert_eq!(control::check(&record, min), Ok(()));
        assert_eq!(hold_out(&mut record, SLOW, min, |_| may_lead), Change::None);
    }
}

#[test]
fn a_slow_controller_keeps_its_role_unless_the_fast_voters_are_a_quorum() {
    let next = |fast: &[u32]| next_controller(&NODES.into(), |it| fast.contains(&it.0));
    assert_eq!([next(&[1, 2]), next(&[2])], [Some(NodeId(1)), None]);
}
