//! Filters records before they are acquired, so that a record costs nothing in the queues that exclude it (PROTOCOL Q19).
//!
//! A node's [`Router`] reads each partition once for all its subscribers, and wakes those that a record matches. Each
//! subscriber's [`Route`] then tells its queue which offsets to skip. Nothing of this is stored before that, so a crash
//! only repeats the filtering.
//!
//! The router's task makes only as many comparisons as a read pays for. Subscribers that need more are set *apart*, and
//! compare in slices on blocking threads until they have caught up.
#![allow(missing_docs, reason = "exported only to our other crates")]

mod boundaries;
mod history;
mod key_index;
mod read;
mod route;
mod router;
mod slice;
mod table;
mod turns;

pub(crate) use boundaries::FindFinishedSpans;
pub use history::{FilterHistory, LogEnds, Span};
pub use route::Route;
pub(crate) use route::{ReserveFiltered, SkipFiltered};
pub use router::Router;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use pilgrimage_core::types::GroupName;
use pilgrimage_node::node::rpc::PartitionKey;
use pilgrimage_render::filter::Filter;

/// The only consumer of a queue, with its filter.
pub struct Subscriber {
    pub queue: GroupName,
    /// The user who owns it. Costly comparisons are taken in turns by user.
    pub owner: Option<Arc<str>>,
    pub filter: Arc<Filter>,
    /// The filters of the records that were written before `filter` was set.
    pub earlier: FilterHistory<Arc<Filter>>,
    /// Whether an excluded record replaces the message of its key (PROTOCOL Q20).
    pub latest_per_key: bool,
    /// The catalog key of its subscription.
    pub entry: String,
    /// The filter is valid while that entry contains this text.
    pub revision: String,
}

/// For each queue, the offsets that its filter excludes and that it may not have skipped yet. They are sorted by partition and offset.
pub type Excluded = BTreeMap<GroupName, Vec<(PartitionKey, Range<u64>)>>;
