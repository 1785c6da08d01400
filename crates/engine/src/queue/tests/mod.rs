//! The promises of queues, one by one; then all at once, by simulation.

mod acknowledging;
mod acquiring;
mod budget;
mod cancelling;
mod due;
mod exits;
mod fair;
mod filtered;
mod filtered_keys;
mod forecast;
mod former;
mod gaps;
mod golden;
mod heirs;
mod idle;
mod job_history;
mod jobs;
mod keeping;
mod latest;
mod liveness;
mod parking;
mod preparing;
mod rebuild;
mod replay;
mod reports;
mod router;
mod run_now;
mod runs;
mod sim;
mod starts;
mod statuses;
mod takeover;
mod terms;
mod thresholds;

use std::collections::{BTreeMap, BTreeSet};

use pilgrimage_core::record::Terms;
use pilgrimage_core::types::{Shape, Timestamp, TopicName};
use serde_json::{Value, json};
use uuid::Uuid;

use super::*;
use router::Router;
use thresholds::shrink;
pub(super) use thresholds::threshold;

const TOPIC: TopicId = TopicId(Uuid::from_u128(1));
const P0: Partition = Partition(0);
const P1: Partition = Partition(1);
const YEAR_MS: i64 = 365 * 24 * 3_600_000;
/// What the wall clock says unless a test is about it.
const NOON: Timestamp = Timestamp(1_700_000_000_000);

fn name(topic: &str) -> TopicName {
    topic.parse().unwrap()
}

fn shapes(id: TopicId, partitions: u32) -> BTreeMap<TopicName, Shape> {
    [(name("work"), Shape { id, partitions })].into()
}

/// Pauses of 1, 2, 4, ... seconds; three deliveries.
fn settings() -> Settings {
    Settings {
        topics: [name("work")].into(),
        max_deliveries: 3,
        dead_letter: Some(name("dead")),
        ..Settings::default()
    }
}

/// What a partition's log holds.
#[derive(Debug, Clone, Default)]
struct Log {
    start: u64,
    end: u64,
    /// What is missing is no message.
    messages: BTreeMap<u64, Candidate>,
    terms: BTreeMap<u64, Terms>,
}

impl Log {
    fn append(&mut self, key: Option<u64>, deliver_at: Option<Timestamp>) -> u64 {
        let offset = Offset(self.end);
        let message = Candidate {
            offset,
            key,
            kind: CandidateKind::Message(deliver_at),
        };
        self.messages.insert(self.end, message);
        self.end += 1;
        offset.0
    }

    fn fill(&mut self, messages: u64) {
        for _ in 0..messages {
            self.append(None, None);
        }
    }

    fn trim(&mut self, start: u64) {
        self.start = start;
        self.messages = self.messages.split_off(&start);
        self.terms = self.terms.split_off(&start);
    }

    /// As many messages as the read has offsets, from there on or from the beginning of the log.
    fn read(&self, read: &Read) -> Found {
        let from = read.from.0.max(self.start).min(self.end);
        let to = from
            .saturating_add(read.max_messages().into())
            .min(self.end);
        let is_read =
            |offset: &u64| read.kind != ReadKind::Terms || self.terms.contains_key(offset);
        let messages = self.messages.range(from..to).filter(|it| is_read(it.0));
        let terms = self.terms.range(from..to);
        Found {
            to: Offset(to),
            end: Offset(self.end),
            messages: messages.map(|(_, message)| *message).collect(),
            terms: terms.map(|(offset, it)| (Offset(*offset), *it)).collect(),
        }
    }
}

/// The histories that a reservation asks for, each with at most two records.
fn histories(logs: &[Log], reservation: &Reservation, found: &[Option<Found>]) -> Vec<KeyHistory> {
    let mut histories = Vec::new();
    for &read in &reservation.needs_histories {
        let Read {
            partition, from, ..
        } = reservation.reads[read];
        let messages = found[read].iter().flat_map(|it| &it.messages);
        for key in messages.filter_map(|it| it.key).take(3) {
            let earlier = logs[partition.0 as usize].messages.range(..from.0);
            let earlier = earlier.filter(|(_, it)| it.key == Some(key));
            let mut older = Vec::from_iter(earlier.map(|(_, it)| it.offset));
            histories.push(KeyHistory {
                read,
                key,
                offsets: older.split_off(older.len().saturating_sub(2)),
                searched_from: Offset(older.last().map_or(0, |it| it.0 + 1)),
            });
        }
    }
    histories
}

/// A queue over logs, and everything that was written down of it.
struct Bed {
    queue: Queue,
    /// Folds the changes as another coordinator would.
    shadow: Queue,
    logs: Vec<Log>,
    now: u64,
    wall: Timestamp,
    written: Vec<Change>,
    /// The number of records that were read for the index of parked messages.
    indexed: usize,
}

impl Bed {
    fn new(settings: Settings, partitions: u32) -> Self {
        let queue = Queue::new(7, settings, &shapes(TOPIC, partitions), &[]).unwrap();
        Self {
            shadow: queue.clone(),
            queue,
            logs: vec![Log::default(); partitions as usize],
            now: 0,
            wall: NOON,
            written: Vec::new(),
            indexed: 0,
        }
    }

    /// A queue over one partition with so many messages.
    fn with(settings: Settings, messages: u64) -> Self {
        let mut bed = Self::new(settings, 1);
        bed.logs[0].fill(messages);
        bed
    }

    fn write(&mut self, changes: Vec<Change>) {
        for change in changes {
            let text = serde_json::to_string(&change).unwrap();
            let change: Change = serde_json::from_str(&text).unwrap();
            self.shadow.apply(&change, self.now);
            self.written.push(change);
        }
        assert_eq!(durable(&self.queue), durable(&self.shadow));
    }

    fn reserve(&mut self, max: usize) -> Option<(Reservation, Vec<Option<Found>>)> {
        let mut moved = self.queue.make_room(self.now, self.wall);
        moved.extend(self.queue.unpark(self.now, self.wall));
        if !moved.is_empty() {
            self.write(moved);
        }
        let reservation = self.queue.reserve(max, self.now, self.wall)?;
        let reads = reservation.reads.iter();
        let found = reads.map(|read| Some(self.logs[read.partition.0 as usize].read(read)));
        let found: Vec<_> = found.collect();
        for (read, found) in reservation.reads.iter().zip(found.iter().flatten()) {
            self.indexed += usize::from(read.kind == ReadKind::Index) * found.messages.len();
        }
        Some((reservation, found))
    }

    fn acquire(&mut self, reserved: &(Reservation, Vec<Option<Found>>)) -> Vec<Lease> {
        let (reservation, found) = reserved;
        self.queue
            .learn_histories(reservation, &histories(&self.logs, reservation, found));
        let (leases, changes) = self
            .queue
            .acquire(reservation, found, &[], None, self.now, self.wall)
            .unwrap();
        self.write(changes);
        leases
    }

    /// What a consumer gets that asks until it has something, or there is nothing.
    fn take(&mut self, max: usize) -> Vec<Lease> {
        for _ in 0..10_000 {
            let Some(reserved) = self.reserve(max) else {
                return Vec::new();
            };
            let leases = self.acquire(&reserved);
            if !leases.is_empty() {
                return leases;
            }
        }
        panic!("there is always something to look at and never something to have");
    }

    /// The offsets and attempts of what a consumer gets.
    fn taken(&mut self, max: usize) -> Vec<(u64, u32)> {
        let leases = self.take(max);
        leases
            .iter()
            .map(|lease| (lease.offset.0, lease.attempt))
            .collect()
    }

    fn say(&mut self, token: Token, action: Action) -> Result<(), LockLost> {
        let (answers, changes) = self
            .queue
            .acknowledge(&[(token, action)], self.now, self.wall);
        self.write(changes);
        answers[0]
    }

    fn pass(&mut self, ms: u64) {
        self.now += ms;
        self.wall.0 += ms as i64;
    }

    fn tick(&mut self) {
        let changes = self.queue.tick(self.now, self.wall);
        self.write(changes);
    }

    /// Lets time pass, and ticks whenever the queue asks for it.
    fn run_for(&mut self, ms: u64) {
        let end = self.now + ms;
        while let Some(due) = self.queue.next_tick().filter(|due| *due <= end) {
            self.pass(due.saturating_sub(self.now));
            self.tick();
        }
        self.pass(end - self.now);
    }

    /// Another coordinator takes over, with what was stored.
    fn fail_over(&mut self) {
        self.queue = serde_json::from_value(durable(&self.shadow)).unwrap();
        self.queue.resume(self.now, self.wall);
    }

    /// The counts of the first partition that are not zero.
    fn counts(&self) -> Value {
        let standing = self.queue.describe(self.now, self.wall)[0];
        let Counts {
            unseen,
            in_flight,
            waiting,
            delayed,
            finished_ahead,
            dying,
            dead,
            expired,
        } = standing.counts;
        let mut counts = json!({
            "done": standing.done, "unseen": unseen, "in_flight": in_flight, "waiting": waiting,
            "delayed": delayed, "finished_ahead": finished_ahead, "dying": dying, "dead": dead,
            "expired": expired,
        });
        counts
            .as_object_mut()
            .unwrap()
            .retain(|_, count| *count != 0);
        counts
    }
}

/// What the headers of a message say.
fn deliver_at(candidate: &Candidate) -> Option<Timestamp> {
    match candidate.kind {
        CandidateKind::Message(at) => at,
        _ => None,
    }
}

fn undecided(key: u128) -> Undecided {
    Undecided {
        key,
        fingerprint: 0,
        decider: P0,
    }
}

fn durable(queue: &Queue) -> Value {
    serde_json::to_value(queue).unwrap()
}

fn release(delay_ms: Option<u64>) -> Action {
    Action::Release { delay_ms }
}

fn reject(reason: &str) -> Action {
    Action::Reject {
        reason: reason.into(),
    }
}
