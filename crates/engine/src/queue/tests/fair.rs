//! Fair queues, the limits for each key, and pauses.

use std::num::NonZeroU32;

use super::parking::{budget, drain, parked};
use super::*;

/// Fairness with this concurrency and these deliveries a second. 0 is no limit.
pub(super) fn limits(concurrency: u32, rate: u32) -> Fairness {
    let period_ms = 1_000;
    Fairness {
        fair: true,
        key_concurrency: NonZeroU32::new(concurrency),
        key_rate: NonZeroU32::new(rate).map(|deliveries| KeyRate {
            deliveries,
            period_ms,
        }),
    }
}

fn set(bed: &mut Bed, fairness: Fairness) {
    bed.queue.set_fairness(fairness);
    bed.shadow = bed.queue.stored();
}

fn fair(fairness: Fairness, budget: &ParkingBudget) -> Bed {
    let mut bed = Bed::new(settings(), 2);
    bed.queue.allow_parking(budget, LEVEL);
    set(&mut bed, fairness);
    bed
}

/// Key 0 is no key.
fn write(bed: &mut Bed, partition: Partition, key: u64, count: usize) {
    let log = &mut bed.logs[partition.0 as usize];
    for _ in 0..count {
        log.append(Some(key).filter(|it| *it != 0), None);
    }
    bed.queue.grown(TOPIC, partition, Offset(log.end));
}

/// The sorted keys of what a consumer gets.
fn keys(bed: &mut Bed, max: usize) -> Vec<u64> {
    let leases = bed.take(max);
    let key = |it: &Lease| bed.logs[it.partition.0 as usize].messages[&it.offset.0].key;
    let mut keys = Vec::from_iter(leases.iter().map(|it| key(it).unwrap_or(0)));
    keys.sort_unstable();
    keys
}

#[test]
fn a_quiet_key_passes_a_backlog_as_soon_as_the_queue_is_fair() {
    let mut bed = fair(Fairness::default(), &budget(100_000, 100));
    write(&mut bed, P0, 1, 12_000);
    write(&mut bed, P0, 2, 1);
    assert_eq!(keys(&mut bed, 2), [1, 1]);
    set(&mut bed, limits(0, 0));
    assert_eq!(keys(&mut bed, 3), [1, 1, 2]);
    // Nobody tells the busy queue that its log has grown.
    bed.logs[0].append(Some(3), None);
    bed.pass(100);
    assert_eq!(keys(&mut bed, 1), [3]);
    assert_eq!(keys(&mut bed, 50), [1; 50]);
}

#[test]
fn concurrency_spans_partitions_and_failovers_and_ends_with_a_lock() {
    let mut bed = fair(limits(2, 0), &budget(1_000, 10));
    write(&mut bed, P0, 1, 1);
    write(&mut bed, P1, 1, 50);
    write(&mut bed, P0, 0, 3);
    assert_eq!(keys(&mut bed, 10), [0, 0, 0, 1, 1]);
    bed.fail_over();
    bed.queue.allow_parking(&budget(1_000, 10), LEVEL);
    assert_eq!(bed.taken(10), []);
    assert!(bed.queue.is_limited(bed.now, bed.wall));
    let backlogs = bed.queue.key_backlogs(9, bed.now, bed.wall);
    assert_eq!(
        Vec::from_iter(
            backlogs
                .iter()
                .map(|it| (it.waiting, it.in_flight, it.limit))
        ),
        [(49, 2, Some(KeyLimit::Concurrency)), (0, 3, None)]
    );
    // The dead worker's messages are in their backoff, which holds no slot.
    bed.run_for(30_000);
    let leases = bed.take(10);
    assert_eq!(Vec::from_iter(leases.iter().map(|it| it.attempt)), [1, 1]);
    assert_eq!(bed.taken(1), []);
    assert!(!bed.queue.has_messages(bed.now, bed.wall));
    bed.say(leases[0].token, Action::Accept).unwrap();
    assert!(bed.queue.has_messages(bed.now, bed.wall));
}

#[test]
fn a_rate_spaces_deliveries_evenly_and_a_higher_one_applies_at_once() {
    let mut bed = fair(limits(0, 2), &budget(1_000, 100));
    write(&mut bed, P0, 1, 50);
    assert_eq!(keys(&mut bed, 50), [1]);
    assert_eq!(bed.queue.due_in(bed.now, bed.wall), Some(500));
    bed.pass(499);
    assert_eq!(bed.taken(50), []);
    bed.pass(1);
    assert_eq!(keys(&mut bed, 50), [1]);
    set(&mut bed, limits(0, 100));
    bed.pass(100);
    assert_eq!(keys(&mut bed, 50), [1; 10]);
}

#[test]
fn reading_ahead_stops_at_half_of_the_budget_and_loses_nothing() {
    for then in [limits(0, 0), Fairness::default()] {
        let mut bed = fair(limits(0, 1), &budget(200, 4));
        write(&mut bed, P0, 1, 300);
        assert_eq!([bed.take(9).len(), bed.take(9).len()], [1, 0]);
        assert_eq!((parked(&bed), bed.queue.is_full()), (100, true));
        set(&mut bed, then);
        let mut rest = drain(&mut bed);
        rest.sort_unstable();
        assert_eq!((rest, bed.queue.is_full()), (Vec::from_iter(1..300), false));
    }
}

#[test]
fn a_pause_ends_reservations_and_outlasts_a_failover() {
    let mut bed = Bed::with(settings(), 3);
    let (first, (reservation, found)) = (bed.take(1)[0], bed.reserve(1).unwrap());
    assert!(bed.queue.set_paused(true) && bed.shadow.set_paused(true));
    let late = bed
        .queue
        .acquire(&reservation, &found, &[], None, bed.now, bed.wall);
    assert_eq!(late, Err(Refusal::ReservationOver));
    bed.fail_over();
    assert_eq!(
        (bed.taken(9), bed.say(first.token, Action::Accept)),
        (vec![], Ok(()))
    );
    assert!(bed.queue.set_paused(false) && bed.shadow.set_paused(false));
    assert_eq!(bed.taken(9), [(1, 1), (2, 1)]);
}

#[test]
fn a_consumer_can_give_back_a_keys_rate_and_spend_more_of_it() {
    let mut bed = fair(limits(0, 2), &budget(1_000, 100));
    write(&mut bed, P0, 1, 5);
    let token = bed.take(5)[0].token;
    bed.queue.set_spent_rates(&[(token, 0)], bed.now, bed.wall);
    assert_eq!(keys(&mut bed, 5), [1]);
    bed.queue
        .set_spent_rates(&[(token, 900)], bed.now, bed.wall);
    bed.pass(899);
    assert_eq!(bed.taken(5), []);
    bed.pass(1);
    assert_eq!(keys(&mut bed, 5), [1]);
}
