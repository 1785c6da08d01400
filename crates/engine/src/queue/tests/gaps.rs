//! Queues over logs from which compaction removes messages.

use super::*;

/// Reads as the broker does: past gaps, until it has as many messages as the stretch has offsets.
fn acquire(bed: &mut Bed, reservation: &Reservation) -> Vec<Lease> {
    let log = &bed.logs[0];
    let found = reservation.reads.iter().map(|read| {
        let mut rest = log
            .messages
            .range(read.from.0..)
            .map(|(_, message)| *message);
        Some(Found {
            messages: rest.by_ref().take(read.max_messages() as usize).collect(),
            to: rest.next().map_or(Offset(log.end), |next| next.offset),
            end: Offset(log.end),
            terms: Vec::new(),
        })
    });
    let found: Vec<_> = found.collect();
    let retained_from = vec![Offset(log.start); found.len()];
    let queue = &mut bed.queue;
    let acquired = queue.acquire(reservation, &found, &retained_from, None, bed.now, bed.wall);
    let (leases, changes) = acquired.unwrap();
    bed.write(changes);
    leases
}

fn reserve(bed: &mut Bed, max: usize) -> Reservation {
    bed.queue.reserve(max, bed.now, bed.wall).unwrap()
}

/// Acquires all that is due.
fn drain(bed: &mut Bed) -> Vec<Lease> {
    let mut leases = Vec::new();
    while let Some(reservation) = bed.queue.reserve(100, bed.now, bed.wall) {
        leases.extend(acquire(bed, &reservation));
    }
    leases
}

fn offsets(leases: &[Lease]) -> Vec<u64> {
    leases.iter().map(|lease| lease.offset.0).collect()
}

#[test]
fn compacted_offsets_are_finished_and_only_trimmed_ones_expire() {
    let mut bed = Bed::with(settings(), 10_000);
    bed.logs[0].messages.retain(|offset, _| offset % 2_000 == 7);
    bed.logs[0].trim(100);
    let reservation = reserve(&mut bed, 10);
    let leases = acquire(&mut bed, &reservation);
    assert_eq!(offsets(&leases), [2_007, 4_007, 6_007, 8_007]);
    for lease in leases {
        bed.say(lease.token, Action::Accept).unwrap();
    }
    assert_eq!(bed.counts(), json!({"done": 10_000, "expired": 100}));
}

#[test]
fn concurrent_consumers_cross_a_long_gap_at_once() {
    let mut bed = Bed::new(settings(), 1);
    bed.logs[0].end = 1 << 40;
    bed.logs[0].fill(3);
    let (first, second) = (reserve(&mut bed, 2), reserve(&mut bed, 2));
    assert_eq!(
        offsets(&acquire(&mut bed, &first)),
        [1 << 40, (1 << 40) + 1]
    );
    assert_eq!(acquire(&mut bed, &second), []);
    assert_eq!(offsets(&drain(&mut bed)), [(1 << 40) + 2]);
    assert_eq!(bed.counts(), json!({"done": 1_u64 << 40, "in_flight": 3}));
}

#[test]
fn messages_may_be_removed_at_every_stage() {
    let ordered = Settings {
        key_ordered: true,
        ..settings()
    };
    let mut bed = Bed::new(ordered, 1);
    for key in [1, 2, 3, 3, 3] {
        bed.logs[0].append(Some(key), None);
    }
    bed.logs[0].append(Some(4), Some(Timestamp(NOON.0 + 5_000)));
    let leases = drain(&mut bed);
    assert_eq!(offsets(&leases), [0, 1, 2]);
    bed.say(leases[2].token, release(None)).unwrap();

    // Two are locked, one waits for its retry, one for its key and one for its time.
    bed.logs[0].messages.retain(|offset, _| *offset == 4);
    bed.say(leases[0].token, Action::Accept).unwrap();
    bed.pass(60_000);
    let last = drain(&mut bed);
    assert_eq!(offsets(&last), [4]);
    bed.say(last[0].token, Action::Accept).unwrap();
    assert_eq!(bed.counts(), json!({"done": 6}));
}

#[test]
fn a_read_across_a_parked_message_leaves_it_to_the_consumer_that_has_got_it_since() {
    let mut bed = Bed::new(settings(), 1);
    bed.queue.allow_parking(&parking::budget(1_000, 1));
    let wall = bed.wall;
    let hours = |count: i64| Timestamp(wall.0 + count * 3_600_000);
    let append = |bed: &mut Bed, due| {
        let offset = bed.logs[0].append(None, due);
        bed.queue.grown(TOPIC, Partition(0), Offset(offset + 1));
    };
    // The first is tracked, so that the third is parked.
    append(&mut bed, Some(hours(9)));
    assert_eq!(bed.taken(1), []);
    append(&mut bed, None);
    let abandoned = reserve(&mut bed, 1);
    append(&mut bed, Some(hours(1)));
    assert_eq!(bed.taken(1), []);
    assert!(bed.queue.has_parked());
    bed.queue.abandon(&abandoned);
    append(&mut bed, None);

    let slow = reserve(&mut bed, 3);
    bed.wall = hours(1);
    assert_eq!(bed.taken(1), [(2, 1)]);
    assert_eq!(offsets(&acquire(&mut bed, &slow)), [1, 3]);
}
