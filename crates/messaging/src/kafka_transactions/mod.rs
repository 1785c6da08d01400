//! Kafka transactions, without their wire format (PROTOCOL 2.24). The rules are in `pilgrimage_core::transaction`.

#![allow(missing_docs, reason = "exported only to our other crates")]

pub(crate) mod completion;
mod inspect;
pub(crate) mod orphans;
pub mod requests;

use std::sync::Arc;
use std::time::Duration;

use self::completion::{Completions, Ending};
use self::requests::Verify;
use crate::coordinators::{Coordinators, GroupError};
use crate::objects::creator;
use crate::write::Writer;
use pilgrimage_core::record::{Decision, TransactionKey};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::transaction::{
    ID_BYTES, Init, Participants, ProducerEpoch, Refusal, TransactionalId, hash_id,
};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{NodeId, Partition};
use pilgrimage_node::coordinator::{Context, Lost};
use pilgrimage_node::node::{Node, Site, Topic};
use pilgrimage_node::replica::Replicas;

pub use inspect::AbortTransactionError;

/// How long a response waits for the participants to store a decision.
const COMPLETION_WAIT: Duration = Duration::from_secs(1);

/// Why a producer's request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KafkaTransactionError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("this node does not coordinate the transactional id")]
    NotCoordinator,
    #[error("{0}")]
    Unavailable(String),
}

impl From<GroupError> for KafkaTransactionError {
    fn from(error: GroupError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<Lost> for KafkaTransactionError {
    fn from(lost: Lost) -> Self {
        match lost {
            Lost::NotHere | Lost::Unknown(_) => Self::NotCoordinator,
            Lost::Overloaded | Lost::Refused(_) => Self::Unavailable(lost.to_string()),
        }
    }
}

/// The transactions of Kafka producers. Callers check the rights.
pub struct KafkaTransactions {
    node: Arc<Node>,
    replicas: Arc<Replicas>,
    coordinators: Arc<Coordinators>,
    writer: Arc<Writer>,
    completions: Completions,
}

impl KafkaTransactions {
    pub(crate) fn new(
        node: &Arc<Node>,
        replicas: &Arc<Replicas>,
        coordinators: &Arc<Coordinators>,
        writer: &Arc<Writer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            replicas: replicas.clone(),
            coordinators: coordinators.clone(),
            writer: writer.clone(),
            completions: Completions::default(),
        })
    }

    /// Whether there may be any transactional id.
    fn is_in_use(&self) -> bool {
        self.coordinators.has_groups()
    }

    /// The user for whom the caller's ids count.
    fn owner(&self) -> Option<String> {
        creator().map(|name| name.to_string())
    }

    /// The hash of an id that may be used.
    fn checked(&self, name: &str) -> Result<u128, KafkaTransactionError> {
        match name.len() {
            1..=ID_BYTES => Ok(hash_id(name)),
            _ => Err(Refusal::InvalidId.into()),
        }
    }

    /// The partition whose leader coordinates an id.
    async fn locate(&self, id: u128) -> Result<(Arc<Topic>, Partition), GroupError> {
        let topic = self.coordinators.groups_topic().await?;
        let partition = Partition(id as u32 % topic.entry.settings.partitions);
        Ok((topic, partition))
    }

    #[boxed]
    pub async fn find_coordinator(&self, name: &str) -> Result<NodeId, KafkaTransactionError> {
        let (topic, partition) = self.locate(hash_id(name)).await?;
        match self
            .node
            .site(&topic, partition)
            .await
            .map_err(GroupError::from)?
        {
            Site::Here(_) => Ok(self.node.id()),
            Site::There(leader) => Ok(leader),
        }
    }

    /// Runs `work` in the id's coordinator, and returns once all that it changed or saw is committed. Nothing is
    /// forwarded: a node that wakes from a pause would pass an old EndTxn into the producer's next transaction.
    async fn run<T: Send + 'static>(
        &self,
        id: u128,
        work: impl FnOnce(&mut Context<'_>) -> T + Send + 'static,
    ) -> Result<T, KafkaTransactionError> {
        let (_, partition) = self.locate(id).await?;
        let hosted = self.coordinators.hosted();
        let (handle, coordinator) = hosted.get(&partition).ok_or(Lost::NotHere)?;
        let (response, standing) = self
            .coordinators
            .begin_work(handle, coordinator, true, work)
            .await?;
        self.coordinators.confirm(Some(standing)).await?;
        Ok(response)
    }

    /// The same for a change. If it leaves a transaction ending, this waits a moment for that.
    async fn change<T: Send + 'static>(
        self: &Arc<Self>,
        id: u128,
        work: impl FnOnce(&mut Context<'_>) -> Option<Result<T, Refusal>> + Send + 'static,
    ) -> Result<T, KafkaTransactionError> {
        let work = move |context: &mut Context<'_>| {
            (
                work(context),
                context.transactional_id(id).as_deref().and_then(Ending::of),
            )
        };
        let (response, ending) = self.run(id, work).await?;
        if let Some(ending) = ending {
            let _ = tokio::time::timeout(
                tuning::deadline(COMPLETION_WAIT),
                self.complete(ending).cancelled(),
            )
            .await;
        }
        Ok(response.unwrap_or(Err(Refusal::UnknownProducer))?)
    }

    /// Starts a producer, which fences its predecessors and aborts their open transaction.
    #[boxed]
    pub async fn init(
        self: &Arc<Self>,
        name: &str,
        timeout_ms: u32,
        was: Option<ProducerEpoch>,
    ) -> Result<ProducerEpoch, KafkaTransactionError> {
        let (id, mut fresh, mut has_waited) = (self.checked(name)?, None, false);
        loop {
            let owner = self.owner();
            let (name, init) = (
                name.to_owned(),
                Init {
                    timeout_ms,
                    was,
                    fresh,
                },
            );
            let started = self.change(id, move |context| {
                let absent = TransactionalId::new(&name, context.rollback());
                context.change_id(id, Some(&absent), |state| {
                    let producer = state.init(init)?;
                    if producer.is_some() {
                        state.owner = owner;
                    }
                    Ok(producer)
                })
            });
            match started.await {
                Ok(Some(producer)) => return Ok(producer),
                Ok(None) => {
                    fresh = Some(
                        self.writer
                            .new_producer()
                            .await
                            .map_err(GroupError::from)?
                            .id,
                    )
                }
                Err(KafkaTransactionError::Refused(Refusal::Concurrent)) if !has_waited => {
                    has_waited = true
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Adds partitions or groups to the producer's transaction, or begins one with them.
    #[boxed]
    pub async fn add(
        self: &Arc<Self>,
        name: &str,
        producer: ProducerEpoch,
        more: Participants,
    ) -> Result<(), KafkaTransactionError> {
        let (id, owner) = (self.checked(name)?, self.owner());
        let added = self.change(id, move |context| {
            let (is_full, now) = (!context.has_room_for_transaction(&owner), context.wall);
            context.change_id(id, None, |state| match is_full && !state.is_active() {
                true => Err(Refusal::TooMany),
                false => state.add(producer, more, now).map(|()| state.owner = owner),
            })
        });
        added.await
    }

    /// Commits or aborts. The decision is final on return, and nearly always visible.
    pub async fn end(
        self: &Arc<Self>,
        name: &str,
        producer: ProducerEpoch,
        decision: Decision,
    ) -> Result<(), KafkaTransactionError> {
        let id = self.checked(name)?;
        self.change(id, move |context| {
            context.change_id(id, None, |state| state.end(producer, decision))
        })
        .await
    }

    /// The producer's open transaction, from its coordinator on any node.
    pub async fn verify(
        &self,
        name: &str,
        producer: ProducerEpoch,
    ) -> Result<(TransactionKey, Participants), KafkaTransactionError> {
        let id = self.checked(name)?;
        let (topic, partition) = self.locate(id).await?;
        Ok(self
            .coordinators
            .request_at(&topic, partition, Verify { id, producer })
            .await??)
    }
}
