//! Acquires as many messages as a runner needs and has memory for, and lines them up.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Event, Runner};
use crate::Endpoint;
use crate::pending::{Delivery, Pending};
use crate::webhook::pacing::History;
use crate::webhook::standing::Standing;
use pilgrimage_core::record::Lineage;
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::limits;
use pilgrimage_engine::queue::Token;
use pilgrimage_messaging::budget::Share;
use pilgrimage_messaging::{GroupError, Message};
use pilgrimage_metadata::View;

/// No more is acquired while this many bytes of records wait or are in flight.
const HELD_BYTES: usize = 32 * 1024 * 1024;
/// No more is acquired while an acknowledgement is this late: the node may be cut off.
const ACKNOWLEDGE_LAG: Duration = Duration::from_secs(1);
/// An endpoint that has got no request for this long is not taking the records that wait for it.
const STALL_INTERVAL: Duration = Duration::from_millis(250);
/// A filter that has to read more than this runs on a blocking thread.
const INLINE_FILTER_BYTES: usize = 64 * 1024;

/// Acquired messages, with the share that covers their records.
pub(super) type Taken = (Vec<Message>, Share);

/// The messages of one acquire.
#[derive(Default)]
pub(super) struct Acquired {
    selected: Vec<Pending>,
    excluded: Vec<Token>,
    /// All of them, if the subscription has changed.
    unselected: Vec<Message>,
    /// Covers the records until they are cached or unloaded.
    read: Share,
}

impl Acquired {
    fn select(endpoint: &Endpoint, (messages, read): Taken, view: &View) -> Self {
        let (mut selected, mut excluded) = (Vec::new(), Vec::new());
        for mut message in messages {
            let topic = view.topic(&message.topic).map(|it| it.id);
            let lineage = topic.and_then(|it| Lineage::of_copy(it, &message.record.record));
            // The queue is about to drop the messages of a deleted topic.
            match topic {
                Some(topic) if endpoint.selection.admit(&mut message, topic, view) => {
                    selected.push(Pending::new(message, topic, lineage, endpoint.is_batched));
                }
                _ => excluded.push(message.token),
            }
        }
        Self {
            selected,
            excluded,
            unselected: Vec::new(),
            read,
        }
    }

    /// `view` must be from after the read, so that a record that was written after a change never meets the old filter.
    pub(super) async fn of(
        endpoint: Arc<Endpoint>,
        taken: Taken,
        view: Arc<View>,
    ) -> Result<Self, GroupError> {
        let mut acquired = Self::filtered(endpoint.clone(), taken, view).await;
        let selected = &mut acquired.selected;
        let may_be_replayed = selected.iter().any(|it| endpoint.may_be_replayed(it));
        if may_be_replayed {
            // If this fails, the locks expire.
            let redundant = Box::pin(endpoint.apply_replays(selected)).await?;
            selected.retain(|it| !redundant.contains(&it.message.token));
            acquired.excluded.extend(redundant);
        }
        Ok(acquired)
    }

    async fn filtered(endpoint: Arc<Endpoint>, taken: Taken, view: Arc<View>) -> Self {
        if !endpoint.definition.is_current(&view.catalog) {
            return Self {
                unselected: taken.0,
                read: taken.1,
                ..Self::default()
            };
        }
        let bytes: usize = taken.0.iter().map(|it| it.record.record.size()).sum();
        if bytes <= INLINE_FILTER_BYTES || !endpoint.selection.reads_values() {
            return Self::select(&endpoint, taken, &view);
        }
        let selecting = tokio::task::spawn_blocking(move || Self::select(&endpoint, taken, &view));
        // If this fails, the locks expire.
        selecting.await.unwrap_or_default()
    }
}

impl Runner {
    /// How many messages to acquire now, if there is memory for them.
    pub(super) fn wanted(&self, now: Instant) -> usize {
        let is_late = self
            .acknowledging_since
            .is_some_and(|at| at + ACKNOWLEDGE_LAG < now);
        let most = threshold("push_held_bytes", 4096, HELD_BYTES);
        if is_late || now < self.retry_at || most <= self.held_bytes {
            return 0;
        }
        let batch = self.definition.settings.batch as usize;
        let held = self.locks.len() + self.actions.len() + self.excluded.len();
        let room = limits::QUEUE_ACQUIRE_MAX.saturating_sub(held);
        let deliveries = self
            .pacing
            .wanted(now - self.started, &self.lineup)
            .max(self.wanted_to_give_up(now));
        deliveries.min(room / batch) * batch
    }

    pub(super) fn acquire(&mut self, now: Instant) {
        if self.feed.is_none() || self.follow_change() {
            return;
        }
        let (held, batch) = (self.locks.len(), self.definition.settings.batch as usize);
        self.holding.shrink(held, self.notes());
        let wanted = if self.may_have_more {
            self.wanted(now)
        } else {
            0
        };
        let max = match self.holding.reserve(self.standing(now), held, wanted) {
            granted if batch <= granted => granted / batch * batch,
            // A smaller batch is better than none.
            granted if held == 0 || self.pacing.is_probing() => granted,
            _ => 0,
        };
        self.is_cramped = max < wanted;
        self.holding.shrink(held + max, self.notes());
        let Some(mut feed) = self.feed.take_if(|_| 0 < max) else {
            return;
        };
        self.may_have_more = false;
        self.pacing.acquiring();
        let (endpoint, node) = (self.endpoint.clone(), self.subscriptions.node.clone());
        self.work.push(Box::pin(async move {
            let acquired = match feed.acquire(max).await {
                Ok(taken) => Acquired::of(endpoint, taken, node.view()).await,
                Err(error) => Err(error),
            };
            Event::Acquired(feed, acquired)
        }));
    }

    /// Queues the messages that the subscription wants for sending, and ends the others.
    pub(super) fn admit(&mut self, mut acquired: Acquired, now: Instant) {
        if self.locks.is_empty() {
            self.downtime.note_idle();
        }
        if !acquired.unselected.is_empty() {
            let locks = acquired.unselected.iter();
            self.locks.extend(locks.map(|it| (it.token, now + it.lock)));
            self.unselected = Some((acquired.unselected, acquired.read));
            return;
        }
        let mut messages = std::mem::take(&mut acquired.selected);
        let count = messages.len() + acquired.excluded.len();
        self.may_have_more |= count != 0;
        if !self.has_waiting() {
            self.scanned_at = self.scanned_at.and(Some(now));
        }
        // These have waited for a change, so their locks and replacements must be checked first.
        if messages.first().is_some_and(|it| it.message.lock.is_zero()) {
            self.renew_at = now;
            self.scanned_at = self.scanned_at.and(Some(self.started));
        }
        self.notice_replay(&messages, now);
        self.refund_rates(&acquired.excluded);
        self.excluded.append(&mut acquired.excluded);
        let overdue = self.overdue();
        messages.retain(|pending| {
            let Message { token, lock, .. } = pending.message;
            let Some(action) = overdue(pending) else {
                self.locks.insert(token, now + lock);
                return true;
            };
            self.refund_rates(&[token]);
            self.actions.push((token, action));
            false
        });
        let skipped = (count - messages.len()) / self.definition.settings.batch as usize;
        self.pacing.count_ended(now - self.started, skipped);
        let memory = messages.iter().map(|it| it.memory).sum();
        self.holding.observe(messages.len(), memory);
        for messages in self.batching.group(messages) {
            self.line_up(messages, now);
        }
    }

    fn line_up(&mut self, messages: Vec<Pending>, now: Instant) {
        let mut is_blamed = true;
        for Pending { message, .. } in &messages {
            is_blamed &= self.blamed.remove(&message.token.without_attempt());
        }
        let is_retry = messages
            .iter()
            .any(|it| self.attempts.is_retry(&it.message));
        let history = History::new(now - self.started, is_retry, is_blamed);
        let cache = |bytes| {
            self.holding
                .cache(self.standing(now), self.held_bytes, bytes)
        };
        let delivery = Delivery::new(messages, cache);
        self.held_bytes += delivery.size();
        self.enqueue(delivery, history);
        self.quiet_until = None;
    }

    /// Frees the records that wait for an endpoint which is not taking them, unless they are few and memory is ample.
    pub(super) fn unload_stalled(&mut self, now: Instant) {
        if self.standing(now) == Standing::Prompt && now < self.sent_at + STALL_INTERVAL {
            // It may stall by the next check.
            self.quiet_until = None;
            return;
        }
        let mut cached = 0;
        self.lineup.retain(|(delivery, _)| {
            cached += delivery.cached_bytes();
            if delivery.cached_bytes() != 0 && !self.holding.may_keep(cached) {
                delivery.unload();
            }
            true
        });
    }
}
