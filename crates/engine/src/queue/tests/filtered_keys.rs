//! Filters with `latest_per_key`.

use pilgrimage_core::types::limits::QUEUE_MESSAGES;

use super::*;

/// A queue with a router.
struct Routed {
    bed: Bed,
    /// The tenant of each record, of which the filter admits 0.
    tenants: Vec<u64>,
    router: Router,
    restarts: usize,
    /// The records that the queue has read.
    read: usize,
}

impl Routed {
    fn new() -> Self {
        let settings = Settings {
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
            router: Router::default(),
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

    /// What the consumer gets.
    fn take(&mut self, takes: bool) -> Vec<Lease> {
        for _ in 0..1_000 {
            let is_match = |_, offset: u64| self.tenants[offset as usize] == 0;
            let stretches = self.router.compare(&self.bed.logs, takes, is_match);
            let (demand, changes) = self.bed.queue.skip_filtered(&stretches, self.bed.now);
            self.bed.write(changes);
            if !demand.restarts.is_empty() {
                self.router.restart(&demand);
                self.restarts += 1;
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
    let mut it = Routed::new();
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
    let mut it = Routed::new();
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
    let mut it = Routed::new();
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
    let mut it = Routed::new();
    it.append(0, 2, 0);
    it.append(1, 2, 0);
    let letter = it.bed.logs[0].messages.get_mut(&1).unwrap();
    *letter = letter.scanned(false, true);
    assert_eq!(it.taken(true), [0]);
}

#[test]
fn a_full_queue_still_delivers_and_cancels() {
    let mut it = Routed::new();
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
    let mut it = Routed::new();
    it.append(0, 2, 0);
    it.append(0, 2, 0);
    it.append(0, 4, 0);
    let outcomes = [it.cancel(1), it.cancel(1)];
    assert_eq!(outcomes, [Cancellation::Cancelled, Cancellation::Finished]);
    it.fail_over();
    assert_eq!(it.taken(true), [2]);
}
