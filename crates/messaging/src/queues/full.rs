//! Reports the queues that consumers on this node have found to be full.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::Nothing;
use pilgrimage_core::tuning::{self, RarePath};
use pilgrimage_core::types::GroupName;

/// How long a report lasts. An idle subscription asks once a minute.
const MAX_AGE: Duration = Duration::from_secs(90);

struct Report {
    at: Instant,
    is_fair: bool,
}

/// The last report about each.
#[derive(Default)]
pub struct FullQueues(Mutex<BTreeMap<GroupName, Report>>);

/// What users call a queue, which may be that of a subscription.
pub(super) fn kind_and_name(queue: &GroupName) -> (&'static str, &str) {
    queue
        .subscription()
        .map_or(("queue", queue.as_str()), |name| ("subscription", name))
}

pub(super) fn warning(queue: &GroupName, is_fair: bool) -> String {
    let (kind, name) = kind_and_name(queue);
    if is_fair {
        return format!(
            "{kind} {name} is full: it has no room for more waiting messages, keys or spent rates, so some keys get \
             no turn; raise the node's memory_limit, let it deliver faster, or spread the keys over several {kind}s; \
             `pilgrimage {kind} keys {name}` names the keys that fill it"
        );
    }
    format!(
        "{kind} {name} is full: it has no room for more unfinished messages, and delivers no newer records until some \
         are finished; raise the node's memory_limit, or spread them over several topics and {kind}s"
    )
}

impl FullQueues {
    fn full(&self) -> MutexGuard<'_, BTreeMap<GroupName, Report>> {
        let mut full = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        full.retain(|_, it| it.at.elapsed() < MAX_AGE);
        full
    }

    pub(super) fn note(&self, queue: &GroupName, nothing: &Nothing) {
        tuning::report(RarePath::FullQueue, || nothing.is_full);
        self.set(queue, nothing.is_full, nothing.is_fair);
    }

    pub(super) fn set(&self, queue: &GroupName, is_full: bool, is_fair: bool) {
        let report = Report {
            at: Instant::now(),
            is_fair,
        };
        if !is_full {
            self.forget(queue);
        } else if self.full().insert(queue.clone(), report).is_none() {
            tracing::warn!("{}", warning(queue, is_fair));
        }
    }

    pub(super) fn forget(&self, queue: &GroupName) {
        self.full().remove(queue);
    }

    pub fn warning(&self, queue: &GroupName) -> Option<String> {
        self.full().get(queue).map(|it| warning(queue, it.is_fair))
    }

    /// The health findings about the first few.
    pub fn problems(&self) -> Vec<String> {
        self.full()
            .iter()
            .take(5)
            .map(|(queue, it)| warning(queue, it.is_fair))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_says_whether_the_full_queue_is_fair() {
        let (full, queue) = (FullQueues::default(), "jobs".parse::<GroupName>().unwrap());
        for is_fair in [true, false] {
            let nothing = Nothing {
                followed: Vec::new(),
                is_looked_at: false,
                due_in_ms: None,
                is_full: true,
                is_fair,
            };
            full.note(&queue, &nothing);
            assert_eq!(full.problems(), [warning(&queue, is_fair)]);
        }
    }
}
