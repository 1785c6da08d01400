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
fn a_slow_controller_gives_its_role_to_a_fast_voter_if_a_quorum_can_vote() {
    let next = |held: &[u32], fast: &[u32], voting: &[u32]| {
        let held = held.iter().copied().map(NodeId).collect();
        let (fast, can_vote) = (
            |it: NodeId| fast.contains(&it.0),
            |it: NodeId| voting.contains(&it.0),
        );
        next_controller(&NODES.into(), &held, fast, can_vote).map(|it| it.0)
    };
    assert_eq!(next(&[], &[1, 2], &[1, 2]), Some(1));
    assert_eq!(next(&[1], &[1, 2], &[1, 2]), Some(2));
    assert_eq!(next(&[3], &[2], &[2, 3]), Some(2));
    assert_eq!(next(&[3], &[2], &[2]), None);
}

#[test]
fn a_full_disk_is_held_out_if_most_others_have_space_and_returns_after_ten_seconds_each_time() {
    let verdicts = |full: &[u32]| {
        let delays = |node: NodeId| Delays {
            is_full: full.contains(&node.0),
            ..Delays::default()
        };
        let all = BTreeMap::from(NODES.map(|node| (node, delays(node))));
        NODES.map(|node| disk_fault(node, &all))
    };
    let causes = verdicts(&[3]).map(|it| it.map(|it| it.cause));
    assert_eq!(causes, [None, None, Some(Cause::Full)]);
    assert_eq!([verdicts(&[2, 3]), verdicts(&[1, 2, 3])], [[None; 3]; 2]);
    let mut cluster = Cluster::default();
    for _ in 0..3 {
        assert!(cluster.second(&verdicts(&[3])));
        assert_eq!((0..).take_while(|_| cluster.second(&[None; 3])).count(), 10);
    }
    assert_eq!(cluster.relapse([None; 3]), 10);
}

/// Probes three disks for three minutes, and returns each second in which a node stutters. `flush` says how long a
/// flush takes that a node begins at some millisecond.
fn stuttering(flush: impl Fn(NodeId, u64) -> u64) -> BTreeSet<(u64, NodeId)> {
    let mut all = BTreeMap::from(NODES.map(|node| (node, Delays::default())));
    // Each probe has the start of its current flush.
    let mut probes = NODES.map(|it| (u64::from(it.0) * 60, Stalls::default(), Window::default()));
    let mut found = BTreeSet::new();
    for time in (0..180_000).step_by(100) {
        for (node, (began, stalls, window)) in NODES.into_iter().zip(&mut probes) {
            let took = flush(node, *began);
            if *began + took <= time {
                let delays = all.get_mut(&node).unwrap();
                window.push(took as u32, 200 + took as u32);
                (delays.flush_stalls, delays.flush) =
                    (stalls.push(took as u32, time), window.summary());
                *began += took + 200;
            }
        }
        let faulty = NODES
            .into_iter()
            .filter(|node| disk_fault(*node, &all).is_some());
        found.extend(faulty.map(|node| (time / 1000, node)));
    }
    found
}

#[test]
fn a_disk_stutters_from_its_third_stall_until_a_minute_after_it_recovers_unless_others_stall_too() {
    for period in [3_000, 5_000, 11_000, 19_000] {
        for length in [800, 1_500, 1_900] {
            let stalls = |at: u64| match (period..100_000).contains(&at) {
                true => u64::saturating_sub(length, at % period).max(2),
                false => 2,
            };
            let found = stuttering(|node, at| if node == SLOW { stalls(at) } else { 2 });
            let ((first, _), (last, _)) = (*found.first().unwrap(), *found.last().unwrap());
            assert_eq!(found, (first..=last).map(|it| (it, SLOW)).collect());
            assert!((3 * period / 1000..=3 * period / 1000 + 2).contains(&first));
            assert!((100..160).contains(&last), "{period} {length}: {last}");
            assert_eq!(stuttering(|_, at| stalls(at)), BTreeSet::new());
        }
    }
    let stays_slow = |node, at| if node == SLOW && at < 30_000 { 900 } else { 2 };
    assert_eq!(stuttering(stays_slow), BTreeSet::new());
}
