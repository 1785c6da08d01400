//! Appends the records of decided transactions, and completes those that their requesting node has left.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::Transactions;
use super::decision::Name;
use super::requests::{Decided, Done, Finish, finish};
use crate::queues::results::outbox;
use crate::write::owned;
use crate::{GroupError, ProduceError};
use pilgrimage_core::record::{Batch, Mark, PartOf};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{Acks, Offset, Partition, TopicId};
use pilgrimage_node::coordinator::{Coordinator, TransactionAppend};
use pilgrimage_node::node::{Node, Topic, TopicError};
use pilgrimage_node::partition::{AppendRequest, Appended};

impl Transactions {
    /// Completes a transaction for the node that has requested it, and returns where each batch went.
    pub(super) async fn complete(
        &self,
        name: &Name,
        decider: Partition,
        decided: &Decided,
    ) -> Result<Vec<Appended>, GroupError> {
        if decided.is_over() {
            return Ok(decided.appended.clone());
        }
        let (appended, done) = self.carry_out(decided).await?;
        let finish = Finish {
            key: name.number,
            done,
        };
        let finished = self.coordinators.request(&name.coordinator, finish).await;
        finished.map_err(|error| GroupError::NotAllThereYet(Box::new(error)))?;
        if !decided.appends.is_empty() {
            let complete = PartOf {
                coordinator: decider,
                transaction: decided.id,
            };
            self.coordinators.tell_complete(complete, &decided.appends);
        }
        Ok(appended)
    }

    /// Does what is left of a decided transaction: tells where each batch went, and what those are to be
    /// answered who send it again. A queue is told once the records are there: what it hands out next may
    /// be made into others that are to stand behind them.
    async fn carry_out(&self, decided: &Decided) -> Result<(Vec<Appended>, Done), GroupError> {
        let appended = match decided.appends.is_empty() {
            true => decided.appended.clone(),
            false => self.append_all_of(&decided.appends).await?,
        };
        let told = match &decided.holds {
            None => true,
            // Readers wait for the end of this. A queue that is not told goes on holding the messages, and
            // hears it later.
            Some(queue) => {
                let told = self.tell(queue, decided.id, true);
                matches!(tokio::time::timeout(LOOK, told).await, Ok(Ok(())))
            }
        };
        let done = Done {
            appended: match decided.appends.is_empty() {
                true => appended.clone(),
                false => first_answers(&decided.appends, &appended),
            },
            told,
        };
        Ok((appended, done))
    }

    /// Appends what a decided transaction is to append, and tells where each batch went. A topic that
    /// was deleted meanwhile takes its records with it.
    #[boxed]
    pub async fn append_all_of(
        &self,
        appends: &[TransactionAppend],
    ) -> Result<Vec<Appended>, GroupError> {
        let appending = appends.iter().map(|append| async move {
            let Some(topic) = decided_topic(&self.node, append.topic).await? else {
                return Ok(Appended {
                    base_offset: Offset::ZERO,
                    count: 0,
                    append_time: self.node.now(),
                    replayed: None,
                });
            };
            let batch = Batch::take(&mut append.batch.clone());
            let batch = batch.map_err(|source| ProduceError::Batch { index: 0, source })?;
            let request = AppendRequest {
                batches: vec![owned(batch)],
                expected: None,
            };
            let appended = self
                .writer
                .append(&topic, append.partition, request, Acks::All)
                .await;
            let appended = appended.map_err(ProduceError::from)?;
            let first = appended.first().ok_or(TopicError::Closing);
            Ok::<_, ProduceError>(*first.map_err(ProduceError::from)?)
        });
        let appended: Result<Vec<_>, _> = join_all(appending).await.into_iter().collect();
        // It is decided: whatever went wrong, the records will be there.
        appended.map_err(|error| GroupError::NotAllThereYet(Box::new(error.into())))
    }
}

/// The topic of a batch that is decided; none once it was deleted. One that was made a moment ago may
/// not have come to this node yet, and is not taken for deleted.
pub(crate) async fn decided_topic(
    node: &Node,
    id: TopicId,
) -> Result<Option<Arc<Topic>>, TopicError> {
    if let Some(topic) = node.topic_by_id(id) {
        return Ok(Some(topic));
    }
    let heard = node.store().read_barrier().await;
    let is_there = node.store().view().borrow().topic_by_id(id).is_some();
    match (heard, node.topic_by_id(id)) {
        (_, Some(topic)) => Ok(Some(topic)),
        (Ok(_), None) if !is_there => Ok(None),
        _ => Err(TopicError::Metadata(
            "this node has not received a topic's metadata yet".into(),
        )),
    }
}

/// What whoever sends the transaction again is answered: that each batch stands there since then.
fn first_answers(appends: &[TransactionAppend], appended: &[Appended]) -> Vec<Appended> {
    let arrived = |append: &TransactionAppend| {
        let batch = Batch::take(&mut append.batch.clone()).ok()?;
        let mark = Mark::of(&batch.header, batch.bytes()).ok()??;
        Some(mark.arrived)
    };
    let all = appends.iter().zip(appended);
    let all = all.map(|(append, at)| Appended {
        replayed: at.replayed.or_else(|| arrived(append)),
        ..*at
    });
    all.collect()
}

/// How often it is looked for transactions that nobody brings to their end.
pub(super) const LOOK: Duration = Duration::from_millis(500);
/// How many of them are brought to their end at once: one whose partitions cannot be written keeps
/// others waiting only with as many of its kind.
const FINISHING: usize = 16;

/// Brings those transactions to their end that whoever asked for them has left.
pub(crate) async fn run(transactions: Weak<Transactions>, coordinator: Coordinator) {
    let Some(stop) = transactions.upgrade().map(|it| it.node.tasks().stopping()) else {
        return;
    };
    // What was unfinished at the last look and still is has been left alone.
    let mut before = BTreeSet::new();
    let (mut busy, mut finishing) = (BTreeSet::new(), FuturesUnordered::new());
    // The one that was begun last: it is gone on from there, so that each has its turn.
    let mut last = 0;
    let notifications = coordinator.notifications();
    let mut looks = tokio::time::interval(LOOK);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            Some(key) = finishing.next() => {
                busy.remove(&key);
                before.insert(key);
                continue;
            }
            _ = async { coordinator.chores().await; looks.tick().await } => {}
        }
        // The partition went to another node.
        if notifications.has_changed().is_err() {
            return;
        }
        let (left, room) = (std::mem::take(&mut before), FINISHING - busy.len());
        let skipped = busy.clone();
        let unfinished = coordinator.ask(move |context| {
            let later = context.unfinished().filter(|(key, _)| last < *key);
            let others = context.unfinished().filter(|(key, _)| *key <= last);
            // The results of jobs have a copier that keeps their order.
            let unfinished = later
                .chain(others)
                .filter(|(key, _)| !outbox::KEYS.contains(key));
            let (mut keys, mut decided) = (BTreeSet::new(), Vec::new());
            for (key, transaction) in unfinished.filter(|(key, _)| !skipped.contains(key)) {
                if left.contains(&key) && decided.len() < room {
                    decided.push((key, Decided::of(transaction)));
                }
                keys.insert(key);
            }
            (keys, decided)
        });
        let (keys, decided) = unfinished.await.unwrap_or_default();
        before = keys;
        for (key, decided) in decided {
            let Some(transactions) = transactions.upgrade() else {
                return;
            };
            busy.insert(key);
            last = key;
            let coordinator = coordinator.clone();
            finishing.push(async move {
                match transactions.carry_out(&decided).await {
                    // If this is not kept, it is found again.
                    Ok((_, done)) => {
                        let _ = coordinator
                            .ask(move |context| finish(context, key, done))
                            .await;
                    }
                    Err(error) => {
                        tracing::warn!(%error, "a transaction is committed but not complete yet");
                    }
                }
                key
            });
        }
    }
}
