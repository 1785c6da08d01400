//! Waiting for uncopied letters, counting lost messages, and colliding keys.

use super::*;

pub(super) fn at(offset: u64) -> Position {
    Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(offset),
    }
}

#[test]
fn a_drain_finds_expired_locks_and_defers_later_deaths() {
    let mut bed = Bed::with(
        Settings {
            max_deliveries: 1,
            ..settings()
        },
        2,
    );
    bed.take(1);
    bed.pass(500);
    bed.take(1);
    bed.now = 30_000;
    let (uncopied, changes) = bed.queue.drain(&[Extent::All], bed.now, NOON);
    bed.write(changes);
    assert_eq!((uncopied.count, uncopied.first), (1, Some(Offset(0))));
    bed.pass(500);
    bed.tick();
    assert_eq!(bed.counts(), json!({"dying": 1, "waiting": 1}));
    bed.now = bed.queue.next_tick().unwrap();
    bed.tick();
    assert_eq!(bed.counts(), json!({"dying": 2}));
}

#[test]
fn a_rejection_in_an_unsettled_transaction_is_an_uncopied_letter() {
    let mut bed = Bed::with(settings(), 2);
    let leases = bed.take(2);
    let actions = [
        (leases[0].token, Action::Accept),
        (leases[1].token, reject("no")),
    ];
    bed.queue.prepare(1, undecided(1), &actions, 0, NOON);
    let below = |end| {
        bed.queue
            .uncopied(&[Extent::Offsets(TOPIC, P0, 0..end)])
            .count
    };
    assert_eq!([0, 1, 2].map(below), [0, 0, 1]);
}

#[test]
fn retention_and_compaction_always_keep_uncopied_letters() {
    for (keep_unfinished, first) in [(false, 1), (true, 0)] {
        let mut bed = Bed::with(
            Settings {
                keep_unfinished,
                ..settings()
            },
            2,
        );
        let token = bed.take(2)[1].token;
        bed.say(token, reject("no")).unwrap();
        assert_eq!(bed.queue.needed(), [at(first)]);
        assert_eq!(bed.queue.needed_by_compaction(), [at(first)]);
    }
}

#[test]
fn a_truncation_counts_unfinished_messages_once() {
    let mut bed = Bed::with(settings(), 6);
    let leases = bed.take(4);
    bed.say(leases[1].token, Action::Accept).unwrap();
    bed.say(leases[2].token, reject("no")).unwrap();
    for _ in 0..2 {
        bed.queue.truncate(vec![at(1)], 0);
        assert_eq!(bed.counts(), json!({"in_flight": 1, "expired": 4}));
    }
}

#[test]
fn a_salt_separates_colliding_keys_and_still_finds_older_messages() {
    let mut bed = Bed::new(settings(), 1);
    bed.queue = bed.queue.with_latest_per_key(true);
    // Each key is the two halves of its hash.
    let scan = |bed: &mut Bed, keys: &[(u64, u64)]| {
        for (head, _) in keys {
            bed.logs[0].append(Some(*head), None);
        }
        let reservation = bed.queue.reserve_scans(false, 0).unwrap();
        let mut found = vec![Some(bed.logs[0].read(&reservation.reads[0]))];
        let tails = keys.iter().map(|(_, tail)| *tail).collect();
        bed.queue.salt_keys(&reservation, &mut found, &[tails]);
        bed.shadow = bed.queue.clone();
        bed.acquire(&(reservation, found));
    };
    scan(&mut bed, &[(7, 7)]);
    assert!(bed.queue.ensure_salt(|| [1; 16]));
    scan(&mut bed, &[(7, 7), (9, 1), (9, 2)]);
    assert!(!bed.queue.ensure_salt(|| [2; 16]));
    scan(&mut bed, &[(9, 2)]);
    assert_eq!(bed.taken(9), [(1, 1), (2, 1), (4, 1)]);
    assert_eq!(bed.queue.exits().replaced, 2);
}
