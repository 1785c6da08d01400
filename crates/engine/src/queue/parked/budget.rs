//! Bounds the memory of the messages of all queues that a node coordinates. It is counted in parked messages.

use pilgrimage_account::{Gauge, Meter};
use pilgrimage_core::types::memory::MemoryPlan;

use crate::queue::bounds::threshold;
use crate::queue::fair::KEY_WEIGHT;

/// The memory of a parked message: 2 bytes for its offset, 28 in the index, and unused capacity.
pub(crate) const MESSAGE_BYTES: usize = 32;
/// A message that is tracked, or parked with its state, takes as much memory as this many parked ones.
pub(super) const STATE_WEIGHT: usize = 6;
/// The number of messages that a queue tracks before it parks any. Smaller queues never need to rebuild an index.
const THRESHOLD: usize = 10_000;
/// How many messages a queue may track beyond the budget, so that it delivers whatever the others hold.
const OVERDRAFT: usize = 250;

pub(crate) fn overdraft() -> usize {
    threshold("queue_overdraft", 8, OVERDRAFT)
}

/// A node's room for the messages of queues. Clones share it.
#[derive(Debug, Clone)]
pub struct ParkingBudget {
    memory: Gauge,
    /// The part of that memory which fair queues have borrowed to read ahead. It is a sixteenth on top of the capacity.
    loans: Gauge,
    /// What keys have spent of a `key_rate`, in bytes.
    pub(crate) rates: Gauge,
    capacity: usize,
    pub(crate) threshold: usize,
    /// Whether tracked messages are charged too.
    pub(crate) covers_tracked: bool,
}

impl ParkingBudget {
    /// A budget of this many bytes for parked messages.
    pub fn new(bytes: usize) -> Self {
        let capacity = threshold("parked_messages", 32, bytes / MESSAGE_BYTES);
        Self {
            memory: Gauge::new(capacity * MESSAGE_BYTES),
            loans: Gauge::new(capacity / 16),
            rates: Gauge::new(MemoryPlan::default().key_rates()),
            capacity,
            threshold: threshold("parking_threshold", 1, THRESHOLD),
            covers_tracked: false,
        }
    }

    /// The budget of a node. Under a memory limit, it covers every message that a queue knows.
    pub fn of(memory: MemoryPlan) -> Self {
        Self {
            covers_tracked: memory.limit().is_some(),
            rates: Gauge::new(memory.key_rates()),
            ..Self::new(memory.parked_messages())
        }
    }

    /// Its part of the node's account.
    pub fn gauge(&self) -> Gauge {
        self.memory.clone()
    }

    /// The part for spent rates.
    pub fn rates_gauge(&self) -> Gauge {
        self.rates.clone()
    }

    /// Its size in bytes.
    pub fn size(&self) -> usize {
        self.memory.size()
    }

    /// The bytes that are in use, which may exceed its size after a takeover, and by what fair queues borrow.
    pub fn used(&self) -> usize {
        self.memory.used()
    }

    /// What is left of the first `part`.
    fn left_of(&self, part: usize) -> usize {
        (part + self.loans.used()).saturating_sub(self.used() / MESSAGE_BYTES)
    }

    fn exchange(&self, old: usize, new: usize) {
        self.memory
            .exchange(old * MESSAGE_BYTES, new * MESSAGE_BYTES);
    }
}

/// The part of the budget that one queue or one index of keys has, given back when dropped.
#[derive(Debug)]
pub struct Claim {
    pub(crate) budget: ParkingBudget,
    held: usize,
    /// How much of that is on loan.
    borrowed: usize,
    rate_bytes: usize,
    tracked: usize,
    /// How many of the tracked messages came within the queue's share, or with a takeover. None before the first count.
    covered: Option<usize>,
}

impl Claim {
    /// One that holds nothing.
    pub fn new(budget: &ParkingBudget) -> Self {
        Self {
            budget: budget.clone(),
            held: 0,
            borrowed: 0,
            rate_bytes: 0,
            tracked: 0,
            covered: None,
        }
    }

    /// Holds room for this many messages. A queue that comes from another node may overdraw the budget.
    pub fn hold(&mut self, messages: usize) {
        let before = std::mem::replace(&mut self.held, messages);
        self.budget.exchange(before, messages);
        if messages < before && 0 < self.borrowed {
            let repaid = self.borrowed.min(before - messages);
            self.borrowed -= repaid;
            self.budget.loans.exchange(repaid, 0);
        }
    }

    /// Holds room for this many more messages on loan. The first room that the queue frees repays it.
    pub(super) fn borrow(&mut self, messages: usize) {
        self.hold_more(messages);
        self.borrowed += messages;
        self.budget.loans.exchange(0, messages);
    }

    /// How much more a fair queue may borrow once the budget is nearly full: a quarter of what the others leave. No
    /// other message can take that room, so retries and delays do not end the fairness of any queue.
    pub(super) fn room_on_loan(&self) -> usize {
        let ParkingBudget {
            loans, capacity, ..
        } = &self.budget;
        let share = (loans.size() + self.borrowed).saturating_sub(loans.used()) / 4;
        match self.budget.left_of(*capacity) < capacity / 8 {
            true => share.saturating_sub(self.borrowed),
            false => 0,
        }
    }

    /// The same for so many more, until the next [`hold`](Self::hold).
    pub(crate) fn hold_more(&mut self, messages: usize) {
        self.hold(self.held + messages);
    }

    /// The same for the messages that a queue tracks.
    pub(crate) fn track(&mut self, messages: usize) {
        if self.budget.covers_tracked {
            let before = std::mem::replace(&mut self.tracked, messages);
            (self.budget).exchange(STATE_WEIGHT * before, STATE_WEIGHT * messages);
            let covered = self.covered.filter(|_| self.share() < Some(messages));
            self.covered = Some(covered.map_or(messages, |it| it.min(messages)));
        }
    }

    /// Holds these bytes of spent rates, and returns whether they may grow. A queue leaves a third of what it takes.
    pub(crate) fn hold_rates(&mut self, bytes: usize) -> bool {
        let rates = &self.budget.rates;
        rates.exchange(std::mem::replace(&mut self.rate_bytes, bytes), bytes);
        bytes / 3 < rates.size().saturating_sub(rates.used())
    }

    /// How many messages the queue may track within the budget: it leaves as much room to the others as it takes.
    pub(crate) fn share(&self) -> Option<usize> {
        let free = self.budget.left_of(self.budget.capacity) / STATE_WEIGHT;
        (self.budget.covers_tracked).then_some(free.midpoint(self.tracked))
    }

    /// The same with its overdraft.
    pub(crate) fn limit(&self) -> Option<usize> {
        Some(self.share()?.max(self.covered? + overdraft()))
    }

    /// How many more messages the node tracks that it could park. They may take the first eighth of the budget.
    pub(super) fn room_to_track(&self) -> usize {
        match self.budget.covers_tracked {
            true => self.budget.left_of(self.budget.capacity / 8) / STATE_WEIGHT,
            false => usize::MAX,
        }
    }

    /// How many more messages the node can park, if need be `in_place_of_tracked` ones. The last sixteenth of the
    /// budget is for deliveries.
    pub(crate) fn room(&self, in_place_of_tracked: bool) -> usize {
        let capacity = self.budget.capacity;
        let reserve = usize::from(self.budget.covers_tracked) * capacity / 16;
        let freed = usize::from(in_place_of_tracked) * STATE_WEIGHT * self.tracked;
        self.budget.left_of(capacity - reserve + freed)
    }

    /// How many more messages a fair queue can read ahead, which has `ahead` already. The first half of the budget is for
    /// any of them. Beyond it, each gets a part of what the others leave, so that one backlog does not end the fairness
    /// of other queues. That part is small in the last quarter, which is mainly for messages that cannot stay in the log.
    pub(super) fn room_ahead(&self, ahead: usize) -> usize {
        let left = |quarters: usize| self.budget.left_of(self.budget.capacity * quarters / 4);
        let share = ((left(3) + ahead) / 4).max((left(4) + ahead) / 12);
        (left(2).max(share.saturating_sub(ahead))).min(self.room(false))
    }

    /// Whether that room, or a loan, is worth a read.
    pub(super) fn has_room_ahead(&self, ahead: usize) -> bool {
        let least = (self.budget.capacity / 256).min(ahead / 4).max(KEY_WEIGHT);
        least < self.room_ahead(ahead).max(self.room_on_loan())
    }

    /// Whether this many more would leave half of the budget free. The other half is for messages alone.
    pub fn can_spare(&self, more: usize) -> bool {
        self.budget.capacity / 2 + more <= self.budget.left_of(self.budget.capacity)
    }
}

/// A clone holds as much again.
impl Clone for Claim {
    fn clone(&self) -> Self {
        self.budget.rates.exchange(0, self.rate_bytes);
        self.budget.loans.exchange(0, self.borrowed);
        (self.budget).exchange(0, self.held + STATE_WEIGHT * self.tracked);
        Self {
            budget: self.budget.clone(),
            ..*self
        }
    }
}

impl PartialEq for Claim {
    fn eq(&self, other: &Self) -> bool {
        self.budget.memory == other.budget.memory
            && (self.held, self.tracked, self.covered) == (other.held, other.tracked, other.covered)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.hold_rates(0);
        self.budget.loans.exchange(self.borrowed, 0);
        (self.budget).exchange(self.held + STATE_WEIGHT * self.tracked, 0);
    }
}
