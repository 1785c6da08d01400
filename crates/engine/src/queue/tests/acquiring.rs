//! Who gets what, and when.

use super::*;

#[test]
fn a_message_is_with_one_consumer_until_its_lock_ends() {
    let mut bed = Bed::with(settings(), 3);
    assert_eq!(bed.taken(2), [(0, 1), (1, 1)]);
    assert_eq!(bed.taken(2), [(2, 1)]);
    assert_eq!(bed.taken(2), []);

    // 30 s of lock, and a pause of 1 s.
    bed.now = 30_999;
    assert_eq!(bed.taken(9), []);
    bed.now = 31_000;
    assert_eq!(bed.taken(9), [(0, 2), (1, 2), (2, 2)]);
}

#[test]
fn consumers_that_read_at_the_same_time_get_different_messages() {
    let mut bed = Bed::with(settings(), 5);
    bed.queue.grown(TOPIC, P0, Offset(5));
    let first = bed.reserve(2).unwrap();
    let second = bed.reserve(2).unwrap();
    let third = bed.reserve(2).unwrap();
    assert_eq!(bed.reserve(2), None);

    // The answers come in any order; what was not taken is there for the next.
    assert_eq!(bed.acquire(&third).len(), 1);
    bed.queue.abandon(&first.0);
    assert_eq!(bed.acquire(&second)[0].offset, Offset(2));
    assert_eq!(bed.taken(9), [(0, 1), (1, 1)]);
}

#[test]
fn what_somebody_is_about_to_get_does_not_hide_how_far_others_are() {
    let mut bed = Bed::with(settings(), 20);
    bed.reserve(10).unwrap();
    for lease in bed.take(10) {
        bed.say(lease.token, Action::Accept).unwrap();
    }
    let standing = bed.queue.describe(bed.now, bed.wall)[0];
    assert_eq!((standing.done, standing.seen), (Offset(0), Offset(20)));
}

#[test]
fn a_reservation_that_nobody_answers_ends() {
    let mut bed = Bed::with(settings(), 1);
    bed.queue.grown(TOPIC, P0, Offset(1));
    let lost = bed.reserve(1).unwrap();
    assert_eq!(bed.reserve(1), None);
    bed.now = bed.queue.next_tick().unwrap();
    bed.tick();
    assert_eq!(bed.taken(1), [(0, 1)]);
    let late = bed
        .queue
        .acquire(&lost.0, &lost.1, &[], None, bed.now, bed.wall);
    assert_eq!(late, Err(Refusal::ReservationOver));
}

#[test]
fn a_reservation_of_an_earlier_coordinator_does_not_pass_for_one_of_this() {
    let mut bed = Bed::with(settings(), 4);
    let mut old = bed.reserve(1).unwrap();
    bed.queue = bed.shadow.clone();
    bed.queue.resume(0, bed.wall);
    let new = bed.reserve(2).unwrap();
    assert_eq!(old.0.id, new.0.id);
    old.1[0].as_mut().unwrap().to = Offset(4);
    let late = bed
        .queue
        .acquire(&old.0, &old.1, &[], None, bed.now, bed.wall);
    assert_eq!(late, Err(Refusal::ReservationOver));
    assert_eq!(bed.acquire(&new).len(), 2);
}

#[test]
fn pauses_double_up_to_their_maximum() {
    let settings = Settings {
        max_deliveries: 9,
        backoff_max_ms: 5_000,
        ..settings()
    };
    let mut bed = Bed::with(settings, 1);
    let mut pauses = Vec::new();
    for _ in 0..5 {
        let lease = bed.take(1)[0];
        bed.say(lease.token, release(None)).unwrap();
        let released = bed.now;
        bed.now = bed.queue.next_tick().unwrap();
        pauses.push(bed.now - released);
    }
    assert_eq!(pauses, [1_000, 2_000, 4_000, 5_000, 5_000]);
}

#[test]
fn scheduled_messages_come_at_their_time_and_hold_nobody_up() {
    let mut bed = Bed::new(settings(), 1);
    for minute in [2, 1] {
        let at = Timestamp(NOON.0 + minute * 60_000);
        bed.logs[0].append(None, Some(at));
    }
    bed.logs[0].append(None, Some(NOON));
    bed.logs[0].append(None, None);
    assert_eq!(bed.taken(9), [(2, 1), (3, 1)]);
    assert_eq!(bed.counts(), json!({"delayed": 2, "in_flight": 2}));

    // The wall clock decides, whatever the other one says.
    bed.now = 20_000;
    assert_eq!(bed.taken(9), []);
    bed.wall = Timestamp(NOON.0 + 60_000);
    assert_eq!(bed.taken(9), [(1, 1)]);
    bed.wall = Timestamp(NOON.0 + 120_000);
    assert_eq!(bed.taken(9), [(0, 1)]);
}

#[test]
fn more_scheduled_messages_than_a_queue_can_remember_do_not_hold_up_the_others() {
    let later = Timestamp(NOON.0 + 1_000_000);
    let mut log = Log::default();
    let scheduled = pilgrimage_core::types::limits::QUEUE_MESSAGES as u64 + 10_000;
    for at in 0..scheduled {
        // The last one is due first.
        let sooner = i64::from(at + 1 == scheduled);
        log.append(None, Some(Timestamp(later.0 - sooner)));
    }
    log.fill(1);
    let mut queue = Queue::new(7, settings(), &shapes(TOPIC, 1), &[]).unwrap();
    let mut take = |wall| {
        while let Some(reservation) = queue.reserve(1, 0, wall) {
            let reads = reservation.reads.iter();
            let found: Vec<_> = reads.map(|read| Some(log.read(read))).collect();
            let taken = queue
                .acquire(&reservation, &found, &[], None, 0, wall)
                .unwrap();
            if let Some(lease) = taken.0.first() {
                return Some(lease.offset.0);
            }
        }
        None
    };
    assert_eq!(take(NOON), Some(scheduled));
    assert_eq!(take(NOON), None);
    assert_eq!(take(Timestamp(later.0 - 1)), Some(scheduled - 1));
    assert_eq!(take(Timestamp(later.0 - 1)), None);
    // Those that it has passed by are delayed like those that it remembers.
    let counts = queue.describe(0, Timestamp(later.0 - 1))[0].counts;
    assert_eq!((counts.unseen, counts.delayed), (0, scheduled - 1));
}

#[test]
fn messages_of_one_key_come_one_after_another() {
    let settings = Settings {
        key_ordered: true,
        ..settings()
    };
    let mut bed = Bed::new(settings, 1);
    for key in [1, 1, 2, 1] {
        bed.logs[0].append(Some(key), None);
    }
    bed.logs[0].append(None, None);
    let first = bed.take(9);
    let offsets: Vec<u64> = first.iter().map(|lease| lease.offset.0).collect();
    assert_eq!(offsets, [0, 2, 4]);

    // What was given back comes again before its successors.
    bed.say(first[0].token, release(None)).unwrap();
    assert_eq!(bed.taken(9), []);
    bed.now = 1_000;
    let again = bed.take(9);
    assert_eq!(again.len(), 1);
    bed.say(again[0].token, Action::Accept).unwrap();
    assert!(bed.queue.has_messages(bed.now, NOON));
    let next = bed.take(9);
    assert_eq!(next[0].offset, Offset(1));
    assert!(!bed.queue.has_messages(bed.now, NOON));
    bed.say(next[0].token, reject("no")).unwrap();
    assert_eq!(bed.taken(9), [(3, 1)]);
}

#[test]
fn a_key_that_stands_in_two_partitions_is_with_one_consumer_at_a_time() {
    let settings = Settings {
        key_ordered: true,
        ..settings()
    };
    let mut bed = Bed::new(settings, 2);
    for (partition, key) in [(0, 1), (1, 1), (1, 2)] {
        bed.logs[partition].append(Some(key), None);
    }
    let places = |leases: &[Lease]| -> Vec<(Partition, u64)> {
        leases
            .iter()
            .map(|at| (at.partition, at.offset.0))
            .collect()
    };
    let first = bed.take(9);
    assert_eq!(places(&first), [(P0, 0), (P1, 1)]);
    assert_eq!(bed.taken(9), []);

    // The next coordinator knows it, too, and what was given back keeps its turn.
    bed.say(first[0].token, release(None)).unwrap();
    bed.queue = serde_json::from_value(durable(&bed.queue)).unwrap();
    bed.queue.resume(bed.now, bed.wall);
    assert_eq!(bed.taken(9), []);
    bed.pass(1_000);
    let again = bed.take(9);
    assert_eq!(places(&again), [(P0, 0)]);
    bed.say(again[0].token, Action::Accept).unwrap();
    assert!(bed.queue.has_messages(bed.now, bed.wall));
    assert_eq!(places(&bed.take(9)), [(P1, 0)]);
}

#[test]
fn partitions_take_turns_with_a_key_however_much_one_of_them_has_of_it() {
    let settings = Settings {
        key_ordered: true,
        ..settings()
    };
    let mut bed = Bed::new(settings, 3);
    for partition in [0, 0, 0, 0, 1, 2, 2] {
        bed.logs[partition].append(Some(1), None);
    }
    let mut order = Vec::new();
    while let [lease] = bed.take(9)[..] {
        order.push(lease.partition.0);
        assert_eq!(bed.taken(9), []);
        bed.say(lease.token, Action::Accept).unwrap();
    }
    assert_eq!(order, [0, 1, 2, 0, 2, 0, 0]);
}

#[test]
fn a_long_run_of_one_key_is_passed_in_a_few_looks() {
    let settings = Settings {
        key_ordered: true,
        ..settings()
    };
    let mut bed = Bed::new(settings, 1);
    for _ in 0..5_000 {
        bed.logs[0].append(Some(1), None);
    }
    bed.logs[0].append(Some(2), None);
    assert_eq!(bed.taken(1), [(0, 1)]);
    let mut looks = 0;
    while let Some(reserved) = bed.reserve(1) {
        looks += 1;
        if !bed.acquire(&reserved).is_empty() {
            break;
        }
    }
    assert!(looks < 20, "{looks} looks");
    assert_eq!(bed.counts(), json!({"in_flight": 2, "waiting": 4_999}));
}

#[test]
fn consumers_have_no_more_of_a_partition_than_is_set() {
    let settings = Settings {
        max_in_flight: 3,
        ..settings()
    };
    let mut bed = Bed::with(settings, 9);
    let leases = bed.take(9);
    assert_eq!(leases.len(), 3);
    assert_eq!(bed.reserve(1), None);
    bed.say(leases[1].token, Action::Accept).unwrap();
    assert_eq!(bed.taken(9), [(3, 1)]);
    // Locks that are over make room, for the same messages first.
    bed.now = 40_000;
    assert_eq!(bed.taken(9), [(0, 2), (2, 2), (3, 2)]);
}

#[test]
fn partitions_take_turns() {
    let mut bed = Bed::new(settings(), 3);
    for log in &mut bed.logs {
        log.fill(4);
    }
    for partition in 0..3 {
        bed.queue.grown(TOPIC, Partition(partition), Offset(4));
    }
    let mut order = Vec::new();
    for _ in 0..6 {
        order.push(bed.take(2)[0].partition.0);
    }
    assert_eq!(order, [0, 1, 2, 0, 1, 2]);
}

#[test]
fn partitions_take_turns_with_messages_that_are_due_again() {
    let mut bed = Bed::new(settings(), 3);
    for log in &mut bed.logs {
        log.fill(2);
    }
    let taken: Vec<_> = (0..6).flat_map(|_| bed.take(1)).collect();
    for lease in taken {
        let delay_ms = Some(0);
        bed.say(lease.token, Action::Release { delay_ms }).unwrap();
    }
    bed.pass(1);
    let order: Vec<u32> = (0..6).map(|_| bed.take(1)[0].partition.0).collect();
    assert_eq!(order, [0, 1, 2, 0, 1, 2]);
}

#[test]
fn a_partition_that_is_never_empty_does_not_keep_consumers_from_others_that_have_grown() {
    let mut bed = Bed::new(settings(), 3);
    bed.logs[0].fill(1_000);
    // Before that, the others were seen to be empty.
    assert_eq!(bed.take(1)[0].partition, Partition(0));
    bed.logs[2].append(None, None);
    let mut takes = 0;
    while bed.take(1)[0].partition != Partition(2) {
        bed.pass(100);
        takes += 1;
    }
    assert!(takes < 20, "{takes}");
}

#[test]
fn where_a_read_has_failed_nobody_is_sent_for_a_second() {
    let mut bed = Bed::with(settings(), 1);
    let (reservation, _) = bed.reserve(1).unwrap();
    let failed = bed.queue.acquire(&reservation, &[None], &[], None, 0, NOON);
    assert_eq!(failed, Ok((vec![], vec![])));
    assert_eq!(bed.reserve(1), None);
    assert_eq!(bed.queue.next_tick(), Some(1_000));
    bed.now = 1_000;
    assert_eq!(bed.taken(1), [(0, 1)]);
}

#[test]
fn what_the_log_has_lost_is_counted_and_passed() {
    let mut bed = Bed::with(settings(), 10);
    bed.logs[0].messages.remove(&1);
    let leases = bed.take(3);
    assert_eq!(leases.len(), 2);
    assert_eq!(
        bed.counts(),
        json!({"unseen": 7, "in_flight": 2, "expired": 1, "finished_ahead": 1})
    );

    bed.logs[0].trim(8);
    assert_eq!(bed.taken(1), [(8, 1)]);
    // A consumer that still has a message may finish it.
    assert_eq!(bed.say(leases[0].token, Action::Accept), Ok(()));
    bed.now = 40_000;
    assert_eq!(bed.taken(1), [(8, 2)]);
    assert_eq!(bed.say(leases[1].token, Action::Accept), Err(LockLost));
    assert_eq!(
        bed.counts(),
        json!({"done": 8, "unseen": 1, "in_flight": 1, "expired": 7})
    );
}

#[test]
fn a_lock_that_has_ended_makes_room_though_its_message_waits_longer() {
    let settings = Settings {
        max_in_flight: 1,
        backoff_ms: 60_000,
        ..settings()
    };
    let mut bed = Bed::with(settings, 2);
    assert_eq!(bed.taken(2), [(0, 1)]);
    assert_eq!(bed.taken(2), []);
    bed.now = 30_001;
    assert_eq!(bed.taken(2), [(1, 1)]);
}

#[test]
fn a_delivered_message_that_the_log_has_lost_does_not_keep_consumers_from_others() {
    let mut bed = Bed::new(settings(), 2);
    bed.logs[0].fill(1);
    assert_eq!(bed.taken(1), [(0, 1)]);
    bed.logs[0] = Log::default();
    bed.logs[1].fill(1);
    bed.queue.grown(TOPIC, P1, Offset(1));
    bed.pass(60_000);
    assert_eq!(bed.taken(1), [(0, 1)]);
    assert_eq!(bed.taken(1), []);
    // What is written in its place is delivered in its place.
    bed.logs[0].fill(1);
    bed.pass(60_000);
    let mut both = bed.taken(2);
    both.sort_unstable();
    assert_eq!(both, [(0, 2), (0, 2)]);
}

#[test]
fn a_log_that_was_cut_off_does_not_send_consumers_where_nothing_is() {
    let mut bed = Bed::with(settings(), 5);
    bed.queue.grown(TOPIC, P0, Offset(5));
    // An unclean election leaves three of them.
    bed.logs[0].messages.split_off(&3);
    bed.logs[0].end = 3;
    let at = Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(3),
    };
    let changes = bed.queue.reset(vec![at], 0).unwrap();
    bed.write(changes);
    assert_eq!(bed.taken(1), []);
    bed.logs[0].fill(1);
    bed.queue.grown(TOPIC, P0, Offset(4));
    assert_eq!(bed.taken(1), [(3, 1)]);
}

#[test]
fn a_lease_that_counts_no_delivery_leaves_the_attempts_alone() {
    let settings = Settings {
        key_ordered: true,
        ..settings()
    };
    let mut bed = Bed::new(settings, 1);
    bed.logs[0].append(Some(1), None);
    bed.logs[0].append(None, None);
    for _ in 0..5 {
        let reserved = bed.reserve(9).unwrap();
        bed.queue.count_no_delivery(&reserved.0);
        let leases = bed.acquire(&reserved);
        assert_eq!(Vec::from_iter(leases.iter().map(|it| it.attempt)), [0, 0]);
        assert_eq!(bed.taken(9), []);
        bed.pass(30_000);
        bed.tick();
    }
    assert_eq!(bed.taken(9), [(0, 1), (1, 1)]);
}
