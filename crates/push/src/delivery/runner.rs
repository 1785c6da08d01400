//! The loop of one subscription. Acquiring, sending and acknowledging overlap, and each request to the queue covers
//! everything that has collected meanwhile.

mod outdated;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::RETRY_BACKOFF;
use super::attempts::Attempts;
use super::batching::{Batching, Delivery, bytes_of};
use crate::webhook::backoff;
use crate::webhook::lineup::Lineup;
use crate::webhook::pacing::{History, Pacing, Sent, Verdict};
use crate::{Activity, Definition, Endpoint, LOCK, Outcome, Subscriptions};
use pilgrimage_api::v1::DeliveryAttempt;
use pilgrimage_core::auth::{AuthError, Operation};
use pilgrimage_core::record::seal::random;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{Timestamp, limits};
use pilgrimage_engine::queue::{Action, LockLost, Token};
use pilgrimage_messaging::budget::{Budget, SMALL_BYTES, Share};
use pilgrimage_messaging::gate::Metering;
use pilgrimage_messaging::queues::feed::Feed;
use pilgrimage_messaging::queues::latest::State;
use pilgrimage_messaging::{GroupError, Message};

/// No more is acquired while this many bytes of records wait or are in flight.
const HELD_BYTES: usize = 32 * 1024 * 1024;
/// A record is in memory as a message and in its request.
const COPIES: usize = 2;
/// How often locks are checked, and how little may be left of one before it is renewed.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
const RENEW_BELOW: Duration = Duration::from_secs(4);
/// No more is acquired while an acknowledgement is this late: the node may be cut off.
const ACKNOWLEDGE_LAG: Duration = Duration::from_secs(1);
/// How long requests in flight may take to end when the runner stops.
const STOP_GRACE: Duration = Duration::from_secs(1);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Most records that are remembered as blamed while they wait for a retry.
const BLAMED: usize = 20_000;

type Actions = Vec<(Token, Action)>;

enum Event {
    /// The queue has applied its replacements.
    Scanned(Result<State, GroupError>),
    Acquired(Feed, Share, Result<Vec<Message>, GroupError>),
    Responded(Delivery, Sent, Outcome, DeliveryAttempt),
    /// With the time at which the request began.
    Acknowledged(
        Actions,
        Instant,
        Result<Vec<Result<(), LockLost>>, GroupError>,
    ),
}

pub(super) struct Runner {
    subscriptions: Arc<Subscriptions>,
    definition: Arc<Definition>,
    endpoint: Arc<Endpoint>,
    activity: watch::Sender<Activity>,
    started: Instant,
    pacing: Pacing,
    batching: Batching,
    attempts: Attempts,
    /// When waiting records are next checked against `give_up_after`.
    give_up_at: Instant,
    /// When waiting records were last known not to be replaced; none during a scan.
    scanned_at: Option<Instant>,
    work: FuturesUnordered<BoxFuture<'static, Event>>,
    /// None while an acquire has it.
    feed: Option<Feed>,
    /// Whether the queue may have messages that the feed would not wake for.
    may_have_more: bool,
    lineup: Lineup<(Delivery, History)>,
    /// Released messages whose failures are known to be their own.
    blamed: BTreeSet<Token>,
    /// When the lock of each message that waits or is in flight ends.
    locks: BTreeMap<Token, Instant>,
    held_bytes: usize,
    /// Their share of the memory for deliveries.
    share: Share,

    renew_at: Instant,
    /// What the next acknowledgement says.
    actions: Actions,
    acknowledging_since: Option<Instant>,
    /// The queue is left alone until then, after a failure.
    retry_at: Instant,
    /// Nothing is sent until then, because the owner was not admitted.
    send_at: Instant,
    is_failing: bool,
    pause_reason: Option<&'static str>,
    /// The definition has changed, and another runner is about to take over.
    is_replaced: bool,
}

impl Runner {
    pub(super) fn new(
        subscriptions: &Arc<Subscriptions>,
        definition: &Arc<Definition>,
        endpoint: Endpoint,
        activity: watch::Sender<Activity>,
    ) -> Self {
        let (settings, now) = (&definition.settings, Instant::now());
        let (queue, topics) = (definition.queue.clone(), settings.topics.len());
        let (mut pacing, is_down) = (Pacing::new(settings), activity.borrow().is_probing);
        if is_down {
            pacing.continue_outage();
        }
        let feed = Feed::new(
            subscriptions.queues.clone(),
            queue,
            topics,
            settings.key_ordered,
        )
        .with_route(subscriptions.route_of(definition, &endpoint));
        Self {
            subscriptions: subscriptions.clone(),
            definition: definition.clone(),
            endpoint: Arc::new(endpoint),
            activity,
            started: now,
            pacing,
            attempts: Attempts::new(is_down),
            give_up_at: now,
            scanned_at: Some(now),
            batching: Batching::new(settings.batch as usize),
            work: FuturesUnordered::new(),
            feed: Some(feed),
            may_have_more: true,
            lineup: Lineup::new(),
            blamed: BTreeSet::new(),
            locks: BTreeMap::new(),
            held_bytes: 0,
            share: Share::default(),

            renew_at: now,
            actions: Vec::new(),
            acknowledging_since: None,
            retry_at: now,
            send_at: now,
            is_failing: false,
            pause_reason: None,
            is_replaced: false,
        }
    }

    /// Delivers until `stop`, or until the subscription has to pause for the reason that it returns.
    pub(super) async fn run(mut self, stop: &CancellationToken) -> Option<&'static str> {
        while self.pause_reason.is_none() && !self.is_replaced && !stop.is_cancelled() {
            let now = Instant::now();
            // A successful test has ended the outage.
            if self.pacing.is_probing() && !self.activity.borrow().is_probing {
                self.pacing.mark_up(now - self.started);
            }
            self.give_up(now);
            // A probe is chosen after the acquire before it; otherwise sending makes room for one.
            self.acquire(now);
            self.send(now);
            self.acquire(now);
            self.acknowledge(now);
            let timer = OptionFuture::from(self.next_timer(now).map(sleep_until));
            let is_idle = !self.may_have_more && 0 < self.wanted(now);
            let feed = self.feed.as_mut().filter(|_| is_idle);
            let changed = OptionFuture::from(feed.map(Feed::changed));
            let event = tokio::select! {
                () = stop.cancelled() => break,
                Some(event) = self.work.next() => Some(event),
                Some(()) = changed => None,
                Some(()) = timer => continue,
            };
            match event {
                Some(event) => self.handle(event),
                None => self.may_have_more = true,
            }
            while let Some(Some(event)) = self.work.next().now_or_never() {
                self.handle(event);
            }
        }
        Box::pin(self.finish()).await;
        self.pause_reason
    }

    /// Lets requests in flight end, and releases the other messages for the next runner.
    async fn finish(&mut self) {
        let deadline = Instant::now() + STOP_GRACE;
        while let Ok(Some(event)) = timeout_at(deadline, self.work.next()).await {
            self.handle(event);
        }
        self.work.clear();
        let mut actions = std::mem::take(&mut self.actions);
        for token in self.locks.keys() {
            actions.push((*token, Action::Release { delay_ms: Some(0) }));
        }
        if !actions.is_empty() {
            // If this fails, the locks expire.
            let released = self
                .subscriptions
                .deliveries
                .acknowledge(&self.definition.queue, actions);
            let _ = timeout(RELEASE_TIMEOUT, released).await;
        }
        if let Some(feed) = &mut self.feed {
            // If this fails, the next runner filters those records again.
            let _ = timeout(FLUSH_TIMEOUT, feed.flush()).await;
        }
    }

    fn next_timer(&self, now: Instant) -> Option<Instant> {
        let send = self.pacing.timers(&self.lineup).into_iter().flatten();
        let renew = (!self.locks.is_empty()).then_some(self.renew_at);
        let timers = send
            .map(|at| self.started + at)
            .chain(renew)
            .chain(self.give_up_timer())
            .chain([self.retry_at, self.send_at]);
        timers.filter(|at| now < *at).min()
    }

    /// How many messages to acquire now.
    fn wanted(&self, now: Instant) -> usize {
        let is_late = self
            .acknowledging_since
            .is_some_and(|at| at + ACKNOWLEDGE_LAG < now);
        // A few endpoints that are down must leave memory for the others.
        let memory = self.subscriptions.memory.as_ref();
        let most = memory.map_or(HELD_BYTES, |it| HELD_BYTES.min(it.size() / 16));
        let most = threshold("push_held_bytes", 4096, most);
        if is_late || now < self.retry_at || most <= self.held_bytes {
            return 0;
        }
        let batch = self.definition.settings.batch as usize;
        let room = limits::QUEUE_ACQUIRE_MAX.saturating_sub(self.locks.len() + self.actions.len());
        let deliveries = self
            .pacing
            .wanted(now - self.started, &self.lineup)
            .max(self.wanted_to_give_up(now));
        deliveries.min(room / batch) * batch
    }

    fn acquire(&mut self, now: Instant) {
        let max = self.wanted(now);
        let is_due = self.may_have_more && 0 < max;
        self.share.shrink(COPIES * self.held_bytes);
        let Some(mut feed) = self.feed.take_if(|_| is_due) else {
            return;
        };
        self.may_have_more = false;
        self.pacing.acquiring();
        let (memory, held) = (self.subscriptions.memory.clone(), self.held_bytes);
        self.work.push(Box::pin(async move {
            let mut share = Share::default();
            let fits = |bytes| {
                memory
                    .as_ref()
                    .is_none_or(|memory| reserve(memory, &mut share, held, bytes))
            };
            let acquired = feed.acquire(max, fits).await;
            Event::Acquired(feed, share, acquired)
        }));
    }

    fn send(&mut self, now: Instant) {
        let (subscriptions, definition) = (self.subscriptions.clone(), self.definition.clone());
        let (mut gate, topics) = (subscriptions.gate(&definition), &definition.settings.topics);
        while self.send_at <= now {
            let metering = match self.locks.is_empty() {
                true => Metering::Exempt,
                false => Metering::Enforced,
            };
            let checked = gate
                .as_mut()
                .map(|gate| gate.check(Operation::Read, topics, metering));
            let owner = match checked.transpose() {
                Ok(owner) => owner,
                Err(error) => {
                    // A quota may be raised meanwhile. After any other error the subscription is about to be paused.
                    self.send_at = now
                        + match error {
                            AuthError::Throttled(_, wait) => {
                                wait.clamp(Duration::from_millis(1), RETRY_BACKOFF)
                            }
                            _ => RETRY_BACKOFF,
                        };
                    return;
                }
            };
            let Some((delivery, sent)) = self.next_delivery(now) else {
                return;
            };
            if let Some((gate, owner)) = gate.as_ref().zip(owner) {
                gate.count(&owner, bytes_of(&delivery));
            }
            let endpoint = self.endpoint.clone();
            self.work.push(Box::pin(async move {
                let (outcome, attempt) = endpoint.deliver(&delivery).await;
                Event::Responded(delivery, sent, outcome, attempt)
            }));
        }
    }

    fn next_delivery(&mut self, now: Instant) -> Option<(Delivery, Sent)> {
        if self.pacing.is_probing() && self.feed.is_none() {
            return None;
        }
        loop {
            let turn = self.pacing.turn(now - self.started, &self.lineup)?;
            if self.awaits_scan(now) {
                return None;
            }
            // Another node may have the message by now; the renewal will tell.
            let is_expired =
                |it: &Message| self.locks.get(&it.token).is_some_and(|end| *end <= now);
            let (mut delivery, history) = self
                .lineup
                .take_if(turn, |(delivery, _)| !delivery.iter().any(is_expired))?;
            self.held_bytes -= bytes_of(&delivery);
            delivery.retain(|message| self.locks.contains_key(&message.token));
            self.held_bytes += bytes_of(&delivery);
            if !delivery.is_empty() {
                return Some((
                    delivery,
                    self.pacing.start(now - self.started, turn, history),
                ));
            }
        }
    }

    fn acknowledge(&mut self, now: Instant) {
        if self.acknowledging_since.is_some() || now < self.retry_at {
            return;
        }
        if self.renew_at <= now {
            self.renew_at = now + RENEW_INTERVAL;
            let lock_ms = LOCK.as_millis() as u32;
            let ending = self
                .locks
                .iter()
                .filter(|(_, end)| **end < now + RENEW_BELOW);
            self.actions
                .extend(ending.map(|(token, _)| (*token, Action::Renew { lock_ms })));
        }
        if self.actions.is_empty() {
            return;
        }
        self.acknowledging_since = Some(now);
        let actions = std::mem::take(&mut self.actions);
        let (subscriptions, queue) = (self.subscriptions.clone(), self.definition.queue.clone());
        self.work.push(Box::pin(async move {
            let results = subscriptions
                .deliveries
                .acknowledge(&queue, actions.clone())
                .await;
            Event::Acknowledged(actions, now, results)
        }));
    }

    fn handle(&mut self, event: Event) {
        let now = Instant::now();
        match event {
            Event::Scanned(state) => self.drop_replaced(state, now),
            Event::Acquired(feed, share, acquired) => {
                self.share.add(share);
                self.feed = Some(feed);
                match acquired {
                    Ok(messages) => self.admit(messages, now),
                    Err(error) => self.queue_failed(&error, now),
                }
            }
            Event::Responded(delivery, sent, outcome, attempt) => {
                let retry_after = match &outcome {
                    Outcome::Status(_, Some(text)) => {
                        let received = Timestamp(attempt.timestamp + attempt.duration_ms as i64);
                        backoff::retry_after(text, received)
                    }
                    _ => None,
                };
                let verdict = self
                    .pacing
                    .finish(now - self.started, sent, &outcome, retry_after);
                self.settle(delivery, verdict, &attempt, retry_after);
                self.report(attempt);
            }
            Event::Acknowledged(actions, began, Ok(results)) => {
                // An accepted message frees the next of its key, and a released one sets a timer.
                (self.acknowledging_since, self.may_have_more) = (None, true);
                self.is_failing = false;
                for ((token, action), result) in actions.into_iter().zip(results) {
                    if matches!(action, Action::Accept | Action::Reject { .. }) {
                        self.attempts.forget(token);
                    }
                    if result.is_err() {
                        self.locks.remove(&token);
                    } else if let Action::Renew { .. } = action {
                        self.locks
                            .entry(token)
                            .and_modify(|end| *end = began + LOCK);
                    }
                }
            }
            Event::Acknowledged(mut actions, _, Err(error)) => {
                actions.retain(|(_, action)| !matches!(action, Action::Renew { .. }));
                self.actions.append(&mut actions);
                self.acknowledging_since = None;
                self.queue_failed(&error, now);
            }
        }
    }

    fn queue_failed(&mut self, error: &GroupError, now: Instant) {
        if !std::mem::replace(&mut self.is_failing, true) {
            let subscription = self.definition.name.as_str();
            tracing::info!(subscription, %error, "a subscription's queue is unavailable; retrying");
        }
        (self.retry_at, self.may_have_more) = (now + RETRY_BACKOFF, true);
    }

    /// Queues the messages that the subscription wants for sending, and accepts the others.
    fn admit(&mut self, mut messages: Vec<Message>, now: Instant) {
        // Taken after the read: a record that was written after a change never meets the old settings.
        let view = self.subscriptions.node.view();
        if !self.definition.is_current(&view.catalog) {
            self.is_replaced = true;
            let locks = messages.iter().map(|it| (it.token, now + it.lock));
            return self.locks.extend(locks);
        }
        let acquired = messages.len();
        self.may_have_more |= acquired != 0;
        if self.lineup.untried() + self.lineup.held() == 0 {
            self.scanned_at = self.scanned_at.and(Some(now));
        }
        let overdue = self.overdue();
        messages.retain_mut(|message| {
            let ending = match self.endpoint.selection.admit(message, &view) {
                true => overdue(message),
                false => Some(Action::Accept),
            };
            let Some(action) = ending else {
                self.locks.insert(message.token, now + message.lock);
                return true;
            };
            self.actions.push((message.token, action));
            false
        });
        let skipped = (acquired - messages.len()) / self.definition.settings.batch as usize;
        self.pacing.count_ended(now - self.started, skipped);
        self.held_bytes += bytes_of(&messages);
        for delivery in self.batching.group(messages) {
            let mut is_blamed = true;
            for message in &delivery {
                is_blamed &= self.blamed.remove(&message.token.without_attempt());
            }
            let is_retry = delivery.iter().any(|it| self.attempts.is_retry(it));
            let history = History::new(now - self.started, is_retry, is_blamed);
            self.lineup.push((delivery, history));
        }
    }

    fn settle(
        &mut self,
        delivery: Delivery,
        verdict: Verdict,
        attempt: &DeliveryAttempt,
        retry_after: Option<Duration>,
    ) {
        let settings = &self.definition.settings;
        let mut used = Vec::new();
        let delay = match verdict {
            Verdict::Accept => None,
            Verdict::Fail { is_blamed } => {
                if threshold("push_blamed", 1, BLAMED) < self.blamed.len() {
                    self.blamed.clear();
                }
                used.extend(delivery.iter().map(|it| self.attempts.fail(it)));
                let most = used.iter().copied().max().unwrap_or(1);
                if is_blamed && most < settings.max_deliveries {
                    self.blamed
                        .extend(delivery.iter().map(|it| it.token.without_attempt()));
                }
                self.batching.remember(&delivery);
                let delay = backoff::delay(settings, most, random::<1>()[0]);
                Some(delay.max(retry_after.unwrap_or_default()))
            }
            Verdict::Hold { history, due } => {
                self.may_have_more = true;
                return self.lineup.hold((delivery, history), due);
            }
            Verdict::Pause => {
                self.pause_reason = Some("the endpoint responded 410 Gone");
                return;
            }
        };
        self.held_bytes -= bytes_of(&delivery);
        for (index, message) in delivery.iter().enumerate() {
            let action = match delay {
                None => Action::Accept,
                Some(_) if settings.max_deliveries <= used[index] => Action::Reject {
                    reason: attempt.error.clone().unwrap_or_default(),
                },
                Some(delay) => Action::Release {
                    delay_ms: Some((delay.as_millis() as u64).min(self.millis_left(message))),
                },
            };
            self.locks.remove(&message.token);
            self.actions.push((message.token, action));
        }
    }

    fn report(&self, attempt: DeliveryAttempt) {
        let (subscription, is_probing) = (self.definition.name.as_str(), self.pacing.is_probing());
        self.activity.send_modify(|activity| {
            match (
                std::mem::replace(&mut activity.is_probing, is_probing),
                is_probing,
            ) {
                (false, true) => {
                    let error = attempt.error.as_deref().unwrap_or_default();
                    tracing::warn!(subscription, error, "an endpoint is down; probing it");
                }
                (true, false) => tracing::info!(subscription, "an endpoint is up again"),
                _ => {}
            }
            activity.record(attempt);
        });
    }
}

/// Takes the memory for `bytes` more of a subscription that holds `held`. Endpoints that are down keep theirs, so half of the
/// budget is only for subscriptions that hold nothing, and small deliveries need none.
fn reserve(memory: &Budget, share: &mut Share, held: usize, bytes: usize) -> bool {
    let is_fair = held == 0 || memory.size() / 2 <= memory.free();
    bytes == 0
        || held + bytes <= SMALL_BYTES
        || (is_fair && memory.cover(share, COPIES * bytes).is_ok())
}
