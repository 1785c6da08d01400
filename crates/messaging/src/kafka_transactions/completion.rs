//! Carries a decision to the partitions and groups of its transaction.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio_util::sync::CancellationToken;

use super::KafkaTransactions;
use super::requests::EndOffsets;
use crate::coordinators::GroupError;
use crate::error::ProduceError;
use crate::transactions::completion::decided_topic;
use pilgrimage_core::record::{Decision, TransactionKey};
use pilgrimage_core::transaction::{Phase, TransactionalId};
use pilgrimage_core::types::{Acks, GroupName, Partition, TopicId};
use pilgrimage_node::coordinator::Coordinator;
use pilgrimage_node::partition::AppendRequest;

/// Markers of one transaction that are appended at once.
const CONCURRENT_MARKERS: usize = 256;
/// The pause before a retry, and between two looks for decisions that no request has made.
const INTERVAL: Duration = Duration::from_millis(250);

/// A decided transaction, and the participants that do not know yet.
pub(super) struct Ending {
    key: TransactionKey,
    decision: Decision,
    partitions: Vec<(TopicId, Partition)>,
    groups: Vec<GroupName>,
}

impl Ending {
    pub(super) fn of(state: &TransactionalId) -> Option<Self> {
        let Phase::Ending(decision) = state.phase else {
            return None;
        };
        Some(Self {
            key: state.key(),
            decision,
            partitions: state.participants.each_partition().collect(),
            groups: state.participants.groups.iter().cloned().collect(),
        })
    }
}

/// The transactions that a task of this node is completing.
#[derive(Default)]
pub(super) struct Completions(Mutex<BTreeMap<TransactionKey, CancellationToken>>);

impl Completions {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TransactionKey, CancellationToken>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl KafkaTransactions {
    /// Starts to complete a transaction whose decision is committed. The token is cancelled when that has ended.
    pub(super) fn complete(self: &Arc<Self>, ending: Ending) -> CancellationToken {
        let (key, mut running) = (ending.key, self.completions.lock());
        if let Some(ended) = running.get(&key) {
            return ended.clone();
        }
        let ended = running.entry(key).or_default().clone();
        drop(running);
        let (this, stop) = (self.clone(), self.node.tasks().stopping());
        self.node.tasks().spawn("kafka-transaction", async move {
            stop.run_until_cancelled(this.drive(ending)).await;
            if let Some(ended) = this.completions.lock().remove(&key) {
                ended.cancel();
            }
        });
        ended
    }

    /// Retries until all participants know, or another node coordinates the transaction.
    async fn drive(&self, mut ending: Ending) {
        let key = ending.key;
        while let Err(error) = self.tell_participants(&mut ending).await {
            tracing::debug!(%error, "a Kafka transaction is decided but not complete yet");
            tokio::time::sleep(INTERVAL).await;
            let is_ending = self.run(key.id, move |context| {
                context
                    .transactional_id(key.id)
                    .is_some_and(|it| it.is_active() && it.key() == key)
            });
            if is_ending.await != Ok(true) {
                return;
            }
        }
        // If this is not committed, the transaction is found and completed again.
        let _ = self
            .run(key.id, move |context| {
                context.change_id(key.id, None, |it| it.on_complete(key))
            })
            .await;
    }

    async fn tell_participants(&self, ending: &mut Ending) -> Result<(), GroupError> {
        let (key, decision, mut result) = (ending.key, ending.decision, Ok(()));
        let partitions = stream::iter(std::mem::take(&mut ending.partitions));
        let appends =
            partitions.map(|to| async move { (to, self.append_marker(to, key, decision).await) });
        let mut appends = appends.buffer_unordered(CONCURRENT_MARKERS);
        while let Some((to, appended)) = appends.next().await {
            if appended.is_err() {
                ending.partitions.push(to);
                result = appended;
            }
        }
        // Offsets go last, so that no restore point has them without their records.
        result?;
        while let Some(group) = ending.groups.last() {
            self.coordinators
                .request(
                    group,
                    EndOffsets {
                        group: group.clone(),
                        key,
                        decision,
                    },
                )
                .await?;
            ending.groups.pop();
        }
        Ok(())
    }

    pub(super) async fn append_marker(
        &self,
        (topic, partition): (TopicId, Partition),
        key: TransactionKey,
        decision: Decision,
    ) -> Result<(), ProduceError> {
        if let Some(topic) = decided_topic(&self.node, topic).await? {
            let batches = key
                .marker(decision)
                .iter()
                .map(|it| it.bytes()[..].into())
                .collect();
            self.writer
                .append(
                    &topic,
                    partition,
                    AppendRequest {
                        batches,
                        expected: None,
                    },
                    Acks::All,
                )
                .await?;
        }
        Ok(())
    }
}

/// Completes what a timeout, an operator or an earlier coordinator has decided.
pub(crate) async fn run(transactions: Weak<KafkaTransactions>, coordinator: Coordinator) {
    let notifications = coordinator.notifications();
    // Until the coordinator ends, as it does with its node.
    while notifications.has_changed().is_ok() {
        coordinator.chores().await;
        let Some(this) = transactions.upgrade() else {
            return;
        };
        let (stop, starter) = (this.node.tasks().stopping(), this.clone());
        let unattended = coordinator.ask(move |context| {
            let running = this.completions.lock();
            context
                .active_ids()
                .filter_map(Ending::of)
                .filter(|it| !running.contains_key(&it.key))
                .collect::<Vec<_>>()
        });
        for ending in unattended.await.unwrap_or_default() {
            starter.complete(ending);
        }
        drop(starter);
        if stop
            .run_until_cancelled(tokio::time::sleep(INTERVAL))
            .await
            .is_none()
        {
            return;
        }
    }
}
