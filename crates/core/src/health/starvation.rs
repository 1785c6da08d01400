//! Notices a priority whose jobs wait while those of higher ones run.

use std::collections::BTreeMap;

use crate::types::Priority;

/// How long a priority may get no worker.
const STARVED_MS: u64 = 60_000;

/// The jobs of one priority in a queue.
#[derive(Debug, Clone, Copy, Default)]
pub struct PriorityLoad {
    /// Grows with each finished job.
    pub finished: u64,
    /// The jobs that are due, and that no worker has.
    pub ready: u64,
    /// The jobs that workers have.
    pub in_flight: u64,
}

#[derive(Debug, Clone, Copy)]
struct Level {
    load: PriorityLoad,
    /// The last sample at which it had finished a job.
    ran_at: Option<u64>,
    /// The last one at which it had run, or had nothing to run.
    served_at: u64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Starvation(BTreeMap<Priority, Level>);

impl Starvation {
    /// Returns the highest priority that starves, since when, and with how many jobs.
    pub(super) fn observe(
        &mut self,
        loads: &BTreeMap<Priority, PriorityLoad>,
        now: u64,
    ) -> Option<(Priority, u64, u64)> {
        let levels = loads.iter().map(|(priority, &load)| {
            let before = self.0.get(priority);
            let has_run = before.is_some_and(|it| it.load.finished != load.finished);
            let is_served = has_run || load.in_flight != 0 || load.ready == 0;
            let level = Level {
                load,
                ran_at: has_run.then_some(now).or(before.and_then(|it| it.ran_at)),
                served_at: before.filter(|_| !is_served).map_or(now, |it| it.served_at),
            };
            (*priority, level)
        });
        self.0 = levels.collect();
        self.0.iter().find_map(|(priority, level)| {
            let mut higher = self.0.range(..priority).filter_map(|(_, it)| it.ran_at);
            let starves =
                level.served_at + STARVED_MS <= now && higher.any(|at| now < at + STARVED_MS);
            starves.then_some((*priority, level.served_at, level.load.ready))
        })
    }
}
