//! Jobs: the messages of a queue, with progress, a result and a cancellation (PROTOCOL Q31 to Q35).
//!
//! The queue's coordinator knows a job's state, and the topic `QUEUE.results` holds its progress and its result.
//! `completions` takes results from workers, `copier` moves them to that topic, and `watchers` tells their callers.

pub(crate) mod children;
mod completions;
pub(crate) mod copier;
mod description;
mod endings;
mod error;
mod events;
mod failures;
mod followed;
mod list;
mod locate;
mod operations;
mod priorities;
pub(crate) mod requests;
mod results_topic;
mod retry;
pub(crate) mod spawn;
mod state;
mod submissions;
mod successors;
mod waits;
mod watchers;
mod workers;

pub use crate::queues::JobTerms;
pub use crate::queues::results::records::results_topic;
pub use completions::{Completed, Completion};
pub use endings::{Ending, JobEndings, SeesErrors};
pub use error::JobError;
pub use events::{JobEvent, JobEvents};
pub use failures::FailureQuery;
pub use followed::FollowedJob;
pub use list::JobQuery;
pub use locate::JobLabels;
pub(crate) use waits::Waits;
pub(crate) use watchers::Watchers;
pub use workers::Failure;

use std::sync::Arc;

use self::locate::{Located, Origin};
use crate::GroupError;
use crate::coordinators::Coordinators;
use crate::dead_letters::DeadLetters;
use crate::enforcement::Enforcement;
use crate::queues::{Deliveries, Queues};
use crate::read::Reader;
use crate::read::keys::{Search, partitions_of};
use crate::topics::Topics;
use crate::transactions::Transactions;
use crate::write::Writer;
use pilgrimage_core::record::StoredRecord;
use pilgrimage_core::types::{Partition, TopicName};
use pilgrimage_node::node::Node;

/// Follows, cancels and finishes jobs.
pub struct Jobs {
    pub(crate) node: Arc<Node>,
    pub(crate) coordinators: Arc<Coordinators>,
    pub(crate) topics: Arc<Topics>,
    pub(crate) enforcement: Arc<Enforcement>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) writer: Arc<Writer>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) deliveries: Arc<Deliveries>,
    pub(crate) dead_letters: Arc<DeadLetters>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) waits: Waits,
    pub(crate) watchers: Arc<Watchers>,
}

impl Jobs {
    /// The level that this node knows of, which tells a worker what it may send.
    pub fn cluster_level(&self) -> u32 {
        self.node.store().catalog().level()
    }

    /// The last record with this key in a topic of results.
    async fn last_record(
        &self,
        results: &TopicName,
        key: &[u8],
    ) -> Result<Option<StoredRecord>, JobError> {
        Ok(self.last_among(results, key).await?.map(|it| it.1))
    }

    /// The same with its partition.
    async fn last_among(
        &self,
        results: &TopicName,
        key: &[u8],
    ) -> Result<Option<(Partition, StoredRecord)>, JobError> {
        let topic = self.node.known_topic(results).await;
        let Some(topic) = topic.map_err(GroupError::from)? else {
            return Ok(None);
        };
        let how = Search {
            in_any_tier: true,
            ..Search::default()
        };
        let partitions = partitions_of(&topic, key);
        let last = self
            .reader
            .last_among(&topic, &partitions, key, how)
            .await?;
        Ok(last.filter(|it| it.1.record.value.is_some()))
    }
}
