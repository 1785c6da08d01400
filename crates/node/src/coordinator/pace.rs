//! Slows new transactions when the keys of young ones, which must stay in memory, approach their budget (PROTOCOL P8).
//!
//! Refusing only at the bound would stop all transactions until the oldest keys expire. So from half of the budget on,
//! each second offers a small part of what is left, and a sender may take half of what the others leave of that.
//! A sender that holds little is never slowed.

use std::collections::BTreeMap;

use pilgrimage_core::producer::memory::{MINIMUM_MS, is_young};
use pilgrimage_core::types::{GroupName, Partition, Timestamp, TopicId};

/// Transactions are counted in periods of this length.
const PERIOD_MS: i64 = 10_000;
/// Each second offers one of so many parts of what is left. A single sender then settles at three quarters of the budget.
const OFFERED_PARTS: usize = 100;

/// Each sender is assured of an equal share in one of so many parts of the budget.
const ASSURED_PARTS: usize = 4;

/// For whom a transaction counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sender {
    /// The group or queue whose work it finishes.
    Consumer(GroupName),
    /// Otherwise its first topic.
    Topic(Option<TopicId>),
}

/// The young transactions of all coordinators of a node.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Their bytes, by the end of their period and their coordinator.
    periods: BTreeMap<(Timestamp, Partition), usize>,
    young_bytes: usize,
    /// What each sender has added in this period of the minimum, and in the one before.
    held: BTreeMap<Sender, [usize; 2]>,
    second: i64,
    /// What each sender has taken in this second, and the sum.
    taken: BTreeMap<Sender, usize>,
    taken_by_all: usize,
}

impl Pace {
    fn add(&mut self, coordinator: Partition, time: Timestamp, bytes: usize) {
        let end = Timestamp((time.0 / PERIOD_MS + 1) * PERIOD_MS);
        *self.periods.entry((end, coordinator)).or_default() += bytes;
        self.young_bytes += bytes;
    }

    /// Replaces a coordinator's count by the times and sizes of the young transactions that it has loaded.
    pub(super) fn on_loaded(
        &mut self,
        coordinator: Partition,
        young: impl Iterator<Item = (Timestamp, usize)>,
    ) {
        self.periods.retain(|(_, it), _| *it != coordinator);
        self.young_bytes = self.periods.values().sum();
        young.for_each(|(time, bytes)| self.add(coordinator, time, bytes));
    }

    fn on_time(&mut self, now: Timestamp) {
        let before = std::mem::replace(&mut self.second, now.0 / 1_000);
        if before == self.second {
            return;
        }
        self.periods.retain(|(end, _), _| is_young(*end, now));
        self.young_bytes = self.periods.values().sum();
        (self.taken, self.taken_by_all) = Default::default();
        if before * 1_000 / MINIMUM_MS != now.0 / MINIMUM_MS {
            self.held.retain(|_, it| {
                *it = [0, it[0]];
                0 < it[1]
            });
        }
    }

    /// Whether the sender may have a new transaction now.
    pub(super) fn admits(&mut self, sender: &Sender, budget: usize, now: Timestamp) -> bool {
        self.on_time(now);
        let held = self.held.get(sender).map_or(0, |it| it[0] + it[1]);
        let offered = budget.saturating_sub(self.young_bytes) / OFFERED_PARTS;
        self.young_bytes <= budget / 2
            || held <= budget / ASSURED_PARTS / self.held.len().max(1)
            || self.taken.get(sender).unwrap_or(&0) + self.taken_by_all < offered
    }

    pub(super) fn on_decided(
        &mut self,
        coordinator: Partition,
        sender: Sender,
        bytes: usize,
        now: Timestamp,
    ) {
        self.held.entry(sender.clone()).or_default()[0] += bytes;
        *self.taken.entry(sender).or_default() += bytes;
        self.taken_by_all += bytes;
        self.add(coordinator, now, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: usize = 100_000;

    fn admitted(pace: &mut Pace, name: &str, tries: usize, second: i64) -> usize {
        let sender = Sender::Consumer(name.parse().unwrap());
        let now = Timestamp(second * 1_000);
        let sent = (0..tries).map_while(|_| {
            pace.admits(&sender, BUDGET, now)
                .then(|| pace.on_decided(Partition(0), sender.clone(), 1, now))
        });
        sent.count()
    }

    #[test]
    fn many_senders_leave_room_for_a_new_one() {
        let pace = &mut Pace::default();
        for second in 0..300 {
            for sender in 0..400 {
                admitted(pace, &format!("sender{sender}"), 2, second);
            }
        }
        assert!(pace.young_bytes <= BUDGET);
        assert_eq!(admitted(pace, "new", 50, 299), 50);
    }

    #[test]
    fn a_flood_is_slowed_but_never_stopped_and_another_sender_goes_on() {
        let pace = &mut Pace::default();
        for second in 0..2_000 {
            assert!(10 <= admitted(pace, "flood", 2_000, second), "{second}");
            assert_eq!(admitted(pace, "quiet", 3, second), 3, "{second}");
            assert!(pace.young_bytes <= BUDGET);
        }
        assert_eq!(admitted(pace, "flood", 2_000, 2_700), 2_000);
    }

    #[test]
    fn what_a_coordinator_loads_counts_once() {
        let pace = &mut Pace::default();
        for (bytes, expected) in [(BUDGET / 8, 30_000), (BUDGET / 8, 30_000), (3 * BUDGET, 0)] {
            pace.on_loaded(Partition(0), [(Timestamp(0), bytes)].into_iter());
            assert_eq!(admitted(pace, "orders", 30_000, 1), expected);
        }
        assert_eq!(admitted(pace, "quiet", 100, 1), 100);
    }
}
