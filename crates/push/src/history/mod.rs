//! Keeps the attempts of all subscriptions in one internal topic, whose retention bounds them.

mod format;
mod keys;
mod queries;
mod search;
mod writer;

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use tokio::sync::Semaphore;

pub(crate) use self::format::QueueId;
pub(crate) use self::keys::set_key;
pub use self::queries::{AttemptSearch, KeptAttempts};
pub(crate) use self::writer::Recorder;
use pilgrimage_core::types::Partition;
use pilgrimage_messaging::Messaging;
use pilgrimage_messaging::Reader;
use pilgrimage_messaging::budget::{Budget, Exhausted, Part, ReadBudget};
use pilgrimage_messaging::write::Writer;
use pilgrimage_node::node::Node;

/// Failures have a partition of their own, so that a flood of accepted requests does not push them out.
const FAILED: Partition = Partition(0);
const ACCEPTED: Partition = Partition(1);
/// The memory of the attempts that wait to be written, without a memory limit.
const BUFFER_BYTES: usize = 8 * 1024 * 1024;
/// Searches that run on a node at once.
const SEARCHES: usize = 4;
/// One user can have four of these.
const LARGE_SEARCHES: usize = 5;

pub(crate) struct History {
    node: Arc<Node>,
    reader: Arc<Reader>,
    writer: Arc<Writer>,
    reads: ReadBudget,
    buffer: Budget,
    searches: Arc<Semaphore>,
    /// Bounds the searches that hold many attempts, whether they run or wait. Each user leaves a share to the others.
    large_searches: Budget,
    /// Set while this node runs subscriptions.
    pub(crate) recorder: ArcSwapOption<Recorder>,
}

impl History {
    pub(crate) fn new(node: &Arc<Node>, messaging: &Messaging) -> Self {
        let budgets = &messaging.budgets;
        let part = Part::memory("push_history", Exhausted::Responses);
        Self {
            node: node.clone(),
            reader: messaging.reader.clone(),
            writer: messaging.writer.clone(),
            reads: budgets.reads.clone(),
            buffer: budgets.account.open(part, budgets.plan.cache(BUFFER_BYTES)),
            searches: Arc::new(Semaphore::new(SEARCHES)),
            large_searches: Budget::counted(LARGE_SEARCHES, Exhausted::Responses),
            recorder: ArcSwapOption::empty(),
        }
    }
}
