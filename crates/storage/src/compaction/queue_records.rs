//! The records that queues write. They repeat a key without giving it a new value, so they supersede nothing
//! (PROTOCOL K1).

use std::collections::HashMap;

use super::letter::is_letter;
use pilgrimage_core::record::{Header, RecordRef, RedrivenCopy, hash_key};

/// Memory for the keys of the copies that one pass compacts, and what each key takes besides its bytes.
const COPIED_KEYS_BYTES: usize = 4 * 1024 * 1024;
const KEY_OVERHEAD: usize = 128;

/// How compaction treats a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A value or a tombstone of its key.
    State,
    /// A redriven copy that only its own queue delivers.
    Copy,
    /// A dead letter.
    Letter,
}

impl Kind {
    /// `batch` is the header as the log of `topic` stores it.
    pub(super) fn of(topic: &str, batch: &Header, record: &RecordRef<'_>) -> Self {
        if RedrivenCopy::of(batch, record).is_some_and(|copy| copy.replaces.is_none()) {
            Self::Copy
        } else if is_letter(topic, batch, record) {
            Self::Letter
        } else {
            Self::State
        }
    }
}

/// The hash of a value. None is a tombstone.
type ValueHash = Option<[u8; 16]>;

/// Finds the copies that were redriven after their key had changed, before the topic was compacted.
#[derive(Default)]
pub(super) struct CopiedKeys {
    /// The value of each key that has a copy, once the pass has come by it.
    values: HashMap<Vec<u8>, Option<ValueHash>>,
    bytes: usize,
}

impl CopiedKeys {
    /// Adds the key of a copy. Returns false if there is no room.
    pub(super) fn insert(&mut self, key: &[u8]) -> bool {
        if COPIED_KEYS_BYTES <= self.bytes {
            return false;
        }
        if self.values.insert(key.to_vec(), None).is_none() {
            self.bytes += key.len() + KEY_OVERHEAD;
        }
        true
    }

    /// Notes a record that is no copy. Records must come in the order of the log.
    pub(super) fn observe(&mut self, key: &[u8], value: Option<&[u8]>) {
        if let Some(known) = self.values.get_mut(key) {
            *known = Some(value.map(hash_key));
        }
    }

    /// Whether the key has another value than this copy.
    pub(super) fn is_outdated(&self, key: &[u8], value: Option<&[u8]>) -> bool {
        let known = self.values.get(key).copied().flatten();
        known.is_some_and(|known| known != value.map(hash_key))
    }
}
