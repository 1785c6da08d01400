//! Use cases (layer 5): the embedded API. Everything the HTTP face can do, a program that embeds a
//! [`Broker`] can do without a listener.

mod brokers;
mod claim;
mod clocks;
mod cluster;
mod confirm;
mod controller;
mod copies;
mod embedded;
mod error;
mod fatal;
mod fetch;
mod groups;
mod host;
mod lifecycle;
mod list;
mod load;
mod membership;
mod outage;
mod parts;
mod pass;
mod past;
mod peer;
mod positions;
mod produce;
mod producers;
mod reach;
mod reconcile;
mod repair;
mod repetition;
mod replicate;
mod retention;
mod route;
mod scrub;
mod source;
mod spread;
mod status;
#[cfg(test)]
mod tests;
mod topics;
mod whereabouts;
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
