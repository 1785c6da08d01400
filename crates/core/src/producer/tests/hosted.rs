//! A state whose tables are always full still recognises every retry within the minimum.

use std::sync::{Arc, Mutex};

use super::*;
use crate::producer::jumps::Jumps;
use crate::producer::memory::{
    Capacity, Host, Kind, MINIMUM_MS, Omitted, PAGE_BYTES, Protection, Slot,
};

const CAPACITY: Capacity = Capacity {
    producers: 10,
    keys: 100,
    overflow_bytes: 0,
    idle_id_bytes: 0,
};

#[derive(Debug, Default)]
pub(in crate::producer) struct InMemory {
    pages: Mutex<Vec<Option<Vec<u8>>>>,
    now: Mutex<Timestamp>,
    jumps: Mutex<Jumps>,
    open_transaction: Mutex<Option<Offset>>,
}

impl Host for InMemory {
    fn store(&self, page: &[u8]) -> Slot {
        assert!(page.len() <= PAGE_BYTES);
        let mut pages = self.pages.lock().unwrap();
        pages.push(Some(page.to_vec()));
        Slot {
            number: pages.len() as u32 - 1,
            crc: 0,
        }
    }

    fn read(&self, slot: Slot) -> Option<Vec<u8>> {
        Some(
            self.pages.lock().unwrap()[slot.number as usize]
                .clone()
                .unwrap(),
        )
    }

    fn free(&self, slot: Slot) {
        self.pages.lock().unwrap()[slot.number as usize]
            .take()
            .unwrap();
    }

    fn has_failed(&self) -> bool {
        false
    }

    fn capacity(&self) -> Capacity {
        CAPACITY
    }

    fn protection(&self) -> Protection {
        Protection {
            now: *self.now.lock().unwrap(),
            jumps: *self.jumps.lock().unwrap(),
            open_transaction: *self.open_transaction.lock().unwrap(),
        }
    }

    fn charge(&self, _: usize) -> Option<usize> {
        None
    }

    fn is_copy(&self) -> bool {
        false
    }

    fn note_forgotten(&self, _: Kind, through: Timestamp) {
        assert!(through.0 + MINIMUM_MS < self.now.lock().unwrap().0);
    }
}

fn hosted() -> (Producers, Arc<InMemory>) {
    let (mut state, host) = (Producers::default(), Arc::new(InMemory::default()));
    memory::attach(&mut state, || Some(host.clone()));
    (state, host)
}

fn numbered(number: u64) -> Mark {
    let key = keyed(0, 0).key.map(|it| Key {
        hash: u128::from(number).to_le_bytes(),
        ..it
    });
    Mark { key, ..keyed(0, 0) }
}

fn waits(state: &Producers, mark: &Mark) -> bool {
    memory::may_be_omitted(&Draft::new(state, Timestamp(0)), mark)
}

/// What a snapshot of the state gives.
fn reloaded(state: &Producers, overflow_bytes: Option<usize>) -> Producers {
    let (mut bytes, host) = (Vec::new(), state.hosting.host.clone());
    memory::write(state, overflow_bytes, &mut bytes).unwrap();
    memory::read(&mut &bytes[..], overflow_bytes.is_some(), host).unwrap()
}

#[test]
fn young_retries_get_the_verdicts_of_a_state_without_bounds() {
    for seed in 1..=6 {
        let ((mut state, host), mut rng) = (hosted(), Rng(seed));
        let (mut whole, mut log, mut now) = (Producers::default(), Log::default(), 1);
        for step in 0..3_000 {
            now += rng.below(400 * seed) as i64;
            *host.now.lock().unwrap() = Timestamp(now);
            // Producers come and go, and the ids of SQS are used again after five minutes.
            let id = 1 + step / 20 + rng.below(4);
            let batch = match rng.below(3) {
                0 => mark(id, 0, whole.producers.get(&id).map_or(0, |it| it.next()), 1),
                1 => Mark {
                    key: Some(Key::deduplicating(&rng.below(20).to_string(), Timestamp(7))),
                    ..keyed(0, 0)
                },
                _ => numbered(step),
            };
            assert_eq!(judge(&state, now, &batch), judge(&whole, now, &batch));
            if judge(&whole, now, &batch) == Verdict::Fresh {
                let offset = log.append(batch, now);
                state.apply(&batch, offset, Timestamp(now));
                whole.apply(&batch, offset, Timestamp(now));
            }
            let young = &log.batches[log.batches.partition_point(|it| it.2.0 + MINIMUM_MS < now)..];
            let retry = young[rng.below(young.len() as u64) as usize].0;
            assert_eq!(
                judge(&state, now, &retry),
                judge(&whole, now, &retry),
                "{seed} {step}"
            );
            match rng.below(100) {
                0 | 1 => memory::shrink(&mut state, rng.below(6_000) as usize),
                2 => memory::expire_cold(&mut state),
                3 => {
                    let room = [None, Some(0), Some(2_000), Some(usize::MAX)][step as usize % 4];
                    let loaded = reloaded(&reloaded(&state, room), room);
                    assert!(room.is_some() || loaded == state.clone());
                    for (retry, ..) in young {
                        assert!(
                            judge(&loaded, now, retry) == judge(&whole, now, retry)
                                || (room != Some(usize::MAX) && waits(&loaded, retry))
                        );
                    }
                    assert!(room.is_none() || !waits(&loaded, &numbered(step + 1)));
                }
                _ => {}
            }
        }
        drop(state);
        assert!(host.pages.lock().unwrap().iter().all(Option::is_none));
    }
}

#[test]
fn a_cold_key_takes_under_three_bytes_and_a_full_snapshot_says_what_it_lacks() {
    let (mut state, host) = hosted();
    (0..20_200).for_each(|it| state.apply(&numbered(it), Offset(it), Timestamp(1)));
    assert!(state.memory() < 3 * 20_200, "{}", state.memory());
    let omitted = Omitted::read(&mut &state.to_bytes()[..], CAPACITY).unwrap();
    assert!(omitted.is_needed(host.protection()));
    *host.now.lock().unwrap() = Timestamp(MINIMUM_MS + 2);
    assert!(!omitted.is_needed(host.protection()));
}

#[test]
fn the_producer_of_an_open_transaction_outlasts_any_time_and_any_others() {
    let (mut state, host) = hosted();
    *host.now.lock().unwrap() = Timestamp(100 * MINIMUM_MS);
    *host.open_transaction.lock().unwrap() = Some(Offset(2));
    (1..100).for_each(|id| state.apply(&mark(id, 0, 0, 1), Offset(id), Timestamp(1)));
    memory::shrink(&mut state, 0);
    let known = [1, 2].map(|id| judge(&state, 1, &mark(id, 0, 0, 1)) != Verdict::Fresh);
    assert_eq!(known, [false, true]);
}

#[test]
fn a_log_takes_any_number_of_producers_and_keeps_them_for_the_minimum() {
    let (mut state, host) = hosted();
    (1..500).for_each(|id| state.apply(&mark(id, 0, 0, 1), Offset(id), Timestamp(1)));
    assert!((1..500).all(|id| judge(&state, 1, &mark(id, 0, 0, 1)) != Verdict::Fresh));
    assert!(!waits(&state, &mark(500, 0, 0, 1)));
    *host.now.lock().unwrap() = Timestamp(MINIMUM_MS + 2);
    memory::expire_cold(&mut state);
    assert_eq!(state.len(), (CAPACITY.producers, 0));
}

#[test]
fn the_retry_of_an_omitted_batch_waits_although_its_producer_has_written_again() {
    let (mut state, _) = hosted();
    (1..30).for_each(|id| state.apply(&mark(id, 0, 0, 1), Offset(id), Timestamp(1)));
    for room in [None, Some(0)] {
        let mut state = reloaded(&state, room);
        state.apply(&mark(1, 0, 1, 1), Offset(30), Timestamp(1));
        assert_eq!(
            [0, 2].map(|it| waits(&state, &mark(1, 0, it, 1))),
            [true, false]
        );
    }
}

#[test]
fn only_what_an_extended_snapshot_has_omitted_waits_and_only_for_the_minimum() {
    let (mut state, host) = hosted();
    let batch = |number| match number % 20 {
        0 => mark(number, 0, 0, 1),
        _ => numbered(number),
    };
    // The second snapshot passes on what the first has omitted.
    for numbers in [1..4_000, 4_000..8_000] {
        numbers.for_each(|it| state.apply(&batch(it), Offset(it), Timestamp(1)));
        state = reloaded(&state, Some(0));
    }
    assert!((1..7_000).all(|it| waits(&state, &batch(it))));
    assert!((8_000..30_000).all(|it| !waits(&state, &batch(it))));
    *host.now.lock().unwrap() = Timestamp(MINIMUM_MS + 2);
    assert!(!waits(&state, &batch(1)));
    memory::expire_cold(&mut state);
    assert!(state.omissions.is_empty());
}

#[test]
fn an_extended_snapshot_passes_on_that_anything_may_be_missing() {
    let (mut state, _) = hosted();
    (0..200).for_each(|it| state.apply(&numbered(it), Offset(it), Timestamp(1)));
    let state = reloaded(&reloaded(&state, None), Some(usize::MAX));
    assert!(waits(&state, &numbered(0)));
}

const YEAR: i64 = 365 * EXPIRE_KEYS_MS;

impl InMemory {
    fn jump_to(&self, time: i64) {
        let from = std::mem::replace(&mut *self.now.lock().unwrap(), Timestamp(time));
        self.jumps.lock().unwrap().push(from, Timestamp(time));
    }
}

#[test]
fn a_deduplication_id_has_its_five_minutes_whatever_the_clocks_do() {
    let id = deduplicated(1);
    for jump in [6 * MINUTE, YEAR] {
        let (mut state, host) = hosted();
        state.apply(&id, Offset(0), Timestamp(0));
        // A follower gets the first batch after the jump before it hears of that.
        *host.now.lock().unwrap() = Timestamp(MINUTE);
        state.apply(&keyed(2, 2), Offset(1), Timestamp(MINUTE + jump));
        host.jump_to(MINUTE + jump);
        for (passed, is_known) in [(MINUTE, true), (5 * MINUTE, true), (5 * MINUTE + 1, false)] {
            let now = passed + jump;
            *host.now.lock().unwrap() = Timestamp(now);
            assert_eq!(judge(&state, now, &id) != Verdict::Fresh, is_known);
            state.apply(&keyed(2, 2), state.end(), Timestamp(now));
            assert_eq!(state.len().1, 1 + usize::from(is_known));
        }
    }
}

#[test]
fn a_jump_costs_a_full_log_no_young_key_or_producer() {
    let (mut state, host) = hosted();
    let marks = |numbers: std::ops::Range<u64>| {
        numbers.flat_map(|number| [numbered(number), mark(number, 0, 0, 1)])
    };
    for (numbers, now) in [(1..200, 0), (200..400, YEAR)] {
        host.jump_to(now);
        for mark in marks(numbers) {
            state.apply(&mark, state.end(), Timestamp(now));
        }
        memory::shrink(&mut state, 0);
        memory::expire_cold(&mut state);
    }
    for mark in marks(1..400) {
        assert!(matches!(judge(&state, YEAR, &mark), Verdict::Again(_)));
    }
}

fn deduplicated(id: u8) -> Mark {
    let mut mark = keyed(id, id);
    mark.key.as_mut().unwrap().fingerprint[12..].copy_from_slice(&Key::DEDUPLICATING);
    mark
}

#[test]
fn ids_have_their_five_minutes_while_leaders_and_this_node_jump_at_different_moments() {
    const START: i64 = 2 * YEAR;
    for jump in [6 * MINUTE, YEAR, -6 * MINUTE, -YEAR] {
        // Bits 0 to 3 say who stamps a batch with the new time, and bits 4 to 7 whether this node has it then.
        for bits in 0..256 {
            let (mut state, host) = hosted();
            state.apply(&deduplicated(0), Offset(0), Timestamp(START));
            for id in 1..=4 {
                let (before, mut jumps) = (START + i64::from(id) * 1_000, Jumps::default());
                let time = |bit: u8| before + jump * (bits >> bit & 1);
                let (stamped, now) = (time(id - 1), time(id + 3));
                match now == before {
                    true => jumps.announce(Timestamp(START), Timestamp(START + jump)),
                    false => jumps.push(Timestamp(before), Timestamp(now)),
                }
                (*host.now.lock().unwrap(), *host.jumps.lock().unwrap()) = (Timestamp(now), jumps);
                state.apply(&deduplicated(id), state.end(), Timestamp(stamped));
                for sent in 0..=id {
                    let verdict = judge(&state, now, &deduplicated(sent));
                    assert_ne!(verdict, Verdict::Fresh, "{jump} {bits:08b} {id} {sent}");
                }
            }
            let mut jumps = Jumps::default();
            let (from, later) = (START + 4_000, START + jump + 5 * MINUTE + 4_001);
            jumps.push(Timestamp(from), Timestamp(from + jump));
            (*host.now.lock().unwrap(), *host.jumps.lock().unwrap()) = (Timestamp(later), jumps);
            state.apply(&deduplicated(5), state.end(), Timestamp(from + jump));
            for sent in 0..=4 {
                let verdict = judge(&state, later, &deduplicated(sent));
                assert_eq!(verdict, Verdict::Fresh, "{jump} {bits:08b} {sent}");
            }
        }
    }
}
