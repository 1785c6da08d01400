//! The memory budget for the records that polls read at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::budget::Share;
use pilgrimage_core::types::limits;

/// Bytes that polls are reading, or make answers of. Nobody waits for room: who asks while others read much is
/// given less, and comes again.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reading(Arc<AtomicUsize>);

/// So many bytes may be read, until this is dropped.
#[derive(Debug)]
pub(super) struct Allowance {
    pub(super) bytes: usize,
    all: Arc<AtomicUsize>,
    /// Its part of the node's read budget.
    pub(super) share: Share,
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
            share: Share::default(),
        }
    }
}

impl Drop for Allowance {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::Relaxed);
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
