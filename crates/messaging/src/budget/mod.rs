//! A node's account of memory and connections. All protocols draw on the same parts of it.
//!
//! Waits cannot deadlock, because they have one order: requests, decoded, responses, reads. Any other has a timeout.

mod account;
mod ledger;
mod reads;
mod share;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::connections::Connections;
use pilgrimage_core::types::limits;
use pilgrimage_core::types::memory::MemoryPlan;

pub use account::{Account, Part, PartUsage, Unit};
pub use ledger::Holder;
pub(crate) use reads::READ_COPIES;
pub use reads::ReadBudget;
pub use share::{Budget, Exhausted, Share};

/// All budgets. Clones share them.
#[derive(Debug, Clone)]
pub struct Budgets {
    /// The sizes from which they are made.
    pub plan: MemoryPlan,
    /// Lists these budgets, and those that features open for themselves.
    pub account: Account,
    /// For file descriptors.
    pub connections: Connections,
    /// For request bodies that wait to be appended.
    pub requests: Budget,
    /// For batches that are being decompressed. Their memory is in no other budget until their size is known.
    pub decompressions: Arc<Semaphore>,
    /// For what requests grow by when they are decoded.
    pub decoded: Budget,
    /// For records that are being read and rendered.
    pub reads: ReadBudget,
    /// For responses that clients have not read yet.
    pub responses: Budget,
}

impl Budgets {
    pub(crate) fn new(plan: MemoryPlan) -> Self {
        let account = Account::new(plan);
        let open = |name, exhausted, bytes| account.open(Part::memory(name, exhausted), bytes);
        Self {
            plan,
            connections: Connections::new(plan.connections()),
            requests: open("requests", Exhausted::Requests, plan.requests()),
            decompressions: Arc::new(Semaphore::new(plan.concurrency(limits::BATCH_BYTES, 4))),
            decoded: open("decoded", Exhausted::Requests, plan.decoded()),
            reads: ReadBudget::new(&account, plan),
            responses: open("responses", Exhausted::Responses, plan.responses()),
            account,
        }
    }

    /// Whether the node has a memory limit.
    pub fn is_limited(&self) -> bool {
        self.plan.limit().is_some()
    }
}

/// How long a read waits for its share of the response budget.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Under a memory limit, how long a small request waits behind large ones.
pub const BRIEF_TIMEOUT: Duration = Duration::from_secs(2);
/// Under a memory limit, responses and deliveries up to this size go out even when their budget is spent.
pub const SMALL_BYTES: usize = 16 * 1024;
/// Under a memory limit, a write without acknowledgement that is larger keeps its share until it is appended.
pub const UNAWAITED_BYTES: usize = 16 * 1024;
