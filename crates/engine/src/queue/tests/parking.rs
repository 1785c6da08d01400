//! Parked messages: a queue that parks behaves as one that tracks every message.

use super::*;

/// Room for `messages`, from `threshold` tracked ones on.
pub(super) fn budget(messages: usize, threshold: usize) -> ParkingBudget {
    let mut budget = ParkingBudget::new(32 * messages);
    budget.threshold = threshold;
    budget
}

pub(super) fn bed(key_ordered: bool, latest_per_key: bool, budget: &ParkingBudget) -> Bed {
    let settings = Settings {
        key_ordered,
        max_deliveries: 1_000,
        ..settings()
    };
    let mut bed = Bed::new(settings, 1);
    bed.queue = bed.queue.with_latest_per_key(latest_per_key);
    bed.shadow = bed.queue.clone();
    bed.queue.allow_parking(budget);
    bed
}

pub(super) fn parked(bed: &Bed) -> usize {
    bed.queue.share(Slot(0, 0)).unwrap().parked.offsets.len()
}

fn position(offset: u64) -> Position {
    Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(offset),
    }
}

/// Accepts every message that can be delivered now, and returns their offsets in the order of delivery.
pub(super) fn drain(bed: &mut Bed) -> Vec<u64> {
    bed.queue.grown(TOPIC, P0, Offset(bed.logs[0].end));
    let mut offsets = Vec::new();
    while let leases @ [_, ..] = &bed.take(3)[..] {
        for lease in leases {
            bed.say(lease.token, Action::Accept).unwrap();
            offsets.push(lease.offset.0);
        }
    }
    offsets
}

#[test]
fn a_key_whose_backlog_exceeds_the_budget_stalls_its_partition_until_there_is_room() {
    let mut bed = bed(true, false, &budget(20, 2));
    for key in [[1; 30].as_slice(), &[2]].concat() {
        bed.logs[0].append(Some(key), None);
    }
    let first = bed.take(9);
    assert_eq!((first.len(), bed.taken(9)), (1, vec![]));
    assert_eq!((parked(&bed), bed.queue.is_full()), (20, true));
    bed.say(first[0].token, Action::Accept).unwrap();
    assert_eq!((drain(&mut bed).len(), bed.queue.is_full()), (30, false));
}

#[test]
fn a_stall_ends_with_the_backlog_of_its_key_even_if_others_take_the_whole_budget() {
    let budget = budget(20, 2);
    let mut bed = bed(true, false, &budget);
    for key in [[1; 30].as_slice(), &[2]].concat() {
        bed.logs[0].append(Some(key), None);
    }
    let first = bed.take(9);
    assert_eq!((bed.taken(9), bed.queue.is_full()), (vec![], true));
    let mut others = Claim::new(&budget);
    others.hold(20);
    bed.say(first[0].token, Action::Accept).unwrap();
    assert_eq!((drain(&mut bed).len(), bed.queue.is_full()), (30, false));
}

#[test]
fn a_delayed_message_that_the_log_has_lost_is_finished_before_it_is_due() {
    for (key_ordered, latest_per_key) in MODES {
        let mut bed = bed(key_ordered, latest_per_key, &budget(9, 9));
        bed.logs[0].append(Some(1), Some(Timestamp(NOON.0 + 3_600_000)));
        assert_eq!((drain(&mut bed), parked(&bed)), (vec![], 0));
        bed.logs[0].trim(1);
        let changes = bed.queue.expire_deleted(&[position(1)], 0);
        bed.write(changes);
        assert!(bed.queue.has_finished(TOPIC, P0, 0..1));
    }
}

#[test]
fn queues_share_the_budget_and_give_it_back() {
    let budget = budget(5, 0);
    let fill = || {
        let mut bed = bed(false, false, &budget);
        for _ in 0..3 {
            bed.logs[0].append(None, Some(Timestamp(NOON.0 + 1)));
        }
        assert_eq!(bed.taken(9), []);
        bed
    };
    let (first, second) = (fill(), fill());
    assert_eq!([parked(&first), parked(&second)], [3, 2]);
    drop(first);
    assert_eq!(parked(&fill()), 3);
}

#[test]
fn parked_messages_that_the_log_has_lost_expire_and_free_their_key() {
    for has_failed_over in [false, true] {
        let mut bed = bed(true, false, &budget(9, 0));
        for due in [Some(Timestamp(NOON.0 + 1_000)), None] {
            bed.logs[0].append(Some(1), due);
        }
        assert_eq!((bed.taken(9), bed.queue.behind_delays(NOON)), (vec![], 1));
        bed.logs[0].trim(1);
        if has_failed_over {
            bed.fail_over();
        } else {
            let changes = bed.queue.expire_deleted(&[position(1)], 0);
            bed.write(changes);
        }
        assert_eq!(drain(&mut bed), [1]);
        assert_eq!(bed.counts(), json!({"done": 2, "expired": 1}));
    }
}

#[test]
fn a_reminder_that_is_renewed_during_its_delivery_is_parked_again() {
    for key_ordered in [false, true] {
        let mut bed = bed(key_ordered, true, &budget(9, 0));
        bed.logs[0].append(Some(1), None);
        let token = bed.take(1)[0].token;
        bed.logs[0].append(Some(1), Some(Timestamp(NOON.0 + 10)));
        assert_eq!((drain(&mut bed), parked(&bed)), (vec![], 1));
        bed.say(token, release(Some(0))).unwrap();
        bed.pass(10);
        assert_eq!(drain(&mut bed), [1]);
    }
}

/// Every combination of `key_ordered` and `latest_per_key`.
pub(super) const MODES: [(bool, bool); 4] =
    [(false, false), (true, false), (false, true), (true, true)];

#[test]
fn a_full_queue_delivers_again_as_soon_as_it_can_park() {
    shrink([("queue_messages", 10), ("scan_messages", 2)]);
    // Without keys, a queue passes delayed messages and is not full.
    for (key_ordered, latest_per_key) in MODES.into_iter().skip(1) {
        let mut bed = bed(key_ordered, latest_per_key, &budget(0, 2));
        for key in 1..=20 {
            bed.logs[0].append(Some(key), Some(Timestamp(NOON.0 + 60_000)));
        }
        bed.logs[0].append(Some(99), None);
        assert_eq!((drain(&mut bed), bed.queue.is_full()), (vec![], true));
        bed.fail_over();
        bed.queue.allow_parking(&budget(1_000, 2));
        assert_eq!((drain(&mut bed), bed.queue.is_full()), (vec![20], false));
        bed.fail_over();
        bed.pass(59_999);
        assert_eq!(drain(&mut bed), Vec::<u64>::new());
        bed.pass(1);
        let delivered = BTreeSet::from_iter(drain(&mut bed));
        assert_eq!(delivered, BTreeSet::from_iter(0..20));
    }
}

#[test]
fn retries_block_nothing_and_keep_their_attempts_and_times() {
    shrink([("queue_messages", 10), ("scan_messages", 2)]);
    for (key_ordered, latest_per_key) in MODES {
        let mut bed = bed(key_ordered, latest_per_key, &budget(1_000, 2));
        for key in 1..=50 {
            let offset = bed.logs[0].append(Some(key), None);
            bed.queue.grown(TOPIC, P0, Offset(offset + 1));
            let leases = bed.take(9);
            assert_eq!(
                Vec::from_iter(leases.iter().map(|it| it.offset.0)),
                [offset]
            );
            bed.say(leases[0].token, release(Some(600_000))).unwrap();
            bed.pass(1_000);
        }
        bed.fail_over();
        assert_eq!(bed.counts(), json!({"delayed": 50}));
        let outlook = bed.queue.outlook(position(0), 99, bed.now, bed.wall);
        assert_eq!(outlook.unwrap().delayed.len(), 50);
        bed.pass(549_000);
        for offset in 0..50 {
            assert_eq!(bed.taken(9), []);
            bed.pass(1_000);
            let lease = bed.take(9)[0];
            assert_eq!((lease.offset.0, lease.attempt), (offset, 2));
            bed.say(lease.token, Action::Accept).unwrap();
        }
    }
}
