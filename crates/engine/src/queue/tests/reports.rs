//! What a queue reports of its workers and its due messages.

use std::num::NonZeroU32;

use pilgrimage_core::health::Holdup;

use super::*;

fn due(bed: &mut Bed, unseen: u64) -> DueMessages {
    let unseen = [((TOPIC, P0), unseen)].into();
    bed.queue.due_messages(&unseen, bed.now, bed.wall)
}

fn cause(bed: &mut Bed, unseen: u64) -> Option<Holdup> {
    due(bed, unseen).demand.report("q", None).held_by
}

#[test]
fn a_worker_is_missed_after_five_seconds_and_expected_for_half_a_minute() {
    let mut bed = Bed::with(settings(), 0);
    bed.pass(1);
    assert_eq!(cause(&mut bed, 1), Some(Holdup::NoWorker));
    assert_eq!(bed.taken(1), []);
    bed.pass(4_999);
    let report = due(&mut bed, 1).demand.report("q", None);
    assert_eq!(
        (report.held_by, report.detail.as_deref()),
        (
            Some(Holdup::TooFewWorkers),
            Some("its workers are between two polls")
        )
    );
    bed.pass(1);
    assert_eq!(cause(&mut bed, 1), Some(Holdup::NoWorker));
    bed.pass(24_999);
    assert!(due(&mut bed, 1).demand.expects_worker);
    bed.pass(1);
    assert!(!due(&mut bed, 1).demand.expects_worker);
}

#[test]
fn a_spent_rate_is_named_between_two_polls() {
    let rate = Some(KeyRate {
        deliveries: NonZeroU32::MIN,
        period_ms: 60_000,
    });
    let mut bed = Bed::with(settings(), 3);
    bed.queue.fairness.rate = rate;
    bed.queue.arrange();
    bed.shadow = bed.queue.clone();
    bed.pass(1);
    let token = bed.take(1)[0].token;
    bed.say(token, Action::Accept).unwrap();
    bed.pass(9_000);
    assert_eq!(cause(&mut bed, 0), Some(Holdup::Rate));
}

#[test]
fn a_message_behind_a_delayed_one_has_no_age_whether_tracked_or_parked() {
    for threshold in [0, 9] {
        let mut bed = parking::bed(true, false, &parking::budget(9, threshold));
        for due in [Some(Timestamp(NOON.0 + 1_000)), None] {
            bed.logs[0].append(Some(1), due);
        }
        assert_eq!(bed.taken(9), []);
        let found = due(&mut bed, 0);
        assert_eq!((found.demand.due, found.oldest), (0, vec![]));
    }
}

#[test]
fn a_report_reads_past_a_busy_key_and_leaves_the_next_free_one_to_workers() {
    let mut bed = parking::bed(true, false, &parking::budget(99, 99));
    for key in [1, 1, 1, 1, 2, 1] {
        bed.logs[0].append(Some(key), None);
    }
    assert!(!bed.queue.has_held_keys());
    assert_eq!(bed.taken(1), [(0, 1)]);
    for _ in 0..5 {
        let reservation = bed.queue.reserve_held(bed.now, bed.wall).unwrap();
        let found = vec![Some(bed.logs[0].read(&reservation.reads[0]))];
        assert_eq!(bed.acquire(&(reservation, found)), []);
    }
    assert_eq!(
        bed.counts(),
        json!({"in_flight": 1, "waiting": 3, "unseen": 2})
    );
    assert_eq!(bed.taken(9), [(4, 1)]);
}

#[test]
fn a_report_leaves_most_of_the_budget_to_deliveries() {
    let budget = parking::budget(400, 0);
    let mut bed = parking::bed(true, false, &budget);
    for _ in 0..1_000 {
        bed.logs[0].append(Some(1), None);
    }
    assert_eq!(bed.taken(1), [(0, 1)]);
    while let Some(reservation) = bed.queue.reserve_held(bed.now, bed.wall) {
        let found = vec![Some(bed.logs[0].read(&reservation.reads[0]))];
        assert_eq!(bed.acquire(&(reservation, found)), []);
    }
    let (used, size) = (budget.used(), budget.size());
    assert!(0 < used && used < size * 2 / 3, "{used} of {size}");
    assert!(!bed.queue.is_full());
}

#[test]
fn deleted_unread_messages_are_counted_once_even_across_a_failover() {
    let mut bed = Bed::with(settings(), 11);
    bed.logs[0].trim(10);
    let starts = [Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(10),
    }];
    for counted in [10, 0] {
        let changes = bed.queue.expire_unread(&starts, bed.now);
        bed.write(changes);
        assert_eq!(bed.queue.totals().expired, counted);
        bed.fail_over();
    }
    assert_eq!(bed.taken(9), [(10, 1)]);
    assert_eq!(bed.queue.totals().expired, 0);
    assert_eq!(bed.counts()["expired"], 10);
}

#[test]
fn the_age_of_a_lock_that_expired_before_a_failover_is_unknown() {
    let mut bed = Bed::with(settings(), 1);
    assert_eq!(bed.taken(1), [(0, 1)]);
    bed.run_for(100_000);
    assert!(Some(60_000) < due(&mut bed, 0).oldest_retry_ms);
    bed.fail_over();
    let found = due(&mut bed, 0);
    assert_eq!((found.oldest_retry_ms, found.has_unknown_age), (None, true));
    assert_eq!(bed.taken(1), [(0, 2)]);
    assert!(!due(&mut bed, 0).has_unknown_age);
}
