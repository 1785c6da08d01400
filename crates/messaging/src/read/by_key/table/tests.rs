//! Readers, a log and a table that take their steps in any order.

use futures_util::FutureExt;

use super::*;
use crate::budget::Exhausted;
use pilgrimage_core::record::{Batch, BatchBuilder, Codec, Producer, Record};
use pilgrimage_core::types::{LeaderEpoch, Timestamp};

const P: Partition = Partition(0);

struct World {
    table: Table,
    memory: Budget,
    log: Vec<Batch>,
    epoch: LeaderEpoch,
}

struct Page {
    id: ReaderId,
    key: &'static str,
    wake: Arc<Notify>,
    at: FetchPosition,
    received: Vec<u64>,
    /// The records that it has looked at, also those of other keys.
    compared: usize,
}

impl Page {
    fn is_woken(&self) -> bool {
        self.wake.notified().now_or_never().is_some()
    }

    fn take(&mut self, batch: &Batch) {
        for record in batch.unpack().unwrap().records().skip_to(self.at.offset) {
            let record = record.unwrap();
            self.compared += 1;
            if record.key == Some(self.key.as_bytes()) {
                self.received.push(record.offset.0);
            }
        }
        self.at = end_of(batch);
    }
}

fn end_of(batch: &Batch) -> FetchPosition {
    FetchPosition {
        offset: batch.header.end_offset(),
        epoch: Some(batch.header.leader_epoch),
    }
}

impl World {
    fn new(memory: usize) -> Self {
        let memory = Budget::new(memory, Exhausted::Responses);
        Self {
            table: Table::new(1, &memory),
            memory,
            log: Vec::new(),
            epoch: LeaderEpoch(1),
        }
    }

    fn end(&self) -> FetchPosition {
        self.log.last().map(end_of).unwrap_or_default()
    }

    fn append(&mut self, keys: &[&str]) {
        let mut builder = BatchBuilder::default();
        for key in keys {
            builder.push(&Record::text("v").with_key(key.to_string()), Timestamp(0));
        }
        let mut batch = builder.build(Codec::None, Producer::default()).unwrap();
        (batch.header.base_offset, batch.header.leader_epoch) = (self.end().offset, self.epoch);
        self.log.push(batch);
    }

    fn batch_at(&self, at: FetchPosition) -> Option<Batch> {
        let mut log = self.log.iter();
        log.find(|it| at.offset < it.header.end_offset()).cloned()
    }

    /// Distributes one batch, if there is one.
    fn follow(&mut self) -> bool {
        let Some(batch) = self.table.head(P).and_then(|head| self.batch_at(head)) else {
            return false;
        };
        let (unpacked, end) = (batch.unpack().unwrap(), self.end().offset);
        let batch = (&batch.header, unpacked.records());
        self.table.on_batch(P, batch, end).is_ok()
    }

    fn write(&mut self, keys: &[&str]) {
        self.append(keys);
        while self.follow() {}
    }

    fn open(&mut self, key: &'static str, at: FetchPosition) -> Page {
        let wake = Arc::<Notify>::default();
        Page {
            id: self.table.join(key.as_bytes(), false, wake.clone()),
            key,
            wake,
            at,
            received: Vec::new(),
            compared: 0,
        }
    }

    fn next(&mut self, page: &mut Page) -> NextRead {
        self.table.next((page.id, P), &mut page.at, &mut Offset(0))
    }

    /// One step of a reader. False if it has nothing to do.
    fn step(&mut self, page: &mut Page) -> bool {
        let batch = match self.next(page) {
            NextRead::Nothing(_) => return false,
            NextRead::Copy(mut copy) => Some(Batch::take(&mut copy).unwrap()),
            NextRead::Log => {
                let batch = self.batch_at(page.at);
                if batch.is_none() {
                    self.table.on_end((page.id, P), page.at);
                }
                batch
            }
        };
        batch.inspect(|batch| page.take(batch)).is_some()
    }

    fn catch_up(&mut self, page: &mut Page) {
        while self.step(page) {}
    }

    fn waiting(&mut self, key: &'static str) -> Page {
        let mut page = self.open(key, self.end());
        self.catch_up(&mut page);
        page
    }
}

#[test]
fn a_record_wakes_only_its_readers_and_the_others_advance_without_reading() {
    let world = &mut World::new(1 << 20);
    let mut pages = ["ada", "ada", "bob"].map(|key| world.waiting(key));
    world.write(&["eve", "ada", "eve"]);
    assert_eq!(pages.each_ref().map(Page::is_woken), [true, true, false]);
    pages.iter_mut().for_each(|page| world.catch_up(page));
    let end = world.end();
    assert_eq!(
        pages.map(|it| (it.received, it.compared, it.at)),
        [(vec![1], 1, end), (vec![1], 1, end), (vec![], 0, end)]
    );
}

#[test]
fn a_reader_that_is_ahead_of_the_task_needs_no_further_read() {
    let world = &mut World::new(1 << 20);
    world.write(&["eve"]);
    world.waiting("eve");
    world.append(&["ada"]);
    let mut page = world.waiting("ada");
    world.write(&["eve", "ada", "eve"]);
    world.catch_up(&mut page);
    assert_eq!((page.received, page.compared), (vec![3], 1));
}

#[test]
fn a_slow_reader_holds_few_copies_and_finds_the_rest_in_the_log() {
    let world = &mut World::new(1 << 20);
    let mut page = world.waiting("ada");
    world.write(&["ada"; 1000]);
    assert_eq!(world.table.waiters[&page.id].copies.len(), COPIES);
    world.catch_up(&mut page);
    assert_eq!(page.received, Vec::from_iter(0..1000));
    world.table.stop(P);
    assert_eq!(world.memory.used(), 0);
}

#[test]
fn a_position_from_a_replaced_log_is_left_for_the_leader_to_refuse() {
    let world = &mut World::new(1 << 20);
    world.write(&["eve"]);
    world.waiting("eve");
    world.append(&["eve"; 3]);
    let mut page = world.waiting("ada");
    let lost = page.at;
    world.log.truncate(1);
    world.epoch = LeaderEpoch(2);
    world.write(&["ada", "eve", "eve", "eve"]);
    assert!(matches!(world.next(&mut page), NextRead::Log));
    assert_eq!(page.at, lost);
}

#[test]
fn a_key_in_the_wire_format_wakes_the_readers_that_decode() {
    let world = &mut World::new(1 << 20);
    let (plain, decoding) = (world.waiting("ada"), Arc::<Notify>::default());
    world.table.join(b"ada", true, decoding.clone());
    world.write(&["bob"]);
    assert!(decoding.notified().now_or_never().is_none());
    world.write(&["\0\0\0\0\x01\x06ada"]);
    assert!(decoding.notified().now_or_never().is_some() && !plain.is_woken());
}

#[test]
fn no_order_of_events_makes_a_reader_miss_or_repeat_a_record() {
    const KEYS: [&str; 4] = ["ada", "bob", "cy", "eve"];
    for seed in 0..300_u64 {
        let mut state = seed;
        let mut pick = |below: usize| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) as usize % below
        };
        let world = &mut World::new([0, 600, 2000, 1 << 20][pick(4)]);
        let mut pages = [0, 0, 1, 2].map(|key| world.open(KEYS[key], FetchPosition::default()));
        // The length of the log at which a reader fell asleep.
        let mut asleep = [None; 4];
        let mut written = Vec::new();
        for round in 0..3000 {
            let (which, is_over) = (pick(4), 400 < round);
            let (page, log) = (&mut pages[which], world.log.len());
            match pick(40) {
                0..12 => _ = world.follow(),
                12..18 if !is_over => {
                    let keys = Vec::from_iter((0..=pick(3)).map(|_| KEYS[pick(8).min(3)]));
                    world.append(&keys);
                    written.extend(keys);
                }
                18 if !is_over => world.table.stop(P),
                19 if !is_over => world.epoch.0 += 1,
                20 if !is_over => {
                    world.table.leave(page.id);
                    let received = std::mem::take(&mut page.received);
                    (*page, asleep[which]) = (world.open(page.key, page.at), None);
                    page.received = received;
                }
                _ => {
                    let hears_appends = world.table.waiting_in(page.id) == 0;
                    let is_due = |since| page.is_woken() || (hears_appends && since < log);
                    if asleep[which].is_none_or(is_due) {
                        asleep[which] = (!world.step(page)).then_some(log);
                    }
                }
            }
        }
        for page in pages {
            let offsets = (0..).zip(&written).filter(|(_, key)| **key == page.key);
            let expected = Vec::from_iter(offsets.map(|(offset, _)| offset));
            assert_eq!(page.received, expected, "seed {seed}");
        }
    }
}
