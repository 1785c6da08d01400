//! Counts the jobs of each task. A coordinator knows only offsets, so the node that has a job's record does that.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use pilgrimage_core::health::Durations;
use pilgrimage_core::types::{GroupName, Timestamp};
use pilgrimage_engine::queue::Token;

use super::wait_times::UNUSED_MS;

/// The names of one queue, and of all. Further ones count as [`OTHERS`], so that a flood of names displaces none.
const QUEUE_NAMES: usize = 500;
const ALL_NAMES: usize = 2_000;
/// No task can have this name.
const OTHERS: &str = "(other)";
/// The jobs of such a queue are the hooks for the dead letters of tasks, and keep their headers.
const HOOKS_SUFFIX: &str = ".on-dead";
/// Further queues are not counted.
const MAX_QUEUES: usize = 2_000;
/// The starts of deliveries, in each of two generations. Only a result removes one.
const MAX_STARTS: usize = 8_192;

/// What this node has seen of one task.
#[derive(Debug, Clone, Copy, Default)]
#[expect(missing_docs, reason = "their metrics describe them")]
pub struct TaskTotals {
    pub done: u64,
    pub dead: u64,
    pub retries: u64,
    pub waiting: Durations,
    pub running: Durations,
    used_at: Timestamp,
}

/// A queue and one of its tasks.
type Task<'a> = (&'a GroupName, &'a str);

#[derive(Default)]
struct Table {
    queues: BTreeMap<GroupName, BTreeMap<Box<str>, TaskTotals>>,
    names: usize,
    /// The newer generation first.
    starts: [BTreeMap<(Token, GroupName), Timestamp>; 2],
}

impl Table {
    fn count(&mut self, (queue, task): Task<'_>, now: Timestamp, add: impl Fn(&mut TaskTotals)) {
        if queue.as_str().ends_with(HOOKS_SUFFIX) {
            return;
        }
        if !self.queues.contains_key(queue) && self.queues.len() < MAX_QUEUES {
            self.queues.insert(queue.clone(), BTreeMap::new());
        }
        let Some(tasks) = self.queues.get_mut(queue) else {
            return;
        };
        let has_room = tasks.len() < QUEUE_NAMES && self.names < ALL_NAMES;
        let name = match has_room || tasks.contains_key(task) {
            true => task,
            false => OTHERS,
        };
        let totals = tasks.entry(name.into()).or_insert_with(|| {
            self.names += 1;
            TaskTotals::default()
        });
        totals.used_at = now;
        add(totals);
    }

    fn retain(&mut self, keeps: impl Fn(&GroupName, &TaskTotals) -> bool) {
        self.queues.retain(|queue, tasks| {
            tasks.retain(|_, totals| keeps(queue, totals));
            !tasks.is_empty()
        });
        self.names = self.queues.values().map(BTreeMap::len).sum();
    }
}

fn elapsed_ms(since: Timestamp, now: Timestamp) -> u64 {
    now.0.saturating_sub(since.0).try_into().unwrap_or(0)
}

/// The totals of the tasks that this node has served.
#[derive(Default)]
pub struct TaskMetrics(Mutex<Table>);

impl TaskMetrics {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Only a job's first delivery has the time at which it was `due`.
    pub(super) fn on_delivered(
        &self,
        task: Task<'_>,
        token: Token,
        due: Option<Timestamp>,
        now: Timestamp,
    ) {
        let mut table = self.table();
        table.count(task, now, |totals| match due {
            Some(due) => totals.waiting.observe(elapsed_ms(due, now)),
            None => totals.retries += 1,
        });
        if MAX_STARTS <= table.starts[0].len() {
            table.starts[1] = std::mem::take(&mut table.starts[0]);
        }
        table.starts[0].insert((token, task.0.clone()), now);
    }

    pub(crate) fn on_done(&self, task: Task<'_>, token: Token, now: Timestamp) {
        let (mut table, delivery) = (self.table(), (token, task.0.clone()));
        let started = table.starts.iter_mut().find_map(|it| it.remove(&delivery));
        table.count(task, now, |totals| {
            totals.done += 1;
            if let Some(started) = started {
                totals.running.observe(elapsed_ms(started, now));
            }
        });
    }

    pub(crate) fn on_dead(&self, task: Task<'_>, now: Timestamp) {
        self.table().count(task, now, |totals| totals.dead += 1);
    }

    pub(super) fn forget(&self, queue: &GroupName) {
        self.table().retain(|name, _| name != queue);
    }

    pub(crate) fn forget_unused(&self, now: Timestamp) {
        self.table()
            .retain(|_, totals| now.0 < totals.used_at.0 + UNUSED_MS);
    }

    /// Each queue and task with its totals.
    pub fn all(&self) -> Vec<(GroupName, Box<str>, TaskTotals)> {
        let table = self.table();
        let all = table.queues.iter().flat_map(|(queue, tasks)| {
            (tasks.iter()).map(move |(name, totals)| (queue.clone(), name.clone(), *totals))
        });
        all.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hook_of_a_dead_job_does_not_count_as_its_task() {
        let (metrics, hooks) = (TaskMetrics::default(), "q.on-dead".parse().unwrap());
        metrics.on_dead((&hooks, "mail"), Timestamp(0));
        assert!(metrics.all().is_empty());
    }

    #[test]
    fn a_flood_of_names_is_counted_together_and_displaces_none() {
        let (metrics, now) = (TaskMetrics::default(), Timestamp(0));
        let [noisy, quiet]: [GroupName; 2] = ["noisy", "quiet"].map(|it| it.parse().unwrap());
        (0..10_000).for_each(|it| metrics.on_dead((&noisy, &format!("t{it}")), now));
        metrics.on_dead((&noisy, "t0"), now);
        metrics.on_dead((&quiet, "mail"), Timestamp(1));
        let dead = |task: &str| {
            let found = metrics.all().into_iter().find(|it| *it.1 == *task);
            found.map(|it| it.2.dead)
        };
        assert_eq!(metrics.all().len(), QUEUE_NAMES + 2);
        assert_eq!(["t0", OTHERS, "mail"].map(dead), [2, 9_500, 1].map(Some));
        metrics.forget_unused(Timestamp(UNUSED_MS));
        assert_eq!((metrics.all().len(), metrics.table().names), (1, 1));
    }
}
