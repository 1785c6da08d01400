//! Whose turn it is to compare records: users take turns, as do each user's topics and each topic's subscribers. Pure.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::table::Id;
use pilgrimage_core::types::TopicId;
use pilgrimage_node::node::rpc::PartitionKey;

type User = Option<Arc<str>>;
/// A subscriber in one partition.
pub(super) type Waiter = (Id, PartitionKey);
/// Keys with what waits under them, in the order of their turns.
type Line<K, T> = VecDeque<(K, VecDeque<T>)>;

#[derive(Default)]
pub(super) struct Turns {
    line: Line<User, (TopicId, VecDeque<Waiter>)>,
    waiting: BTreeSet<Waiter>,
    /// The topics whose turn has not ended. Each has one at a time, so that no topic takes all threads.
    running: BTreeSet<TopicId>,
    /// Those of them whose read is slow. They take no thread meanwhile, so they do not count.
    stalled: BTreeSet<TopicId>,
}

/// What waits under `key`, which is added at the end if it is new.
fn entry<K: PartialEq, T>(line: &mut Line<K, T>, key: K) -> &mut VecDeque<T> {
    let index = line.iter().position(|(it, _)| *it == key);
    let index = index.unwrap_or_else(|| {
        line.push_back((key, VecDeque::new()));
        line.len() - 1
    });
    &mut line[index].1
}

/// Moves a key that has had its turn to the end, or removes it if nothing else waits under it.
fn rotate<K, T>(line: &mut Line<K, T>, index: usize) {
    let served = line.remove(index);
    line.extend(served.filter(|(_, rest)| !rest.is_empty()));
}

impl Turns {
    /// Adds a subscriber at the end of its line, unless it waits already.
    pub(super) fn push(&mut self, user: &User, waiter: Waiter) {
        if self.waiting.insert(waiter) {
            let topics = entry(&mut self.line, user.clone());
            entry(topics, waiter.1.topic).push_back(waiter);
        }
    }

    /// Starts the next turn, unless `most` are running.
    pub(super) fn start(&mut self, most: usize) -> Option<Waiter> {
        if most + self.stalled.len() <= self.running.len() {
            return None;
        }
        let (user, topic) = self
            .line
            .iter()
            .enumerate()
            .find_map(|(user, (_, topics))| {
                let topic = topics.iter().position(|(it, _)| !self.running.contains(it));
                Some((user, topic?))
            })?;
        let topics = &mut self.line[user].1;
        let waiter = topics[topic].1.pop_front()?;
        rotate(topics, topic);
        rotate(&mut self.line, user);
        self.waiting.remove(&waiter);
        self.running.insert(waiter.1.topic);
        Some(waiter)
    }

    /// Lets another topic start while the running turn of this one waits for its records.
    pub(super) fn stall(&mut self, topic: TopicId) {
        self.stalled.insert(topic);
    }

    pub(super) fn end(&mut self, topic: TopicId) {
        self.stalled.remove(&topic);
        self.running.remove(&topic);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::types::Partition;

    fn turns(waiters: &[(&str, u128, Id)]) -> Turns {
        let mut turns = Turns::default();
        for (user, topic, id) in waiters {
            let key = PartitionKey {
                topic: TopicId(uuid::Uuid::from_u128(*topic)),
                partition: Partition(0),
            };
            turns.push(&Some((*user).into()), (*id, key));
        }
        turns
    }

    #[test]
    fn users_take_turns_and_then_their_topics() {
        let ada = [1, 2, 3, 1].map(|id| ("ada", 7, id));
        let others = [("ada", 8, 4), ("bob", 7, 5), ("bob", 7, 6)];
        let mut turns = turns(&[&ada[..], &others].concat());
        let order = std::iter::from_fn(|| {
            let (id, key) = turns.start(1)?;
            turns.end(key.topic);
            Some(id)
        });
        assert_eq!(Vec::from_iter(order), [1, 5, 4, 6, 2, 3]);
    }

    #[test]
    fn a_stalled_turn_holds_up_only_its_topic() {
        let mut turns = turns(&[("ada", 7, 1), ("ada", 7, 2), ("ada", 8, 3)]);
        let (_, slow) = turns.start(1).unwrap();
        turns.stall(slow.topic);
        assert_eq!(
            [1, 9].map(|most| turns.start(most).map(|it| it.0)),
            [Some(3), None]
        );
        turns.end(slow.topic);
        assert_eq!(
            [1, 2].map(|most| turns.start(most).map(|it| it.0)),
            [None, Some(2)]
        );
    }

    #[test]
    fn a_topic_has_one_turn_at_a_time() {
        let mut turns = turns(&[("ada", 7, 1), ("bob", 7, 2), ("bob", 8, 3), ("eve", 9, 4)]);
        let started = [2, 2, 2, 9, 9].map(|most| turns.start(most).map(|it| it.0));
        assert_eq!(started, [Some(1), Some(3), None, Some(4), None]);
    }
}
