//! A simulation of liveness: with a worker that keeps asking, each due message is delivered within a bounded number of
//! steps, whichever others keep failing or arriving. The seed chooses the modes, the thresholds and the messages.

use super::sim::Rng;
use super::*;

const STEPS: u64 = 400;
const STEP_MS: u64 = 500;
/// The most unfinished messages, and how many of them never succeed.
const UNFINISHED: usize = 16;
const FAILING: usize = 6;
/// Each round unparks at least one message. A round has at most nine, and two partitions take turns.
const LONGEST_WAIT: u64 = (UNFINISHED - FAILING + 2) as u64 * 9 * 2;

struct Unfinished {
    due_step: u64,
    fails: bool,
}

fn queue(rng: &mut Rng) -> Bed {
    let settings = Settings {
        key_ordered: rng.percent(40),
        max_deliveries: 1_000,
        ..settings()
    };
    let mut bed = Bed::new(settings, 1 + rng.below(2) as u32);
    bed.queue = bed.queue.with_latest_per_key(rng.percent(30));
    bed.queue.set_fairness(Fairness {
        fair: rng.percent(40),
        ..Fairness::default()
    });
    bed.shadow = bed.queue.clone();
    shrink([]);
    if rng.percent(60) {
        shrink([
            ("queue_messages", 8),
            ("unpark_batch", 1),
            ("unpark_run", 1),
        ]);
        bed.queue.allow_parking(&parking::budget(1_000, 1));
    }
    bed
}

fn run(seed: u64) {
    let rng = &mut Rng(seed);
    let (mut bed, mut unfinished) = (queue(rng), BTreeMap::<_, Unfinished>::new());
    let (max, retry_steps) = (1 + rng.below(2) as usize, 3 * rng.below(2));
    // In a key mode, a message would rightly wait for a failing one of its key.
    let has_key_mode = bed.queue.settings.key_ordered || bed.queue.latest_per_key;
    let keys = if has_key_mode { u64::MAX } else { 3 };
    for step in 0..STEPS {
        while unfinished.len() < UNFINISHED {
            let partition = Partition(rng.below(bed.logs.len() as u64) as u32);
            let (log, delay) = (&mut bed.logs[partition.0 as usize], 4 * rng.below(3));
            let due = (0 < delay).then(|| Timestamp(bed.wall.0 + (delay * STEP_MS) as i64));
            let offset = Offset(log.append(Some(rng.below(keys)), due));
            bed.queue.grown(TOPIC, partition, Offset(log.end));
            let fails = unfinished.values().filter(|it| it.fails).count() < FAILING;
            let due_step = step + delay;
            unfinished.insert((partition, offset), Unfinished { due_step, fails });
        }
        for lease in bed.take(max) {
            let position = (lease.partition, lease.offset);
            let message = unfinished.get_mut(&position).unwrap();
            message.due_step = step + retry_steps;
            let action = match message.fails {
                true => release(Some(retry_steps * STEP_MS)),
                false => Action::Accept,
            };
            unfinished.retain(|at, it| it.fails || *at != position);
            bed.say(lease.token, action).unwrap();
        }
        for (position, message) in &unfinished {
            let waited = step.saturating_sub(message.due_step);
            assert!(waited <= LONGEST_WAIT, "seed {seed}: {position:?} starves");
        }
        bed.queue.assert_invariants();
        bed.pass(STEP_MS);
    }
}

#[test]
fn each_due_message_is_delivered_within_a_bounded_number_of_steps() {
    let all = 0..sim::number("PILGRIMAGE_SIM_RUNS").unwrap_or(24);
    let seeds = sim::number("PILGRIMAGE_SIM_SEED").map_or(all, |it| it..it + 1);
    seeds.for_each(run);
}

#[test]
fn a_retry_that_is_parked_before_each_of_its_turns_is_delivered() {
    run(1632);
}

#[test]
fn a_message_that_did_not_fit_into_a_response_keeps_its_turn() {
    let mut bed = Bed::with(settings(), 2);
    for lease in bed.take(2) {
        bed.say(lease.token, release(Some(0))).unwrap();
    }
    let mut reserved = bed.reserve(2).unwrap();
    reserved.1[0].as_mut().unwrap().to = Offset(1);
    let first = bed.acquire(&reserved)[0];
    bed.say(first.token, release(Some(0))).unwrap();
    assert_eq!(bed.taken(1), [(1, 2)]);
}

#[test]
fn only_a_read_that_has_failed_pauses_its_partition() {
    for (unread, next) in [(&[0][..], &[(0, 1)][..]), (&[], &[])] {
        let mut bed = Bed::with(settings(), 1);
        let (reservation, _) = bed.reserve(1).unwrap();
        bed.queue.leave_unread(&reservation, unread);
        assert_eq!(bed.acquire(&(reservation, vec![None])), []);
        assert_eq!(bed.taken(1), next);
    }
}
