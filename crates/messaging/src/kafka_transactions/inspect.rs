//! What operators see of Kafka transactions, and how they abort one.

use std::borrow::Cow;
use std::time::Duration;

use futures_util::future::join_all;

use super::requests::{Abort, ListActive};
use super::{KafkaTransactionError, KafkaTransactions};
use crate::coordinators::GroupError;
use pilgrimage_api::v1::{KafkaTransaction, KafkaTransactionList, KafkaTransactionState, Loss};
use pilgrimage_core::record::Decision;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::transaction::{Phase, TransactionalId, hash_id};
use pilgrimage_core::tuning;
use pilgrimage_core::types::{Code, Partition, kafka_group_id};
use pilgrimage_node::coordinator::Lost;

/// How long a list waits for each coordinator.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);
/// Most transactions that each coordinator lists.
const LISTED: usize = 100;

/// Why a Kafka transaction was not aborted.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum AbortTransactionError {
    /// The id is unknown, or its last transaction has ended.
    #[error("transactional id {0:?} has no open transaction")]
    NotOpen(String),
    /// The producer has committed it.
    #[error(
        "the transaction of {0:?} is committed, and completes once all its partitions take writes"
    )]
    Committed(String),
    /// Its coordinator did not respond.
    #[error(transparent)]
    Coordinator(#[from] GroupError),
}

impl AbortTransactionError {
    /// The code on the wire.
    pub fn code(&self) -> Code {
        match self {
            Self::NotOpen(_) => Code::RouteNotFound,
            Self::Committed(_) => Code::Conflict,
            Self::Coordinator(error) => error.code(),
        }
    }
}

impl KafkaTransactions {
    /// An id that this node coordinates.
    pub async fn describe(
        &self,
        name: &str,
    ) -> Result<Option<TransactionalId>, KafkaTransactionError> {
        let id = self.checked(name)?;
        self.run(id, move |context| {
            context.transactional_id(id).map(Cow::into_owned)
        })
        .await
    }

    /// What `select` makes of the ids that this node coordinates, given the milliseconds since their last transactions began.
    pub async fn list_here<T: Send + 'static>(
        &self,
        select: impl Fn(&TransactionalId, Option<i64>) -> Option<T> + Clone + Send + 'static,
    ) -> Result<Vec<T>, KafkaTransactionError> {
        let mut all = Vec::new();
        if !self.is_in_use() {
            return Ok(all);
        }
        let (topic, hosted) = (
            self.coordinators.groups_topic().await?,
            self.coordinators.hosted(),
        );
        for (place, index) in topic.partitions.iter().zip(0..) {
            // Flink aborts what it finds in the lists of all nodes, so they fail while a coordinator is missing.
            if place.record.leader.ok_or(Lost::NotHere)? == self.node.id() {
                let ((_, coordinator), select) = (
                    hosted.get(&Partition(index)).ok_or(Lost::NotHere)?,
                    select.clone(),
                );
                let listed = coordinator.ask(move |context| {
                    let ids = context.active_ids().chain(context.idle_ids());
                    ids.filter_map(|it| select(it, it.started.map(|at| context.wall.0 - at.0)))
                        .collect::<Vec<_>>()
                });
                all.extend(listed.await?);
            }
        }
        Ok(all)
    }

    /// The cluster's transactions that are open or ending, the oldest first.
    #[boxed]
    pub async fn active(&self) -> KafkaTransactionList {
        let (mut transactions, mut incomplete) = (Vec::new(), false);
        if self.is_in_use()
            && let Ok(topic) = self.coordinators.groups_topic().await
        {
            let list = |index| {
                tokio::time::timeout(
                    tuning::deadline(LIST_TIMEOUT),
                    self.coordinators
                        .request_at(&topic, Partition(index), ListActive(LISTED)),
                )
            };
            for listed in join_all((0..topic.entry.settings.partitions).map(list)).await {
                let listed = listed.ok().and_then(Result::ok);
                incomplete |= listed.as_ref().is_none_or(|it| it.len() == LISTED);
                transactions.extend(listed.into_iter().flatten().filter_map(|it| self.shown(it)));
            }
        }
        transactions.sort_by_key(|it| std::cmp::Reverse(it.age_ms));
        KafkaTransactionList {
            transactions,
            incomplete,
        }
    }

    /// Aborts an open transaction, and fences its producer.
    #[boxed]
    pub async fn abort(&self, name: &str) -> Result<(), AbortTransactionError> {
        let (id, mut state) = (hash_id(name), None);
        if self.is_in_use() {
            let (topic, partition) = self.locate(id).await?;
            state = self
                .coordinators
                .request_at(&topic, partition, Abort(id))
                .await?;
        }
        match state.map(|it| it.phase) {
            Some(Phase::Ending(Decision::Abort)) => Ok(()),
            Some(Phase::Ending(Decision::Commit)) => {
                Err(AbortTransactionError::Committed(name.into()))
            }
            _ => Err(AbortTransactionError::NotOpen(name.into())),
        }
    }

    /// What an abort discards. It names the transaction's start, so that its preview does not cover the id's next one.
    #[boxed]
    pub async fn loss_of_abort(&self, name: &str) -> Result<Loss, AbortTransactionError> {
        let mut active = Vec::new();
        if self.is_in_use() {
            let (topic, partition) = self.locate(hash_id(name)).await?;
            let listed = self
                .coordinators
                .request_at(&topic, partition, ListActive(LISTED));
            active = listed.await?;
        }
        let found = active.iter().find(|it| it.name == name);
        let which = match found.map(|it| (&it.phase, it.started)) {
            Some((Phase::Ending(Decision::Commit), _)) => {
                return Err(AbortTransactionError::Committed(name.into()));
            }
            Some((_, Some(start))) => format!("the transaction that began at {}", start.rfc3339()),
            None if active.len() < LISTED => {
                return Err(AbortTransactionError::NotOpen(name.into()));
            }
            _ => "its open transaction".into(),
        };
        Ok(Loss::new(format!(
            "discards the records of {which}, and fences its producer"
        )))
    }

    fn shown(&self, state: TransactionalId) -> Option<KafkaTransaction> {
        let (view, participants) = (self.node.view(), state.participants);
        let partitions = participants
            .partitions
            .into_iter()
            .filter_map(|(topic, all)| {
                Some((
                    view.topic_by_id(topic)?.name.to_string(),
                    all.into_iter().map(|it| it.0).collect(),
                ))
            });
        let fields = KafkaTransaction {
            id: state.name,
            state: match state.phase {
                Phase::Open => KafkaTransactionState::Open,
                Phase::Ending(Decision::Commit) => KafkaTransactionState::Committing,
                Phase::Ending(Decision::Abort) => KafkaTransactionState::Aborting,
                Phase::Empty | Phase::Ended(_) => return None,
            },
            age_ms: (self.node.now().0 - state.started?.0)
                .try_into()
                .unwrap_or(0),
            timeout_ms: state.timeout_ms.into(),
            partitions: partitions.collect(),
            groups: participants.groups.iter().map(kafka_group_id).collect(),
        };
        Some(fields)
    }
}
