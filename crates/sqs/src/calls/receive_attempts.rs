//! The receives of FIFO queues that their clients may retry with a `ReceiveRequestAttemptId`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use pilgrimage_core::types::{Partition, TopicName};
use pilgrimage_engine::queue::Token;

/// How long a `ReceiveRequestAttemptId` is valid.
const LIFETIME: Duration = Duration::from_secs(300);
/// The most attempts of all queues together.
const ATTEMPTS: usize = 2_000;

#[derive(Clone)]
pub(super) struct Attempt {
    /// The hash of the id, the queue and the user.
    pub(super) key: [u8; 16],
    pub(super) at: Instant,
    pub(super) bytes: usize,
    pub(super) deliveries: Vec<(TopicName, Partition, Token)>,
}

/// When it is full, the queue that has the most forgets its oldest, so a busy queue costs a quiet one nothing.
#[derive(Default)]
pub(super) struct Attempts {
    /// Each list has the oldest first, and none is empty.
    by_queue: BTreeMap<TopicName, VecDeque<Attempt>>,
    count: usize,
}

impl Attempts {
    pub(super) fn get(&self, queue: &TopicName, key: [u8; 16], now: Instant) -> Option<Attempt> {
        let found = self.by_queue.get(queue)?.iter().rfind(|it| it.key == key);
        found.filter(|it| now < it.at + LIFETIME).cloned()
    }

    pub(super) fn insert(&mut self, queue: &TopicName, attempt: Attempt) {
        let now = attempt.at;
        self.by_queue
            .entry(queue.clone())
            .or_default()
            .push_back(attempt);
        if self.count < ATTEMPTS {
            self.count += 1;
            return;
        }
        let yielding = self.by_queue.iter_mut().max_by_key(|(_, list)| {
            let oldest = list.front().map_or(now, |it| it.at);
            (oldest + LIFETIME <= now, list.len(), Reverse(oldest))
        });
        if let Some((queue, list)) = yielding {
            list.pop_front();
            list.shrink_to(2 * list.len());
            if list.is_empty() {
                let queue = queue.clone();
                self.by_queue.remove(&queue);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_queue_replaces_its_own_attempts_and_expired_ones() {
        let (mut attempts, start) = (Attempts::default(), Instant::now());
        let [quiet, busy] = ["quiet", "busy"].map(|it| TopicName::try_from(it).unwrap());
        let key = |number: usize| (number as u128).to_le_bytes();
        let attempt = |number, at| Attempt {
            key: key(number),
            at,
            bytes: 0,
            deliveries: Vec::new(),
        };
        attempts.insert(&quiet, attempt(0, start));
        let later = start + LIFETIME / 2;
        (0..ATTEMPTS).for_each(|number| attempts.insert(&busy, attempt(number, later)));
        let known = [(&quiet, 0), (&busy, 0), (&busy, 1)]
            .map(|(queue, number)| attempts.get(queue, key(number), later).is_some());
        assert_eq!(known, [true, false, true]);

        assert!(attempts.get(&quiet, key(0), start + LIFETIME).is_none());
        attempts.insert(&busy, attempt(0, start + LIFETIME));
        assert_eq!(
            Vec::from_iter(attempts.by_queue.values().map(VecDeque::len)),
            [ATTEMPTS]
        );
    }
}
