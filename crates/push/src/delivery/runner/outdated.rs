//! Ends the records that a runner holds but should no longer send: replaced or trimmed ones, and those past
//! `give_up_after`.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::{Event, Runner};
use crate::LOCK;
use crate::pending::{Delivery, Pending};
use pilgrimage_core::tuning::threshold;
use pilgrimage_core::types::Timestamp;
use pilgrimage_engine::queue::Action;
use pilgrimage_messaging::GroupError;
use pilgrimage_messaging::queues::latest::State;

const GIVE_UP_INTERVAL: Duration = Duration::from_millis(250);
/// Deliveries that are acquired at a time only to see whether they are overdue.
const LOOK_AHEAD: usize = 256;
/// How long after a scan a record is sent without another.
const SCAN_MAX_AGE: Duration = Duration::from_millis(50);

/// For a record that the log no longer has. The queue finds that too, and counts it.
pub(super) const GONE: Action = Action::Release { delay_ms: Some(0) };

/// Milliseconds until a message is `after_ms` past its due time. A replayed one gets a request first.
fn millis_left(pending: &Pending, after_ms: u64, now: Timestamp) -> u64 {
    if pending.is_replayed && !pending.was_sent {
        return u64::MAX;
    }
    (pending.due.0)
        .saturating_add_unsigned(after_ms)
        .saturating_sub(now.0)
        .try_into()
        .unwrap_or(0)
}

impl Runner {
    /// Milliseconds until the subscription gives up on a message.
    pub(super) fn millis_left(&self, message: &Pending) -> u64 {
        let after = self.definition.settings.give_up_after_ms;
        after.map_or(u64::MAX, |after| {
            millis_left(message, after, self.subscriptions.node.now())
        })
    }

    /// A function that returns the rejection of a message that is overdue now.
    pub(super) fn overdue(&self) -> impl Fn(&Pending) -> Option<Action> + use<> {
        let limit = self.definition.settings.give_up_after_ms.map(|after| {
            let mut reason = "it was not delivered within give_up_after".to_owned();
            if let Some(error) = self
                .activity
                .borrow()
                .recent
                .front()
                .and_then(|last| last.error.as_ref())
            {
                reason = format!("{reason}; the last request failed: {error}");
            }
            (after, self.subscriptions.node.now(), reason)
        });
        move |message| {
            let (after, now, reason) = limit.as_ref()?;
            (millis_left(message, *after, *now) == 0).then(|| Action::Reject {
                reason: reason.clone(),
            })
        }
    }

    pub(super) fn has_waiting(&self) -> bool {
        0 < self.lineup.untried() + self.lineup.held() || self.key_gate.has_blocked()
    }

    /// When to wake for [`give_up`](Self::give_up). Trimmed records need no timer, because that runs before each
    /// request and each renewal anyway.
    pub(super) fn give_up_timer(&self) -> Option<Instant> {
        let at = self.quiet_until.unwrap_or(self.give_up_at);
        self.has_waiting().then_some(at.max(self.give_up_at))
    }

    /// Ends overdue and trimmed records, if it is time for that. Returns whether it was.
    pub(super) fn give_up(&mut self, now: Instant) -> bool {
        let is_due = self.has_waiting() && self.give_up_at <= now;
        if is_due {
            self.give_up_at = now + GIVE_UP_INTERVAL;
            let (node, overdue) = (self.subscriptions.node.clone(), self.overdue());
            // Every subscription in an outage does this for all its records, and a lookup is costly.
            let mut starts = BTreeMap::new();
            let (after, wall) = (self.definition.settings.give_up_after_ms, node.now());
            let mut quiet = LOCK;
            self.end_waiting(|pending| {
                if let Some(after) = after {
                    quiet = quiet.min(Duration::from_millis(millis_left(pending, after, wall)));
                }
                let it = &pending.message;
                let start = starts.entry((pending.topic, it.partition));
                let start = start.or_insert_with(|| node.committed_start(&it.topic, it.partition));
                match it.record.offset < *start {
                    true => Some(GONE),
                    false => overdue(pending),
                }
            });
            self.quiet_until = Some(now + quiet);
        }
        is_due
    }

    /// How many deliveries to acquire although none can be sent, because only an acquired one can be given up.
    pub(super) fn wanted_to_give_up(&self, now: Instant) -> usize {
        let looks_ahead = self.definition.settings.give_up_after_ms.is_some()
            && self.pacing.may_look_ahead(now - self.started)
            && self.pacing.turn(now - self.started, &self.lineup).is_none()
            && (self.pacing.is_probing() || self.lineup.untried() == 0);
        if looks_ahead {
            threshold("push_look_ahead", 1, LOOK_AHEAD)
        } else {
            0
        }
    }

    /// Whether sending waits for a scan, which this starts. To the queue, a waiting record is already in flight.
    pub(super) fn awaits_scan(&mut self, now: Instant) -> bool {
        if self.definition.settings.latest_per_key
            && self.retry_at <= now
            && self
                .scanned_at
                .take_if(|at| *at + SCAN_MAX_AGE < now)
                .is_some()
        {
            let (queues, queue) = (
                self.subscriptions.queues.clone(),
                self.definition.queue.clone(),
            );
            self.work.push(Box::pin(async move {
                Event::Scanned(queues.message_reader.apply_replacements(&queue, true).await)
            }));
        }
        self.definition.settings.latest_per_key
            && self.scanned_at.is_none_or(|at| at + SCAN_MAX_AGE < now)
    }

    pub(super) fn drop_replaced(&mut self, state: Result<State, GroupError>, now: Instant) {
        let is_complete = state.as_ref().is_ok_and(|state| !state.is_scanning);
        self.scanned_at = Some(if is_complete { now } else { self.started });
        self.may_have_more = true;
        match state {
            Ok(state) => self.end_waiting(|it| {
                state
                    .replaced
                    .contains(&it.message.token)
                    // A release ends it as replaced, and not as delivered.
                    .then_some(Action::Release { delay_ms: Some(0) })
            }),
            Err(error) => self.queue_failed(&error, now),
        }
    }

    /// Removes the waiting messages for which `ending` has an action, and those whose locks are lost.
    pub(super) fn end_waiting(&mut self, mut ending: impl FnMut(&Pending) -> Option<Action>) {
        let mut keep = |delivery: &mut Delivery| {
            delivery.messages.retain(|pending| {
                let token = pending.message.token;
                if self.locks.contains_key(&token) {
                    let Some(action) = ending(pending) else {
                        return true;
                    };
                    self.locks.remove(&token);
                    self.actions.push((token, action));
                }
                self.held_bytes -= pending.size;
                false
            });
            !delivery.messages.is_empty()
        };
        self.lineup.retain(|(delivery, _)| keep(delivery));
        self.key_gate.retain(|(_, (delivery, _))| keep(delivery));
    }
}
