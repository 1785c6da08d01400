//! Bounds how many waiting consumers of a queue look for messages at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::Semaphore;

use pilgrimage_core::types::GroupName;

/// Consumers of one queue that look at the same time whether there is something new.
const LOOKING: usize = 8;

/// Who waits for messages of a queue. With a thousand of them each new message would have all of them look at every
/// partition, and one find it: so a few look, and the others stand in line.
#[derive(Debug, Clone, Default)]
pub(crate) struct Looking(Arc<Mutex<BTreeMap<GroupName, Weak<Semaphore>>>>);

impl Looking {
    /// Whoever holds a permit may look. It is given up as soon as something is found, so that the next in line
    /// sees what is left.
    pub(crate) fn of(&self, queue: &GroupName) -> Arc<Semaphore> {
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
