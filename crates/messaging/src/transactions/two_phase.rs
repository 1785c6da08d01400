//! Two-phase commit for a transaction over a group and a queue, which have separate coordinators. The
//! queue's holds the messages, the group's decides, and the queue's is then informed. The requesting
//! node drives these steps; if it dies, the queue's coordinator asks the group's.

use std::collections::BTreeSet;
use std::sync::Weak;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Transactions;
use super::completion::LOOK;
use super::draft::Draft;
use super::requests::{Decided, Judge};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::coordinators::error::Denial;
use crate::queues::{Acknowledge, find, keep};
use pilgrimage_core::types::{GroupName, Outcome, limits};
use pilgrimage_engine::queue::Undecided;
use pilgrimage_node::coordinator::{Context, Coordinator, Lost, Subject, SubjectState};

/// A queue holds messages for a transaction.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[expect(missing_docs, reason = "their types describe them")]
pub struct Prepare {
    pub id: u128,
    pub transaction: Undecided,
    pub messages: Acknowledge,
}

coordinator_request!(
    Prepare,
    "/transaction/prepare",
    (),
    |asked, context| {
        let (now, wall) = (context.now, context.wall);
        let Acknowledge { queue, actions } = &asked.messages;
        match find(context, queue)?.prepared(asked.transaction.key) {
            // The same request is on its way a second time.
            Some(known) if known == asked.transaction => return Err(Denial::OnItsWay),
            Some(_) => return Err(Denial::KeyReused),
            None => asked.messages.check(context)?,
        }
        let held = find(context, queue)?;
        let changes = held.prepare(asked.id, asked.transaction, actions, now, wall);
        keep(context, queue.clone(), changes, false);
        Ok(())
    },
    confirmed
);

/// Whether a transaction was decided; if not, it never will be. None while it is and its records are not
/// there: what the queue hands out next may be made into others that are to stand behind them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Settle {
    id: u128,
    transaction: Undecided,
}

coordinator_request!(
    Settle,
    "/transaction/settle",
    Option<bool>,
    |asked, context| {
        let decided = context.get(&Subject::Transaction(asked.transaction.key));
        if let Some(SubjectState::Transaction(known)) = decided
            && known.id == asked.id
        {
            return Ok(known.appends.is_empty().then_some(true));
        }
        let aborted = Subject::Aborted(asked.id);
        if context.get(&aborted).is_none() {
            // So long the messages stay where they are.
            if limits::KEYS_PER_PARTITION <= context.aborted() {
                return Err(Lost::Overloaded.into());
            }
            context.put(aborted, SubjectState::Aborted(context.wall));
        }
        Ok(Some(false))
    }
);

/// A queue hears whether a transaction has happened that it holds messages for.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Told {
    queue: GroupName,
    id: u128,
    happened: bool,
}

coordinator_request!(
    Told,
    "/transaction/told",
    (),
    |asked, context| {
        let now = context.now;
        // A queue that was deleted has left nothing to end.
        if let Ok(queue) = find(context, &asked.queue) {
            let changes = queue.settle_transaction(asked.id, asked.happened, now);
            keep(context, asked.queue, changes, true);
        }
        Ok(())
    },
    confirmed
);

impl Transactions {
    /// Has a queue hold messages, and then a group's coordinator decide the transaction.
    pub(super) async fn decide_with(
        &self,
        coordinator: &GroupName,
        judge: Judge,
        messages: Acknowledge,
        draft: Draft<'_>,
    ) -> Result<Decided, GroupError> {
        let (id, queue) = (Uuid::new_v4().as_u128(), messages.queue.clone());
        let prepare = Prepare {
            id,
            transaction: judge.transaction,
            messages,
        };
        if let Err(refused) = self.coordinators.request(&queue, prepare).await {
            // The same request may have finished them while this one was on its way.
            let known = self.coordinators.request(coordinator, judge).await?;
            return known.ok_or(refused);
        }
        let deciding = async {
            let drafted = Decided {
                holds: Some(queue.clone()),
                ..self.draft(id, draft).await?
            };
            self.decide(coordinator, judge, drafted).await
        };
        let decided = deciding.await;
        let comes_to_nothing = match &decided {
            Ok(decided) => decided.id != id,
            Err(error) => error.code().outcome() == Outcome::Refused,
        };
        // If the queue is not told, or nobody knows, it asks.
        if comes_to_nothing && let Err(error) = self.tell(&queue, id, false).await {
            tracing::debug!(%queue, %error, "cannot release a transaction's messages yet");
        }
        decided
    }

    /// Tells a queue whether a transaction has happened that it holds messages for.
    pub(super) async fn tell(
        &self,
        queue: &GroupName,
        id: u128,
        happened: bool,
    ) -> Result<(), GroupError> {
        let told = Told {
            queue: queue.clone(),
            id,
            happened,
        };
        self.coordinators.request(queue, told).await
    }

    /// Asks what became of the transactions of which a coordinator's queues have not heard for too long.
    async fn settle_overdue(&self, coordinator: &Coordinator) -> Result<(), GroupError> {
        let overdue = coordinator.ask(|context: &mut Context<'_>| {
            let now = context.now;
            let queues = context.groups().filter_map(|(name, held)| match held {
                SubjectState::Queue(queue) => Some((name.clone(), queue.overdue(now))),
                SubjectState::Group(_)
                | SubjectState::Transaction(_)
                | SubjectState::Aborted(_) => None,
            });
            let overdue = queues.filter(|(_, overdue)| !overdue.is_empty());
            overdue.collect::<Vec<_>>()
        });
        let overdue = overdue.await.unwrap_or_default();
        if overdue.is_empty() {
            return Ok(());
        }
        let topic = self.coordinators.groups_topic().await?;
        let mut silent = BTreeSet::new();
        for (queue, overdue) in overdue {
            for (id, transaction) in overdue {
                let decider = transaction.decider;
                if silent.contains(&decider) {
                    continue;
                }
                let settle = Settle { id, transaction };
                match self.coordinators.request_at(&topic, decider, settle).await {
                    Ok(Some(happened)) => self.tell(&queue, id, happened).await?,
                    Ok(None) => {}
                    Err(error) => {
                        tracing::warn!(%queue, %error, "the outcome of a transaction is not known yet");
                        silent.insert(decider);
                    }
                }
            }
        }
        Ok(())
    }
}

/// Does so again and again.
pub(crate) async fn run(transactions: Weak<Transactions>, coordinator: Coordinator) {
    let notifications = coordinator.notifications();
    // Until the partition goes to another node.
    while notifications.has_changed().is_ok() {
        let Some(transactions) = transactions.upgrade() else {
            return;
        };
        let stop = transactions.node.tasks().stopping();
        if let Err(error) = transactions.settle_overdue(&coordinator).await {
            tracing::debug!(%error, "a queue still holds messages for a transaction");
        }
        drop(transactions);
        tokio::select! {
            () = stop.cancelled() => return,
            () = async { tokio::time::sleep(LOOK).await; coordinator.chores().await } => {}
        }
    }
}
