//! Reports the queues that consumers on this node have found to be full.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use pilgrimage_core::tuning::{self, RarePath};
use pilgrimage_core::types::GroupName;

/// How long a report lasts. An idle subscription asks once a minute.
const MAX_AGE: Duration = Duration::from_secs(90);

/// When each was last found full.
#[derive(Default)]
pub struct FullQueues(Mutex<BTreeMap<GroupName, Instant>>);

/// What users call a queue, which may be that of a subscription.
pub(super) fn kind_and_name(queue: &GroupName) -> (&'static str, &str) {
    queue
        .subscription()
        .map_or(("queue", queue.as_str()), |name| ("subscription", name))
}

/// Unless the queue is known to be fair, the text is one that holds for every queue.
pub(super) fn warning(queue: &GroupName, is_fair: bool) -> String {
    let (kind, name) = kind_and_name(queue);
    if is_fair {
        return format!(
            "{kind} {name} is full: it has no room for more waiting messages or keys, so the keys of newer records get \
             no turn until its backlog shrinks; raise the node's memory_limit, or let it deliver faster"
        );
    }
    format!(
        "{kind} {name} is full: it has no room for more unfinished messages, and delivers no newer records until some \
         are finished; raise the node's memory_limit, or spread them over several topics and {kind}s"
    )
}

impl FullQueues {
    fn full(&self) -> MutexGuard<'_, BTreeMap<GroupName, Instant>> {
        let mut full = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        full.retain(|_, at| at.elapsed() < MAX_AGE);
        full
    }

    pub(super) fn note(&self, queue: &GroupName, is_full: bool) {
        tuning::report(RarePath::FullQueue, || is_full);
        if !is_full {
            self.full().remove(queue);
        } else if self.full().insert(queue.clone(), Instant::now()).is_none() {
            tracing::warn!("{}", warning(queue, false));
        }
    }

    pub fn warning(&self, queue: &GroupName, is_fair: bool) -> Option<String> {
        self.full()
            .contains_key(queue)
            .then(|| warning(queue, is_fair))
    }

    /// The health findings about the first few.
    pub fn problems(&self) -> Vec<String> {
        self.full()
            .keys()
            .take(5)
            .map(|it| warning(it, false))
            .collect()
    }
}
