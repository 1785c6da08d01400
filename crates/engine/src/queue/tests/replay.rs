//! Rewinding a queue, and ending its pauses.

use super::parking::{bed, budget, drain, parked};
use super::*;

const MODES: [(bool, bool); 4] = [(false, false), (true, false), (false, true), (true, true)];

fn position(offset: u64) -> Position {
    Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(offset),
    }
}

/// A bed with 30 retries, most of them parked.
fn with_retries((key_ordered, latest_per_key): (bool, bool)) -> Bed {
    shrink([("queue_messages", 10), ("scan_messages", 2)]);
    let mut bed = bed(key_ordered, latest_per_key, &budget(1_000, 2));
    for key in 1..=30 {
        let offset = bed.logs[0].append(Some(key), None);
        bed.queue.grown(TOPIC, P0, Offset(offset + 1));
        let token = bed.take(9)[0].token;
        bed.say(token, release(Some(600_000))).unwrap();
        bed.pass(1_000);
    }
    assert!(15 < parked(&bed));
    bed
}

fn sorted(mut offsets: Vec<u64>) -> Vec<u64> {
    offsets.sort_unstable();
    offsets
}

#[test]
fn ended_pauses_free_parked_retries_too_also_after_a_failover() {
    for (modes, fails_over) in MODES.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut bed = with_retries(modes);
        bed.logs[0].append(Some(99), Some(Timestamp(NOON.0 + 3_600_000)));
        assert_eq!(drain(&mut bed), [0; 0]);
        assert!(bed.queue.end_pauses(bed.now, bed.wall));
        bed.shadow = bed.queue.stored();
        if fails_over {
            bed.fail_over();
        }
        assert_eq!(sorted(drain(&mut bed)), Vec::from_iter(0..30), "{modes:?}");
        assert!(!bed.queue.end_pauses(bed.now, bed.wall));
    }
}

#[test]
fn a_rewind_keeps_cancellations_and_earlier_messages_and_skips_nothing() {
    for modes in MODES {
        let mut bed = with_retries(modes);
        for key in 31..=34 {
            bed.logs[0].append(Some(key), None);
        }
        assert_eq!(sorted(drain(&mut bed)), [30, 31, 32, 33]);
        let (_, changes) = bed.queue.cancel_permanently(position(28), bed.now).unwrap();
        bed.write(changes);
        let is_finished = |offset| bed.queue.finished_token(position(offset)).is_some();
        assert_eq!(
            Vec::from_iter((0..40).filter(|it| is_finished(*it))),
            [30, 31, 32, 33]
        );

        bed.logs[0].append(Some(35), None);
        for from in [35, 27] {
            bed.queue.rewind(vec![position(from)], bed.now);
        }
        bed.shadow = bed.queue.stored();
        assert_eq!(
            sorted(drain(&mut bed)),
            [27, 29, 30, 31, 32, 33, 34],
            "{modes:?}"
        );
        bed.pass(600_000);
        assert_eq!(sorted(drain(&mut bed)), Vec::from_iter(0..27), "{modes:?}");
    }
}

fn replay(bed: &mut Bed, from: u64, end: u64) {
    bed.queue
        .replay(&[(position(from), Offset(end))], bed.now, bed.wall);
    bed.shadow = bed.queue.stored();
}

fn take_tokens(bed: &mut Bed) -> Vec<Token> {
    bed.take(30).iter().map(|it| it.token).collect()
}

#[test]
fn a_replay_keeps_earlier_tokens_and_reports_its_progress_also_after_a_failover() {
    use ReplayProgress::{Pending, Sent};
    let mut bed = Bed::with(settings(), 3);
    bed.queue.keep_outcomes();
    bed.shadow = bed.queue.stored();
    let before = take_tokens(&mut bed);
    replay(&mut bed, 1, 3);
    bed.fail_over();
    let after = take_tokens(&mut bed);
    let results = [before[0], before[1], after[0]].map(|it| bed.say(it, Action::Accept));
    assert_eq!(results, [Ok(()), Err(LockLost), Ok(())]);

    let report = |bed: &Bed| {
        let report = bed.queue.replay_report(&[0, 1, 2, 3].map(position));
        let progress = report.messages.iter().map(|it| it.map(|it| it.progress));
        (Vec::from_iter(progress), report.finished_generation)
    };
    assert_eq!(
        report(&bed),
        (vec![None, Some(Sent), Some(Pending), None], None)
    );
    bed.say(after[1], Action::Accept).unwrap();
    assert_eq!(report(&bed).1, Some(after[1].generation()));
    // Another record may get the offset of a truncated one.
    bed.queue.cut(vec![position(2)], bed.now);
    assert_eq!(report(&bed).0, [None, Some(Sent), None, None]);
}

#[test]
fn forgetting_old_replays_makes_no_token_smaller() {
    let mut bed = Bed::with(settings(), 20);
    let mut tokens = Vec::new();
    for from in 0..20 {
        replay(&mut bed, from, 20);
        let taken = take_tokens(&mut bed);
        for token in &taken {
            bed.say(*token, Action::Accept).unwrap();
        }
        tokens.push(taken[0]);
    }
    let positions = Vec::from_iter((0..20).map(position));
    let remembered = bed.queue.replay_report(&positions).messages;
    assert_eq!(remembered.iter().position(Option::is_some), Some(4));
    for (at, token) in positions.into_iter().zip(tokens) {
        assert!(Some(token) <= bed.queue.finished_token(at));
    }
}
