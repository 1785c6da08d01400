//! Pages that a [`Host`] keeps on disk.

use std::sync::Arc;

use super::memory::{Host, Slot};

/// A list of pages, which are freed with it.
#[derive(Debug)]
pub(super) struct StoredPages {
    host: Arc<dyn Host>,
    slots: Vec<Slot>,
}

impl StoredPages {
    pub(super) fn new(host: &Arc<dyn Host>, capacity: usize) -> Self {
        Self {
            host: host.clone(),
            slots: Vec::with_capacity(capacity),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn memory(&self) -> usize {
        self.slots.capacity() * size_of::<Slot>()
    }

    pub(super) fn push(&mut self, page: &[u8]) {
        self.slots.push(self.host.store(page));
    }

    pub(super) fn append(&mut self, mut later: Self) {
        self.slots.reserve_exact(later.len());
        self.slots.append(&mut later.slots);
    }

    /// A page is empty if it cannot be read, which the host then reports.
    pub(super) fn read(&self, number: usize) -> Vec<u8> {
        self.host.read(self.slots[number]).unwrap_or_default()
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = Vec<u8>> {
        (0..self.len()).map(|number| self.read(number))
    }
}

impl Clone for StoredPages {
    fn clone(&self) -> Self {
        let mut copy = Self::new(&self.host, self.len());
        self.iter().for_each(|page| copy.push(&page));
        copy
    }
}

impl Drop for StoredPages {
    fn drop(&mut self) {
        self.slots.iter().for_each(|slot| self.host.free(*slot));
    }
}
