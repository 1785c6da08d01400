//! Several messages of one key for one consumer.

use super::*;

fn take_runs(bed: &mut Bed, max: usize) -> Vec<Lease> {
    while let Some(reservation) = bed.queue.reserve_runs(max, bed.now, bed.wall) {
        let found = Vec::from_iter(
            reservation
                .reads
                .iter()
                .map(|it| Some(bed.logs[0].read(it))),
        );
        let leases = bed.acquire(&(reservation, found));
        if !leases.is_empty() {
            return leases;
        }
    }
    Vec::new()
}

fn offsets(leases: &[Lease]) -> Vec<u64> {
    leases.iter().map(|it| it.offset.0).collect()
}

#[test]
fn a_run_starts_at_the_first_message_and_ends_before_one_in_flight() {
    let settings = Settings {
        key_ordered: true,
        ..settings()
    };
    let mut bed = Bed::new(settings, 1);
    for _ in 0..5 {
        bed.logs[0].append(Some(1), None);
    }
    bed.logs[0].append(Some(1), Some(Timestamp(NOON.0 + 1)));
    bed.logs[0].append(Some(1), None);
    let run = take_runs(&mut bed, 3);
    assert_eq!(offsets(&run), [0, 1, 2]);
    bed.say(run[1].token, release(Some(0))).unwrap();
    assert_eq!(take_runs(&mut bed, 10), []);
    bed.say(run[0].token, release(Some(0))).unwrap();
    let again = take_runs(&mut bed, 10);
    assert_eq!(offsets(&again), [0, 1]);
    bed.say(again[0].token, Action::Accept).unwrap();
    bed.say(again[1].token, Action::Accept).unwrap();
    bed.say(run[2].token, release(Some(0))).unwrap();
    assert_eq!(offsets(&take_runs(&mut bed, 10)), [2, 3, 4]);

    // A consumer that asks for no runs gets one message.
    bed.pass(60_000);
    assert_eq!(bed.taken(10), [(2, 3)]);
}

#[test]
fn the_messages_of_a_run_die_in_their_order() {
    let settings = Settings {
        key_ordered: true,
        max_deliveries: 1,
        ..settings()
    };
    let mut bed = Bed::new(settings, 1);
    bed.queue.spare_overdue();
    bed.shadow.spare_overdue();
    for _ in 0..3 {
        bed.logs[0].append(Some(1), None);
    }
    let reservation = bed.queue.reserve_runs(3, 0, NOON).unwrap();
    let found = vec![Some(bed.logs[0].read(&reservation.reads[0]))];
    let leases = bed.acquire(&(reservation, found));
    bed.say(leases[2].token, Action::Renew { lock_ms: 0 })
        .unwrap();
    assert_eq!(bed.queue.end_overdue(0, NOON), []);
    bed.pass(30_000);
    let deaths = bed.queue.end_overdue(bed.now, bed.wall);
    bed.write(deaths);
    assert_eq!(bed.counts(), json!({"dying": 3}));
}

#[test]
fn leases_that_count_no_delivery_take_a_run_that_has_none_left() {
    let settings = Settings {
        key_ordered: true,
        max_deliveries: 1,
        ..settings()
    };
    let mut bed = Bed::new(settings, 1);
    bed.queue.spare_overdue();
    bed.shadow.spare_overdue();
    for _ in 0..3 {
        bed.logs[0].append(Some(1), None);
    }
    assert_eq!(offsets(&take_runs(&mut bed, 3)), [0, 1, 2]);
    for _ in 0..2 {
        bed.pass(30_000);
        let reservation = bed.queue.reserve_uncounted(3, bed.now, bed.wall).unwrap();
        let reads = reservation.reads.iter();
        let found = Vec::from_iter(reads.map(|it| Some(bed.logs[0].read(it))));
        let leases = bed.acquire(&(reservation, found));
        let leases = Vec::from_iter(leases.iter().map(|it| (it.offset.0, it.attempt)));
        assert_eq!(leases, [(0, 1), (1, 1), (2, 1)]);
    }
    bed.pass(30_000);
    let deaths = bed.queue.end_overdue(bed.now, bed.wall);
    bed.write(deaths);
    assert_eq!(bed.counts(), json!({"dying": 3}));
}
