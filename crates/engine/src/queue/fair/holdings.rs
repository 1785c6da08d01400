//! Keeps the retries and locks of some keys from taking all the room in which a full queue delivers.

use std::collections::HashMap;

use crate::queue::Key;
use crate::queue::bounds::threshold;

/// In a full queue, a key with this many unfinished deliveries gets only its retries.
const MANY: u32 = 16;

/// For each key, how many of its tracked messages have been delivered: they are locked, or wait for a retry.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Holdings(HashMap<Key, u32>);

impl Holdings {
    pub(crate) fn add(&mut self, key: Key) {
        *self.0.entry(key).or_default() += 1;
    }

    pub(crate) fn remove(&mut self, key: Key) {
        match self.0.get_mut(&key) {
            Some(count) if 1 < *count => *count -= 1,
            _ => _ = self.0.remove(&key),
        }
        if 4 * self.0.len() + 256 < self.0.capacity() {
            self.0.shrink_to_fit();
        }
    }

    /// Whether the key has its share of a full queue, with `reserved` more messages.
    pub(crate) fn has_many(&self, key: Key, reserved: u32) -> bool {
        threshold("key_holdings", 1, MANY) <= self.0.get(&key).unwrap_or(&0) + reserved
    }
}
