//! How much polls may read at once, and how many consumers of a queue look for messages.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::Semaphore;

use crate::types::{GroupName, limits};

/// Bytes that polls are reading, or make answers of. Nobody waits for room: who asks while others read much is
/// given less, and comes again.
#[derive(Debug, Clone, Default)]
pub(in crate::broker) struct Reading(Arc<AtomicUsize>);

/// So many bytes may be read, until this is dropped.
#[derive(Debug)]
pub(super) struct Allowance {
    pub(super) bytes: usize,
    all: Arc<AtomicUsize>,
}

/// What everybody may read, however much others do.
const LEAST: usize = 64 * 1024;

impl Reading {
    /// An allowance of `wanted` bytes, or of a quarter of what is left.
    pub(super) fn allow(&self, wanted: usize) -> Allowance {
        let left = limits::UNREAD_ANSWER_BYTES.saturating_sub(self.0.load(Ordering::Relaxed));
        let bytes = wanted.min((left / 4).max(LEAST));
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Allowance {
            bytes,
            all: self.0.clone(),
        }
    }
}

impl Drop for Allowance {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Consumers of one queue that look at the same time whether there is something new.
const LOOKING: usize = 8;

/// Who waits for messages of a queue. With a thousand of them each new message would have all of them look at every
/// partition, and one find it: so a few look, and the others stand in line.
#[derive(Debug, Clone, Default)]
pub(in crate::broker) struct Looking(Arc<Mutex<BTreeMap<GroupName, Weak<Semaphore>>>>);

impl Looking {
    /// Whoever holds a permit may look. It is given up as soon as something is found, so that the next in line
    /// sees what is left.
    pub(super) fn of(&self, queue: &GroupName) -> Arc<Semaphore> {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = queues.get(queue).and_then(Weak::upgrade) {
            return known;
        }
        queues.retain(|_, known| known.strong_count() != 0);
        let new = Arc::new(Semaphore::new(LOOKING));
        queues.insert(queue.clone(), Arc::downgrade(&new));
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_who_read_much_get_less_and_together_no_more_than_there_is_room() {
        let reading = Reading::default();
        let first = reading.allow(1024);
        assert_eq!(first.bytes, 1024);
        let others: Vec<_> = (0..100).map(|_| reading.allow(64 << 20)).collect();
        let all: usize = others.iter().map(|allowance| allowance.bytes).sum();
        assert!(all <= limits::UNREAD_ANSWER_BYTES + 100 * LEAST, "{all}");
        assert!(others.iter().all(|allowance| LEAST <= allowance.bytes));
        drop((first, others));
        assert_eq!(reading.0.load(Ordering::Relaxed), 0);
    }
}
