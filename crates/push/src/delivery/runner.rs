//! The loop of one subscription. Acquiring, sending and acknowledging overlap, and each request to the queue covers
//! everything that has collected meanwhile.

mod acquiring;
mod changes;
mod key_limits;
mod key_order;
mod outdated;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use self::acquiring::{Acquired, Taken};
use self::key_order::KeyOrder;
use self::outdated::GONE;
use super::RETRY_BACKOFF;
use super::attempts::Attempts;
use super::batching::Batching;
use super::downtime::{Downtime, checkpoint};
use super::holding::Holding;
use super::key_gate::KeyGate;
use super::next_permit::NextPermit;
use super::renewal::{RENEW_BELOW, next_renewal};
use crate::history::{QueueId, Recorder};
use crate::pending::{Delivery, Pending};
use crate::store::{PAUSED_AS_DOWN, PAUSED_AS_GONE};
use crate::webhook::backoff;
use crate::webhook::capacity::Permit;
use crate::webhook::lineup::{Lineup, Turn};
use crate::webhook::pacing::{History, Pacing, Sent, Verdict, holds_endpoint, splits_batch};
use crate::webhook::standing::{Conduct, Standing};
use crate::{Activity, Definition, Endpoint, LOCK, Outcome, Subscriptions};
use pilgrimage_api::v1::DeliveryAttempt;
use pilgrimage_core::auth::{AuthError, Operation};
use pilgrimage_core::record::seal::random;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::{GroupName, Timestamp};
use pilgrimage_engine::queue::{Action, LockLost, Token};
use pilgrimage_messaging::GroupError;
use pilgrimage_messaging::gate::Metering;
use pilgrimage_messaging::queues::Deliveries;
use pilgrimage_messaging::queues::feed::Feed;
use pilgrimage_messaging::queues::latest::State;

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
    Acquired(Feed, Result<Acquired, GroupError>),
    /// With the endpoint as it was when the request began.
    Responded(Arc<Endpoint>, Delivery, Sent, Outcome, DeliveryAttempt),
    /// The records could not be read again.
    Unsent(Delivery, Sent),
    /// With the excluded messages, and the time at which the request began.
    Acknowledged(
        Actions,
        Vec<Token>,
        Instant,
        Result<Vec<Result<(), LockLost>>, GroupError>,
    ),
}

/// Returns the result of each action. After an error, both the actions and the exclusions may be repeated.
async fn update_queue(
    deliveries: &Deliveries,
    queue: &GroupName,
    actions: &[(Token, Action)],
    excluded: &[Token],
) -> Result<Vec<Result<(), LockLost>>, GroupError> {
    let mut results = Vec::new();
    if !actions.is_empty() {
        results = deliveries.acknowledge(queue, actions.to_vec()).await?;
    }
    if !excluded.is_empty() {
        deliveries.exclude(queue, excluded.to_vec()).await?;
    }
    Ok(results)
}

/// None if nothing is under way. Safe to cancel.
async fn next_event(
    work: &mut FuturesUnordered<BoxFuture<'static, Event>>,
    requests: &mut JoinSet<Event>,
) -> Option<Event> {
    tokio::select! {
        biased;
        Some(event) = work.next() => Some(event),
        Some(ended) = requests.join_next() => match ended {
            Ok(event) => Some(event),
            // Only the end of the runtime cancels a request.
            Err(error) => error.try_into_panic().ok().map(|panic| resume_unwind(panic)),
        },
        else => None,
    }
}

pub(super) struct Runner {
    subscriptions: Arc<Subscriptions>,
    definition: Arc<Definition>,
    endpoint: Arc<Endpoint>,
    activity: watch::Sender<Activity>,
    started: Instant,
    /// Keeps the attempts under this id. None if the node was already stopping.
    recorder: Option<(Arc<Recorder>, QueueId)>,
    pacing: Pacing,
    conduct: Conduct,
    downtime: Downtime,
    permit: NextPermit,
    batching: Batching,
    attempts: Attempts,
    /// From when on a runner that is awake checks its waiting records again.
    give_up_at: Instant,
    /// Until when it need not wake for that check. None if the lineup has changed since the last one.
    quiet_until: Option<Instant>,
    /// When waiting records were last known not to be replaced; none during a scan.
    scanned_at: Option<Instant>,
    work: FuturesUnordered<BoxFuture<'static, Event>>,
    /// They are tasks of their own, so that a subscription can use more than one core.
    requests: JoinSet<Event>,
    /// None while an acquire has it.
    feed: Option<Feed>,
    /// Whether the queue may have messages that the feed would not wake for.
    may_have_more: bool,
    lineup: Lineup<(Delivery, History)>,
    key_order: KeyOrder,
    /// Its deliveries have the turn at which they left the lineup.
    key_gate: KeyGate<(Turn, (Delivery, History))>,
    /// Until when the keys of these messages have used up their rates. The next acknowledgement tells the queue.
    spent_rates: Vec<(Token, Duration)>,
    /// Messages between two attempts. The next acknowledgement frees their slots in the queue.
    idle: Vec<Token>,
    /// Messages that it returns to the queue without using an attempt.
    returned: Vec<Token>,
    /// Released messages whose failures are known to be their own.
    blamed: BTreeSet<Token>,
    /// When the lock of each message that waits or is in flight ends.
    locks: BTreeMap<Token, Instant>,
    /// The size of their records, whether or not those are in memory.
    held_bytes: usize,
    holding: Holding,
    /// Whether the last acquire that was due had to be smaller, for lack of memory.
    is_cramped: bool,
    /// When the last request started.
    sent_at: Instant,
    renew_at: Instant,
    /// What the next acknowledgement says.
    actions: Actions,
    /// The messages that it finishes without a request.
    excluded: Vec<Token>,
    acknowledging_since: Option<Instant>,
    /// The queue is left alone until then, after a failure.
    retry_at: Instant,
    /// Nothing is sent until then, because the owner was not admitted.
    send_at: Instant,
    is_failing: bool,
    pause_reason: Option<&'static str>,
    /// The definition has changed, and the runner has yet to get it.
    is_changing: bool,
    /// When it last got one, or noticed a replay. An earlier renewal does not show that a lock has outlasted that.
    changed_at: Instant,
    /// Whether the feed was made for an earlier definition.
    is_feed_outdated: bool,
    /// Messages that were read after a change, and wait for its filter.
    unselected: Option<Taken>,
}

impl Runner {
    pub(super) fn new(
        subscriptions: &Arc<Subscriptions>,
        endpoint: Endpoint,
        activity: watch::Sender<Activity>,
    ) -> Self {
        let definition = endpoint.definition.clone();
        let (settings, now) = (&definition.settings, Instant::now());
        let (mut pacing, is_down) = (Pacing::new(settings), activity.borrow().is_probing);
        if is_down {
            pacing.continue_outage();
        }
        let held_until = activity.borrow().held_until.unwrap_or_default();
        let held_ms = u64::try_from(held_until.0 - subscriptions.node.now().0).unwrap_or(0);
        pacing.hold_until(Duration::from_millis(held_ms).min(backoff::RETRY_AFTER_MAX));
        let feed = subscriptions.feed_of(&endpoint);
        let recorder = subscriptions.history.recorder.load_full();
        let memory = subscriptions
            .sender
            .capacity
            .records(&endpoint.target.holder);
        Self {
            subscriptions: subscriptions.clone(),
            definition: definition.clone(),
            endpoint: Arc::new(endpoint),
            activity,
            started: now,
            recorder: recorder.map(|it| (it, QueueId::of(&definition.queue))),
            pacing,
            conduct: Conduct::default(),
            downtime: Downtime::default(),
            permit: NextPermit::Unwanted,
            attempts: Attempts::new(is_down),
            give_up_at: now,
            quiet_until: None,
            scanned_at: Some(now),
            batching: Batching::new(settings.batch as usize),
            work: FuturesUnordered::new(),
            requests: JoinSet::new(),
            feed: Some(feed),
            may_have_more: true,
            lineup: Lineup::new(),
            key_order: KeyOrder::default(),
            key_gate: KeyGate::new(settings.fairness),
            spent_rates: Vec::new(),
            idle: Vec::new(),
            returned: Vec::new(),
            blamed: BTreeSet::new(),
            locks: BTreeMap::new(),
            held_bytes: 0,
            holding: Holding::new(memory),
            is_cramped: false,
            sent_at: now,
            renew_at: now,
            actions: Vec::new(),
            excluded: Vec::new(),
            acknowledging_since: None,
            retry_at: now,
            send_at: now,
            is_failing: false,
            pause_reason: None,
            is_changing: false,
            changed_at: now,
            is_feed_outdated: false,
            unselected: None,
        }
    }

    /// Delivers until `stop`, or until the subscription has to pause for the reason that it returns.
    pub(super) async fn run(&mut self, stop: &CancellationToken) -> Option<&'static str> {
        let mut activity = self.activity.subscribe();
        while self.pause_reason.is_none() && !stop.is_cancelled() {
            let now = Instant::now();
            // A successful test has ended the outage.
            if self.pacing.is_probing() && !self.activity.borrow().is_probing {
                self.pacing.mark_up(now - self.started);
            }
            let is_tick = self.give_up(now);
            // A probe is chosen after the acquire before it; otherwise sending makes room for one.
            self.acquire(now);
            self.send(now);
            self.acquire(now);
            self.acknowledge(now);
            if is_tick {
                self.unload_stalled(now);
            }
            self.report_shortage(now);
            let timer = OptionFuture::from(self.next_timer(now).map(sleep_until));
            let is_idle = !self.may_have_more && 0 < self.wanted(now);
            let feed = self.feed.as_mut().filter(|_| is_idle);
            let changed = OptionFuture::from(feed.map(Feed::changed));
            let is_up = async { activity.wait_for(|it| !it.is_probing).await.is_ok() };
            let event = tokio::select! {
                () = stop.cancelled() => break,
                Some(event) = next_event(&mut self.work, &mut self.requests) => Some(event),
                Some(()) = changed => None,
                Some(()) = self.permit.granted() => continue,
                true = is_up, if self.pacing.is_probing() => continue,
                Some(()) = timer => continue,
            };
            match event {
                Some(event) => self.handle(event),
                None => self.may_have_more = true,
            }
            while let Some(Some(event)) = self.next_event().now_or_never() {
                self.handle(event);
            }
        }
        self.pause_reason.take()
    }

    /// Lets requests in flight end, and releases the other messages for the next runner.
    pub(super) async fn finish(mut self: Box<Self>) {
        self.permit = NextPermit::Unwanted;
        self.activity.send_modify(|it| it.short_since = None);
        let deadline = Instant::now() + STOP_GRACE;
        while let Ok(Some(event)) = timeout_at(deadline, self.next_event()).await {
            self.handle(event);
        }
        self.work.clear();
        self.requests.shutdown().await;
        let mut actions = std::mem::take(&mut self.actions);
        for token in self.locks.keys().chain(&self.returned) {
            actions.push((*token, Action::Release { delay_ms: Some(0) }));
        }
        let (deliveries, queue) = (&self.subscriptions.deliveries, &self.definition.queue);
        // If this fails, the locks expire.
        let released = update_queue(deliveries, queue, &actions, &self.excluded);
        let _ = timeout(RELEASE_TIMEOUT, released).await;
        if let Some(feed) = &mut self.feed {
            // If this fails, the next runner filters those records again.
            let _ = timeout(FLUSH_TIMEOUT, feed.flush()).await;
        }
    }

    fn next_event(&mut self) -> impl Future<Output = Option<Event>> {
        next_event(&mut self.work, &mut self.requests)
    }

    fn next_timer(&self, now: Instant) -> Option<Instant> {
        let send = self.pacing.timers(&self.lineup).into_iter().flatten();
        let renew = (!self.locks.is_empty()).then_some(self.renew_at);
        let timers = send
            .chain(self.key_gate.next_due())
            .map(|at| self.started + at)
            .chain(renew)
            .chain(self.give_up_timer())
            .chain([self.retry_at, self.send_at]);
        timers.filter(|at| now < *at).min()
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
                    break;
                }
            };
            let Some((mut delivery, sent, permit)) = self.next_delivery(now) else {
                return;
            };
            if let Some((gate, owner)) = gate.as_ref().zip(owner) {
                gate.count(&owner, delivery.size());
            }
            if definition.settings.key_ordered {
                self.key_order.start(&delivery);
            }
            let endpoint = self.endpoint.clone();
            self.requests.spawn(async move {
                let delivered = endpoint.deliver(&mut delivery, permit).await;
                match delivered {
                    Some((outcome, attempt)) => {
                        Event::Responded(endpoint, delivery, sent, outcome, attempt)
                    }
                    None => Event::Unsent(delivery, sent),
                }
            });
        }
        self.permit.postpone();
    }

    /// Starts the next request, if it is due and has its permit. Waiting for that is no part of the request.
    fn next_delivery(&mut self, now: Instant) -> Option<(Delivery, Sent, Permit)> {
        let elapsed = now - self.started;
        loop {
            self.unblock_keys(elapsed);
            let Some(turn) = self.pacing.turn(elapsed, &self.lineup) else {
                self.permit = NextPermit::Unwanted;
                return None;
            };
            if self.block_keys(turn, elapsed) {
                continue;
            }
            // Another node may have the message by now; the renewal will tell.
            let is_expired = |it: &Pending| {
                let end = self.locks.get(&it.message.token);
                end.is_some_and(|end| *end <= now)
            };
            let (delivery, _) = self.lineup.peek(turn)?;
            let batch = self.definition.settings.batch as usize;
            if batch < delivery.messages.len() {
                // The setting was lowered.
                self.lineup.split_each(|(delivery, history)| {
                    delivery.split(batch).map(move |part| (part, history))
                });
                continue;
            }
            let is_searching = self.pacing.is_probing() && self.feed.is_none();
            if is_searching || delivery.messages.iter().any(is_expired) {
                self.permit.postpone();
                return None;
            }
            let lane = self.conduct.lane(elapsed);
            let need = self.endpoint.need(lane, self.standing(now), delivery);
            if !self.permit.request(&self.endpoint, need, now) || self.awaits_scan(now) {
                return None;
            }
            let permit = self.permit.take()?;
            let (mut delivery, history) = self.lineup.take(turn)?;
            self.held_bytes -= delivery.size();
            (delivery.messages).retain(|it| self.locks.contains_key(&it.message.token));
            self.held_bytes += delivery.size();
            if !delivery.messages.is_empty() {
                self.sent_at = now;
                self.conduct.start(elapsed);
                self.count_keys(&delivery, elapsed);
                return Some((delivery, self.pacing.start(elapsed, turn, history), permit));
            }
        }
    }

    fn acknowledge(&mut self, now: Instant) {
        if self.acknowledging_since.is_some() || now < self.retry_at {
            return;
        }
        if self.renew_at <= now {
            let started = self.subscriptions.started;
            self.renew_at = started + next_renewal(now - started);
            let lock_ms = LOCK.as_millis() as u32;
            let ending = self
                .locks
                .iter()
                .filter(|(_, end)| **end < now + RENEW_BELOW);
            self.actions
                .extend(ending.map(|(token, _)| (*token, Action::Renew { lock_ms })));
            self.free_renewed_slots();
        }
        if self.actions.is_empty()
            && self.excluded.is_empty()
            && self.spent_rates.is_empty()
            && self.idle.is_empty()
            && self.returned.is_empty()
        {
            return;
        }
        self.acknowledging_since = Some(now);
        let actions = std::mem::take(&mut self.actions);
        let excluded = std::mem::take(&mut self.excluded);
        let idle = std::mem::take(&mut self.idle);
        let returned = std::mem::take(&mut self.returned);
        let spent = self.take_spent_rates(now - self.started);
        let (subscriptions, queue) = (self.subscriptions.clone(), self.definition.queue.clone());
        self.work.push(Box::pin(async move {
            if !spent.is_empty() {
                // If this fails, the queue goes by its leases.
                let _ = subscriptions.queues.set_spent_rates(&queue, spent).await;
            }
            let results =
                update_queue(&subscriptions.deliveries, &queue, &actions, &excluded).await;
            if !idle.is_empty() && results.is_ok() {
                // If this fails, it is repeated after the next renewal.
                let _ = subscriptions.queues.free_slots(&queue, idle).await;
            }
            if !returned.is_empty() {
                // If this fails, the locks expire.
                let _ = subscriptions.queues.undo_leases(&queue, returned).await;
            }
            Event::Acknowledged(actions, excluded, now, results)
        }));
    }

    fn handle(&mut self, event: Event) {
        let now = Instant::now();
        match event {
            Event::Scanned(state) => self.drop_replaced(state, now),
            Event::Acquired(feed, acquired) => {
                self.feed = Some(feed);
                match acquired {
                    Ok(acquired) => self.admit(acquired, now),
                    Err(error) => self.queue_failed(&error, now),
                }
            }
            Event::Responded(endpoint, delivery, sent, outcome, attempt) => {
                self.quiet_until = None;
                self.free_keys(&delivery);
                if let Some((recorder, queue)) = &self.recorder {
                    recorder.keep(*queue, &attempt, &delivery.messages);
                }
                match self.is_void(&endpoint, &attempt) {
                    true => self.send_again(delivery, sent, now),
                    false => self.take_response(delivery, sent, &outcome, &attempt, now),
                }
                self.report(attempt, now);
            }
            Event::Unsent(delivery, sent) => {
                self.quiet_until = None;
                self.free_keys(&delivery);
                self.send_again(delivery, sent, now);
                self.end_waiting(|it| it.is_gone().then_some(GONE));
            }
            Event::Acknowledged(actions, excluded, began, Ok(results)) => {
                self.may_have_more |= !excluded.is_empty()
                    || (self.definition.settings.fairness.has_limits()
                        && (actions.is_empty() || self.has_waiting()));
                (self.acknowledging_since, self.is_failing) = (None, false);
                for ((token, action), result) in actions.into_iter().zip(results) {
                    let is_renewal = matches!(action, Action::Renew { .. });
                    // An accepted message frees the next of its key, and a released one sets a timer.
                    self.may_have_more |= !is_renewal || result.is_err();
                    if matches!(action, Action::Accept | Action::Reject { .. }) {
                        self.attempts.forget(token);
                    }
                    if result.is_err() {
                        self.locks.remove(&token);
                    } else if is_renewal && self.changed_at <= began {
                        self.locks
                            .entry(token)
                            .and_modify(|end| *end = began + LOCK);
                    }
                }
            }
            Event::Acknowledged(mut actions, mut excluded, _, Err(error)) => {
                self.excluded.append(&mut excluded);
                actions.retain(|(_, action)| !matches!(action, Action::Renew { .. }));
                self.actions.append(&mut actions);
                (self.acknowledging_since, self.renew_at) = (None, now);
                self.queue_failed(&error, now);
            }
        }
    }

    fn take_response(
        &mut self,
        mut delivery: Delivery,
        sent: Sent,
        outcome: &Outcome,
        attempt: &DeliveryAttempt,
        now: Instant,
    ) {
        for pending in &mut delivery.messages {
            pending.was_sent = true;
        }
        let received = Timestamp(attempt.timestamp + attempt.duration_ms as i64);
        let retry_after = match outcome {
            Outcome::Status(_, Some(text)) => backoff::retry_after(text, received),
            _ => None,
        };
        if let Some(wait) = retry_after.filter(|_| holds_endpoint(outcome)) {
            self.activity.send_modify(|it| it.hold(received, wait));
        }
        let elapsed = now - self.started;
        let verdict = self.pacing.finish(elapsed, sent, outcome, retry_after);
        if matches!(verdict, Verdict::Hold { .. }) {
            self.free_slots(&delivery);
        }
        let is_up = attempt.status.is_some() && !self.pacing.is_probing();
        let took = Duration::from_millis(attempt.duration_ms);
        self.conduct.finish(sent.at(), took, is_up);
        let (count, max_deliveries) = (
            delivery.messages.len(),
            self.definition.settings.max_deliveries,
        );
        if let Verdict::Fail { is_blamed } = verdict
            && 1 < count
            && splits_batch(attempt.status, attempt.attempt, max_deliveries)
        {
            let (history, wait) = (
                History::of_part(elapsed, is_blamed),
                retry_after.unwrap_or_default(),
            );
            for half in delivery.split(count.div_ceil(2)) {
                self.lineup.hold((half, history), elapsed + wait);
            }
            return;
        }
        // Only other records tell an outage from a bad record. Without any, the halves serve as each other's.
        if let Verdict::Hold { history, due } = verdict
            && 1 < count
            && self.locks.len() == count
            && self.pacing.is_probing()
            && !holds_endpoint(outcome)
            && !matches!(outcome, Outcome::Unreachable(_))
        {
            self.may_have_more = true;
            for half in delivery.split(count.div_ceil(2)) {
                self.lineup.hold((half, history), due);
            }
            return;
        }
        self.settle(delivery, verdict, attempt, retry_after);
    }

    /// Lines a delivery up again whose request says nothing about it or about the endpoint.
    fn send_again(&mut self, delivery: Delivery, sent: Sent, now: Instant) {
        self.conduct.cancel(sent.at());
        let history = self.pacing.cancel(now - self.started, sent);
        let due = now - self.started + RETRY_BACKOFF;
        self.lineup.hold((delivery, history), due);
    }

    fn queue_failed(&mut self, error: &GroupError, now: Instant) {
        if !std::mem::replace(&mut self.is_failing, true) {
            let subscription = self.definition.name.as_str();
            tracing::info!(subscription, %error, "a subscription's queue is unavailable; retrying");
        }
        (self.retry_at, self.may_have_more) = (now + RETRY_BACKOFF, true);
    }

    fn settle(
        &mut self,
        delivery: Delivery,
        verdict: Verdict,
        attempt: &DeliveryAttempt,
        retry_after: Option<Duration>,
    ) {
        let notes = self.notes();
        let (settings, messages) = (&self.definition.settings, &delivery.messages);
        let mut used = Vec::new();
        let delay = match verdict {
            Verdict::Accept => None,
            Verdict::Fail { is_blamed } => {
                if threshold("push_blamed", 1, BLAMED) < self.blamed.len() {
                    self.blamed.clear();
                }
                // Each record may get a note of its attempts, its blame and its batch.
                let has_memory = self.holding.cover_notes(notes + 3 * messages.len());
                let failed = messages.iter().map(|it| &it.message);
                used.extend(failed.clone().map(|it| self.attempts.fail(it, has_memory)));
                let most = used.iter().copied().max().unwrap_or(1);
                if has_memory && is_blamed && most < settings.max_deliveries {
                    self.blamed
                        .extend(failed.map(|it| it.token.without_attempt()));
                }
                if has_memory {
                    self.batching.remember(messages);
                }
                let delay = backoff::delay(settings, most, random::<1>()[0]);
                Some(delay.max(retry_after.unwrap_or_default()))
            }
            Verdict::Hold { history, due } => {
                self.may_have_more = true;
                return self.lineup.hold((delivery, history), due);
            }
            Verdict::Pause => {
                self.pause_reason = Some(PAUSED_AS_GONE);
                return self.lineup.push((delivery, History::default()));
            }
        };
        self.held_bytes -= delivery.size();
        for (index, pending) in messages.iter().enumerate() {
            // After a release, it would get another request.
            let is_overdue = pending.is_replayed && self.millis_left(pending) == 0;
            let action = match delay {
                None => Action::Accept,
                Some(_) if is_overdue || settings.max_deliveries <= used[index] => Action::Reject {
                    reason: attempt.error.clone().unwrap_or_default(),
                },
                Some(delay) => Action::Release {
                    delay_ms: Some((delay.as_millis() as u64).min(self.millis_left(pending))),
                },
            };
            self.locks.remove(&pending.message.token);
            self.actions.push((pending.message.token, action));
        }
    }

    /// How many entries about failed records there are.
    fn notes(&self) -> usize {
        self.attempts.remembered() + self.blamed.len() + self.batching.remembered()
    }

    fn standing(&self, now: Instant) -> Standing {
        self.conduct.standing(now - self.started)
    }

    /// Shows in the status since when there is work that only the node's share holds up.
    fn report_shortage(&self, now: Instant) {
        let is_short = self.permit.is_awaited() || (self.is_cramped && self.lineup.untried() == 0);
        self.activity.send_if_modified(|activity| {
            activity.short_since = is_short.then(|| activity.short_since.unwrap_or(now));
            false
        });
    }

    /// Shows an attempt in the status, and pauses if requests have failed for `pause_after`.
    fn report(&mut self, attempt: DeliveryAttempt, now: Instant) {
        let (subscription, is_probing) = (self.definition.name.as_str(), self.pacing.is_probing());
        let (took, is_retry) = (
            Duration::from_millis(attempt.duration_ms),
            1 < attempt.attempt,
        );
        let counted = self.downtime.count(now - self.started, took, is_retry);
        let (limit, mut down_ms) = (self.definition.settings.pause_after_ms, 0);
        // The watchers share this task, and care only about outages. Waking them would end its turn.
        self.activity.send_if_modified(|activity| {
            let before = activity.outage();
            if is_probing && activity.is_probing {
                down_ms = activity.down_ms + counted.as_millis() as u64;
            }
            activity.down_ms = down_ms;
            activity.stored_down_ms = checkpoint(activity.stored_down_ms, down_ms, limit);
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
            activity.outage() != before
        });
        if !self.is_changing && limit.is_some_and(|limit| limit <= down_ms) {
            self.pause_reason = Some(PAUSED_AS_DOWN);
        }
    }
}
