//! Carries what the router has found for one subscriber to its queue.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::Instant;

use super::router::{Collect, Collected};
use super::table::Id;
use super::{Router, Subscriber};
use crate::GroupError;
use crate::coordinators::coordinator_request;
use crate::queues::{Nothing, Queues, Reserve, find, keep, set_filtered};
use pilgrimage_core::types::GroupName;
use pilgrimage_engine::queue::{Demand, Reservation, Stretch};

/// The time between two writes for partitions without a match, except after a burst. Until then, retention keeps their records.
const FLUSH_INTERVAL: Duration = Duration::from_secs(30);

/// Finishes the records that the stretches exclude.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SkipFiltered(GroupName, Vec<Stretch>);

coordinator_request!(SkipFiltered, "/queue/skip", Demand, |asked, context| {
    let now = context.now;
    set_filtered(context, &asked.0, true)?;
    let (demand, changes) = find(context, &asked.0)?.skip_filtered(&asked.1, now);
    keep(context, asked.0, changes, false);
    Ok(demand)
});

/// The same, and then reserves messages among the matches.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReserveFiltered(SkipFiltered, Reserve);

coordinator_request!(
    ReserveFiltered,
    "/queue/reserve-filtered",
    (Demand, Result<Reservation, Nothing>),
    |asked, context| {
        let ReserveFiltered(skip, reserve) = asked;
        Ok((skip.apply(context)?, reserve.choose(context)?))
    }
);

/// A subscriber's connection to the router. If a request fails, the queue notices the missing stretch in the next
/// one, and filtering starts over from what it has stored.
pub struct Route {
    router: Router,
    id: Id,
    subscriber: Arc<Subscriber>,
    wake: watch::Sender<u64>,
    woken: watch::Receiver<u64>,
    collected: Collected,
    demand: Demand,
    /// Whether the router has yet to hear of `demand`.
    has_new_demand: bool,
    flushed_at: Instant,
}

impl Route {
    pub(super) fn new(router: Router, id: Id, subscriber: Subscriber) -> Self {
        let (wake, woken) = watch::channel(0);
        Self {
            router,
            id,
            subscriber: Arc::new(subscriber),
            wake,
            woken,
            collected: Collected::default(),
            demand: Demand::default(),
            has_new_demand: false,
            flushed_at: Instant::now(),
        }
    }

    /// Waits for a turn to reserve and read. With `latest_per_key`, a subscriber scans all that is written between
    /// those two steps. If all of them waited for the read budget there, each wait would lengthen the next.
    pub(in crate::queues) async fn turn(&self) -> Option<OwnedSemaphorePermit> {
        match self.subscriber.latest_per_key {
            true => self.router.scan_turn().await,
            false => None,
        }
    }

    /// Reserves messages among the matches in so many topics.
    pub(in crate::queues) async fn reserve(
        &mut self,
        queues: &Queues,
        topics: usize,
        reserve: &Reserve,
    ) -> Result<Result<Reservation, Nothing>, GroupError> {
        let mut is_retry = false;
        loop {
            let is_flush = FLUSH_INTERVAL <= self.flushed_at.elapsed();
            let is_woken = self.woken.has_changed().unwrap_or(true);
            // With `latest_per_key`, the queue itself reads what the router has not reported as clear.
            if is_flush || is_woken || self.must_poll(topics) || self.subscriber.latest_per_key {
                self.collect(is_flush).await;
            }
            let request = ReserveFiltered(self.take_stretches(), reserve.clone());
            let (coordinators, queue) = (&queues.coordinators, &self.subscriber.queue);
            let (demand, reserved) = coordinators.request_early(queue, request, true).await?.0;
            self.has_new_demand = demand != self.demand;
            self.demand = demand;
            if reserved.is_ok() || !self.has_new_demand || is_retry {
                return Ok(reserved);
            }
            is_retry = true;
        }
    }

    /// Changes when the router has found more since the last [`reserve`](Self::reserve).
    pub(in crate::queues) fn progress(&self) -> watch::Receiver<u64> {
        self.woken.clone()
    }

    /// Whether a match in one of so many topics may go unannounced.
    pub(in crate::queues) fn must_poll(&self, topics: usize) -> bool {
        self.has_new_demand
            || self.demand.awaits_transaction
            || self.collected.watched_topics < topics
    }

    /// Stores what the filter has excluded, so that the next route does not compare it again.
    pub(in crate::queues) async fn flush(&mut self, queues: &Queues) -> Result<(), GroupError> {
        self.collect(true).await;
        let skip = self.take_stretches();
        if skip.1.iter().any(|it| !it.offsets.is_empty()) {
            let queue = &self.subscriber.queue;
            queues.coordinators.request(queue, skip).await?;
        }
        Ok(())
    }

    /// Finishes what the filter has excluded so far, for a subscriber that reserves nothing.
    pub async fn skip_excluded(&mut self, queues: &Queues) -> Result<(), GroupError> {
        self.collect(true).await;
        let skip = self.take_stretches();
        let queue = &self.subscriber.queue;
        self.demand = queues.coordinators.request(queue, skip).await?;
        Ok(())
    }

    async fn collect(&mut self, is_flush: bool) {
        self.woken.mark_unchanged();
        let request = Collect {
            id: self.id,
            subscriber: self.subscriber.clone(),
            wake: self.wake.clone(),
            demand: Demand {
                restarts: std::mem::take(&mut self.demand.restarts),
                ..self.demand.clone()
            },
            is_flush,
        };
        self.collected = self.router.collect(request).await;
        self.has_new_demand = false;
        if is_flush {
            self.flushed_at = Instant::now();
        }
    }

    fn take_stretches(&mut self) -> SkipFiltered {
        let stretches = self.collected.stretches.iter_mut().map(Stretch::take);
        SkipFiltered(self.subscriber.queue.clone(), stretches.collect())
    }
}
