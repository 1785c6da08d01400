//! Under a memory limit, every message that a queue knows is charged to the node's budget.

use super::parking::{MODES, bed, budget, drain, parked};
use super::*;

const OVERDRAFT: u64 = 8;
/// The bytes of a tracked message.
const TRACKED: usize = 192;

fn limited(messages: usize) -> ParkingBudget {
    shrink([("queue_overdraft", OVERDRAFT)]);
    let mut budget = budget(messages, 10_000);
    budget.covers_tracked = true;
    budget
}

fn delay(bed: &mut Bed, messages: u64) {
    for key in 1..=messages {
        bed.logs[0].append(Some(key), Some(Timestamp(NOON.0 + 3_600_000)));
    }
}

#[test]
fn many_small_queues_stay_within_the_budget_and_deliver_what_falls_due() {
    for (key_ordered, latest_per_key) in MODES {
        let budget = limited(960);
        let mut beds = [(); 8].map(|()| bed(key_ordered, latest_per_key, &budget));
        for bed in &mut beds {
            delay(bed, 200);
            let new = bed.logs[0].append(None, None);
            let delivered = drain(bed);
            assert_ne!(delivered == [new], bed.queue.is_full());
            // Without keys, it passes what it has no room for.
            assert!(key_ordered || latest_per_key || delivered == [new]);
        }
        let overdrafts = 2 * beds.len() * OVERDRAFT as usize * TRACKED;
        assert!(budget.used() <= budget.size() + overdrafts, "{budget:?}");
        assert!(150 < parked(&beds[0]));
        for bed in &mut beds {
            bed.pass(3_600_000);
            assert_eq!(drain(bed).iter().filter(|it| **it < 200).count(), 200);
            assert_eq!(bed.taken(1), []);
        }
        assert_eq!(budget.used(), 0);
    }
}

#[test]
fn a_queue_leaves_as_much_room_for_deliveries_as_it_takes() {
    let budget = limited(6 * 100);
    let beds = [(); 3].map(|()| {
        let mut bed = bed(false, false, &budget);
        bed.logs[0].fill(100);
        (bed.take(100).len(), bed)
    });
    assert_eq!(beds.each_ref().map(|it| it.0), [50, 25, 12]);
    assert_eq!(budget.used(), 87 * TRACKED);
    drop(beds);
    assert_eq!(budget.used(), 0);
}

#[test]
fn a_queue_that_is_taken_over_beyond_the_budget_still_delivers() {
    let mut bed = bed(false, false, &budget(0, 10_000));
    delay(&mut bed, 100);
    assert_eq!(bed.taken(1), []);
    bed.fail_over();
    let budget = limited(0);
    bed.queue.allow_parking(&budget);
    assert_eq!(budget.used(), 100 * TRACKED);
    bed.logs[0].fill(9);
    assert_eq!(drain(&mut bed).len(), 9);
}

#[test]
fn without_a_limit_only_parked_messages_are_charged() {
    let budget = budget(0, 10_000);
    let mut bed = bed(false, false, &budget);
    bed.logs[0].fill(1_000);
    assert_eq!((bed.take(1_000).len(), budget.used()), (1_000, 0));
}

#[test]
#[ignore = "soak: takes a minute"]
fn retries_beyond_what_a_queue_tracks_block_nothing_at_the_real_thresholds() {
    const RETRIES: u64 = 300_000;
    let plan = pilgrimage_core::types::memory::MemoryPlan::new;
    for (limit, (key_ordered, latest_per_key)) in
        [None, Some(512 << 20)].repeat(2).into_iter().zip(MODES)
    {
        let budget = ParkingBudget::of(plan(limit).unwrap());
        let Bed {
            mut queue,
            mut logs,
            ..
        } = bed(key_ordered, latest_per_key, &budget);
        // It does without the bed's comparison of the whole state after each change.
        let mut deliver = |queue: &mut Queue, count: u64, action: &Action, now: u64| {
            let (mut attempts, wall) = (Vec::new(), Timestamp(NOON.0 + now as i64));
            for _ in 0..count {
                let key = logs[0].end + 1;
                logs[0].append(Some(key), None);
            }
            queue.grown(TOPIC, P0, Offset(logs[0].end));
            loop {
                queue.make_room(now, wall);
                queue.unpark(now, wall);
                let Some(reserved) = queue.reserve(5_000, now, wall) else {
                    return attempts;
                };
                let found = Vec::from_iter(reserved.reads.iter().map(|it| Some(logs[0].read(it))));
                let (leases, _) = queue
                    .acquire(&reserved, &found, &[], None, now, wall)
                    .unwrap();
                attempts.extend(leases.iter().map(|it| it.attempt));
                let actions = Vec::from_iter(leases.iter().map(|it| (it.token, action.clone())));
                queue.acknowledge(&actions, now, wall);
            }
        };
        for second in 0..RETRIES / 5_000 {
            let attempts = deliver(&mut queue, 5_000, &release(Some(3_600_000)), 1_000 * second);
            assert_eq!(attempts, [1; 5_000], "after {second} rounds");
        }
        let mut queue: Queue =
            serde_json::from_str(&serde_json::to_string(&queue).unwrap()).unwrap();
        queue.resume(100_000, Timestamp(NOON.0 + 100_000));
        queue.allow_parking(&ParkingBudget::of(plan(limit).unwrap()));
        assert_eq!(deliver(&mut queue, 1, &Action::Accept, 100_000), [1]);
        let attempts = deliver(&mut queue, 0, &Action::Accept, 4_000_000);
        assert!(attempts == vec![2; RETRIES as usize], "{}", attempts.len());
    }
}
