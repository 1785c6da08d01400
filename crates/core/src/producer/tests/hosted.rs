//! A state whose tables are always full still recognises every retry within the minimum.

use std::sync::{Arc, Mutex};

use super::*;
use crate::producer::memory::{
    Capacity, Host, Kind, MINIMUM_MS, Obstacle, Omitted, PAGE_BYTES, Protection, Slot,
};

const CAPACITY: Capacity = Capacity {
    producers: 10,
    keys: 100,
};

#[derive(Debug, Default)]
pub(in crate::producer) struct InMemory {
    pages: Mutex<Vec<Option<Vec<u8>>>>,
    now: Mutex<Timestamp>,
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

fn obstacle(state: &Producers, mark: &Mark) -> Option<Obstacle> {
    memory::obstacle(&Draft::new(state, Timestamp(0)), mark)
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
                    let loaded =
                        memory::read(&mut &state.to_bytes()[..], Some(host.clone())).unwrap();
                    assert!(loaded == state.clone());
                    for (retry, ..) in young {
                        assert!(
                            judge(&loaded, now, retry) == judge(&whole, now, retry)
                                || obstacle(&loaded, retry).is_some()
                        );
                    }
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
fn a_crowded_log_refuses_only_new_producers_and_only_for_the_minimum() {
    let (mut state, host) = hosted();
    (1..220).for_each(|id| state.apply(&mark(id, 0, 0, 1), Offset(id), Timestamp(1)));
    let batches = [mark(500, 0, 0, 1), mark(1, 0, 1, 1), numbered(1)];
    assert_eq!(
        batches.map(|it| obstacle(&state, &it)),
        [Some(Obstacle::Crowded), None, None]
    );
    *host.now.lock().unwrap() = Timestamp(MINIMUM_MS + 2);
    assert_eq!(obstacle(&state, &batches[0]), None);
    memory::expire_cold(&mut state);
    assert_eq!(state.len(), (CAPACITY.producers, 0));
}

#[test]
fn the_retry_of_an_omitted_batch_waits_although_its_producer_has_written_again() {
    let (mut state, host) = hosted();
    (1..30).for_each(|id| state.apply(&mark(id, 0, 0, 1), Offset(id), Timestamp(1)));
    let mut state = memory::read(&mut &state.to_bytes()[..], Some(host)).unwrap();
    state.apply(&mark(1, 0, 1, 1), Offset(30), Timestamp(1));
    assert_eq!(
        [0, 2].map(|it| obstacle(&state, &mark(1, 0, it, 1))),
        [Some(Obstacle::Incomplete), None]
    );
}
