//! Skipping the records that a filter excludes.

use std::ops::Range;

use super::*;

/// Returns where filtering must start over.
fn skip(bed: &mut Bed, offsets: Range<u64>, matches: &[u64]) -> Vec<u64> {
    let restarts = report(bed, offsets, matches).restarts;
    restarts.iter().map(|it| it.at.offset.0).collect()
}

fn report(bed: &mut Bed, offsets: Range<u64>, matches: &[u64]) -> Demand {
    let stretch = Stretch {
        topic: TOPIC,
        partition: P0,
        round: 0,
        clear_to: Some(offsets.end),
        replacing: Vec::new(),
        offsets,
        matches: matches.iter().map(|at| *at..at + 1).collect(),
    };
    let (demand, changes) = bed.queue.skip_filtered(&[stretch], bed.now);
    bed.write(changes);
    demand
}

fn cancel(bed: &mut Bed, offset: u64) {
    let at = Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(offset),
    };
    let (_, changes) = bed.queue.cancel_permanently(at, bed.now).unwrap();
    bed.write(changes);
}

#[test]
fn only_matches_are_leased_and_nothing_beyond_the_stretch() {
    let mut bed = Bed::with(settings(), 200);
    assert_eq!(skip(&mut bed, 0..0, &[]), [0]);
    assert_eq!(bed.taken(10), []);
    assert!(skip(&mut bed, 0..100, &[7, 60]).is_empty());
    assert_eq!(bed.taken(10), [(7, 1), (60, 1)]);
    let written = bed.written.len();
    assert!(skip(&mut bed, 100..100, &[]).is_empty());
    assert_eq!((bed.taken(10), bed.written.len()), (vec![], written));
}

#[test]
fn a_delayed_record_that_the_filter_has_yet_to_exclude_holds_back_no_key() {
    for is_fair in [false, true] {
        let ordered = Settings {
            key_ordered: true,
            ..settings()
        };
        let mut bed = Bed::new(ordered, 1);
        if is_fair {
            fair::set(&mut bed, fair::limits(2, 0));
        }
        for due in [None, Some(Timestamp(NOON.0 + 3_600_000)), None] {
            bed.logs[0].append(Some(1), due);
        }
        skip(&mut bed, 0..0, &[]);
        skip(&mut bed, 0..1, &[0]);
        // The match is another consumer's copy, so the read goes on to the next message.
        let (reservation, _) = bed.reserve(10).unwrap();
        let found = Found {
            to: Offset(2),
            end: Offset(3),
            messages: vec![bed.logs[0].messages[&1]],
            terms: Vec::new(),
        };
        assert!(bed.acquire(&(reservation, vec![Some(found)])).is_empty());
        skip(&mut bed, 1..3, &[2]);
        assert_eq!(bed.taken(10), [(2, 1)]);
    }
}

#[test]
fn a_stretch_finishes_no_message_that_a_consumer_has() {
    let mut bed = Bed::with(settings(), 10);
    skip(&mut bed, 0..0, &[]);
    bed.queue.grown(TOPIC, P0, Offset(10));
    assert_eq!(bed.taken(1), [(0, 1)]);
    skip(&mut bed, 0..10, &[]);
    assert_eq!(bed.counts(), json!({"in_flight": 1, "finished_ahead": 9}));
}

#[test]
fn filtering_starts_over_after_a_lost_stretch_or_a_truncation() {
    let mut bed = Bed::with(settings(), 100);
    skip(&mut bed, 0..0, &[]);
    skip(&mut bed, 0..20, &[]);
    assert_eq!(skip(&mut bed, 30..40, &[]), [20]);
    let end = Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(15),
    };
    let changes = bed.queue.cut(vec![end], bed.now);
    bed.write(changes);
    assert_eq!(skip(&mut bed, 20..40, &[]), [15]);
    assert_eq!(bed.counts(), json!({"done": 15}));
}

#[test]
fn filtering_starts_over_before_cancellations_but_not_before_known_matches() {
    let mut bed = Bed::with(settings(), 100);
    skip(&mut bed, 0..0, &[]);
    skip(&mut bed, 0..20, &[7]);
    for offset in [50, 51, 70] {
        cancel(&mut bed, offset);
    }
    assert_eq!(skip(&mut bed, 30..40, &[]), [20]);
    skip(&mut bed, 20..100, &[50, 60]);
    assert_eq!(bed.taken(10), [(7, 1), (60, 1)]);
}

#[test]
fn only_waiting_matches_crowd_a_partition_and_not_cancellations_ahead() {
    let mut bed = Bed::with(settings(), 2_000);
    skip(&mut bed, 0..0, &[]);
    for offset in (1_000..2_000).step_by(2) {
        cancel(&mut bed, offset);
    }
    assert_eq!(report(&mut bed, 0..10, &[]).crowded, []);
    let matches = Vec::from_iter((10..1_000).step_by(2));
    assert_eq!(report(&mut bed, 10..1_000, &matches).crowded, [(TOPIC, P0)]);
}

#[test]
fn a_description_passes_only_the_excluded_offsets_that_come_next() {
    let bed = Bed::with(settings(), 100);
    let mut standing = bed.queue.describe(bed.now, bed.wall)[0];
    let done = [5..9, 0..5, 5..200].map(|excluded| {
        pass_excluded(&mut standing, &excluded, Offset(100));
        standing.done.0
    });
    assert_eq!(done, [0, 5, 100]);
}
