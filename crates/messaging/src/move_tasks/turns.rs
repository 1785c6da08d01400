//! Bounds the batches that a node's move tasks hold, and lets users and their tasks take turns.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::Semaphore;

use super::MoveTask;
use crate::Message;
use crate::budget::{
    Budget, Budgets, Exhausted, Holder, Part, READ_COPIES, ReadBudget, ReadMemory, record_memory,
};
use crate::queues::TAKE_BYTES;

const PART: Part = Part::memory("move_tasks", Exhausted::Responses);
/// The size of that part without a memory limit.
const UNLIMITED_BYTES: usize = 256 * 1024 * 1024;
/// The most batches at once, however small they are.
const BATCHES: usize = 64;

/// The memory that all tasks share. Under a memory limit, batches are also charged to the budget for reads, and this
/// keeps them to half of that.
pub(super) struct MoveBudget {
    budget: Budget,
    reads: ReadBudget,
    /// The tasks of one user wait in one line, so that only the first competes with other users.
    lines: BTreeMap<Option<String>, Arc<Semaphore>>,
}

impl MoveBudget {
    pub(super) fn new(budgets: &Budgets) -> Self {
        let bytes = budgets.plan.reads().map_or(UNLIMITED_BYTES, |it| it / 2);
        Self {
            budget: budgets.account.open(PART, bytes),
            reads: budgets.reads.clone(),
            lines: BTreeMap::new(),
        }
    }

    pub(super) fn turns_of(&mut self, task: &MoveTask) -> Turns {
        self.lines.retain(|_, line| 1 < Arc::strong_count(line));
        let user = task.owner.as_ref().map(|it| it.name.clone());
        let holder = user.as_deref().map(Holder::user).unwrap_or_default();
        let line = self.lines.entry(user);
        Turns {
            budget: self.budget.of(&holder.task(task.source.0.as_str())),
            reads: self.reads.clone(),
            line: line.or_insert_with(|| Semaphore::new(1).into()).clone(),
        }
    }
}

/// One task's access to that memory.
pub(super) struct Turns {
    budget: Budget,
    reads: ReadBudget,
    line: Arc<Semaphore>,
}

impl Turns {
    /// Waits for the task's turn, and for as much memory as a read can take. The turn is the share for the response, so
    /// a read that has to wait gives up both.
    pub(super) async fn take(&self) -> ReadMemory {
        let _first = self.line.acquire().await;
        let bytes = self.reads.bound(TAKE_BYTES).max(self.reads.batch_bytes());
        let turn = self.budget.take(READ_COPIES * bytes).await;
        let mut memory = self.reads.reserve(bytes).await;
        memory.response = turn;
        memory
    }

    /// Gives back what these messages do not need.
    pub(super) fn fit(&self, memory: &mut ReadMemory, messages: &[Message]) {
        let records = messages.iter().map(|it| record_memory(&it.record.record));
        let bytes = READ_COPIES * records.sum::<usize>();
        memory.read.shrink(bytes);
        memory.response.shrink(match messages {
            [] => 0,
            _ => bytes.max(self.budget.size() / BATCHES),
        });
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use futures_util::FutureExt;
    use serde_json::json;

    use super::*;
    use pilgrimage_core::types::memory::MemoryPlan;

    fn task(user: &str, queue: &str) -> MoveTask {
        let id = uuid::Uuid::nil();
        let task = json!({
            "id": id, "topic": id, "source": [queue, ""], "owner": {"name": user, "roles": []},
            "is_fifo": false, "started": 0, "to_move": 1, "moved": 0, "status": crate::topics::MoveStatus::Running,
        });
        serde_json::from_value(task).unwrap()
    }

    #[test]
    fn a_user_waits_for_one_task_of_another_however_many_there_are() {
        let budgets = Budgets::new(crate::budget::Account::new(
            MemoryPlan::new(Some(256 << 20)).unwrap(),
        ));
        let mut budget = MoveBudget::new(&budgets);
        let tasks = [("ada", "a"), ("ada", "b"), ("ada", "c"), ("bob", "d")];
        let tasks = tasks.map(|(user, queue)| (queue, budget.turns_of(&task(user, queue))));
        let mut held = tasks[0].1.take().now_or_never();
        let mut waiting = Vec::from_iter(tasks.iter().map(|it| (it.0, it.1.take().boxed())));
        let (mut order, mut context) = (Vec::new(), Context::from_waker(Waker::noop()));
        for _ in 0..8 {
            let mut served = None;
            waiting.retain_mut(|(queue, turn)| {
                let Poll::Ready(share) = turn.poll_unpin(&mut context) else {
                    return true;
                };
                order.push(*queue);
                assert!(served.replace(share).is_none());
                false
            });
            drop(std::mem::replace(&mut held, served));
        }
        assert_eq!(order, ["a", "d", "b", "c"]);
    }
}
