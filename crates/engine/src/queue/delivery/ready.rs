//! The order in which a partition's due messages are delivered (PROTOCOL Q25).

use std::collections::BTreeSet;

/// The tracked messages that can be delivered now. They go out in *rounds*, each by offset, so that reads stay close
/// together. A message that falls due joins the next round, and so cannot overtake another one twice.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Ready {
    current: BTreeSet<u64>,
    next: BTreeSet<u64>,
    /// The messages in reservations. One that comes back undelivered keeps its turn.
    reserved: BTreeSet<u64>,
    has_new_round: bool,
}

impl Ready {
    pub(crate) fn is_empty(&self) -> bool {
        self.current.is_empty() && self.next.is_empty()
    }

    #[cfg(test)]
    pub(crate) fn offsets(&self) -> BTreeSet<u64> {
        &self.current | &self.next
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> {
        self.current.iter().chain(&self.next).copied()
    }

    pub(crate) fn contains(&self, offset: u64) -> bool {
        self.current.contains(&offset) || self.next.contains(&offset)
    }

    pub(crate) fn is_current(&self, offset: u64) -> bool {
        self.current.contains(&offset)
    }

    /// Moves a message from the next round into the current one.
    pub(crate) fn advance(&mut self, offset: u64) {
        if self.next.remove(&offset) {
            self.current.insert(offset);
        }
    }

    pub(crate) fn insert(&mut self, offset: u64) {
        match self.reserved.remove(&offset) || self.current.contains(&offset) {
            true => self.current.insert(offset),
            false => self.next.insert(offset),
        };
    }

    pub(crate) fn remove(&mut self, offset: u64) {
        for offsets in [&mut self.current, &mut self.next, &mut self.reserved] {
            offsets.remove(&offset);
        }
    }

    /// The message whose turn it is.
    pub(crate) fn first(&mut self) -> Option<u64> {
        if self.current.is_empty() && !self.next.is_empty() {
            std::mem::swap(&mut self.current, &mut self.next);
            self.has_new_round = true;
        }
        self.current.first().copied()
    }

    pub(crate) fn reserve(&mut self, offset: u64) {
        self.remove(offset);
        self.reserved.insert(offset);
    }

    pub(crate) fn is_reserved(&self, offset: u64) -> bool {
        self.reserved.contains(&offset)
    }

    /// Whether a round has begun since the last call.
    pub(crate) fn take_new_round(&mut self) -> bool {
        std::mem::take(&mut self.has_new_round)
    }
}
