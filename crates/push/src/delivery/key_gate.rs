//! Counts the requests of each key, and holds back the deliveries that would exceed its limits. Pure.
//!
//! Keys are hashes, and times are durations since the runner started.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use pilgrimage_engine::queue::{Fairness, KeyRate};

/// How early a request may start, so that coarse timers neither lower the rate nor block what the queue has just allowed.
const SLACK: Duration = Duration::from_millis(5);
/// When the next delivery of a key follows one that was let through and has not started, because it may have been dropped.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Usage {
    in_flight: usize,
    /// When its requests so far would end if they were evenly spaced.
    spent_until: Duration,
}

/// The blocked deliveries of one key, each with its number of records.
struct Line<T> {
    deliveries: VecDeque<(usize, T)>,
    /// None while the first waits for a response.
    due: Option<Duration>,
}

pub(super) struct KeyGate<T> {
    limits: Fairness,
    usage: BTreeMap<u64, Usage>,
    lines: BTreeMap<u64, Line<T>>,
    timers: BTreeSet<(Duration, u64)>,
}

impl<T> KeyGate<T> {
    pub(super) fn new(limits: Fairness) -> Self {
        Self {
            limits,
            usage: BTreeMap::new(),
            lines: BTreeMap::new(),
            timers: BTreeSet::new(),
        }
    }

    /// Takes other limits, and returns the blocked deliveries, which must be checked again.
    pub(super) fn configure(&mut self, limits: Fairness, now: Duration) -> Vec<T> {
        self.limits = limits;
        // As in the queue, a higher rate takes effect at once.
        let latest = limits.key_rate.map_or(now, |_| now + self.burst());
        self.usage.retain(|_, it| {
            it.spent_until = it.spent_until.min(latest);
            0 < it.in_flight || now < it.spent_until
        });
        self.timers.clear();
        let lines = std::mem::take(&mut self.lines).into_values();
        lines.flat_map(|it| it.deliveries).map(|it| it.1).collect()
    }

    fn concurrency(&self) -> usize {
        self.limits
            .key_concurrency
            .map_or(usize::MAX, |it| it.get() as usize)
    }

    fn interval(&self) -> Duration {
        self.limits
            .key_rate
            .map_or(Duration::ZERO, KeyRate::interval)
    }

    fn burst(&self) -> Duration {
        self.interval().max(KeyRate::BURST)
    }

    /// The most records of one key that a request can ever have.
    pub(super) fn max_batch(&self) -> usize {
        let burst = self
            .burst()
            .as_nanos()
            .checked_div(self.interval().as_nanos());
        self.concurrency()
            .min(burst.map_or(usize::MAX, |it| it as usize))
    }

    /// When so many records of the key may be sent. None if time alone will not allow it.
    fn allowed_at(&self, key: u64, records: usize) -> Option<Duration> {
        let unused = Usage::default();
        let usage = self.usage.get(&key).unwrap_or(&unused);
        let fits = records <= self.max_batch() && usage.in_flight + records <= self.concurrency();
        let end = usage.spent_until + self.interval() * records as u32;
        fits.then_some(end.saturating_sub(self.burst() + SLACK))
    }

    /// The keys whose limits forbid a request with records of these keys.
    pub(super) fn exceeded(&self, keys: impl Iterator<Item = u64>, now: Duration) -> Vec<u64> {
        let mut records = BTreeMap::<u64, usize>::new();
        for key in keys {
            *records.entry(key).or_default() += 1;
        }
        records.retain(|key, count| self.allowed_at(*key, *count).is_none_or(|at| now < at));
        records.into_keys().collect()
    }

    /// Holds back a delivery with up to [`max_batch`](Self::max_batch) records, which all have this key.
    pub(super) fn block(&mut self, key: u64, records: usize, delivery: T) {
        let line = self.lines.entry(key).or_insert_with(|| Line {
            deliveries: VecDeque::with_capacity(1),
            due: None,
        });
        line.deliveries.push_back((records, delivery));
        self.schedule(key, Duration::ZERO);
    }

    /// Sets the timer of the key's line, or removes the line if it is empty.
    fn schedule(&mut self, key: u64, earliest: Duration) {
        let Some(mut line) = self.lines.remove(&key) else {
            return;
        };
        if let Some(due) = line.due {
            self.timers.remove(&(due, key));
        }
        if let Some(&(records, _)) = line.deliveries.front() {
            line.due = self.allowed_at(key, records).map(|at| at.max(earliest));
            self.timers.extend(line.due.map(|due| (due, key)));
            self.lines.insert(key, line);
        }
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        self.timers.first().map(|it| it.0)
    }

    /// A blocked delivery that may be sent now.
    pub(super) fn unblock(&mut self, now: Duration) -> Option<T> {
        let &(_, key) = self.timers.first().filter(|it| it.0 <= now)?;
        let first = self.lines.get_mut(&key)?.deliveries.pop_front();
        self.schedule(key, now + RECHECK_INTERVAL);
        first.map(|it| it.1)
    }

    /// Counts a record of a request. With a rate, it returns until when that is spent on its requests and its
    /// blocked deliveries.
    pub(super) fn start(&mut self, key: u64, now: Duration) -> Option<Duration> {
        let interval = self.interval();
        let usage = self.usage.entry(key).or_default();
        let spent_until = usage.spent_until.max(now) + interval;
        usage.in_flight += 1;
        usage.spent_until = spent_until;
        self.schedule(key, Duration::ZERO);
        let blocked = self.lines.get(&key).map_or(0, |it| it.deliveries.len());
        let awaited = interval * blocked as u32;
        self.limits.key_rate.map(|_| spent_until + awaited)
    }

    /// Counts a record whose request has ended. That may have begun before there were limits.
    pub(super) fn finish(&mut self, key: u64) {
        if let Some(usage) = self.usage.get_mut(&key) {
            usage.in_flight = usage.in_flight.saturating_sub(1);
            self.schedule(key, Duration::ZERO);
        }
    }

    /// Whether an unanswered request counts towards `key_concurrency`.
    pub(super) fn has_slots_taken(&self) -> bool {
        self.limits.key_concurrency.is_some() && self.usage.values().any(|it| 0 < it.in_flight)
    }

    pub(super) fn has_blocked(&self) -> bool {
        !self.lines.is_empty()
    }

    /// Lets `keep` shorten every blocked delivery, and removes those for which it returns false.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(&mut T) -> bool) {
        let mut shortened = Vec::new();
        for (key, line) in &mut self.lines {
            let before = line.deliveries.len();
            line.deliveries.retain_mut(|it| keep(&mut it.1));
            shortened.extend((line.deliveries.len() < before).then_some(*key));
        }
        for key in shortened {
            self.schedule(key, Duration::ZERO);
        }
    }

    pub(super) fn remembered(&self) -> usize {
        self.usage.len()
    }

    /// Forgets the keys that are neither in flight, blocked nor `waiting`. The queue still knows their rates.
    pub(super) fn forget_idle(&mut self, waiting: &BTreeSet<u64>) {
        self.usage.retain(|key, it| {
            0 < it.in_flight || self.lines.contains_key(key) || waiting.contains(key)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_messaging::queues::FairnessPatch;

    const START: Duration = Duration::ZERO;
    const SECOND: Duration = Duration::from_secs(1);

    fn limits(concurrency: u32, rate: &str) -> Fairness {
        let patch = FairnessPatch::new(None, Some(concurrency), Some(rate.into()));
        patch.apply(Fairness::default(), false).unwrap()
    }

    #[test]
    fn blocked_deliveries_follow_in_order_at_their_rate_and_the_queue_waits_for_them() {
        let mut gate = KeyGate::new(limits(0, "1/s"));
        assert_eq!(gate.start(1, START), Some(SECOND));
        assert_eq!(gate.exceeded([1, 2, 3, 3].into_iter(), START), [1, 3]);
        for name in ["a", "given up", "b", "c"] {
            gate.block(1, 1, name);
        }
        gate.retain(|name| *name != "given up");
        gate.finish(1);
        gate.forget_idle(&BTreeSet::new());
        assert_eq!(gate.unblock(SECOND / 2), None);
        assert_eq!(
            [gate.unblock(SECOND), gate.unblock(SECOND)],
            [Some("a"), None]
        );
        assert_eq!(gate.start(1, SECOND), Some(4 * SECOND));
        assert_eq!(gate.next_due(), Some(2 * SECOND - SLACK));
        assert_eq!(gate.configure(limits(9, "none"), SECOND), ["b", "c"]);
        assert!(gate.exceeded([1, 1].into_iter(), SECOND).is_empty());
    }

    #[test]
    fn a_response_frees_a_slot_and_a_dropped_delivery_blocks_no_other() {
        let mut gate = KeyGate::new(limits(2, "none"));
        assert_eq!(gate.start(1, START), None);
        assert_eq!(gate.exceeded([1, 1, 2, 2].into_iter(), START), [1]);
        gate.block(1, 2, "dropped");
        gate.block(1, 1, "next");
        assert_eq!(gate.next_due(), None);
        gate.finish(1);
        assert_eq!(gate.unblock(START), Some("dropped"));
        assert_eq!(gate.unblock(RECHECK_INTERVAL), Some("next"));
        gate.forget_idle(&BTreeSet::new());
        assert_eq!((gate.remembered(), gate.has_blocked()), (0, false));
    }
}
