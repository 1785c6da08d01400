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
        ..Fairness::default()
    }
}

/// The same with one delivery in a period.
pub(super) fn one_in(concurrency: u32, period_ms: u32) -> Fairness {
    let deliveries = NonZeroU32::MIN;
    Fairness {
        key_rate: Some(KeyRate {
            deliveries,
            period_ms,
        }),
        ..limits(concurrency, 0)
    }
}

pub(super) fn set(bed: &mut Bed, fairness: Fairness) {
    bed.queue.set_fairness(fairness);
    bed.shadow = bed.queue.stored();
}

pub(super) fn fair(fairness: Fairness, budget: &ParkingBudget) -> Bed {
    let mut bed = Bed::new(settings(), 2);
    bed.queue.allow_parking(budget);
    set(&mut bed, fairness);
    bed
}

/// Key 0 is no key.
pub(super) fn write(bed: &mut Bed, partition: Partition, key: u64, count: usize) {
    let log = &mut bed.logs[partition.0 as usize];
    for _ in 0..count {
        log.append(Some(key).filter(|it| *it != 0), None);
    }
    bed.queue.grown(TOPIC, partition, Offset(log.end));
}

/// The sorted keys of what a consumer gets.
pub(super) fn keys(bed: &mut Bed, max: usize) -> Vec<u64> {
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
    bed.queue.allow_parking(&budget(1_000, 10));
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

fn fail_over(bed: &mut Bed, budget: &ParkingBudget) {
    bed.fail_over();
    bed.queue.allow_parking(budget);
}

/// Takes up to `max` messages, and does the same with each.
fn work(bed: &mut Bed, max: usize, action: &Action) -> Vec<Lease> {
    let leases = bed.take(max);
    let requests = Vec::from_iter(leases.iter().map(|it| (it.token, action.clone())));
    let (_, changes) = bed.queue.acknowledge(&requests, bed.now, bed.wall);
    bed.write(changes);
    leases
}

#[test]
fn equal_keys_go_in_rounds_and_each_round_in_the_order_of_the_log() {
    let mut bed = fair(limits(0, 0), &budget(1_000, 2));
    [1, 1, 1, 2, 3, 3, 2, 2]
        .into_iter()
        .for_each(|key| write(&mut bed, P0, key, 1));
    let offsets = [(); 8].map(|()| work(&mut bed, 1, &Action::Accept)[0].offset.0);
    assert_eq!(offsets, [0, 3, 4, 1, 5, 6, 2, 7]);
}

#[test]
fn retries_alternate_with_the_backlog_of_their_key() {
    let mut bed = fair(limits(0, 0), &budget(1_000, 10));
    write(&mut bed, P0, 1, 100);
    work(&mut bed, 2, &release(None));
    bed.run_for(1_000);
    assert_eq!(
        [(); 4].map(|()| bed.taken(1)[0]),
        [(0, 2), (2, 1), (1, 2), (3, 1)]
    );
}

#[test]
fn a_quiet_key_passes_more_retries_than_the_queue_tracks() {
    shrink([("queue_messages", 20)]);
    let mut bed = fair(limits(0, 0), &budget(10_000, 4));
    write(&mut bed, P0, 1, 400);
    for _ in 0..20 {
        assert_eq!(work(&mut bed, 10, &release(Some(60_000))).len(), 10);
        bed.run_for(1_000);
    }
    set(&mut bed, limits(1, 0));
    assert_eq!(keys(&mut bed, 9), [1]);
    write(&mut bed, P0, 2, 1);
    assert_eq!(work(&mut bed, 9, &Action::Accept)[0].offset.0, 400);
    bed.run_for(60_000);
    write(&mut bed, P0, 3, 1);
    assert_eq!(keys(&mut bed, 9), [1, 3]);
}

#[test]
fn a_queue_stays_fair_beside_another_that_is_full() {
    let budget = budget(4_000, 4);
    let [mut full, mut other] = [(); 2].map(|()| fair(limits(1, 0), &budget));
    write(&mut full, P0, 1, 5_000);
    assert_eq!((keys(&mut full, 9), full.queue.is_full()), (vec![1], true));
    write(&mut other, P0, 1, 200);
    write(&mut other, P0, 2, 1);
    assert_eq!(keys(&mut other, 9), [1, 2]);
}

#[test]
fn limits_hold_for_the_locks_and_retries_from_before_them() {
    for fails_over in [false, true] {
        let budget = budget(1_000, 100);
        let mut bed = fair(Fairness::default(), &budget);
        write(&mut bed, P0, 1, 20);
        write(&mut bed, P0, 2, 20);
        bed.take(2);
        work(&mut bed, 30, &release(Some(0)));
        set(&mut bed, limits(3, 0));
        if fails_over {
            fail_over(&mut bed, &budget);
        }
        assert_eq!(
            [(); 2].map(|()| keys(&mut bed, 50)),
            [vec![1, 2, 2, 2], vec![]]
        );
    }
}

#[test]
fn a_message_that_an_older_version_tracked_gets_its_key_when_it_is_read() {
    let budget = budget(1_000, 100);
    let mut bed = fair(Fairness::default(), &budget);
    write(&mut bed, P0, 1, 20);
    work(&mut bed, 20, &release(Some(0)));
    // Without a budget, the queue marks no keys as unread, as those versions did not.
    bed.queue.agenda.claim = None;
    set(&mut bed, limits(2, 0));
    fail_over(&mut bed, &budget);
    assert_eq!([(); 2].map(|()| keys(&mut bed, 5)), [vec![1, 1], vec![]]);
}

#[test]
fn an_expired_lock_is_renewed_only_into_a_free_slot() {
    let mut bed = fair(limits(1, 0), &budget(1_000, 100));
    write(&mut bed, P0, 1, 3);
    let renew = Action::Renew { lock_ms: 30_000 };
    let first = (bed.take(1)[0].token, renew.clone());
    bed.pass(30_000);
    let both = [first, (bed.take(1)[0].token, renew)];
    assert!(!bed.queue.renew_in_memory(&both, bed.now, bed.wall));
    assert_eq!(bed.queue.refused(&both, bed.wall), 1);
    assert_eq!(
        bed.queue.acknowledge(&both, bed.now, bed.wall).0,
        [Err(LockLost), Ok(())]
    );
    bed.pass(30_000);
    assert_eq!(
        bed.queue.acknowledge(&both, bed.now, bed.wall).0,
        [Ok(()), Err(LockLost)]
    );
}

#[test]
fn a_spent_rate_outlasts_a_failover() {
    for (period_ms, passed) in [(3_600_000, 600_000), (500, 0)] {
        let budget = budget(1_000, 100);
        let mut bed = fair(one_in(0, period_ms), &budget);
        write(&mut bed, P0, 1, 1);
        work(&mut bed, 1, &Action::Accept);
        bed.pass(passed);
        fail_over(&mut bed, &budget);
        write(&mut bed, P0, 1, 1);
        bed.pass(u64::from(period_ms) - passed - 1);
        assert_eq!(bed.taken(1), []);
        bed.pass(1);
        assert_eq!(bed.taken(1), [(1, 1)]);
    }
}

#[test]
fn spent_rates_have_a_budget_of_their_own_and_only_the_queue_that_fills_it_waits() {
    // A thousandth of what a node with 256 MiB has.
    let plan = pilgrimage_core::types::memory::MemoryPlan::new(Some(256 << 20)).unwrap();
    let mut budget = budget(1_200, 10);
    budget.rates = pilgrimage_account::Gauge::new(plan.key_rates() / 1_000);
    let [mut bed, mut other] = [(); 2].map(|()| fair(one_in(0, 3_600_000), &budget));
    let serve = |bed: &mut Bed| -> usize {
        (1..=2_000).for_each(|key| write(bed, P0, key, 1));
        (0..60).map(|_| work(bed, 50, &Action::Accept).len()).sum()
    };
    assert!((1_100..1_400).contains(&serve(&mut bed)) && bed.queue.is_full());
    assert!(250 <= serve(&mut other));
    bed.run_for(3_900_000);
    assert_eq!(bed.take(50).len(), 50);
}

#[test]
fn removed_messages_need_no_turn_each() {
    let mut bed = fair(limits(1, 0), &budget(10_000, 100));
    (0..600).for_each(|it| write(&mut bed, P0, 1 + it % 2, 1));
    let first = bed.take(2)[0].token;
    bed.logs[0]
        .messages
        .retain(|offset, _| offset % 2 == 1 || *offset == 598);
    bed.say(first, Action::Accept).unwrap();
    bed.written.clear();
    assert_eq!(bed.taken(9), [(598, 1)]);
    assert!(bed.written.len() < 10, "{:?}", bed.written);
}

#[test]
fn learnt_keys_and_spent_rates_keep_their_stored_form() {
    let mut bed = fair(Fairness::default(), &budget(1_000, 100));
    write(&mut bed, P0, 5, 1);
    work(&mut bed, 1, &release(Some(0)));
    set(&mut bed, one_in(0, 60_000));
    assert_eq!(
        durable(&bed.queue)["topics"]["0"]["shares"][0]["k"],
        json!({"start": 0, "end": 1})
    );
    bed.take(1);
    let written = Vec::from_iter(bed.written.iter().map(|it| json!(it)));
    assert!(
        written.contains(&json!({"parking": [[0, 0], {"keys": [{"0": 5}, 1]}]})),
        "{written:?}"
    );
    assert_eq!(
        written.last(),
        Some(&json!({"delivered": [NOON, "BQAAAAAA"]}))
    );
    assert_eq!(durable(&bed.queue)["rate_log"], json!([[NOON, "BQAAAAAA"]]));
}

#[test]
fn a_queue_stays_fair_beside_the_delayed_messages_of_another() {
    let budget = budget(4_000, 4);
    let (mut bed, mut others) = (fair(limits(1, 0), &budget), Claim::new(&budget));
    others.hold(3_200);
    write(&mut bed, P0, 1, 50);
    write(&mut bed, P0, 2, 1);
    assert_eq!(keys(&mut bed, 9), [1, 2]);
}

#[test]
fn a_failover_does_not_revive_locks_that_expired_before_the_limit() {
    let budget = budget(1_000, 100);
    let mut bed = fair(Fairness::default(), &budget);
    write(&mut bed, P0, 1, 2);
    let leases = bed.take(2);
    bed.run_for(30_100);
    set(&mut bed, limits(1, 0));
    assert_eq!(bed.taken(1), []);
    bed.run_for(1);
    fail_over(&mut bed, &budget);
    let renewed = leases
        .iter()
        .filter(|it| bed.say(it.token, Action::Renew { lock_ms: 9 }).is_ok());
    assert_eq!(renewed.count(), 1);
}

#[test]
fn a_late_request_and_an_undone_lease_outlast_a_failover() {
    let budget = budget(1_000, 100);
    let mut bed = fair(one_in(0, 20_000), &budget);
    write(&mut bed, P0, 1, 1);
    let token = bed.take(1)[0].token;
    bed.pass(20_000);
    let mut changes = Vec::from_iter(bed.queue.set_spent_rates(
        &[(token, 20_000)],
        bed.now,
        bed.wall,
    ));
    changes.extend(bed.queue.undo_leases(&[token]));
    bed.write(changes);
    fail_over(&mut bed, &budget);
    assert_eq!(bed.taken(1), []);
    bed.pass(20_000);
    assert_eq!(bed.taken(1), [(0, 1)]);
}

#[test]
fn a_queue_stays_fair_beside_others_that_have_filled_the_budget() {
    for key_ordered in [false, true] {
        let mut budget = budget(16_000, 4);
        budget.covers_tracked = true;
        let mut others = Claim::new(&budget);
        others.hold(16_000);
        shrink([("queue_overdraft", 8)]);
        let mut beds = [(); 2].map(|()| super::parking::bed(key_ordered, false, &budget));
        for bed in &mut beds {
            set(bed, limits(1, 0));
            write(bed, P0, 1, 150);
            write(bed, P0, 2, 1);
            assert_eq!(keys(bed, 9), [1, 2]);
        }
        // A backlog beyond its share leaves room for the next queue.
        write(&mut beds[0], P0, 1, 5_000);
        assert_eq!((beds[0].take(9).len(), beds[0].queue.is_full()), (0, true));
        assert!(budget.used() < budget.size() + budget.size() / 32);
        drop((beds, others));
        assert_eq!(
            (budget.used(), Claim::new(&budget).room(false)),
            (0, 15_000)
        );
    }
}

#[test]
fn other_keys_go_on_when_the_retries_of_one_have_filled_the_queue() {
    for covers_tracked in [false, true] {
        shrink([("queue_messages", 100), ("queue_overdraft", 40)]);
        let mut budget = budget(6_000, 4);
        budget.covers_tracked = covers_tracked;
        let mut bed = fair(limits(0, 0), &budget);
        write(&mut bed, P0, 1, 1_500);
        let mut failed = 0;
        for _ in 0..100 {
            failed += work(&mut bed, 50, &release(Some(600_000))).len();
            bed.run_for(1_000);
        }
        assert!((850..1_200).contains(&failed), "{failed}");
        assert!(bed.queue.is_full() && !bed.queue.has_messages(bed.now, bed.wall));
        for key in 2..40 {
            write(&mut bed, P0, 1, 1);
            write(&mut bed, P0, key, 1);
            let end = bed.logs[0].end;
            let leases = work(&mut bed, 50, &Action::Accept);
            assert_eq!(
                Vec::from_iter(leases.iter().map(|it| it.offset.0)),
                [end - 1]
            );
        }
        bed.queue.assert_invariants();
        bed.run_for(600_000);
        assert_eq!(drain(&mut bed).len(), 1_538);
    }
}
