//! Slows new transactions when the keys of young ones, which must stay in memory, approach their budget (PROTOCOL P8).
//!
//! Refusing only at the bound would stop all transactions until the oldest keys expire. So from half of the budget on,
//! each second offers a small part of what is left, and a sender may take half of what the others leave of that.

use std::collections::BTreeMap;

use pilgrimage_core::producer::memory::is_young;
use pilgrimage_core::types::{GroupName, Partition, Timestamp, TopicId};

/// Transactions are counted in periods of this length.
const PERIOD_MS: i64 = 10_000;
/// Each second offers one of so many parts of what is left. A single sender then settles at three quarters of the budget.
const OFFERED_PARTS: usize = 100;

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

    /// Counts a new transaction of `bytes`, unless its sender has to wait.
    pub(super) fn admit(
        &mut self,
        coordinator: Partition,
        sender: Sender,
        bytes: usize,
        budget: usize,
        now: Timestamp,
    ) -> bool {
        if self.second != now.0 / 1_000 {
            self.periods.retain(|(end, _), _| is_young(*end, now));
            self.young_bytes = self.periods.values().sum();
            (self.second, self.taken_by_all) = (now.0 / 1_000, 0);
            self.taken.clear();
        }
        if budget / 2 < self.young_bytes {
            let offered = budget.saturating_sub(self.young_bytes) / OFFERED_PARTS;
            // Each sender gets one a second, also after a failover has brought more than the budget.
            let is_admitted = match self.taken.get(&sender) {
                Some(taken) => taken + self.taken_by_all < offered,
                None => self.young_bytes / 2 < budget,
            };
            if !is_admitted {
                return false;
            }
            *self.taken.entry(sender).or_default() += bytes;
            self.taken_by_all += bytes;
        }
        self.add(coordinator, now, bytes);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: usize = 100_000;

    fn admitted(pace: &mut Pace, name: &str, tries: usize, second: i64) -> usize {
        let sender = Sender::Consumer(name.parse().unwrap());
        (0..tries)
            .take_while(|_| {
                pace.admit(
                    Partition(0),
                    sender.clone(),
                    1,
                    BUDGET,
                    Timestamp(second * 1_000),
                )
            })
            .count()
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
        for (bytes, expected) in [(BUDGET / 4, 900), (BUDGET / 4, 900), (BUDGET, 1)] {
            pace.on_loaded(Partition(0), [(Timestamp(0), bytes)].into_iter());
            assert_eq!(admitted(pace, "orders", 900, 1), expected);
        }
    }
}
