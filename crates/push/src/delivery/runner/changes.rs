//! Carries a runner over a change of its subscription. Its requests go on, and its messages keep their attempts.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::acquiring::Acquired;
use super::{Event, FLUSH_TIMEOUT, Runner};
use crate::Endpoint;
use crate::delivery::RETRY_BACKOFF;
use crate::delivery::attempts::Attempts;
use crate::delivery::batching::Batching;
use crate::delivery::downtime::Downtime;
use crate::delivery::next_permit::NextPermit;
use pilgrimage_api::v1::DeliveryAttempt;
use pilgrimage_engine::queue::Action;

impl Runner {
    /// Takes responses and renews locks while `work` prepares the change, but starts no request.
    pub(in crate::delivery) async fn wait_for<T>(&mut self, work: impl Future<Output = T>) -> T {
        (self.permit, self.is_changing) = (NextPermit::Unwanted, true);
        let mut work = pin!(work);
        loop {
            self.acknowledge(Instant::now());
            tokio::select! {
                done = &mut work => return done,
                Some(event) = self.next_event() => self.handle(event),
                () = sleep(RETRY_BACKOFF) => {}
            }
        }
    }

    /// For a pause, releases the waiting messages, and keeps the locks of those in flight until each key has its
    /// response. Returns early if the subscription changes again, so that a resume waits for no other key.
    pub(in crate::delivery) async fn drain(&mut self, ended: &CancellationToken) {
        (self.permit, self.is_changing) = (NextPermit::Unwanted, true);
        self.activity.send_modify(|it| it.short_since = None);
        // As for a new runner, the releases must use no attempts during an outage.
        self.attempts = Attempts::new(self.pacing.is_probing());
        while self.has_keys_in_flight() {
            self.end_waiting(|_| Some(Action::Release { delay_ms: Some(0) }));
            self.acknowledge(Instant::now());
            tokio::select! {
                () = ended.cancelled() => break,
                Some(event) = self.next_event() => self.handle(event),
                () = sleep(RETRY_BACKOFF) => {}
            }
        }
    }

    pub(in crate::delivery) fn reconfigure(&mut self, endpoint: Endpoint) {
        let before = std::mem::replace(&mut self.definition, endpoint.definition.clone());
        let (after, now) = (&self.definition, Instant::now());
        self.pacing.configure(&after.settings);
        if before.settings.batch != after.settings.batch {
            self.batching = Batching::new(after.settings.batch as usize);
        }
        if before.probes != after.probes {
            self.downtime = Downtime::default();
            self.lineup.end_holds();
            if self.pacing.is_probing() {
                self.pacing.continue_outage();
            }
        }
        if before.retries != after.retries {
            self.pacing.hold_until(Duration::ZERO);
        }
        if before.settings.fairness != after.settings.fairness {
            self.follow_key_limits(now - self.started);
        }
        let capacity = &self.subscriptions.sender.capacity;
        self.holding
            .charge_to(capacity.records(&endpoint.target.holder));
        self.endpoint = Arc::new(endpoint);
        self.recheck_locks(now);
        self.send_at = now;
        (self.is_changing, self.is_feed_outdated) = (false, true);
        self.quiet_until = None;
    }

    /// A replay or the removal of a topic voids locks. Nothing more is sent until their renewal has told which.
    pub(super) fn recheck_locks(&mut self, now: Instant) {
        self.locks.values_mut().for_each(|end| *end = now);
        (self.changed_at, self.renew_at) = (now, now);
    }

    /// Whether a failure is that of a server or a URL that the subscription may have left since the request began.
    pub(super) fn is_void(&self, sent_to: &Arc<Endpoint>, attempt: &DeliveryAttempt) -> bool {
        let has_changed = self.is_changing || !Arc::ptr_eq(sent_to, &self.endpoint);
        let has_moved = || sent_to.definition.origin() != self.definition.origin();
        has_changed && attempt.error.is_some() && (attempt.status == Some(410) || has_moved())
    }

    /// Does what a change has left to do before the next acquire. Returns false if there is nothing.
    pub(super) fn follow_change(&mut self) -> bool {
        if !self.is_feed_outdated && self.unselected.is_none() {
            return false;
        }
        self.may_have_more = true;
        let (subscriptions, endpoint) = (self.subscriptions.clone(), self.endpoint.clone());
        let view = subscriptions.node.view();
        let is_current = self.definition.is_current(&view.catalog);
        let Some(mut feed) = self.feed.take_if(|_| is_current) else {
            return true;
        };
        if std::mem::take(&mut self.is_feed_outdated) {
            self.work.push(Box::pin(async move {
                // If this fails, the next feed filters those records again.
                let _ = timeout(FLUSH_TIMEOUT, feed.flush()).await;
                drop(feed);
                Event::Acquired(subscriptions.feed_of(&endpoint), Ok(Acquired::default()))
            }));
        } else {
            let mut taken = self.unselected.take().unwrap_or_default();
            for message in &mut taken.0 {
                self.locks.remove(&message.token);
                message.lock = Duration::ZERO;
            }
            self.work.push(Box::pin(async move {
                Event::Acquired(feed, Acquired::of(endpoint, taken, view).await)
            }));
        }
        true
    }
}
