//! The decisions on load curves, with a cluster that follows them at once.

use super::*;
use crate::types::Partition;

const MB: f64 = 1e6;
const GB: f64 = 1e9;
const HOUR: u64 = 3_600;

const POLICY: Policy = Policy {
    min_nodes: 3,
    max_nodes: 10,
    cpu: Some(0.6),
    bytes_in: Some(20.0 * MB),
    disk: Some(0.7),
    up_after: 30_000,
    down_after: 300_000,
};

/// A healthy cluster whose nodes share a write load worth `load` nodes.
fn sample(nodes: u32, load: f64) -> Sample {
    let node = NodeLoad {
        bytes_in: load * 20.0 * MB / f64::from(nodes),
        log_bytes: GB,
        disk_used: 11.0 * GB,
        disk_total: 100.0 * GB,
        disk_spare: 85.0 * GB,
        ..NodeLoad::default()
    };
    Sample {
        nodes,
        loads: vec![node; nodes as usize],
        partitions: 64,
        ..Sample::default()
    }
}

fn each(mut sample: Sample, change: impl Fn(&mut NodeLoad)) -> Sample {
    sample.loads.iter_mut().for_each(change);
    sample
}

fn partition(number: u32, bytes_in: f64) -> PartitionLoad {
    PartitionLoad {
        topic: "orders".parse().unwrap(),
        partition: Partition(number),
        bytes_in,
    }
}

/// The changes of size, as (second, nodes). `at` makes the sample of a second for a size.
fn follow(mut nodes: u32, seconds: u64, at: impl Fn(u64, u32) -> Sample) -> Vec<(u64, u32)> {
    let (mut trend, mut changes) = (Trend::new(0), Vec::new());
    for second in (0..seconds).step_by(5) {
        let decision = trend.decide(&POLICY, &at(second, nodes), second * 1_000);
        if decision.desired != nodes {
            nodes = decision.desired.max(nodes - 1);
            changes.push((second, nodes));
        }
    }
    changes
}

fn curve(nodes: u32, seconds: u64, load: impl Fn(u64) -> f64) -> Vec<(u64, u32)> {
    follow(nodes, seconds, |second, nodes| sample(nodes, load(second)))
}

/// The decision after an hour of this sample.
fn settled(policy: &Policy, sample: &Sample) -> Decision {
    let mut trend = Trend::new(0);
    trend.decide(policy, sample, 0);
    trend.decide(policy, sample, HOUR * 1_000)
}

fn assert_holds(sample: &Sample, hold: Hold, words: &str) {
    let decision = settled(&POLICY, sample);
    assert_eq!(
        (decision.desired, decision.hold),
        (sample.nodes, Some(hold))
    );
    assert!(decision.reason.contains(words), "{}", decision.reason);
}

/// Repeatable noise between -1 and 1.
fn noise(seed: u64) -> f64 {
    let mixed = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    (mixed >> 40) as f64 / f64::from(1 << 23) - 1.0
}

#[test]
fn a_step_adds_all_nodes_at_once_and_returns_them_one_by_one() {
    let step = |second| match second {
        100..1_000 => 5.5,
        _ => 1.0,
    };
    let changes = [(125, 6), (1_295, 5), (1_300, 4), (1_305, 3)];
    assert_eq!(curve(3, HOUR, step), changes);
}

#[test]
fn a_ramp_is_followed_up_to_the_maximum() {
    let changes = curve(3, 4 * HOUR, |second| second as f64 / 1_000.0);
    let sizes: Vec<_> = changes.iter().map(|(_, nodes)| *nodes).collect();
    assert_eq!(sizes, [4, 5, 6, 7, 8, 9, 10]);
    for (second, nodes) in changes {
        let overloaded = 1_100 * u64::from(nodes - 1);
        assert!((overloaded..=overloaded + 35).contains(&second), "{second}");
    }
    assert_holds(&sample(10, 14.0), Hold::AtMaximum, "max_nodes is 10");
}

#[test]
fn a_noisy_daily_wave_turns_twice_a_day() {
    let wave = |second: u64| {
        let phase = second as f64 / (24 * HOUR) as f64 * std::f64::consts::TAU;
        (4.5 - 3.5 * phase.cos()) * (1.0 + 0.05 * noise(second))
    };
    let sizes = curve(3, 48 * HOUR, wave).into_iter().map(|(_, n)| n);
    let day = [4, 5, 6, 7, 8, 7, 6, 5, 4, 3];
    assert_eq!(sizes.collect::<Vec<_>>(), [day, day].concat());
}

#[test]
fn spikes_and_dips_shorter_than_the_delays_change_nothing() {
    let spikes = |second| if second % 60 < 25 { 100.0 } else { 1.0 };
    assert_eq!(curve(3, HOUR, spikes), []);
    let dips = |second| if second % 600 < 290 { 0.0 } else { 5.0 };
    assert_eq!(curve(5, HOUR, dips), []);
}

#[test]
fn noise_around_any_level_never_reverses_a_change() {
    assert_eq!(curve(4, 24 * HOUR, |second| 4.0 + 0.4 * noise(second)), []);
    for (tenths, start) in (20..100).flat_map(|tenths| [(tenths, 3), (tenths, 10)]) {
        // Each value lasts for ten minutes, longer than both delays.
        let load = |second: u64| f64::from(tenths) / 10.0 * (1.0 + 0.1 * noise(second / 600));
        let sizes = curve(start, 6 * HOUR, load).into_iter().map(|(_, n)| n);
        let sizes: Vec<_> = sizes.collect();
        let is_monotonic = sizes.is_sorted_by(|a, b| if start == 3 { a < b } else { b < a });
        assert!(is_monotonic, "{tenths} from {start}: {sizes:?}");
    }
}

#[test]
fn missing_reports_block_scaling_in_but_not_scaling_out() {
    let without = |missing: u32, nodes, load| {
        let mut sample = sample(nodes, load);
        sample.loads.truncate((nodes - missing) as usize);
        Sample { missing, ..sample }
    };
    assert_eq!(follow(5, HOUR, |_, nodes| without(nodes, nodes, 9.0)), []);
    let now_and_then = |second: u64, nodes| without(second.is_multiple_of(200).into(), nodes, 0.0);
    assert_eq!(follow(5, HOUR, now_and_then), []);
    // Two of three nodes report a load worth four.
    assert_eq!(settled(&POLICY, &without(1, 3, 6.0)).desired, 4);
    let offline = Sample {
        offline: 1,
        ..without(1, 3, 6.0)
    };
    assert_eq!(settled(&POLICY, &offline).desired, 5);
}

#[test]
fn no_node_leaves_while_that_is_unsafe() {
    let idle = || sample(5, 0.0);
    assert_eq!(settled(&POLICY, &idle()).desired, 3);
    let with = |change: &dyn Fn(&mut Sample)| {
        let mut sample = idle();
        change(&mut sample);
        sample
    };
    let floor = |replicas| with(&|s| s.floor = Some((replicas, "orders".parse().unwrap())));
    assert_eq!(settled(&POLICY, &floor(4)).desired, 4);
    let small_disk = with(&|s| s.loads[2].disk_spare = 0.2 * GB);
    for (sample, words) in [
        (floor(5), "topic orders needs 5 replicas"),
        (with(&|s| s.under_replicated = 1), "under-replicated"),
        (with(&|s| s.rebalancing = true), "being moved"),
        (with(&|s| s.draining = 1), "draining"),
        (small_disk, "disks cannot hold"),
    ] {
        assert_holds(&sample, Hold::Unsafe, words);
        // Not even to get below the maximum.
        let lower = Policy {
            max_nodes: 3,
            ..POLICY
        };
        assert_eq!(settled(&lower, &sample).desired, 5);
    }
}

#[test]
fn the_bounds_apply_at_once_and_without_a_target() {
    let policy = Policy {
        cpu: None,
        bytes_in: None,
        disk: None,
        ..POLICY
    };
    let first = |nodes| Trend::new(0).decide(&policy, &sample(nodes, 0.0), 0);
    assert_eq!([1, 5, 12].map(|nodes| first(nodes).desired), [3, 5, 10]);
    assert_eq!(settled(&policy, &sample(5, 0.0)).desired, 5);
}

#[test]
fn more_nodes_cannot_help_with_one_hot_partition() {
    let mut hot = sample(3, 8.0);
    hot.busiest = vec![partition(7, 160.0 * MB)];
    assert_holds(&hot, Hold::Futile, "orders/7 alone takes 152.6 MiB/s");
    // The rest of the load still counts.
    hot.busiest = vec![partition(7, 100.0 * MB)];
    assert_eq!(settled(&POLICY, &hot).desired, 4);

    let mut busy = each(sample(3, 0.5), |node| node.cpu = 0.9);
    assert_eq!(settled(&POLICY, &busy).desired, 5);
    busy.rebalancing = true;
    assert_eq!(settled(&POLICY, &busy).desired, 3);
    busy.rebalancing = false;
    busy.busiest = vec![partition(0, 9.0 * MB)];
    assert_holds(&busy, Hold::Futile, "orders/0 takes 90% of all writes");
}

#[test]
fn full_disks_add_nodes_only_if_new_disks_would_take_data() {
    let filled = |logs: f64, other: f64| {
        each(sample(3, 0.0), |node| {
            (node.log_bytes, node.disk_used) = (logs * GB, (logs + other) * GB);
        })
    };
    assert_eq!(settled(&POLICY, &filled(59.0, 10.0)).desired, 3);
    assert_eq!(settled(&POLICY, &filled(70.0, 10.0)).desired, 4);
    assert_holds(&filled(1.0, 80.0), Hold::Futile, "other files");
    let mut shared = filled(70.0, 10.0);
    shared.shared_disk = true;
    assert_holds(&shared, Hold::Futile, "share one disk");
}

#[test]
fn a_topic_grows_to_what_its_sustained_rate_needs_and_not_beyond_its_maximum() {
    let grown = |partitions, max_partitions, rates: &[f64]| {
        let topics = [Growable {
            topic: "orders".parse().unwrap(),
            partitions,
            max_partitions,
        }];
        let mut growth = Growth::default();
        let decisions = rates.iter().zip(0..).flat_map(|(rate, n)| {
            growth.decide(&POLICY, &topics, &[partition(0, rate * MB)], n * 15_000)
        });
        decisions.map(|grow| grow.to).collect::<Vec<_>>()
    };
    assert_eq!(grown(1, 16, &[90.0, 35.0, 500.0]), [4]);
    assert_eq!(grown(1, 3, &[90.0; 3]), [3]);
    assert_eq!(grown(1, 16, &[90.0, 90.0, 1.0, 90.0, 90.0]), [0; 0]);
    // One hot key: further partitions would stay empty.
    assert_eq!(grown(9, 16, &[90.0; 9]), [0; 0]);
}
