//! Histories of samples, and the states that they lead to.

use super::HealthState::*;
use super::*;
use crate::types::{Offset, Partition, TopicPartition};

fn working(finished: u64, backlog: u64) -> Sample {
    let lane = Lane {
        partition: None,
        finished,
        backlog,
        has_consumer: true,
        end_without_commit: None,
    };
    Sample {
        lanes: vec![lane],
        ..Sample::default()
    }
}

/// Samples every ten seconds. Returns the second of each change, the new state, and its duration in seconds.
fn changes(seconds: u64, sample: impl Fn(u64) -> Sample) -> Vec<(u64, HealthState, u64)> {
    let (mut monitor, mut seen) = (Monitor::default(), Vec::new());
    for at in (0..=seconds).step_by(10) {
        monitor = monitor.observe(
            vec![(ConsumerKind::Group, "g".parse().unwrap(), sample(at))],
            at * 1000,
        );
        seen.extend(
            monitor
                .report(at * 1000)
                .map(|it| (at, it.state, it.duration_ms / 1000)),
        );
    }
    seen.dedup_by_key(|(_, state, _)| *state);
    seen
}

#[test]
fn one_stuck_partition_is_never_healthy_while_others_advance() {
    let seen = changes(100, |at| {
        let mut sample = working(5, 1);
        sample.lanes.extend(working(at, 1).lanes);
        sample.lanes[1].partition = Some(TopicPartition {
            topic: "t".parse().unwrap(),
            partition: Partition(1),
        });
        sample
    });
    assert_eq!(seen, [(0, Unknown, 0), (20, Stuck, 20)]);
}

#[test]
fn idle_time_and_processing_time_are_not_a_stall() {
    let seen = changes(300, |at| Sample {
        processing_ms: 60_000,
        ..working(0, u64::from(100 <= at))
    });
    assert_eq!(seen, [(0, Healthy, 0), (180, Stuck, 80)]);
}

#[test]
fn waiting_for_a_limit_is_no_stall_but_can_fall_behind() {
    let seen = changes(300, |at| Sample {
        is_limited: at < 200,
        ..working(0, 5)
    });
    assert_eq!(seen, [(0, Healthy, 0), (220, Stuck, 20)]);
    let seen = changes(100, |at| Sample {
        is_limited: true,
        ..working(0, 100 + at)
    });
    assert_eq!(seen, [(0, Healthy, 0), (60, FallingBehind, 0)]);
}

#[test]
fn a_priority_starves_only_while_higher_ones_run_and_it_does_not() {
    use crate::types::Priority::{High, Low};
    let sample = |high: u64, low: u64| {
        let load = |finished| PriorityLoad {
            finished,
            ready: 3,
            in_flight: 0,
        };
        Sample {
            priorities: [(High, load(high)), (Low, load(low))].into(),
            is_limited: true,
            ..working(high + low, 6)
        }
    };
    let seen = changes(200, |at| sample(at, at / 100));
    let starving = [
        (60, FallingBehind, 60),
        (100, Healthy, 0),
        (160, FallingBehind, 60),
    ];
    assert_eq!(seen[1..4], starving);
    for (high, low) in [(1, 1), (0, 1), (0, 0)] {
        let seen = changes(200, |at| sample(high * at, low * at));
        assert_eq!(seen, [(0, Healthy, 0)]);
    }
    let observe = |monitor: Monitor, at: u64| {
        let samples = vec![(ConsumerKind::Queue, "q".parse().unwrap(), sample(at, 0))];
        monitor.observe(samples, at * 1000)
    };
    let monitor = [0, 70].into_iter().fold(Monitor::default(), observe);
    assert_eq!(
        monitor.report(70_000).next().unwrap().problems[0].detail,
        "queue q starves 3 jobs of priority low: only higher priorities have run for 70 s"
    );
}

#[test]
fn a_commit_interval_is_learned_but_an_outage_is_not() {
    let seen = changes(800, |at| working(at.min(600) / 60, 5));
    assert_eq!(seen[2..], [(60, Healthy, 0), (680, Stuck, 80)]);
    let seen = changes(400, |at| working(at / 300, 5));
    assert_eq!(seen[2..], [(300, Healthy, 0), (320, Stuck, 20)]);
}

#[test]
fn a_stall_outlasts_a_missing_leader() {
    let seen = changes(60, |at| match at {
        40 => Sample {
            states: vec![Unknown],
            ..Sample::default()
        },
        _ => working(0, 1),
    });
    assert_eq!(seen[2..], [(40, Unknown, 0), (50, Stuck, 50)]);
}

#[test]
fn only_a_growing_backlog_is_falling_behind() {
    assert_eq!(
        changes(200, |at| working(at, 1000 + at))[2..],
        [(60, FallingBehind, 0)]
    );
    assert_eq!(
        changes(200, |at| working(at, 1000 - at))[1..],
        [(10, Healthy, 0)]
    );
}

#[test]
fn dead_letters_count_until_they_are_gone_and_a_loss_for_an_hour() {
    let seen = changes(4000, |at| Sample {
        dead_letters: u64::from(at < 50),
        lost: 1,
        ..working(at, 0)
    });
    assert_eq!(
        seen,
        [
            (0, DeadLetters, 0),
            (50, RecordsLost, 50),
            (3600, Healthy, 0)
        ]
    );
}

#[test]
fn an_old_sample_is_not_healthy() {
    let monitor = Monitor::default().observe(
        vec![(ConsumerKind::Queue, "q".parse().unwrap(), working(0, 0))],
        0,
    );
    assert_eq!(
        [1000, 61_000].map(|now| monitor.report(now).next().unwrap().state),
        [Healthy, Unknown]
    );
}

#[test]
fn a_lock_that_is_held_beyond_its_length_is_no_stall_until_it_expires() {
    let seen = changes(700, |at| Sample {
        processing_ms: 30_000,
        oldest_lock_ms: (10..600).contains(&at).then(|| (at - 10) * 1000),
        ..working(0, u64::from(10 <= at))
    });
    assert_eq!(seen, [(0, Healthy, 0), (600, Stuck, 590)]);
}

#[test]
fn an_open_transaction_blocks_soon_if_others_wait_and_late_if_it_is_alone() {
    let history = |has_other_records, start: fn(u64) -> u64| {
        changes(1000, |at| Sample {
            withheld: vec![Withheld {
                partition: TopicPartition {
                    topic: "t".parse().unwrap(),
                    partition: Partition(0),
                },
                offsets: Offset(start(at))..Offset(at + 1),
                has_other_records,
            }],
            ..working(0, 0)
        })
    };
    assert_eq!(history(true, |_| 0), [(0, Unknown, 0), (20, Stuck, 20)]);
    assert_eq!(history(false, |_| 0), [(0, Healthy, 0), (900, Stuck, 900)]);
    assert_eq!(history(false, |at| at / 60), [(0, Healthy, 0)]);
}

/// A queue whose one worker is busy with slow jobs.
fn slow_queue(finished: u64, due: u64, oldest_due_ms: u64, limit: Option<Holdup>) -> Sample {
    let demand = Demand {
        due,
        busy: 1,
        has_worker: true,
        limit,
        ..Demand::default()
    };
    let metrics = QueueMetrics {
        report: Some(demand.report("q", Some(oldest_due_ms))),
        pending_dead_letters: None,
        totals: QueueTotals::default(),
        has_only_letters: false,
    };
    Sample {
        processing_ms: 600_000,
        queue: Some(metrics.into()),
        ..working(finished, due + 1)
    }
}

#[test]
fn a_few_slow_jobs_fall_behind_while_they_pile_up_and_wait_long() {
    let states = |due: fn(u64) -> u64, wait_ms: fn(u64) -> u64| {
        changes(3_000, |at| {
            slow_queue(at.div_ceil(100), due(at), wait_ms(at), None)
        })[2..]
            .to_vec()
    };
    assert_eq!(
        states(|at| 1 + at.min(3_000 - at) / 100, |at| at * 500),
        [(300, FallingBehind, 0), (1_620, Healthy, 0)]
    );
    // One batch, of which a job ends every 100 seconds.
    assert_eq!(
        states(|at| 1 + 2 * at.min(30) - at / 100, |at| at * 1_000),
        [(60, FallingBehind, 0), (150, Healthy, 0)]
    );
    assert_eq!(states(|at| 40 - at / 100, |at| at * 1_000), []);
    assert_eq!(states(|at| 1 + at / 100 % 3, |_| 200_000), []);
    assert_eq!(states(|at| 1 + at / 100, |_| 50_000), []);
}

#[test]
fn only_a_queue_below_its_limits_is_told_to_add_consumers() {
    for (limit, cause, advice) in [
        (None, Holdup::TooFewWorkers, "add consumers"),
        (
            Some(Holdup::KeyRate),
            Holdup::KeyRate,
            "raise it with `pilgrimage queue set q --key-rate N/DURATION`",
        ),
    ] {
        let monitor = [1, 10].into_iter().fold(Monitor::default(), |monitor, n| {
            monitor.observe(
                vec![(
                    ConsumerKind::Queue,
                    "q".parse().unwrap(),
                    slow_queue(n, n, 60_000, limit),
                )],
                n * 1_000,
            )
        });
        let problem = monitor.report(10_000).next().unwrap().problems.remove(0);
        assert_eq!(
            (problem.state, problem.held_by),
            (FallingBehind, Some(cause))
        );
        assert!(problem.hint.starts_with(advice), "{problem:?}");
    }
}

/// A queue with one unfinished message.
fn with_workers(has_worker: bool, takeable: u64, retries: u64) -> Sample {
    let demand = Demand {
        due: takeable,
        takeable,
        has_worker,
        ..Demand::default()
    };
    let totals = QueueTotals {
        retries,
        ..QueueTotals::default()
    };
    let metrics = QueueMetrics {
        report: Some(demand.report("q", None)),
        pending_dead_letters: None,
        totals,
        has_only_letters: false,
    };
    let mut sample = Sample {
        queue: Some(metrics.into()),
        ..working(0, 1)
    };
    sample.lanes[0].has_consumer = has_worker;
    sample
}

#[test]
fn a_queue_lacks_no_worker_during_a_backoff_or_between_two_crashes() {
    assert_eq!(
        changes(200, |at| with_workers(false, u64::from(100 <= at), 0)),
        [(0, Healthy, 0), (120, NoConsumers, 20)]
    );
    let crashes = changes(1_000, |at| {
        with_workers(at % 60 == 0 && at <= 600, 1, at.min(600) / 60)
    });
    assert_eq!(
        crashes[1..],
        [
            (20, NoConsumers, 20),
            (60, Stuck, 60),
            (960, NoConsumers, 960)
        ]
    );
}

#[test]
fn refused_workers_explain_only_the_causes_that_refusals_can_bring_about() {
    let cause = |due, has_worker, limit| {
        let demand = Demand {
            due,
            takeable: due,
            has_worker,
            has_refused_workers: true,
            limit,
            ..Demand::default()
        };
        demand.report("q", None).held_by
    };
    let refused = Some(Holdup::WorkersRefused);
    assert_eq!(cause(0, true, None), None);
    assert_eq!([true, false].map(|it| cause(1, it, None)), [refused; 2]);
    assert_eq!(cause(1, true, Some(Holdup::Concurrency)), refused);
    for limit in [Holdup::Paused, Holdup::Rate, Holdup::KeyOrder].map(Some) {
        assert_eq!(cause(1, true, limit), limit);
    }
}

#[test]
fn silent_workers_are_suspected_before_the_limit_that_their_locks_fill() {
    let suspects = [1_000, 60_000].map(|silent_ms| {
        let demand = Demand {
            due: 1,
            busy: 2,
            has_worker: true,
            silent_ms,
            limit: Some(Holdup::Concurrency),
            ..Demand::default()
        };
        let hint = demand.report("q", None).hint.unwrap();
        assert!(hint.contains("expire"), "{hint}");
        hint.starts_with("check that its workers are alive")
    });
    assert_eq!(suspects, [false, true]);
}
