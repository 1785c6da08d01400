//! Parked messages: a queue that parks behaves as one that tracks every message.

use super::sim::Rng;
use super::*;

/// Room for `messages`, from `threshold` tracked ones on.
pub(super) fn budget(messages: usize, threshold: usize) -> ParkingBudget {
    let mut budget = ParkingBudget::new(32 * messages);
    budget.threshold = threshold;
    budget
}

fn bed(key_ordered: bool, latest_per_key: bool, budget: &ParkingBudget) -> Bed {
    let settings = Settings {
        key_ordered,
        max_deliveries: 1_000,
        ..settings()
    };
    let mut bed = Bed::new(settings, 1);
    bed.queue = bed.queue.with_latest_per_key(latest_per_key);
    bed.shadow = bed.queue.clone();
    bed.queue.allow_parking(budget);
    bed
}

fn parked(bed: &Bed) -> usize {
    bed.queue.share(Slot(0, 0)).unwrap().parked.offsets.len()
}

fn position(offset: u64) -> Position {
    Position {
        topic: TOPIC,
        partition: P0,
        offset: Offset(offset),
    }
}

/// Accepts every message that can be delivered now, and returns their offsets in the order of delivery.
fn drain(bed: &mut Bed) -> Vec<u64> {
    bed.queue.grown(TOPIC, P0, Offset(bed.logs[0].end));
    let mut offsets = Vec::new();
    while let leases @ [_, ..] = &bed.take(3)[..] {
        for lease in leases {
            bed.say(lease.token, Action::Accept).unwrap();
            offsets.push(lease.offset.0);
        }
    }
    offsets
}

/// The unfinished messages by offset, each with its key and due time.
type Pending = BTreeMap<u64, (Option<u64>, Timestamp)>;

/// Takes out the messages that a correct queue delivers now.
fn take_deliverable(pending: &mut Pending, key_ordered: bool, wall: Timestamp) -> Vec<u64> {
    let (mut held, mut delivered) = (BTreeSet::new(), Vec::new());
    pending.retain(|offset, (key, due)| {
        let waits = wall < *due || key.is_some_and(|key| held.contains(&key));
        match waits {
            true => held.extend(key.filter(|_| key_ordered)),
            false => delivered.push(*offset),
        }
        waits
    });
    delivered
}

/// Returns the most messages that were parked at once.
fn play(seed: u64) -> usize {
    let (mut rng, key_ordered, is_latest) = (Rng(seed), seed & 1 != 0, seed & 2 != 0);
    let budget = budget(10_000, rng.below(4) as usize);
    let (mut bed, mut pending, mut most) =
        (bed(key_ordered, is_latest, &budget), Pending::new(), 0);
    for _ in 0..60 {
        match rng.below(10) {
            0..4 => {
                for _ in 0..rng.below(9) {
                    let key = rng.percent(90).then(|| 1 + rng.below(12));
                    let due = Timestamp(bed.wall.0 + rng.below(50_000) as i64);
                    let due = rng.percent(60).then_some(due);
                    let offset = bed.logs[0].append(key, due);
                    if is_latest && key.is_some() {
                        pending.retain(|_, (other, _)| *other != key);
                    }
                    match is_latest && key.is_some() && rng.percent(20) {
                        true => {
                            let message = bed.logs[0].messages.get_mut(&offset).unwrap();
                            *message = message.scanned(true, false);
                        }
                        false => _ = pending.insert(offset, (key, due.unwrap_or_default())),
                    }
                }
            }
            4 | 5 => bed.pass(rng.below(15_000)),
            6 => {
                bed.queue = serde_json::from_value(durable(&bed.shadow)).unwrap();
                bed.queue.resume(bed.now, bed.wall);
                bed.queue.allow_parking(&budget);
            }
            _ => {
                let mut delivered = drain(&mut bed);
                let key = |offset: &u64| bed.logs[0].messages[offset].key;
                for (at, offset) in delivered.iter().enumerate().filter(|_| key_ordered) {
                    let mut earlier = delivered[..at]
                        .iter()
                        .filter(|it| key(it).is_some() && key(it) == key(offset));
                    assert!(earlier.all(|it| it < offset), "seed {seed}: {delivered:?}");
                }
                delivered.sort_unstable();
                assert_eq!(
                    delivered,
                    take_deliverable(&mut pending, key_ordered, bed.wall),
                    "seed {seed}"
                );

                let standing = bed.queue.describe(bed.now, bed.wall)[0];
                let delayed = pending.values().filter(|(_, due)| bed.wall < *due).count();
                let done = pending.keys().next().copied().unwrap_or(bed.logs[0].end);
                assert_eq!(
                    (
                        standing.done.0,
                        standing.counts.delayed,
                        standing.counts.waiting
                    ),
                    (done, delayed as u64, (pending.len() - delayed) as u64),
                    "seed {seed}"
                );
                most = most.max(parked(&bed));
                if let Some(offset) = rng.draw(&mut Vec::from_iter(pending.keys().copied())) {
                    let (outcome, changes) = bed
                        .queue
                        .cancel_permanently(position(offset), bed.now)
                        .unwrap();
                    assert_eq!(outcome, Cancellation::Cancelled, "seed {seed}");
                    bed.write(changes);
                    pending.remove(&offset);
                }
            }
        }
    }
    most
}

#[test]
fn parking_changes_neither_deliveries_nor_counts() {
    let with_parked = (0..200).filter(|seed| 3 < play(*seed)).count();
    assert!(150 < with_parked, "{with_parked}");
}

#[test]
fn a_key_whose_backlog_exceeds_the_budget_stalls_its_partition_until_there_is_room() {
    let mut bed = bed(true, false, &budget(20, 2));
    for key in [[1; 30].as_slice(), &[2]].concat() {
        bed.logs[0].append(Some(key), None);
    }
    let first = bed.take(9);
    assert_eq!((first.len(), bed.taken(9)), (1, vec![]));
    assert_eq!((parked(&bed), bed.queue.is_full()), (20, true));
    bed.say(first[0].token, Action::Accept).unwrap();
    assert_eq!((drain(&mut bed).len(), bed.queue.is_full()), (30, false));
}

#[test]
fn queues_share_the_budget_and_give_it_back() {
    let budget = budget(5, 0);
    let fill = || {
        let mut bed = bed(false, false, &budget);
        for _ in 0..3 {
            bed.logs[0].append(None, Some(Timestamp(NOON.0 + 1)));
        }
        assert_eq!(bed.taken(9), []);
        bed
    };
    let (first, second) = (fill(), fill());
    assert_eq!([parked(&first), parked(&second)], [3, 2]);
    drop(first);
    assert_eq!(parked(&fill()), 3);
}

#[test]
fn parked_messages_that_the_log_has_lost_expire_and_free_their_key() {
    for has_failed_over in [false, true] {
        let mut bed = bed(true, false, &budget(9, 0));
        for due in [Some(Timestamp(NOON.0 + 1_000)), None] {
            bed.logs[0].append(Some(1), due);
        }
        assert_eq!((bed.taken(9), bed.queue.behind_delays(NOON)), (vec![], 1));
        bed.logs[0].trim(1);
        if has_failed_over {
            bed.queue = bed.queue.clone();
        } else {
            let changes = bed.queue.expire_deleted(&[position(1)], 0);
            bed.write(changes);
        }
        assert_eq!(drain(&mut bed), [1]);
        assert_eq!(bed.counts(), json!({"done": 2, "expired": 1}));
    }
}

#[test]
fn a_reminder_that_is_renewed_during_its_delivery_is_parked_again() {
    for key_ordered in [false, true] {
        let mut bed = bed(key_ordered, true, &budget(9, 0));
        bed.logs[0].append(Some(1), None);
        let token = bed.take(1)[0].token;
        bed.logs[0].append(Some(1), Some(Timestamp(NOON.0 + 10)));
        assert_eq!((drain(&mut bed), parked(&bed)), (vec![], 1));
        bed.say(token, release(Some(0))).unwrap();
        bed.pass(10);
        assert_eq!(drain(&mut bed), [1]);
    }
}
