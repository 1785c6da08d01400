//! Bounds the parked messages of all queues that a node coordinates.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::queue::bounds::threshold;

/// The memory of a parked message: 2 bytes for its offset, 28 in the index, and unused capacity.
const MESSAGE_BYTES: usize = 32;
/// The state of a parked message and its timer take as much memory as this many further messages.
pub(super) const STATE_WEIGHT: usize = 5;
/// The number of messages that a queue tracks before it parks any. Smaller queues never need to rebuild an index.
const THRESHOLD: usize = 10_000;

/// A node's room for parked messages. Clones share it.
#[derive(Debug, Clone)]
pub struct ParkingBudget {
    used: Arc<AtomicUsize>,
    capacity: usize,
    pub(in crate::queue) threshold: usize,
}

impl ParkingBudget {
    /// A budget of this many bytes.
    pub fn new(bytes: usize) -> Self {
        Self {
            used: Arc::default(),
            capacity: threshold("parked_messages", 32, bytes / MESSAGE_BYTES),
            threshold: threshold("parking_threshold", 1, THRESHOLD),
        }
    }

    /// Its size in bytes.
    pub fn size(&self) -> usize {
        self.capacity * MESSAGE_BYTES
    }

    /// The bytes that are in use, which may exceed its size after a takeover.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed) * MESSAGE_BYTES
    }
}

/// The part of the budget that one queue or one index of keys has, given back when dropped.
#[derive(Debug)]
pub struct Claim {
    pub(in crate::queue) budget: ParkingBudget,
    held: usize,
}

impl Claim {
    /// One that holds nothing.
    pub fn new(budget: &ParkingBudget) -> Self {
        Self {
            budget: budget.clone(),
            held: 0,
        }
    }

    /// Holds room for this many messages. A queue that comes from another node may overdraw the budget.
    pub fn hold(&mut self, messages: usize) {
        if messages != self.held {
            self.budget.used.fetch_add(messages, Ordering::Relaxed);
            self.budget.used.fetch_sub(self.held, Ordering::Relaxed);
            self.held = messages;
        }
    }

    /// How many more messages the node can park.
    pub(in crate::queue) fn room(&self) -> usize {
        let used = self.budget.used.load(Ordering::Relaxed);
        self.budget.capacity.saturating_sub(used)
    }

    /// Whether this many more would leave half of the budget free. The other half is for parked messages alone.
    pub fn can_spare(&self, more: usize) -> bool {
        self.budget.capacity / 2 + more <= self.room()
    }
}

/// A clone holds as much again.
impl Clone for Claim {
    fn clone(&self) -> Self {
        let mut clone = Self::new(&self.budget);
        clone.hold(self.held);
        clone
    }
}

impl PartialEq for Claim {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.budget.used, &other.budget.used) && self.held == other.held
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.hold(0);
    }
}
