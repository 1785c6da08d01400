//! Names the limits that the messages of a trace wait for (PROTOCOL Q27).

use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use super::Traced;
use crate::consumers::Consumers;
use crate::coordinators::coordinator_request;
use crate::groups::offsets::AT_ONCE;
use crate::queues::fair::keys::shown_limit;
use crate::queues::find;
use pilgrimage_api::v1::{ConsumerTrace, MessageState};
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::tuning;
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::queue::{KeyLimit, Position, Status};

/// How long the limits of all consumers are looked up.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Returns the limit that each message waits for.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindLimits(GroupName, Vec<Position>);

coordinator_request!(
    FindLimits,
    "/queue/limits",
    Vec<Option<KeyLimit>>,
    |asked, context| {
        let (now, wall) = (context.now, context.wall);
        let queue = find(context, &asked.0)?;
        let limits = asked.1.into_iter().map(|at| {
            let statuses = queue.statuses(at.topic, &[(at.partition, at.offset)], now, wall)?;
            let is_due = match *statuses.first()? {
                Status::Undelivered(due) => due <= Some(wall),
                Status::Retrying(_, due) => due <= wall,
                _ => false,
            };
            queue.key_limit(at, now, wall).filter(|_| is_due)
        });
        Ok(limits.collect())
    }
);

fn is_waiting(trace: &ConsumerTrace) -> bool {
    matches!(
        trace.state,
        MessageState::NotReached | MessageState::Retrying
    )
}

fn note_limit(trace: &mut ConsumerTrace, limit: KeyLimit) {
    let why = match limit {
        KeyLimit::Concurrency => "its key has as many messages in flight as key_concurrency allows",
        KeyLimit::Rate => "its key has had as many deliveries as key_rate allows",
        KeyLimit::Rest => "a job of its key was snoozed for the whole key",
        KeyLimit::QueueConcurrency => {
            "the queue has as many messages in flight as its concurrency allows"
        }
        KeyLimit::QueueRate => "the queue has had as many deliveries as its rate allows",
    };
    trace.limit = Some(shown_limit(limit));
    trace.detail = Some(match trace.detail.take() {
        Some(other) => format!("{other}; {why}"),
        None => why.to_owned(),
    });
}

impl Consumers {
    /// Adds the limits to a trace whose states are final. The queues that `may_read_ahead` do so first.
    #[boxed]
    pub async fn add_limits(
        &self,
        traced: &mut Traced,
        may_read_ahead: &(dyn Fn(&GroupName) -> bool + Sync),
    ) {
        let positions = Vec::from_iter(traced.records.iter().map(|it| Position {
            topic: traced.topic,
            partition: it.partition,
            offset: it.stored.offset,
        }));
        let mut lookups = Vec::new();
        for queue in std::mem::take(&mut traced.limited) {
            let traces = traced.consumers.get(&queue);
            if traces.is_some_and(|all| all.iter().any(is_waiting)) {
                let reads_ahead = may_read_ahead(&queue);
                lookups.push(self.limits_of(queue, &positions, reads_ahead));
            }
        }
        let mut missing = lookups.len();
        let lookups = stream::iter(lookups).buffer_unordered(AT_ONCE);
        let found: Vec<_> = lookups
            .take_until(tokio::time::sleep(tuning::deadline(TIMEOUT)))
            .collect()
            .await;
        for (queue, limits) in found.into_iter().flatten() {
            missing -= 1;
            let traces = traced.consumers.get_mut(&queue).into_iter().flatten();
            for (trace, limit) in traces.zip(limits) {
                if let Some(limit) = limit.filter(|_| is_waiting(trace)) {
                    note_limit(trace, limit);
                }
            }
        }
        if missing != 0 {
            let warning = format!("the limits of {missing} consumers could not be read in time");
            traced.warnings.push(warning);
        }
    }

    /// None if the coordinator does not respond.
    async fn limits_of(
        &self,
        queue: GroupName,
        positions: &[Position],
        reads_ahead: bool,
    ) -> Option<(GroupName, Vec<Option<KeyLimit>>)> {
        if reads_ahead {
            self.queues.message_reader.read_ahead(&queue).await.ok()?;
        }
        let request = FindLimits(queue.clone(), positions.to_vec());
        let limits = self.coordinators.request(&queue, request).await.ok()?;
        Some((queue, limits))
    }
}
