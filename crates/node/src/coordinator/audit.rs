//! Checks that the state in memory is that of the log (PROTOCOL G2), because the next leader will have the latter. Now and
//! then it replays the log in the background, and compares the two.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::ended::Ended;
use super::state::State;
use super::task;
use crate::partition::PartitionHandle;
use pilgrimage_core::telemetry::{COORDINATOR_AUDITS, COORDINATORS_ASTRAY};
use pilgrimage_core::types::{Offset, Timestamp};
use pilgrimage_storage::deduplication::DeduplicationMemory;

/// The first audit comes soon, because a new leader has trusted a checkpoint.
const FIRST: Duration = pause(Duration::from_secs(10));
const EVERY: Duration = pause(Duration::from_secs(600));
/// A pause is also so many times as long as the last replay, up to `LONGEST_REST`. Otherwise the replays of long logs
/// would take most of an unoptimised node's CPU.
const REST_FACTOR: u32 = 50;
const LONGEST_REST: Duration = Duration::from_secs(30);
/// Parsed records take several times their size, and an audit is in no hurry.
const READ_BYTES: usize = 256 * 1024;

/// Builds for tests audit all the time, because their coordinators do not live long.
const fn pause(in_production: Duration) -> Duration {
    match (cfg!(test), cfg!(debug_assertions)) {
        (true, _) => Duration::from_millis(50),
        (false, true) => Duration::from_secs(1),
        (false, false) => in_production,
    }
}

/// The state of the log from its start up to an offset.
pub(super) struct Replayed(State, Offset);

pub(super) struct Audit {
    due: Instant,
    memory: Option<Arc<DeduplicationMemory>>,
    replaying: Option<BoxFuture<'static, Option<Replayed>>>,
    replayed: Option<Replayed>,
}

impl Audit {
    pub(super) fn new(state: &State) -> Self {
        Self {
            memory: state.subjects.ended.memory().cloned(),
            due: Instant::now() + FIRST,
            replaying: None,
            replayed: None,
        }
    }

    /// Waits until the next audit is due, and replays the log. That has no result if the log is trimmed meanwhile.
    /// Safe to cancel.
    pub(super) async fn replay(&mut self, log: &PartitionHandle) {
        if self.replayed.is_some() {
            return pending().await;
        }
        if self.replaying.is_none() {
            tokio::time::sleep_until(self.due).await;
        }
        let replaying = self
            .replaying
            .get_or_insert_with(|| replay(log.clone(), self.memory.clone()).boxed());
        self.replayed = replaying.await;
        let rest = (REST_FACTOR * self.due.elapsed()).min(LONGEST_REST);
        (self.replaying, self.due) = (None, Instant::now() + rest.max(EVERY));
    }

    pub(super) fn take_replayed(&mut self) -> Option<Replayed> {
        self.replayed.take()
    }
}

impl Replayed {
    /// Replays the rest of a log that ends at `end`, and returns whether `state` has diverged from it.
    pub(super) async fn differs(
        self,
        state: &State,
        log: &PartitionHandle,
        end: Offset,
        (now, wall): (u64, Timestamp),
    ) -> bool {
        let Self(mut replayed, mut at) = self;
        while at < end {
            let batches = log.read(at, task::READ_BYTES).await;
            match batches.map(|batches| replayed.replay(batches, at, now)) {
                Ok(Ok(next)) if at < next => at = next,
                // The log is trimmed or corrupt, so nothing is known.
                _ => return false,
            }
        }
        replayed.resume(now, wall);
        let compares = at == end && end != Offset::ZERO;
        metrics::counter!(COORDINATOR_AUDITS).increment(compares.into());
        let Some(subject) = state.differs(&replayed).filter(|_| at == end) else {
            return false;
        };
        metrics::counter!(COORDINATORS_ASTRAY).increment(1);
        tracing::error!(%subject, partition = %log.name(), "coordinator state diverged from its log; replaying the log");
        debug_assert!(false, "{subject} in {}", log.name());
        true
    }
}

async fn replay(
    log: PartitionHandle,
    memory: Option<Arc<DeduplicationMemory>>,
) -> Option<Replayed> {
    // Each replay is a second copy of a coordinator's state, and after a start all are due together.
    static REPLAYS: Semaphore = Semaphore::const_new(2);
    let _permit = REPLAYS.acquire().await.ok()?;
    let reader = log.reader();
    let (mut state, mut at) = (State::within(memory.as_ref()), reader.log_start());
    // A memory limit has no room for a second copy of the ended transactions.
    let skips_ended = memory.as_ref().is_some_and(|it| it.is_limited());
    state.subjects.ended = Ended::within(memory.as_ref().filter(|_| !skips_ended));
    let end = reader.high_watermark();
    while at < end {
        let batches = log.read(at, READ_BYTES).await.ok()?;
        let step = tokio::task::spawn_blocking(move || {
            let next = state.replay(batches, at, 0);
            state.changed.clear();
            if skips_ended {
                state.subjects.ended = Ended::default();
            }
            next.map(|next| (state, next))
        });
        (state, at) = step.await.ok()?.ok()?;
    }
    Some(Replayed(state, at))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::{Subject, SubjectState};
    use pilgrimage_core::types::{Partition, TopicId};
    use pilgrimage_engine::group::{Group, Offsets};

    /// Groups by name, each with its committed offset and the offset of its snapshot.
    fn state_of(groups: &[(&str, u64, u64)]) -> State {
        let mut state = State::default();
        for (name, offset, at) in groups {
            let mut group = Group::default();
            let offsets = [(Partition(0), Offset(*offset))].into();
            let offsets = Offsets::from([(TopicId(uuid::Uuid::nil()), offsets)]);
            group.commit_alone(&offsets, 0).unwrap();
            let subject = Subject::Group(name.parse().unwrap());
            state.put(subject.clone(), SubjectState::Group(Box::new(group)));
            state.on_snapshot(&subject, Offset(*at));
        }
        state
    }

    #[test]
    fn memory_that_has_more_less_or_something_else_than_the_log_is_found_out() {
        let log = state_of(&[("a", 5, 0), ("b", 7, 1)]);
        for (memory, wrong) in [
            (&[("a", 5, 0), ("b", 7, 1)][..], None),
            (&[("a", 5, 0), ("b", 8, 1)], Some("b")),
            (&[("a", 5, 2), ("b", 7, 1)], Some("a")),
            (&[("b", 7, 1)], Some("a")),
            (&[("a", 5, 0), ("b", 7, 1), ("c", 1, 2)], Some("c")),
        ] {
            let wrong = wrong.map(|name| Subject::Group(name.parse().unwrap()));
            assert_eq!(state_of(memory).differs(&log), wrong, "{memory:?}");
        }
    }
}
