//! What consumers may say, and what becomes of their messages.

use super::*;

#[test]
fn what_was_accepted_never_comes_again_and_accepting_it_twice_is_no_error() {
    let mut bed = Bed::with(settings(), 2);
    let leases = bed.take(2);
    for _ in 0..2 {
        assert_eq!(bed.say(leases[1].token, Action::Accept), Ok(()));
    }
    assert_eq!(bed.written.len(), 2);
    assert_eq!(bed.say(leases[1].token, reject("late")), Err(LockLost));
    bed.now = 40_000;
    assert_eq!(bed.taken(2), [(0, 2)]);
}

#[test]
fn only_the_latest_token_counts() {
    let mut bed = Bed::with(settings(), 1);
    let first = bed.take(1)[0].token;
    // The time is over, but nobody else has the message yet.
    bed.now = 30_500;
    assert_eq!(bed.say(first, Action::Renew { lock_ms: 1_000 }), Ok(()));
    bed.now = 31_600;
    assert_eq!(bed.taken(1), []);
    bed.now = 32_500;
    let second = bed.take(1)[0].token;
    assert!(first < second && first.to_string() < second.to_string());

    for action in [
        Action::Accept,
        Action::Renew { lock_ms: 1 },
        release(None),
        reject(""),
    ] {
        assert_eq!(bed.say(first, action), Err(LockLost));
    }
    assert_eq!(bed.say(second, Action::Accept), Ok(()));
    assert_eq!(bed.say(second, Action::Accept), Ok(()));
    assert_eq!(bed.say(first, Action::Accept), Err(LockLost));
}

#[test]
fn a_renewal_by_the_stored_length_stores_nothing_and_outlasts_a_takeover() {
    for is_taken_over in [false, true] {
        let mut bed = Bed::with(settings(), 1);
        let renewal = (bed.take(1)[0].token, Action::Renew { lock_ms: 30_000 });
        let stored = durable(&bed.queue);
        assert!(bed.queue.renew_in_memory(&[renewal], 20_000, bed.wall));
        assert_eq!(durable(&bed.queue), stored);
        if is_taken_over {
            bed.queue = bed.queue.stored();
            bed.queue.resume(20_000, bed.wall);
        }
        bed.now = 49_999;
        assert_eq!(bed.taken(1), []);
        bed.now = 51_000;
        assert_eq!(bed.taken(1), [(0, 2)]);
    }
}

#[test]
fn nothing_is_renewed_in_memory_if_a_request_is_void_or_has_to_be_stored() {
    let mut bed = Bed::with(settings(), 2);
    let (leases, renew) = (bed.take(2), |lock_ms| Action::Renew { lock_ms });
    let (first, second) = (leases[0].token, leases[1].token);
    let void = Token {
        attempt: 2,
        ..second
    };
    for other in [
        (second, renew(30_001)),
        (second, Action::Accept),
        (void, renew(30_000)),
    ] {
        let requests = [(first, renew(30_000)), other];
        assert!(!bed.queue.renew_in_memory(&requests, 20_000, bed.wall));
    }
    bed.now = 31_000;
    assert_eq!(bed.taken(2), [(0, 2), (1, 2)]);
}

#[test]
fn requests_of_one_batch_are_taken_in_turn() {
    let mut bed = Bed::with(settings(), 3);
    let token: Vec<Token> = bed.take(3).iter().map(|lease| lease.token).collect();
    let requests = [
        (token[2], Action::Accept),
        (token[0], release(Some(0))),
        (token[1], Action::Accept),
        (token[0], Action::Accept),
        (token[1], Action::Accept),
    ];
    // Whoever wants all or nothing can know before.
    assert_eq!(bed.queue.refused(&requests, NOON), 1);
    assert_eq!(bed.queue.refused(&requests[..3], NOON), 0);
    let (answers, changes) = bed.queue.acknowledge(&requests, 0, NOON);
    assert_eq!(answers, [Ok(()), Ok(()), Ok(()), Err(LockLost), Ok(())]);
    assert_eq!(bed.queue.refused(&requests, NOON), 5);
    bed.write(changes);
    assert_eq!(bed.taken(3), [(0, 2)]);
}

#[test]
fn a_message_is_released_for_as_long_as_the_consumer_says() {
    let mut bed = Bed::with(settings(), 2);
    let leases = bed.take(2);
    for _ in 0..2 {
        assert_eq!(bed.say(leases[0].token, release(Some(3_600_000))), Ok(()));
    }
    assert_eq!(bed.say(leases[0].token, Action::Accept), Err(LockLost));
    assert_eq!(bed.say(leases[1].token, release(Some(0))), Ok(()));
    assert_eq!(bed.taken(2), [(1, 2)]);
    bed.pass(600_000);
    assert_eq!(bed.counts(), json!({"waiting": 1, "delayed": 1}));
    // Another coordinator knows how much is left.
    bed.queue.resume(bed.now, bed.wall);
    bed.say(leases[1].token, Action::Accept).unwrap_err();
    bed.pass(2_999_999);
    assert!(!bed.taken(2).contains(&(0, 2)));
    bed.pass(1);
    assert_eq!(bed.taken(2), [(0, 2)]);
}

#[test]
fn a_clock_that_was_wrong_when_a_message_was_released_does_not_keep_it_for_years() {
    for replaced in [false, true] {
        let mut bed = Bed::with(settings(), 2);
        let leases = bed.take(2);
        bed.wall.0 += YEAR_MS;
        assert_eq!(bed.say(leases[0].token, release(Some(5_000))), Ok(()));
        bed.wall.0 -= 2 * YEAR_MS;
        assert_eq!(bed.say(leases[1].token, release(Some(5_000))), Ok(()));
        bed.wall.0 += YEAR_MS;
        if replaced {
            // Whose time was over by the clock that is right comes at once.
            bed.queue.resume(bed.now, bed.wall);
            assert_eq!(bed.taken(2), [(1, 2)]);
        }
        bed.pass(4_999);
        assert_eq!(bed.taken(2), []);
        bed.pass(1);
        let both = [(0, 2), (1, 2)];
        assert_eq!(bed.taken(2), both[..2 - usize::from(replaced)]);
    }
}

#[test]
fn after_the_last_delivery_a_message_dies_and_is_copied_once() {
    let mut bed = Bed::with(settings(), 1);
    for attempt in 1..=3 {
        assert_eq!(bed.taken(1), [(0, attempt)]);
        bed.now = bed.queue.next_tick().unwrap();
        bed.tick();
    }
    assert_eq!(bed.now, 3 * 30_000 + 1_000 + 2_000);
    assert_eq!(bed.taken(1), []);
    let letters = bed.queue.dying(9, &BTreeSet::new());
    let letter = letters[0].clone();
    assert_eq!(
        letters,
        [DeadLetter {
            topic: TOPIC,
            partition: P0,
            offset: Offset(0),
            attempt: 3,
            cause: Cause::MaxDeliveries,
            token: letter.token,
        }]
    );
    assert_eq!(bed.counts(), json!({"dying": 1}));
    // Its last consumer comes too late.
    assert_eq!(bed.say(letter.token, Action::Accept), Err(LockLost));
    for _ in 0..2 {
        let changes = bed.queue.buried(&[letter.token], bed.now);
        bed.write(changes);
    }
    assert_eq!(bed.queue.dying(9, &BTreeSet::new()), []);
    assert_eq!(bed.counts(), json!({"done": 1, "dead": 1}));
}

#[test]
fn dead_messages_of_a_partition_that_cannot_be_read_do_not_hold_up_those_of_others() {
    let mut bed = Bed::new(settings(), 3);
    for log in &mut bed.logs {
        log.fill(9);
    }
    for _ in 0..9 {
        for lease in bed.take(100) {
            bed.say(lease.token, reject("no")).unwrap();
        }
    }
    let partitions = |letters: Vec<DeadLetter>| -> Vec<u32> {
        letters.iter().map(|letter| letter.partition.0).collect()
    };
    let all = bed.queue.dying(6, &BTreeSet::new());
    assert_eq!(partitions(all), [0, 0, 1, 1, 2, 2]);
    let left = bed.queue.dying(4, &[(TOPIC, Partition(0))].into());
    assert_eq!(partitions(left), [1, 1, 2, 2]);
}

#[test]
fn a_rejected_message_dies_at_once_with_the_reason() {
    let mut bed = Bed::with(settings(), 1);
    let token = bed.take(1)[0].token;
    let long = "ä".repeat(1_000);
    for _ in 0..2 {
        assert_eq!(bed.say(token, reject(&long)), Ok(()));
    }
    let letters = bed.queue.dying(9, &BTreeSet::new());
    assert_eq!(letters.len(), 1);
    assert_eq!(letters[0].cause, Cause::Rejected("ä".repeat(512)));
    let changes = bed.queue.buried(&[token], 0);
    bed.write(changes);
    assert_eq!(bed.say(token, reject(&long)), Ok(()));
    assert_eq!(bed.say(token, Action::Accept), Err(LockLost));
}

#[test]
fn a_reset_leaves_no_rejected_message_without_its_letter() {
    let mut bed = Bed::with(settings(), 3);
    let tokens = [(); 2].map(|()| bed.take(1)[0].token);
    for token in tokens {
        bed.say(token, reject("bad")).unwrap();
    }
    let at = |offset| Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(offset),
    };
    // The second one comes again.
    let changes = bed.queue.reset(vec![at(1)], 0).unwrap();
    bed.write(changes);
    let letters = bed.queue.dying(9, &BTreeSet::new());
    let letters: Vec<Token> = letters.iter().map(|letter| letter.token).collect();
    assert_eq!(letters, tokens[..1]);
    let changes = bed.queue.buried(&letters, 0);
    bed.write(changes);
    assert_eq!(bed.queue.dying(9, &BTreeSet::new()), []);
    assert_eq!(bed.taken(2), [(1, 1), (2, 1)]);
}

#[test]
fn giving_a_message_back_after_its_last_delivery_ends_it() {
    let mut bed = Bed::with(
        Settings {
            max_deliveries: 1,
            ..settings()
        },
        1,
    );
    let token = bed.take(1)[0].token;
    for _ in 0..2 {
        assert_eq!(bed.say(token, release(Some(5))), Ok(()));
    }
    assert_eq!(bed.counts(), json!({"dying": 1}));
}

#[test]
fn without_a_dead_letter_topic_the_dead_are_dropped_and_counted() {
    let mut bed = Bed::with(settings(), 2);
    let leases = bed.take(2);
    bed.say(leases[0].token, reject("one")).unwrap();
    let none = Settings {
        dead_letter: None,
        ..settings()
    };
    let changes = bed
        .queue
        .configure(none, &shapes(TOPIC, 1), &[], 0)
        .unwrap();
    bed.write(changes);
    bed.say(leases[1].token, reject("two")).unwrap();
    assert_eq!(bed.queue.dying(9, &BTreeSet::new()), []);
    assert_eq!(bed.counts(), json!({"done": 2, "dead": 2}));
}

#[test]
fn how_messages_ended_is_remembered_for_a_bounded_number() {
    let count = pilgrimage_core::types::limits::QUEUE_ENDS_PER_PARTITION as u64 + 10;
    let settings = Settings {
        backoff_ms: 0,
        ..settings()
    };
    let mut bed = Bed::with(settings, count);
    let first = bed.take(10_000);
    bed.now = 30_000;
    let second = bed.take(10_000);
    let accept = second.iter().map(|lease| (lease.token, Action::Accept));
    let accept: Vec<(Token, Action)> = accept.collect();
    for _ in 0..2 {
        let (answers, changes) = bed.queue.acknowledge(&accept, bed.now, NOON);
        assert!(answers.iter().all(Result::is_ok));
        bed.write(changes);
    }
    assert_eq!(bed.say(first[10].token, Action::Accept), Err(LockLost));
    let remembered = |bed: &Bed| bed.queue.share(Slot(0, 0)).unwrap().ends.len();
    assert_eq!(remembered(&bed), 1_000);
    // The more partitions, the fewer of each: a queue must fit into one batch.
    let changes = bed.queue.follow(&shapes(TOPIC, 1_000), &[], 0);
    bed.write(changes);
    assert_eq!(remembered(&bed), 100);
}
