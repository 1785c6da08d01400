//! What a new coordinator makes of locks and backoffs.

use super::*;

#[test]
fn a_takeover_hides_no_message_whose_lock_or_backoff_was_over() {
    let mut bed = Bed::with(settings(), 3);
    let leases = bed.take(3);
    bed.say(leases[1].token, release(None)).unwrap();
    bed.run_for(31_000);
    bed.fail_over();
    assert_eq!(bed.say(leases[2].token, Action::Accept), Ok(()));
    assert_eq!(bed.taken(9), [(0, 2), (1, 2)]);
}

#[test]
fn frequent_takeovers_neither_shorten_a_lock_nor_renew_it_for_ever() {
    let mut bed = Bed::with(settings(), 1);
    bed.take(1);
    while bed.take(1).is_empty() {
        assert!(bed.now < 90_000);
        bed.run_for(2_500);
        bed.fail_over();
    }
    assert!(30_000 <= bed.now);
}

#[test]
fn a_takeover_adds_little_to_a_long_lock() {
    let settings = Settings {
        lock_ms: 3_600_000,
        ..settings()
    };
    let mut bed = Bed::with(settings, 1);
    bed.take(1);
    bed.run_for(3_599_000);
    bed.fail_over();
    assert_eq!(bed.taken(1), []);
    bed.run_for(122_000);
    assert_eq!(bed.taken(1), [(0, 2)]);
}
