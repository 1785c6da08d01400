//! SQS's tasks that move the messages of a dead-letter queue to other queues.
//!
//! A task is a consumer of the dead-letter queue, so it never sees a deleted message. One transaction accepts a batch
//! and appends its copies, so a crash loses and doubles nothing, however old the stored progress is.

mod mover;
mod task;
mod turns;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::mover::Mover;
pub use self::task::MoveTask;
use self::turns::MoveBudget;
use crate::auth::Access;
use crate::budget::Budgets;
use crate::coordinators::runner_of;
use crate::dead_letters::DeadLetters;
use crate::queues::{Deliveries, QueuePartition, Queues};
use crate::topics::{MoveStatus, SqsEntry, Topics};
use crate::transactions::Transactions;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::TopicId;
use pilgrimage_metadata::Catalog;
use pilgrimage_node::node::{CatalogError, Node};

/// The tasks that are remembered for one queue.
const HISTORY: usize = 10;
/// The least time between two searches for tasks.
const SEARCH_INTERVAL: Duration = Duration::from_millis(200);

/// The messages of a partition that no consumer has.
fn movable(at: &QueuePartition) -> u64 {
    // Parked letters of a FIFO queue can count as delayed.
    at.unseen() + at.standing.counts.waiting + at.standing.counts.delayed
}

/// Starts, lists, cancels and runs move tasks.
pub struct MoveTasks {
    pub(crate) node: Arc<Node>,
    pub(crate) topics: Arc<Topics>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) deliveries: Arc<Deliveries>,
    pub(crate) dead_letters: Arc<DeadLetters>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) access: Arc<Access>,
    pub(crate) budgets: Budgets,
}

impl MoveTasks {
    /// The tasks of the queue with this topic, the latest first, as this node knows them.
    pub fn list(&self, topic: TopicId) -> Vec<MoveTask> {
        task::parse(self.topics.sqs().get(topic, SqsEntry::MoveTasks).as_deref())
    }

    /// How many messages a new task is to move out of a queue with these partitions.
    pub fn count(partitions: &[QueuePartition], is_fifo: bool) -> u64 {
        let visible = partitions.iter().map(movable).sum();
        let in_flight = partitions.iter().map(|at| at.standing.counts.in_flight);
        match is_fifo && visible != 0 {
            // A message in flight may return, and then goes ahead of the rest of its group.
            true => visible + in_flight.sum::<u64>(),
            false => visible,
        }
    }

    /// Stores a task, and returns false instead if its queue has an active one.
    #[boxed]
    pub async fn start(&self, task: &MoveTask) -> Result<bool, CatalogError> {
        let signal = (
            Catalog::MOVE_TASKS.to_owned(),
            Some(task.id.to_string().into()),
        );
        let add = |entry: Option<&str>| {
            let mut tasks = task::parse(entry);
            if tasks
                .iter()
                .all(|it| !it.status.is_active() && it.id != task.id)
            {
                tasks.insert(0, task.clone());
                tasks.truncate(HISTORY);
            }
            Ok(serde_json::to_string(&tasks).ok())
        };
        let store = self.topics.sqs();
        store
            .edit_with::<CatalogError>(task.topic, SqsEntry::MoveTasks, Some(signal), add)
            .await?;
        self.node.latest_catalog().await;
        Ok(self.list(task.topic).iter().any(|it| it.id == task.id))
    }

    /// Has a task stop after its current batch.
    #[boxed]
    pub async fn cancel(&self, task: &MoveTask) -> Result<(), CatalogError> {
        self.update(task, |it| it.status = MoveStatus::Cancelling)
            .await
    }

    /// Changes the stored task, unless it has ended.
    async fn update(
        &self,
        MoveTask { topic, id, .. }: &MoveTask,
        change: impl Fn(&mut MoveTask),
    ) -> Result<(), CatalogError> {
        let edit = |entry: Option<&str>| {
            let mut tasks = task::parse(entry);
            let active = tasks
                .iter_mut()
                .find(|it| it.id == *id && it.status.is_active());
            active.into_iter().for_each(&change);
            Ok(entry.and(serde_json::to_string(&tasks).ok()))
        };
        let store = self.topics.sqs();
        store.edit(*topic, SqsEntry::MoveTasks, edit).await
    }

    /// Whether this node is to run the task. Two nodes may briefly both do so, which is safe.
    fn is_assigned(&self, task: &MoveTask) -> bool {
        task.status.is_active()
            && runner_of(&self.node.view(), &task.source.0) == Some(self.node.id())
    }

    fn assigned(&self) -> Vec<MoveTask> {
        let catalog = self.node.store().catalog();
        if catalog.get(Catalog::MOVE_TASKS).is_none() {
            return Vec::new();
        }
        let entries = catalog.of_all_topics(SqsEntry::MoveTasks.name());
        let tasks = entries.flat_map(|it| task::parse(Some(it)));
        tasks.filter(|it| self.is_assigned(it)).collect()
    }

    /// Runs this node's tasks until `stop`. Authentication must be set up before.
    #[boxed]
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut budget = MoveBudget::new(&self.budgets);
        let mut views = self.node.store().view();
        let (mut ids, mut movers) = (BTreeSet::<Uuid>::new(), FuturesUnordered::new());
        let (mut is_stale, mut search_at) = (true, Instant::now());
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                Some(id) = movers.next() => {
                    ids.remove(&id);
                    is_stale = true;
                }
                changed = views.changed(), if !is_stale => match changed {
                    Ok(()) => is_stale = true,
                    Err(_) => return,
                },
                () = sleep_until(search_at), if is_stale => {
                    views.mark_unchanged();
                    for task in self.assigned() {
                        if ids.insert(task.id) {
                            let turns = budget.turns_of(&task);
                            movers.push(Mover::new(&self, task, turns).run());
                        }
                    }
                    (is_stale, search_at) = (false, Instant::now() + SEARCH_INTERVAL);
                }
            }
        }
    }
}
