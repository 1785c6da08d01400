//! Use cases (layer 5): the embedded API. Everything the HTTP face can do, a program that embeds a
//! [`Broker`] can do without a listener.

mod brokers;
#[path = "../node/dir_lock.rs"]
mod claim;
#[path = "../node/cluster_time.rs"]
mod clocks;
#[path = "admin/mod.rs"]
mod cluster;
#[path = "../node/read_index.rs"]
mod confirm;
#[path = "../controller/control_loop.rs"]
mod controller;
#[path = "../controller/auto_replication.rs"]
mod copies;
mod embedded;
mod error;
#[path = "../node/fatal.rs"]
mod fatal;
#[path = "read/mod.rs"]
mod fetch;
#[path = "coordinators/mod.rs"]
mod groups;
#[path = "../replica/log_dirs.rs"]
mod host;
mod lifecycle;
#[path = "write/streamed.rs"]
mod list;
#[path = "admin/load.rs"]
mod load;
#[path = "../membership/join.rs"]
mod membership;
#[path = "../membership/quorum_loss.rs"]
mod outage;
#[path = "write/streamed_leader.rs"]
mod parts;
#[path = "write/forward.rs"]
mod pass;
#[path = "../node/shutdown_marker.rs"]
mod past;
mod peer;
#[path = "read/positions.rs"]
mod positions;
#[path = "write/mod.rs"]
mod produce;
#[path = "write/idempotence.rs"]
mod producers;
#[path = "../controller/peer_probe.rs"]
mod reach;
#[path = "../replica/reconcile.rs"]
mod reconcile;
#[path = "../replica/repair.rs"]
mod repair;
#[path = "write/retry_lookup.rs"]
mod repetition;
#[path = "../replica/replication_stream.rs"]
mod replicate;
#[path = "../replica/retention.rs"]
mod retention;
#[path = "../node/routing.rs"]
mod route;
#[path = "../replica/scrub.rs"]
mod scrub;
#[path = "read/follower.rs"]
mod source;
#[path = "write/batching.rs"]
mod spread;
#[path = "admin/status.rs"]
mod status;
#[cfg(test)]
mod tests;
mod topics;
#[path = "../membership/addresses.rs"]
mod whereabouts;
#[path = "../replica/nonempty_marker.rs"]
mod witness;

pub use crate::tasks::Verdict;
pub use crate::types::Acks;
pub use brokers::{BrokerError, Brokers, StartOptions};
pub use cluster::{
    Asked, ClusterError, ClusterStatus, Copying, Finding, HeldPartition, MetadataReport,
    NodeDescription, NodeReport, PartitionCounts, PartitionProgress, Recovered, ReplicaMove,
    Severity,
};
pub use embedded::Subscription;
pub use error::{FetchError, OpenError, ProduceError, TopicError, UnknownPartition};
pub use fatal::Fatal;
pub use fetch::{Fetched, From};
pub use groups::{
    Acquire, Consumer, ConsumerError, DEAD_LETTER_HEADERS, DELIVER_AFTER, DELIVER_AT,
    FinishedMessages, FinishedOffsets, GroupDescription, GroupError, GroupRecord, Lags, Listed,
    ListedGroup, ListedQueue, Message, OffsetReset, Page, PartitionOffset, Place, Poll, Polled,
    Portion, QueueDescription, QueuePartition, ResetOffsets, SESSION, Skipped, Transacted,
    TransactionRequest, Worker,
};
pub use lifecycle::{ClusterOptions, Options};
pub use list::RecordList;
pub use load::{Load, Process};
pub use pass::{Elsewhere, Passed, PassedAnswer, PassedRequest};
pub use positions::ConsumeError;
pub use produce::{Placed, Produced};
pub use producers::{Once, Produce};
pub use repair::{DamageState, DamagedRange};
pub use route::RouteError;
pub use scrub::Scrub;
pub use source::Source;
pub use status::Status;
pub use topics::{PartitionStatus, TopicDescription};

use std::sync::Arc;

use lifecycle::Inner;

/// A broker: topics, their partitions and the positions of consumers, kept in one directory.
///
/// Cheap to clone; all clones are the same broker. [`close`](Broker::close) it to release its
/// directory; a broker that is only dropped loses nothing it acknowledged.
#[derive(Clone)]
pub struct Broker {
    inner: Arc<Inner>,
}

impl Broker {
    fn of(inner: &Arc<Inner>) -> Self {
        Self {
            inner: inner.clone(),
        }
    }
}

impl std::fmt::Debug for Broker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Broker({} at {})",
            self.inner.options.id,
            self.inner.options.storage.display()
        )
    }
}
