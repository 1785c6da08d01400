//! When a subscription may send, and whether a failure is the record's or the endpoint's.
//!
//! A gateway fails in the same way for a record that crashes its backend and for a backend that is down. Only other
//! records tell the two apart, so a record is *blamed* when it fails again after the endpoint has accepted another.
//!
//! Times are durations since the runner started.

use std::time::Duration;

use super::lineup::{Lineup, Turn};
use crate::webhook::{Outcome, Settings};
use pilgrimage_core::tuning::threshold;

/// Unexpected failures in a row before the endpoint counts as down.
const FAILURES_UNTIL_DOWN: u32 = 5;
/// The same for blamed records. It bounds the attempts that are lost to an endpoint that was up only briefly.
const BLAMED_UNTIL_DOWN: u32 = 256;
const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(250);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Each search probe acquires this many times the deliveries so far, to get past a long run of bad records quickly.
const SEARCH_GROWTH: usize = 3;
const SEARCH_MIN: usize = 8;
/// How much unused rate is made up for, since timers are coarser than high rates.
const RATE_SLACK: Duration = Duration::from_millis(5);
/// As many deliveries are acquired ahead as ended within this time, so a slow endpoint has none waiting.
const PREFETCH_WINDOW: Duration = Duration::from_millis(25);
const PREFETCH_MAX: usize = 1024;

/// What a failure says about its cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    /// Nothing was sent.
    Unreachable,
    /// No response, or that of a gateway in place of its backend.
    Gateway,
    Throttled,
    /// The endpoint is up, and refuses the content.
    Content,
    /// Any other status.
    Refused,
}

impl Failure {
    fn of_status(status: u16) -> Self {
        match status {
            400 | 409 | 413 | 415 | 422 => Self::Content,
            429 => Self::Throttled,
            // Content delivery networks use the statuses from 520.
            502..=504 | 520..=530 => Self::Gateway,
            _ => Self::Refused,
        }
    }
}

/// Whether probes that keep getting this status use up the attempts of their records.
pub(crate) fn uses_attempt_while_probing(status: u16) -> bool {
    !matches!(status, 200..300 | 410) && Failure::of_status(status) == Failure::Refused
}

/// Whether a batch is split after a failure with this status, instead of using an attempt of each of its records.
/// Unless its content was refused, it is first retried as a whole, which keeps its `webhook-id`.
pub(crate) fn splits_batch(status: Option<u16>, attempt: u32, max_deliveries: u32) -> bool {
    match status.map(Failure::of_status) {
        Some(Failure::Content) => true,
        Some(Failure::Throttled) => false,
        _ => max_deliveries.min(2) <= attempt,
    }
}

/// Whether a `Retry-After` with this outcome is for the whole endpoint.
pub(crate) fn holds_endpoint(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Status(429 | 503, _))
}

/// What is known about a delivery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct History {
    /// When it was acquired or last held.
    since: Duration,
    is_retry: bool,
    /// Whether it was held for a [`Failure::Gateway`].
    is_suspect: bool,
    is_blamed: bool,
    /// Whether it was split off a batch that has failed.
    is_part: bool,
}

impl History {
    pub(crate) fn new(now: Duration, is_retry: bool, is_blamed: bool) -> Self {
        Self {
            since: now,
            is_retry,
            is_blamed,
            ..Self::default()
        }
    }

    pub(crate) fn of_part(now: Duration, is_blamed: bool) -> Self {
        Self {
            is_part: true,
            ..Self::new(now, true, is_blamed)
        }
    }
}

/// What becomes of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Accept,
    /// It has used an attempt.
    Fail {
        is_blamed: bool,
    },
    /// The endpoint may be down: the delivery is kept until `due`, and sent again as the same attempt.
    Hold {
        history: History,
        due: Duration,
    },
    /// The endpoint is gone for good.
    Pause,
}

/// A request in flight.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sent {
    at: Duration,
    turn: Turn,
    is_probe: bool,
    history: History,
}

impl Sent {
    /// When it started.
    pub(crate) fn at(&self) -> Duration {
        self.at
    }
}

#[derive(Debug, Default)]
pub(crate) struct Pacing {
    concurrency: usize,
    rate_limit: u32,
    /// Whether the queue chooses among keys, which it can do only for the records that are not acquired yet.
    is_fair: bool,
    /// The first and the longest probe interval.
    probe_intervals: (Duration, Duration),
    in_flight: usize,
    /// The next request that the rate limit allows.
    next_send: Duration,
    /// The end of a `Retry-After` for the whole endpoint.
    held_until: Duration,
    /// Since the endpoint was last seen to be up.
    failures: u32,
    blamed_failures: u32,
    /// When the newest accepted request was sent.
    accepted_at: Duration,
    /// When probing last ended.
    recovered_at: Duration,
    /// Whether the last request was a held delivery. Held and untried ones alternate, so neither kind blocks the other.
    was_held: bool,
    probing: Option<Probing>,
    /// The start of the prefetch window, and the deliveries that ended in it and in the one before.
    ended: (Duration, usize, usize),
}

/// Held deliveries are sent at growing intervals. In between, search probes look for a record that is accepted.
#[derive(Debug)]
struct Probing {
    interval: Duration,
    /// When the next held delivery may be sent.
    retry_at: Duration,
    /// When the next probe may be sent; none while one is in flight.
    next: Option<Duration>,
    /// Without a connection, another record would fare no better.
    is_reachable: bool,
    searches: usize,
    /// Whether to acquire more deliveries before the next probe, however many are untried.
    wants_more: bool,
}

impl Pacing {
    pub(crate) fn new(settings: &Settings) -> Self {
        let mut pacing = Self::default();
        pacing.configure(settings);
        pacing
    }

    /// Takes other settings, and keeps what it knows about the endpoint.
    pub(crate) fn configure(&mut self, settings: &Settings) {
        let millis = |millis: u32| Duration::from_millis(millis.into());
        let longest = millis(settings.max_backoff_ms).clamp(PROBE_INTERVAL_MIN, PROBE_INTERVAL_MAX);
        let first = (millis(settings.backoff_ms) * 3 / 2).clamp(PROBE_INTERVAL_MIN, longest);
        self.concurrency = settings.concurrency as usize;
        self.rate_limit = settings.rate_limit;
        self.is_fair = !settings.fairness.is_off();
        self.probe_intervals = (first, longest);
    }

    /// Replaces the end of the endpoint's `Retry-After`.
    pub(crate) fn hold_until(&mut self, end: Duration) {
        self.held_until = end;
    }

    /// Goes on probing an endpoint that is known to be down, at once and with the oldest record.
    pub(crate) fn continue_outage(&mut self) {
        self.failures = FAILURES_UNTIL_DOWN;
        self.probing = Some(Probing {
            interval: self.probe_intervals.0,
            retry_at: Duration::ZERO,
            next: Some(Duration::ZERO),
            is_reachable: false,
            searches: 0,
            wants_more: true,
        });
    }

    pub(crate) fn is_probing(&self) -> bool {
        self.probing.is_some()
    }

    /// Whether it may acquire records only to give them up. A fair subscription does so only during an outage.
    pub(crate) fn may_look_ahead(&self, now: Duration) -> bool {
        !self.is_fair || self.is_probing() || now < self.held_until
    }

    /// When the next request may start; none until one in flight has ended.
    pub(crate) fn ready_at(&self) -> Option<Duration> {
        let probe = match &self.probing {
            Some(probing) => probing.next?,
            None => Duration::ZERO,
        };
        (self.in_flight < self.concurrency).then(|| probe.max(self.next_send).max(self.held_until))
    }

    pub(crate) fn is_ready(&self, now: Duration) -> bool {
        self.ready_at().is_some_and(|at| at <= now)
    }

    /// The times at which [`turn`](Self::turn) may change without a response.
    pub(crate) fn timers<T>(&self, lineup: &Lineup<T>) -> [Option<Duration>; 3] {
        let retry_at = self.probing.as_ref().map(|probing| probing.retry_at);
        [self.ready_at(), retry_at, lineup.next_due()]
    }

    /// Which delivery to send now, if any.
    pub(crate) fn turn<T>(&self, now: Duration, lineup: &Lineup<T>) -> Option<Turn> {
        if !self.is_ready(now) {
            return None;
        }
        let mut is_due = lineup.next_due().is_some_and(|due| due <= now);
        let untried = match &self.probing {
            None => Some(Turn::Oldest),
            Some(probing) if probing.is_reachable => {
                is_due &= probing.retry_at <= now;
                Some(Turn::Search(probing.searches))
            }
            Some(_) => (!is_due).then_some(Turn::Oldest),
        };
        match untried.filter(|_| 0 < lineup.untried()) {
            Some(turn) if self.was_held || !is_due => Some(turn),
            _ => is_due.then_some(Turn::Held),
        }
    }

    /// How many deliveries to acquire.
    pub(crate) fn wanted<T>(&self, now: Duration, lineup: &Lineup<T>) -> usize {
        let (waiting, all) = (lineup.untried(), lineup.untried() + lineup.held());
        match &self.probing {
            _ if now < self.held_until => 0,
            Some(_) if !self.is_ready(now) => 0,
            Some(probing) if !probing.is_reachable => usize::from(all == 0),
            Some(_) if self.is_fair => usize::from(waiting == 0),
            Some(probing) if probing.wants_more || waiting == 0 => {
                SEARCH_MIN.max(SEARCH_GROWTH * all)
            }
            Some(_) => 0,
            None if self.is_fair => {
                let mut free = self.concurrency.saturating_sub(self.in_flight);
                if self.rate_limit != 0 {
                    free = free.min(1 + (RATE_SLACK * self.rate_limit).as_secs() as usize);
                }
                free.saturating_sub(waiting)
            }
            None => {
                let mut free = self.concurrency.saturating_sub(self.in_flight);
                if self.rate_limit != 0 {
                    free = free.min(self.rate_limit as usize);
                }
                let (since, current, before) = self.ended;
                let is_recent = now < since + 2 * PREFETCH_WINDOW;
                let ahead = if is_recent { current.max(before) } else { 0 };
                let target = free + ahead.min(threshold("push_prefetch", 1, PREFETCH_MAX));
                // Few large requests to the queue, rather than many small ones.
                if target < 2 * waiting {
                    0
                } else {
                    target - waiting
                }
            }
        }
    }

    /// Notes that what was [`wanted`](Self::wanted) is being acquired.
    pub(crate) fn acquiring(&mut self) {
        if let Some(probing) = &mut self.probing {
            probing.wants_more = false;
        }
    }

    /// Counts deliveries that were accepted or filtered out.
    pub(crate) fn count_ended(&mut self, now: Duration, deliveries: usize) {
        let (since, current, _) = self.ended;
        if since + PREFETCH_WINDOW <= now {
            let is_adjacent = now < since + 2 * PREFETCH_WINDOW;
            self.ended = (now, 0, if is_adjacent { current } else { 0 });
        }
        self.ended.1 += deliveries;
    }

    pub(crate) fn start(&mut self, now: Duration, turn: Turn, mut history: History) -> Sent {
        self.in_flight += 1;
        if let Some(interval) = Duration::from_secs(1).checked_div(self.rate_limit) {
            self.next_send = self.next_send.max(now.saturating_sub(RATE_SLACK)) + interval;
        }
        if let Some(probing) = &mut self.probing {
            probing.next = None;
        }
        self.was_held = turn == Turn::Held;
        history.is_blamed |= history.is_suspect && history.since <= self.accepted_at;
        Sent {
            at: now,
            turn,
            is_probe: self.is_probing(),
            history,
        }
    }

    pub(crate) fn finish(
        &mut self,
        now: Duration,
        sent: Sent,
        outcome: &Outcome,
        retry_after: Option<Duration>,
    ) -> Verdict {
        if matches!(outcome, Outcome::Status(410, _)) {
            self.cancel(now, sent);
            return Verdict::Pause;
        }
        self.in_flight -= 1;
        let failure = match outcome {
            Outcome::Status(200..300, _) => {
                self.accepted_at = self.accepted_at.max(sent.at);
                self.mark_up(now);
                self.count_ended(now, 1);
                return Verdict::Accept;
            }
            Outcome::Status(status, _) => Failure::of_status(*status),
            Outcome::NoResponse(_) => Failure::Gateway,
            Outcome::Unreachable(_) => Failure::Unreachable,
        };
        let retry_after = retry_after.unwrap_or_default();
        if holds_endpoint(outcome) {
            self.held_until = self.held_until.max(now + retry_after);
        }
        self.count_failure(now, sent.history, failure);
        if FAILURES_UNTIL_DOWN <= self.failures || BLAMED_UNTIL_DOWN <= self.blamed_failures {
            self.schedule_probe(now, sent, failure != Failure::Unreachable);
        }
        let is_suspect = failure == Failure::Gateway;
        let is_blamed = is_suspect && sent.history.is_blamed;
        let is_held = match failure {
            Failure::Unreachable => true,
            Failure::Gateway => !is_blamed || self.is_probing(),
            Failure::Throttled => self.is_probing(),
            Failure::Refused => sent.is_probe && sent.turn != Turn::Held,
            Failure::Content => false,
        };
        if !is_held {
            return Verdict::Fail { is_blamed };
        }
        Verdict::Hold {
            history: History {
                since: now,
                is_suspect,
                is_blamed,
                ..sent.history
            },
            due: now + retry_after.max(self.probe_intervals.0),
        }
    }

    /// Ends a request that says nothing about an outage, and returns the history of its delivery.
    pub(crate) fn cancel(&mut self, now: Duration, sent: Sent) -> History {
        self.in_flight -= 1;
        if let Some(probing) = self.probing.as_mut().filter(|_| sent.is_probe) {
            probing.next = Some(now + PROBE_INTERVAL_MIN);
        }
        sent.history
    }

    pub(crate) fn mark_up(&mut self, now: Duration) {
        (self.failures, self.blamed_failures) = (0, 0);
        if self.probing.take().is_some() {
            self.recovered_at = now;
        }
    }

    /// Failures that bad records explain are not counted: those must not slow down the others.
    fn count_failure(&mut self, now: Duration, history: History, failure: Failure) {
        // A search that ends in success may have passed over a run of bad records.
        let is_passed_over = history.since < self.recovered_at;
        let (unexpected, blamed) = match failure {
            Failure::Content => return self.mark_up(now),
            Failure::Unreachable => (FAILURES_UNTIL_DOWN, 0),
            Failure::Gateway if history.is_blamed => (0, 1),
            Failure::Gateway => (u32::from(!is_passed_over), 0),
            Failure::Throttled => (u32::from(!history.is_retry), 0),
            Failure::Refused if is_passed_over || history.is_part => (0, 1),
            Failure::Refused => (u32::from(!history.is_retry), 0),
        };
        self.failures = self.failures.saturating_add(unexpected);
        self.blamed_failures = self.blamed_failures.saturating_add(blamed);
    }

    fn schedule_probe(&mut self, now: Duration, sent: Sent, is_reachable: bool) {
        // Requests from before the endpoint went down say nothing new.
        if self.is_probing() && !sent.is_probe {
            return;
        }
        let (first, longest) = self.probe_intervals;
        let (interval, retry_at, searches) = match (&self.probing, sent.turn) {
            (None, _) => (first, now + first, 0),
            (Some(it), Turn::Search(_)) => (it.interval, it.retry_at, it.searches + 1),
            (Some(it), _) => {
                let interval = (2 * it.interval).min(longest);
                (interval, now + interval, it.searches)
            }
        };
        let pause = if is_reachable {
            PROBE_INTERVAL_MIN
        } else {
            interval
        };
        self.probing = Some(Probing {
            interval,
            retry_at,
            next: Some(now + pause),
            is_reachable,
            searches,
            wants_more: true,
        });
    }
}

#[cfg(test)]
mod tests;
