//! A replicated state machine for each partition of the internal topic [`TOPIC`]. It owns the consumer groups, queues
//! and transactions whose names map to that partition.
//!
//! The partition's leader applies a request to its state in memory, with the pure cores
//! ([`group`](pilgrimage_engine::group), [`queue`](pilgrimage_engine::queue)). It proposes the changes as entries of
//! the log, and responds once they are committed (PROTOCOL G1, Q1). If an append fails or the leadership ends, it
//! drops the state, and the next leader replays the log.
//!
//! Start with `leader`, which has the loop. `task` loads the `state`, `pipeline` batches the entries, `snapshots`
//! compacts the log, `checkpoints` shortens the next replay, and `audit` compares the state with the log.

mod alarm;
mod announcements;
mod audit;
mod checkpoints;
mod classic;
mod context;
mod deleted_queues;
mod encoded;
mod ended;
mod handle;
mod leader;
mod logged;
mod lost;
mod pipeline;
mod redact;
mod snapshots;
mod state;
mod stopwatch;
mod subject;
mod subjects;
mod table;
mod task;
#[doc(hidden)]
pub mod testing;
mod transaction;
mod transactional_ids;
mod wakeups;

pub use announcements::{Announced, AnnouncedResult, AnnouncementLog};
pub use context::Context;
pub use handle::{Coordinator, Lost, PendingCommit};
pub(crate) use lost::filler;
pub(crate) use redact::redact;
pub use state::{Entry, SubjectState};
pub use subject::Subject;
pub use table::Table;
pub use task::{DeletesBy, spawn};
pub use transaction::{Parent, Transaction, TransactionAppend};
pub use wakeups::{WakeupLog, Woken};

/// The internal topic that holds the state of groups, queues and transactions.
pub const TOPIC: &str = "__groups";
