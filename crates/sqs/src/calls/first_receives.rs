//! When the messages that are not deleted yet were first received through this node.

use std::collections::BTreeMap;

use pilgrimage_core::producer::shares::largest_share;
use pilgrimage_core::types::{Offset, Partition, Timestamp};
use pilgrimage_engine::queue::Token;

/// The most times of all queues together. Each takes about 64 bytes.
const TIMES: usize = 100_000;
/// A queue's table takes as much memory as so many times.
const TABLE_COST: usize = 8;

/// Where a message is in its queue, as a receipt handle tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    offset: u64,
    partition: u32,
    /// The queue's number for the topic.
    topic: u32,
}

impl From<Token> for Place {
    fn from(token: Token) -> Self {
        let [_, topic, partition, offset, _] = token.numbers();
        Self {
            offset,
            partition: partition as u32,
            topic: topic as u32,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct FirstReceive {
    /// Half of the message's id. A topic that is created again has other messages in the same places.
    pub(super) id: u64,
    pub(super) at: Timestamp,
}

struct Table {
    /// Who received its first message.
    user: Box<str>,
    times: BTreeMap<Place, FirstReceive>,
}

impl Table {
    fn cost(&self) -> usize {
        TABLE_COST + self.times.len()
    }

    /// Forgets the oldest times until it costs at most so much.
    fn shrink_to(&mut self, cost: usize) {
        let excess = self.cost().saturating_sub(cost).min(self.times.len());
        if excess == 0 {
            return;
        }
        let mut ages = Vec::from_iter(self.times.iter().map(|(place, it)| (it.at, *place)));
        let (_, last, _) = ages.select_nth_unstable(excess - 1);
        self.times.retain(|place, it| *last < (it.at, *place));
    }
}

/// When it is full, the largest queues of the users who have the most forget their oldest times, and no others.
#[derive(Default)]
pub(super) struct FirstReceives {
    /// None is empty.
    by_queue: BTreeMap<Box<str>, Table>,
    cost: usize,
}

impl FirstReceives {
    pub(super) fn get(&self, queue: &str, place: Place, id: u64) -> Option<Timestamp> {
        let found = self.by_queue.get(queue)?.times.get(&place)?;
        (found.id == id).then_some(found.at)
    }

    /// Takes out the time of a dead letter's original, which may be from any of its queue's topics.
    pub(super) fn take(
        &mut self,
        queue: &str,
        (Partition(partition), Offset(offset)): (Partition, Offset),
        id: u64,
    ) -> Option<Timestamp> {
        let [first, last] = [0, u32::MAX].map(|topic| Place {
            offset,
            partition,
            topic,
        });
        let mut candidates = self.by_queue.get(queue)?.times.range(first..=last);
        let (&place, &found) = candidates.find(|(_, it)| it.id == id)?;
        self.remove(queue, place);
        Some(found.at)
    }

    pub(super) fn remove(&mut self, queue: &str, place: Place) {
        let Some(table) = self.by_queue.get_mut(queue) else {
            return;
        };
        self.cost -= usize::from(table.times.remove(&place).is_some());
        if table.times.is_empty() {
            self.by_queue.remove(queue);
            self.cost -= TABLE_COST;
        }
    }

    /// To be followed by [`bound`](Self::bound).
    pub(super) fn insert(&mut self, (user, queue): (&str, &str), place: Place, time: FirstReceive) {
        if let Some(table) = self.by_queue.get_mut(queue) {
            self.cost += usize::from(table.times.insert(place, time).is_none());
            return;
        }
        let (user, times) = (user.into(), [(place, time)].into());
        self.by_queue.insert(queue.into(), Table { user, times });
        self.cost += TABLE_COST + 1;
    }

    /// Frees a sixteenth if it is full, so that this is rare. Queues that no longer exist go first.
    pub(super) fn bound(&mut self, exists: impl Fn(&str) -> bool) {
        if self.cost <= TIMES {
            return;
        }
        self.by_queue.retain(|queue, _| exists(queue));
        let mut by_user = BTreeMap::<Box<str>, Vec<&mut Table>>::new();
        for table in self.by_queue.values_mut() {
            by_user.entry(table.user.clone()).or_default().push(table);
        }
        let sums = (by_user.values()).map(|tables| tables.iter().map(|it| it.cost()).sum());
        if let Some(of_user) = largest_share(sums, TIMES - TIMES / 16) {
            for tables in by_user.into_values() {
                if let Some(share) = largest_share(tables.iter().map(|it| it.cost()), of_user) {
                    tables.into_iter().for_each(|it| it.shrink_to(share));
                }
            }
        }
        self.by_queue.retain(|_, it| !it.times.is_empty());
        self.cost = self.by_queue.values().map(Table::cost).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(offset: usize) -> Place {
        Place {
            offset: offset as u64,
            partition: 1,
            topic: 2,
        }
    }

    impl FirstReceives {
        fn receive(&mut self, user: &str, queue: &str, count: usize) {
            for offset in 0..count {
                let at = Timestamp(offset as i64);
                self.insert((user, queue), place(offset), FirstReceive { id: 7, at });
                self.bound(|it| !it.starts_with("deleted"));
                assert!(self.cost <= TIMES);
            }
        }

        fn known(&self, queue: &str, count: usize) -> Vec<usize> {
            let is_known =
                |it: &usize| self.get(queue, place(*it), 7) == Some(Timestamp(*it as i64));
            (0..count).filter(is_known).collect()
        }
    }

    #[test]
    fn a_busy_queue_forgets_only_its_own_oldest_times() {
        let mut times = FirstReceives::default();
        times.receive("", "mails", 30_000);
        times.receive("", "clicks", TIMES);
        assert_eq!(times.known("mails", 30_000).len(), 30_000);
        let clicks = times.known("clicks", TIMES);
        assert!(60_000 < clicks.len());
        assert_eq!(clicks, Vec::from_iter(TIMES - clicks.len()..TIMES));
    }

    #[test]
    fn neither_the_many_queues_of_another_user_nor_deleted_ones_cost_a_queue_anything() {
        for (user, prefix) in [("bob", "bob"), ("ada", "deleted")] {
            let mut times = FirstReceives::default();
            times.receive("ada", "mails", 30_000);
            (0..1_000).for_each(|it| times.receive(user, &format!("{prefix}-{it}"), 100));
            assert_eq!(times.known("mails", 30_000).len(), 30_000);
        }
    }

    #[test]
    fn deleted_and_moved_messages_leave_nothing() {
        let mut times = FirstReceives::default();
        times.receive("", "mails", 2);
        assert_eq!(times.get("mails", place(0), 8), None);
        times.remove("mails", place(0));
        let taken = [8, 7, 7].map(|id| times.take("mails", (Partition(1), Offset(1)), id));
        assert_eq!(taken, [None, Some(Timestamp(1)), None]);
        assert_eq!((times.cost, times.by_queue.len()), (0, 0));
    }
}
