//! Messages that end with a transaction, or do not.

use super::*;

/// Two messages that are held for transaction 1, which would accept one and reject the other.
fn held() -> (Bed, [Token; 2]) {
    let mut bed = Bed::with(settings(), 3);
    let leases = bed.take(2);
    let tokens = [leases[0].token, leases[1].token];
    let requests = [(tokens[0], Action::Accept), (tokens[1], reject("no"))];
    assert_eq!(bed.queue.refused(&requests, NOON), 0);
    let changes = bed.queue.prepare(1, undecided(9), &requests, 0, NOON);
    bed.write(changes);
    (bed, tokens)
}

fn settle(bed: &mut Bed, happened: bool) {
    let changes = bed.queue.settle_transaction(1, happened, bed.now);
    bed.write(changes);
}

#[test]
fn nobody_gets_or_ends_a_message_that_is_held_for_a_transaction() {
    let (mut bed, tokens) = held();
    assert_eq!(bed.queue.prepared(9), Some(undecided(9)));
    bed.now = 3_600_000;
    bed.tick();
    assert_eq!(bed.taken(3), [(2, 1)]);
    for token in tokens {
        for action in [Action::Accept, Action::Renew { lock_ms: 1 }, release(None)] {
            assert_eq!(bed.queue.refused(&[(token, action.clone())], NOON), 1);
            assert_eq!(bed.say(token, action), Err(LockLost));
        }
    }
    assert_eq!(bed.counts(), json!({"in_flight": 3}));
    // Nor after another coordinator has taken over.
    bed.queue.resume(bed.now, bed.wall);
    assert_eq!(bed.taken(3), []);
}

#[test]
fn held_messages_end_as_the_transaction_says_or_are_with_their_consumer_again() {
    let (mut bed, _) = held();
    for _ in 0..2 {
        settle(&mut bed, true);
    }
    assert_eq!(bed.queue.prepared(9), None);
    assert_eq!(bed.counts(), json!({"done": 1, "unseen": 1, "dying": 1}));

    let (mut bed, tokens) = held();
    bed.now = 3_600_000;
    settle(&mut bed, false);
    assert_eq!(bed.taken(3), [(2, 1)]);
    assert_eq!(bed.say(tokens[0], Action::Accept), Ok(()));
    bed.now += 31_000;
    assert_eq!(bed.taken(3), [(1, 2), (2, 2)]);
}

#[test]
fn what_became_of_a_transaction_is_asked_if_nobody_tells() {
    let (mut bed, _) = held();
    assert_eq!(bed.queue.overdue(4_999), []);
    assert_eq!(bed.queue.overdue(5_000), [(1, undecided(9))]);
    bed.queue.resume(20_000, bed.wall);
    assert_eq!(bed.queue.overdue(24_999), []);
    assert_eq!(bed.queue.overdue(25_000), [(1, undecided(9))]);
    settle(&mut bed, false);
    assert_eq!(bed.queue.overdue(u64::MAX), []);
}

#[test]
fn a_reset_takes_messages_from_the_transaction_that_they_were_held_for() {
    let (mut bed, _) = held();
    let beginning = Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(0),
    };
    let changes = bed.queue.reset(vec![beginning], 0).unwrap();
    bed.write(changes);
    assert_eq!(bed.taken(1), [(0, 1)]);
    settle(&mut bed, true);
    assert_eq!(bed.counts()["in_flight"], 1);
}

#[test]
fn a_transaction_that_does_not_happen_leaves_its_consumer_as_much_time_as_it_had_asked_for() {
    let mut bed = Bed::with(settings(), 2);
    let leases = bed.take(2);
    let hour = Action::Renew { lock_ms: 3_600_000 };
    assert_eq!(bed.say(leases[1].token, hour), Ok(()));
    let requests = [0, 1].map(|n: usize| (leases[n].token, Action::Accept));
    let changes = bed.queue.prepare(1, undecided(9), &requests, 0, NOON);
    bed.write(changes);
    bed.now = 100_000;
    settle(&mut bed, false);
    bed.now += 3_599_999;
    assert_eq!(bed.say(leases[1].token, Action::Accept), Ok(()));
}

#[test]
fn reasons_of_very_many_rejections_that_are_held_are_cut_short() {
    let mut bed = Bed::with(settings(), 2_000);
    let leases = bed.take(2_000);
    let requests: Vec<_> = leases
        .iter()
        .map(|lease| (lease.token, reject(&"no ".repeat(300))))
        .collect();
    for (id, requests) in (0..).zip(requests.chunks(500)) {
        let changes = bed.queue.prepare(id, undecided(id), requests, 0, NOON);
        bed.write(changes);
    }
    assert!(durable(&bed.queue).to_string().len() < 1_300_000);
}
