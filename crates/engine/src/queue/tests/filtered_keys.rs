//! Filters with `latest_per_key`.

use pilgrimage_core::types::limits::QUEUE_MESSAGES;
use proptest::prelude::*;

use super::*;
use crate::queue::salt::hint_of;

/// A queue, and a simple model of its router.
struct Routed {
    bed: Bed,
    /// The tenant of each record, and the one that the filter admits.
    tenants: Vec<u64>,
    tenant: u64,
    /// Its position moves with each stretch.
    lane: Option<Restart>,
    restarts: usize,
    /// The records that the queue has read.
    read: usize,
}

impl Routed {
    fn new(key_ordered: bool) -> Self {
        let settings = Settings {
            key_ordered,
            max_deliveries: 1_000,
            backoff_ms: 0,
            ..settings()
        };
        let mut bed = Bed::new(settings, 1);
        bed.queue = bed.queue.with_latest_per_key(true);
        assert!(bed.queue.set_filtered(true));
        bed.shadow = bed.queue.clone();
        Self {
            bed,
            tenants: Vec::new(),
            tenant: 0,
            lane: None,
            restarts: 0,
            read: 0,
        }
    }

    /// Each two keys have the same hint.
    fn append(&mut self, tenant: u64, key: u64, delay: i64) -> u64 {
        self.tenants.push(tenant);
        let due = Timestamp(self.bed.wall.0 + delay);
        self.bed.logs[0].append(Some((key << 39) + 1), Some(due))
    }

    /// Compares the records. Unless it `takes` them, it only says how far they are clear.
    fn compare(&mut self, takes: bool) -> Option<Stretch> {
        let (lane, log) = (self.lane.as_mut()?, &self.bed.logs[0]);
        let (start, mut hints) = (lane.at.offset.0, lane.keys.clone().unwrap());
        let (mut matches, mut replacing) = (Vec::new(), Vec::new());
        for (offset, record) in log.messages.range(start..) {
            let hint = hint_of(record.key.unwrap());
            if self.tenants[*offset as usize] == self.tenant {
                hints.push(hint);
                matches.push(*offset..offset + 1);
            } else if hints.contains(&hint) {
                replacing.push(*offset..offset + 1);
            }
        }
        let mut clear_to = log.end;
        if takes {
            (lane.at.offset, lane.keys) = (Offset(log.end), Some(hints));
        } else {
            let reported = matches.drain(..).chain(replacing.drain(..));
            clear_to = reported.map(|it| it.start).fold(clear_to, u64::min);
        }
        Some(Stretch {
            topic: TOPIC,
            partition: P0,
            round: lane.round,
            offsets: start..lane.at.offset.0,
            matches,
            replacing,
            clear_to: Some(clear_to),
        })
    }

    /// What the consumer gets.
    fn take(&mut self, takes: bool) -> Vec<Lease> {
        for _ in 0..1_000 {
            let stretches = Vec::from_iter(self.compare(takes));
            let (demand, changes) = self.bed.queue.skip_filtered(&stretches, self.bed.now);
            self.bed.write(changes);
            if let [restart] = &demand.restarts[..] {
                (self.lane, self.restarts) = (Some(restart.clone()), self.restarts + 1);
                continue;
            }
            let Some(reserved) = self.bed.reserve(9) else {
                return Vec::new();
            };
            self.read += reserved
                .1
                .iter()
                .flatten()
                .map(|it| it.messages.len())
                .sum::<usize>();
            let leases = self.bed.acquire(&reserved);
            if !leases.is_empty() {
                return leases;
            }
        }
        panic!("the consumer never rests");
    }

    fn taken(&mut self, takes: bool) -> Vec<u64> {
        self.take(takes).iter().map(|it| it.offset.0).collect()
    }

    fn fail_over(&mut self) {
        self.bed.pass(1);
        self.bed.queue = self.bed.shadow.clone();
        self.bed.queue.resume(self.bed.now, self.bed.wall);
    }

    fn cancel(&mut self, offset: u64) -> Cancellation {
        let at = Position {
            topic: TOPIC,
            partition: P0,
            offset: Offset(offset),
        };
        let (outcome, changes) = self.bed.queue.cancel_permanently(at, self.bed.now).unwrap();
        self.bed.write(changes);
        outcome
    }
}

#[test]
fn the_queue_reads_only_its_matches_and_what_may_replace_them() {
    let mut it = Routed::new(false);
    for key in 0..2_000 {
        it.append(key % 500, key, 10);
    }
    assert!(it.take(true).is_empty());
    assert_eq!(it.bed.counts()["delayed"], 4);
    it.append(1, 500, 0);
    it.take(true);
    for key in 2_000..4_000 {
        it.append(1, key, 0);
    }
    it.bed.pass(10);
    assert_eq!(it.taken(false), [0, 1_000, 1_500]);
    // The matches, the deliveries, the neighbours with the same hints, and the cancellation.
    assert_eq!(it.read, 4 + 3 + 4 + 1);
}

#[test]
fn a_record_that_was_not_reported_yet_cancels_a_due_message() {
    let mut it = Routed::new(false);
    it.append(0, 2, 10);
    it.take(true);
    it.append(1, 2, 0);
    it.append(1, 4, 10);
    it.bed.pass(10);
    assert!(it.take(false).is_empty());
    assert!(it.take(true).is_empty());
    assert_eq!(it.bed.counts(), json!({"done": 3}));
}

#[test]
fn the_hints_of_finished_messages_are_dropped() {
    let mut it = Routed::new(false);
    it.append(0, 2, 0);
    let lease = it.take(true)[0];
    it.bed.say(lease.token, Action::Accept).unwrap();
    for _ in 0..100 {
        it.append(1, 2, 0);
        it.take(true);
    }
    assert_eq!((it.restarts, it.read), (2, 2 + 8));
}

#[test]
fn an_excluded_redriven_letter_cancels_nothing() {
    let mut it = Routed::new(false);
    it.append(0, 2, 0);
    it.append(1, 2, 0);
    let letter = it.bed.logs[0].messages.get_mut(&1).unwrap();
    *letter = letter.scanned(false, true);
    assert_eq!(it.taken(true), [0]);
}

#[test]
fn a_full_queue_still_delivers_and_cancels() {
    let mut it = Routed::new(false);
    it.append(0, 2, 10);
    it.append(0, 4, 10);
    it.take(true);
    it.bed.queue.agenda.messages += QUEUE_MESSAGES;
    for _ in 0..100 {
        it.append(0, 6, 0);
    }
    it.append(1, 2, 0);
    it.bed.pass(10);
    assert_eq!((it.taken(true), it.restarts), (vec![1], 1));
    it.bed.queue.agenda.messages -= QUEUE_MESSAGES;
    assert_eq!(it.taken(true), [101]);
}

#[test]
fn a_record_that_is_cancelled_before_it_is_read_still_replaces() {
    let mut it = Routed::new(false);
    it.append(0, 2, 0);
    it.append(0, 2, 0);
    it.append(0, 4, 0);
    let outcomes = [it.cancel(1), it.cancel(1)];
    assert_eq!(outcomes, [Cancellation::Cancelled, Cancellation::Finished]);
    it.fail_over();
    assert_eq!(it.taken(true), [2]);
}

proptest! {
    #[test]
    fn only_latest_records_are_delivered_whatever_the_filter_was(
        key_ordered: bool,
        steps in prop::collection::vec((0..12_u8, 2..6_u64), 0..150),
    ) {
        check_history(key_ordered, &steps);
    }
}

fn check_history(key_ordered: bool, steps: &[(u8, u64)]) {
    let (mut it, mut held) = (Routed::new(key_ordered), Vec::<Lease>::new());
    // The latest record of each key, and those of them that every filter since has admitted.
    let (mut latest, mut owed) = (BTreeMap::new(), BTreeMap::new());
    for &(step, n) in steps {
        match step {
            0..=3 => {
                let tenant = u64::from(step % 2);
                let offset = it.append(tenant, n, i64::from(step / 2) * 20_000);
                latest.insert(n, offset);
                owed.remove(&n);
                owed.extend((tenant == it.tenant).then_some((n, offset)));
            }
            4..=6 => {
                for lease in it.take(step != 6) {
                    assert!(latest.values().any(|offset| *offset == lease.offset.0));
                    held.push(lease);
                }
            }
            7 => {
                if let Some(lease) = held.pop() {
                    let is_accepted = n != 2;
                    let action = if is_accepted {
                        Action::Accept
                    } else {
                        release(Some(n))
                    };
                    if it.bed.say(lease.token, action).is_ok() && is_accepted {
                        owed.retain(|_, offset| *offset != lease.offset.0);
                    }
                }
            }
            8 => {
                it.bed.pass(n * 6_000);
                it.bed.tick();
            }
            9 => it.fail_over(),
            10 => {
                let scans = it.bed.queue.reserve_scans(false, it.bed.now).unwrap();
                let found = scans
                    .reads
                    .iter()
                    .map(|read| Some(it.bed.logs[0].read(read)));
                let found = found.collect();
                assert_eq!(it.bed.acquire(&(scans, found)), []);
            }
            _ => {
                // Messages stay, but the new filter decides about unread records.
                let share = it.bed.queue.share(Slot(0, 0)).unwrap();
                owed.retain(|_, offset| !share.unseen.contains(*offset));
                (it.tenant, it.lane) = (1 - it.tenant, None);
            }
        }
    }
    for _ in 0..3 {
        it.bed.pass(60_000);
        it.bed.tick();
        for lease in it.take(true) {
            assert!(latest.values().any(|offset| *offset == lease.offset.0));
            owed.retain(|_, offset| *offset != lease.offset.0);
            it.bed.say(lease.token, Action::Accept).unwrap();
        }
    }
    assert_eq!(owed, BTreeMap::new());
    assert_eq!(
        it.bed.queue.describe(it.bed.now, it.bed.wall)[0].done.0,
        it.bed.logs[0].end
    );
}
