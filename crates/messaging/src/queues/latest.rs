//! Has a queue with `latest_per_key` or terms scan its partitions apart from an acquire.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{MessageReader, Queues, Take, find};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::types::{GroupName, TopicName};
use pilgrimage_engine::queue::{Fairness, Reservation, Token};

/// After this time, no further scan begins.
const SCAN_TIMEOUT: Duration = Duration::from_secs(1);

/// Reserves scans of all partitions, or only of those with messages in flight.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReserveScans(GroupName, bool);

coordinator_request!(
    ReserveScans,
    "/queue/scan",
    Option<Reservation>,
    |asked, context| {
        let (now, wall) = (context.now, context.wall);
        let queue = find(context, &asked.0)?;
        if queue.has_terms() {
            queue.advance(now, wall);
        }
        Ok(queue.reserve_scans(asked.1, now))
    }
);

/// What the released description of a queue has no fields for.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct State {
    pub(super) latest_per_key: bool,
    pub(super) is_full: bool,
    pub is_scanning: bool,
    #[serde(default)]
    pub(super) is_rebuilding: bool,
    pub replaced: BTreeSet<Token>,
    #[serde(default)]
    pub(crate) fairness: Fairness,
    #[serde(default)]
    pub(crate) is_paused: bool,
    /// Whether messages are due, and limits hold them all back.
    #[serde(default)]
    pub(crate) is_limited: bool,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) urgent: BTreeSet<TopicName>,
    /// Whether unread messages may wait for a snoozed or an unfinished key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_held_keys: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadState(GroupName);

coordinator_request!(ReadState, "/queue/state", State, |asked, context| {
    let (now, wall) = (context.now, context.wall);
    let queue = find(context, &asked.0)?;
    Ok(State {
        latest_per_key: queue.is_latest_per_key(),
        is_full: queue.is_full(),
        is_scanning: queue.is_scanning(),
        is_rebuilding: queue.is_rebuilding(),
        replaced: queue.replaced(),
        fairness: queue.fairness(),
        is_paused: queue.is_paused(),
        is_limited: !queue.fairness().is_off() && queue.is_limited(now, wall),
        urgent: queue.urgent().clone(),
        has_held_keys: queue.has_held_keys(),
    })
});

impl Queues {
    /// Finds out whether a queue is full, for one that is paused and thus has no consumer that would.
    #[boxed]
    pub async fn check_full(&self, queue: &GroupName) {
        if self.coordinators.has_groups()
            && let Ok(state) = self.message_reader.state(queue).await
        {
            self.full
                .set(queue, state.is_full, !state.fairness.is_off());
        }
    }

    /// Whether the queue has `latest_per_key`, and a warning if it is full.
    #[boxed]
    pub async fn queue_details(
        &self,
        queue: &GroupName,
    ) -> Result<(bool, Option<String>), GroupError> {
        if !self.coordinators.has_groups() {
            return Ok((false, self.full.warning(queue)));
        }
        let state = self.message_reader.state(queue).await?;
        let is_fair = !state.fairness.is_off();
        Ok((
            state.latest_per_key,
            state.is_full.then(|| super::full::warning(queue, is_fair)),
        ))
    }
}

impl MessageReader {
    pub(crate) async fn state(&self, queue: &GroupName) -> Result<State, GroupError> {
        if !self.coordinators.has_groups() {
            return Ok(State::default());
        }
        self.coordinators
            .request(queue, ReadState(queue.clone()))
            .await
    }

    /// Applies the replacements that were written before this call. It also continues the index of parked messages,
    /// and ends the jobs that have expired.
    #[boxed]
    pub async fn apply_replacements(
        &self,
        queue: &GroupName,
        only_in_flight: bool,
    ) -> Result<State, GroupError> {
        let deadline = Instant::now() + SCAN_TIMEOUT;
        while self.coordinators.has_groups() {
            let request = ReserveScans(queue.clone(), only_in_flight);
            let reserving = self.reserve(queue, request, Option::as_ref).await?;
            let Some(scans) = reserving.response else {
                break;
            };
            Box::pin(self.take(Take::new(queue, scans), false, None)).await?;
            reserving.give_back.dismiss();
            let state = self
                .coordinators
                .request(queue, ReadState(queue.clone()))
                .await?;
            // Deliveries need not wait for the index, but counts are right only with it.
            let has_more = state.is_scanning || (state.is_rebuilding && !only_in_flight);
            if !has_more || deadline <= Instant::now() {
                return Ok(state);
            }
        }
        Ok(State::default())
    }
}
