//! The parts of a node's account that all protocols draw on.
//!
//! Waits cannot deadlock, because they have one order: requests, decoded, responses, reads, waiting reads,
//! decompression. Any other has a timeout.

mod connections;
mod converted;
mod decoded;
mod decompression;
mod lanes;
mod reads;
mod token_readers;

use std::time::Duration;

use pilgrimage_core::types::memory::MemoryPlan;

pub use connections::{Connection, Connections, Slot, TooManyConnections};
pub use converted::ConvertedBatches;
pub(crate) use decoded::record_memory;
pub use decoded::{DECODED_RECORD_BYTES, header_memory};
pub use decompression::Decompression;
pub use lanes::Lanes;
pub use pilgrimage_account::{
    Account, Budget, Exhausted, Holder, Part, PartUsage, SMALL_BYTES, Share, Unit,
};
pub use pilgrimage_node::read_memory::ReadMemory;
pub(crate) use reads::READ_COPIES;
pub use reads::ReadBudget;
pub use token_readers::{TokenReaders, TooManyReaders, Transport};

/// All budgets. Clones share them. A request charges a plain [`Budget`] through [`Budget::of_caller`].
#[derive(Debug, Clone)]
pub struct Budgets {
    /// The sizes from which they are made.
    pub plan: MemoryPlan,
    /// Lists these budgets, and those that features open for themselves.
    pub account: Account,
    /// For the connections of clients.
    pub connections: Connections,
    /// For the connections and requests of readers with browser tokens.
    pub token_readers: TokenReaders,
    /// For the recent keys and records that are kept for the readers that wait for one key.
    pub key_readers: Budget,
    /// For the requests of HTTP/2 that are in progress. Not counted without a memory limit.
    pub streams: Option<Budget>,
    /// For request bodies that wait to be appended.
    pub requests: Budget,
    /// For batches while they are decompressed.
    pub decompression: Decompression,
    /// For what requests grow by when they are decoded.
    pub decoded: Budget,
    /// For records that are being read and rendered.
    pub reads: ReadBudget,
    /// For responses that clients have not read yet.
    pub responses: Budget,
    /// For the fetch sessions of Kafka consumers.
    pub fetch_sessions: Budget,
    /// Keeps batches that were compressed for Kafka consumers.
    pub converted: ConvertedBatches,
}

impl Budgets {
    pub(crate) fn new(account: Account) -> Self {
        let plan = account.plan();
        let open = |name, exhausted, bytes| account.open(Part::memory(name, exhausted), bytes);
        let decompression = Decompression::new(&account, plan);
        // A memory limit has nothing to spare, so the cache then takes from the responses that it is for.
        let spared = plan.limit().map(|_| plan.responses() / 16);
        let connections = Connections::new(&account, plan);
        Self {
            plan,
            token_readers: TokenReaders::new(&account, plan, &connections),
            key_readers: open(
                "key_readers",
                Exhausted::Responses,
                plan.cache(KEY_READERS_BYTES),
            ),
            connections,
            streams: plan
                .limit()
                .map(|_| account.open(count("streams"), plan.connections())),
            requests: open("requests", Exhausted::Requests, plan.requests()),
            decoded: open("decoded", Exhausted::Requests, plan.decoded()),
            reads: ReadBudget::new(&account, plan, decompression.clone()),
            decompression,
            responses: open(
                "responses",
                Exhausted::Responses,
                plan.responses() - spared.unwrap_or(0),
            ),
            fetch_sessions: open(
                "fetch_sessions",
                Exhausted::Responses,
                plan.fetch_sessions(),
            ),
            converted: ConvertedBatches::new(&account, spared.unwrap_or(CONVERTED_BYTES)),
            account,
        }
    }

    /// Whether the node has a memory limit.
    pub fn is_limited(&self) -> bool {
        self.plan.limit().is_some()
    }
}

/// A part that counts connections or requests.
fn count(name: &'static str) -> Part {
    Part {
        unit: Unit::Count,
        ..Part::memory(name, Exhausted::Requests)
    }
}

/// The size of [`ConvertedBatches`] without a memory limit.
const CONVERTED_BYTES: usize = 32 * 1024 * 1024;
/// The size of the budget for readers of keys without a memory limit.
const KEY_READERS_BYTES: usize = 64 * 1024 * 1024;
/// How long a read waits for its share of the response budget.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Under a memory limit, how long a small request waits behind large ones.
pub const BRIEF_TIMEOUT: Duration = Duration::from_secs(2);
/// Under a memory limit, a write without acknowledgement that is larger keeps its share until it is appended.
pub const UNAWAITED_BYTES: usize = 16 * 1024;
