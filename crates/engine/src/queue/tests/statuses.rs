//! What a queue tells of single messages.

use super::*;
use crate::queue::endings::outcomes::Outcomes;
use Outcome::{Accepted, Cancelled, Dead, Excluded, Expired, Replaced, Skipped};
use Status::{AcceptedOrExcluded, Dying, Ended, Forgotten, InFlight, Retrying, Undelivered};

fn remembering(mut bed: Bed, latest_per_key: bool) -> Bed {
    bed.queue = bed
        .queue
        .with_latest_per_key(latest_per_key)
        .with_outcomes();
    bed.shadow = bed.queue.clone();
    bed
}

fn at(offset: u64) -> Position {
    Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(offset),
    }
}

fn statuses(bed: &Bed) -> Vec<Status> {
    let all = Vec::from_iter((0..bed.logs[0].end).map(|it| (P0, Offset(it))));
    bed.queue.statuses(TOPIC, &all, bed.now, bed.wall).unwrap()
}

fn reset(bed: &mut Bed, offset: u64) {
    let changes = bed.queue.reset(vec![at(offset)], bed.now).unwrap();
    bed.write(changes);
}

fn bury(bed: &mut Bed) {
    let dying = bed.queue.dying(100, &BTreeSet::new());
    let tokens = Vec::from_iter(dying.iter().map(|it| it.token));
    let changes = bed.queue.buried(&tokens, bed.now);
    bed.write(changes);
}

#[test]
fn each_end_of_a_message_outlasts_a_failover_and_a_reset_that_leaves_it_behind() {
    let mut bed = remembering(Bed::with(settings(), 7), false);
    let tokens = Vec::from_iter(bed.take(5).iter().map(|it| it.token));
    bed.say(tokens[0], Action::Accept).unwrap();
    bed.say(tokens[1], reject("no")).unwrap();
    bed.say(tokens[2], release(None)).unwrap();
    let changes = bed.queue.expire(&tokens[3..4], bed.now, bed.wall);
    bed.write(changes);
    let (_, changes) = bed.queue.cancel_permanently(at(5), bed.now).unwrap();
    bed.write(changes);
    let retry = Retrying(1, Timestamp(NOON.0 + 1_000));
    let (expired, skipped, new) = (Ended(Expired), Ended(Skipped), Undelivered(None));
    assert_eq!(
        statuses(&bed),
        [
            Ended(Accepted),
            Dying(1),
            retry,
            expired,
            InFlight(1),
            Ended(Cancelled),
            new
        ]
    );
    reset(&mut bed, 7);
    bury(&mut bed);
    bed.fail_over();
    assert_eq!(
        statuses(&bed),
        [
            Ended(Accepted),
            Ended(Dead),
            skipped,
            expired,
            skipped,
            Ended(Cancelled),
            skipped
        ]
    );
    reset(&mut bed, 1);
    assert_eq!(
        statuses(&bed),
        [Ended(Accepted), new, new, new, new, Ended(Cancelled), new]
    );
}

#[test]
fn a_message_that_is_replaced_in_flight_counts_as_accepted_only_if_its_consumer_accepts_it() {
    let mut bed = remembering(Bed::with(settings(), 0), true);
    let later = Timestamp(NOON.0 + 3_600_000);
    let write = |bed: &mut Bed, keys: &[u64], due| {
        for key in keys {
            bed.logs[0].append(Some(*key), due);
        }
        bed.queue.grown(TOPIC, P0, Offset(bed.logs[0].end));
    };
    write(&mut bed, &[1, 1, 2, 3], None);
    let leases = bed.take(9);
    write(&mut bed, &[1, 2, 3], Some(later));
    assert_eq!(bed.taken(9), []);
    bed.say(leases[0].token, Action::Accept).unwrap();
    bed.say(leases[1].token, release(None)).unwrap();
    bed.run_for(100_000);
    write(&mut bed, &[1], Some(later));
    assert_eq!(bed.taken(9), []);
    let (replaced, delayed) = (Ended(Replaced), Undelivered(Some(later)));
    let expected = [
        replaced,
        Ended(Accepted),
        replaced,
        replaced,
        replaced,
        delayed,
        delayed,
        delayed,
    ];
    assert_eq!(statuses(&bed), expected);
}

#[test]
fn a_message_whose_end_is_not_remembered_never_counts_as_accepted() {
    let mut bed = Bed::with(settings(), 2 * bounds::outcomes() as u64 + 5);
    let first = bed.take(1)[0].token;
    bed.say(first, Action::Accept).unwrap();
    assert!(bed.queue.keep_outcomes() && !bed.queue.keep_outcomes());
    bed.shadow = bed.queue.stored();
    assert_eq!(statuses(&bed)[..2], [Forgotten, Undelivered(None)]);
    assert_eq!(bed.queue.outcome_bytes(), 0);
    // Every other message dies, which makes two ranges too many.
    let step = |offset: u64| match offset % 2 {
        0 => vec![Step::Leased(1), Step::Accepted],
        _ => vec![
            Step::Leased(1),
            Step::Died(Cause::MaxDeliveries),
            Step::Buried,
        ],
    };
    for offset in 1..bed.logs[0].end {
        let mut offsets = Ranges::default();
        offsets.insert(offset..offset + 1);
        let steps = step(offset).into_iter().map(|it| (it, offsets.clone()));
        bed.queue
            .apply(&Change::Moved(vec![(Slot(0, 0), steps.collect())]), 0);
    }
    assert_eq!(
        statuses(&bed)[1..6],
        [
            Forgotten,
            Forgotten,
            Forgotten,
            Ended(Accepted),
            Ended(Dead)
        ]
    );
    let entries = bounds::outcomes() + bed.queue.share(Slot(0, 0)).unwrap().ends.len();
    assert_eq!(bed.queue.outcome_bytes(), 32 * (entries - 2));

    let before = statuses(&bed);
    bed.queue.halve_outcomes();
    assert_eq!(bed.queue.outcome_bytes(), 32 * (entries / 2 - 2));
    let (after, known_from) = (statuses(&bed), 4 + bounds::outcomes());
    assert!(after[..known_from].iter().all(|it| *it == Forgotten));
    assert_eq!(after[known_from..], before[known_from..]);
}

#[test]
fn a_checkpoint_after_more_partitions_forgets_the_same_outcomes_as_its_fold() {
    shrink([("queue_ends", 20)]);
    let mut bed = remembering(Bed::with(settings(), 3), false);
    let tokens = Vec::from_iter(bed.take(3).iter().map(|it| it.token));
    let expired = [tokens[0], tokens[2]];
    let changes = bed.queue.expire(&expired, bed.now, bed.wall);
    bed.write(changes);
    let changes = bed.queue.follow(&shapes(TOPIC, 2), &[], bed.now);
    bed.write(changes);
    bed.fail_over();
    assert_eq!(statuses(&bed)[0], Ended(Expired));
    bed.run_for(1_500);
    assert_eq!(statuses(&bed), [Forgotten, InFlight(1), Ended(Expired)]);
}

#[test]
fn only_a_message_that_cannot_have_been_excluded_counts_as_accepted() {
    let mut bed = Bed::with(settings(), 300);
    // A queue that was stored at level 6 has outcomes, but no reasons.
    bed.queue.keeps_outcomes = true;
    for share in bed.queue.topics.values_mut().flat_map(|it| &mut it.shares) {
        share.outcomes = Some(Outcomes::starting_at(0, false));
    }
    bed.shadow = bed.queue.stored();
    let exclude_and_accept = |bed: &mut Bed| {
        let leases = bed.take(2);
        let changes = bed.queue.exclude(&[leases[0].token], bed.now, bed.wall);
        let stored = json!(changes)[0]["moved"][0][1][0][0].take();
        bed.write(changes);
        bed.say(leases[1].token, Action::Accept).unwrap();
        stored
    };
    assert_eq!(exclude_and_accept(&mut bed), "accepted");
    assert!(bed.queue.keep_outcomes());
    bed.shadow = bed.queue.stored();
    assert_eq!(exclude_and_accept(&mut bed), json!({"ended": "excluded"}));
    bed.fail_over();
    let (unsure, sure) = ([AcceptedOrExcluded; 2], [Ended(Excluded), Ended(Accepted)]);
    assert_eq!(statuses(&bed)[..4], [unsure, sure].concat());
    for _ in 2..150 {
        exclude_and_accept(&mut bed);
    }
    assert_eq!(
        [&statuses(&bed)[2..4], &statuses(&bed)[298..]],
        [unsure, sure]
    );
    let sent = json!([AcceptedOrExcluded, Ended(Cancelled)]);
    assert_eq!(sent, json!(["Accepted", "Cancelled"]));
}
