//! When a subscription may send: its concurrency, its rate limit, and the probing of an endpoint that is down.
//!
//! Times are durations since the runner started.

use std::time::Duration;

use pilgrimage_broker::subscriptions::{Outcome, Settings};

/// First attempts that fail in a row before the endpoint counts as down. Retries do not count: a few bad records
/// must not slow down the others.
const FAILURES_UNTIL_DOWN: u32 = 5;
const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(250);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The deliveries among which probes take turns.
const PROBE_CANDIDATES: usize = 8;
/// How much unused rate is made up for, since timers are coarser than high rates.
const RATE_SLACK: Duration = Duration::from_millis(5);
/// As many deliveries are acquired ahead as ended within this time, so a slow endpoint has none waiting.
const PREFETCH_WINDOW: Duration = Duration::from_millis(25);
const PREFETCH_MAX: usize = 1024;

/// What becomes of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Accept,
    /// It has used an attempt.
    Fail,
    /// The endpoint is down: the delivery is kept, and sent again as the same attempt.
    Hold,
    /// The endpoint is gone for good.
    Pause,
}

/// A request in flight.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sent {
    is_probe: bool,
    is_retry: bool,
}

#[derive(Debug, Default)]
pub(super) struct Pacing {
    concurrency: usize,
    rate_limit: u32,
    /// The first and the longest probe interval.
    probe_intervals: (Duration, Duration),
    in_flight: usize,
    /// The next request that the rate limit allows.
    next_send: Duration,
    /// The end of a `Retry-After` for the whole endpoint.
    held_until: Duration,
    failures: u32,
    probing: Option<Probing>,
    /// The start of the prefetch window, and the deliveries that ended in it and in the one before.
    ended: (Duration, usize, usize),
}

#[derive(Debug)]
struct Probing {
    interval: Duration,
    /// None while a probe is in flight.
    next: Option<Duration>,
    was_retry: bool,
    /// Whether to acquire one more delivery, however many wait: the queue returns retries first.
    wants_one: bool,
}

impl Pacing {
    pub(super) fn new(settings: &Settings) -> Self {
        let millis = |millis: u32| Duration::from_millis(millis.into());
        let longest = millis(settings.max_backoff_ms).clamp(PROBE_INTERVAL_MIN, PROBE_INTERVAL_MAX);
        // Long enough for the retries of the first failures to be due.
        let first = (millis(settings.backoff_ms) * 3 / 2).clamp(PROBE_INTERVAL_MIN, longest);
        Self {
            concurrency: settings.concurrency as usize,
            rate_limit: settings.rate_limit,
            probe_intervals: (first, longest),
            ..Self::default()
        }
    }

    pub(super) fn is_probing(&self) -> bool {
        self.probing.is_some()
    }

    /// While probing, whether to send the delivery with the most attempts or with the fewest. They alternate, since
    /// either kind may be the only one that the endpoint accepts.
    pub(super) fn probes_with_retry(&self) -> Option<bool> {
        self.probing.as_ref().map(|probing| !probing.was_retry)
    }

    /// When the next request may start; none until one in flight has ended.
    pub(super) fn ready_at(&self) -> Option<Duration> {
        let probe = match &self.probing {
            Some(probing) => probing.next?,
            None => Duration::ZERO,
        };
        (self.in_flight < self.concurrency).then(|| probe.max(self.next_send).max(self.held_until))
    }

    pub(super) fn is_ready(&self, now: Duration) -> bool {
        self.ready_at().is_some_and(|at| at <= now)
    }

    /// How many deliveries to acquire while `waiting` are acquired and not sent.
    pub(super) fn wanted(&self, now: Duration, waiting: usize) -> usize {
        match &self.probing {
            _ if now < self.held_until => 0,
            Some(_) if !self.is_ready(now) => 0,
            Some(probing) => PROBE_CANDIDATES
                .saturating_sub(waiting)
                .max(probing.wants_one.into()),
            None => {
                let mut free = self.concurrency - self.in_flight;
                if self.rate_limit != 0 {
                    free = free.min(self.rate_limit as usize);
                }
                let (since, current, before) = self.ended;
                let is_recent = now < since + 2 * PREFETCH_WINDOW;
                let ahead = if is_recent { current.max(before) } else { 0 };
                let target = free + ahead.min(PREFETCH_MAX);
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
    pub(super) fn acquiring(&mut self) {
        if let Some(probing) = &mut self.probing {
            probing.wants_one = false;
        }
    }

    /// Counts deliveries that were accepted or filtered out.
    pub(super) fn count_ended(&mut self, now: Duration, deliveries: usize) {
        let (since, current, _) = self.ended;
        if since + PREFETCH_WINDOW <= now {
            let is_adjacent = now < since + 2 * PREFETCH_WINDOW;
            self.ended = (now, 0, if is_adjacent { current } else { 0 });
        }
        self.ended.1 += deliveries;
    }

    pub(super) fn start(&mut self, now: Duration, is_retry: bool) -> Sent {
        self.in_flight += 1;
        if let Some(interval) = Duration::from_secs(1).checked_div(self.rate_limit) {
            self.next_send = self.next_send.max(now.saturating_sub(RATE_SLACK)) + interval;
        }
        if let Some(probing) = &mut self.probing {
            (probing.next, probing.was_retry) = (None, is_retry);
        }
        let is_probe = self.is_probing();
        Sent { is_probe, is_retry }
    }

    pub(super) fn finish(
        &mut self,
        now: Duration,
        sent: Sent,
        outcome: &Outcome,
        retry_after: Option<Duration>,
    ) -> Verdict {
        self.in_flight -= 1;
        let status = match outcome {
            Outcome::Status(200..300, _) => {
                (self.failures, self.probing) = (0, None);
                self.count_ended(now, 1);
                return Verdict::Accept;
            }
            Outcome::Status(410, _) => return Verdict::Pause,
            Outcome::Status(status, _) => Some(*status),
            Outcome::Unreachable(_) | Outcome::NoResponse(_) => None,
        };
        let is_unreachable = matches!(outcome, Outcome::Unreachable(_));
        self.failures = self.failures.saturating_add((!sent.is_retry).into());
        let is_down = self.is_probing() || is_unreachable || FAILURES_UNTIL_DOWN <= self.failures;
        let is_held = is_unreachable || (is_down && matches!(status, Some(429 | 502 | 503)));
        if let Some(wait) = retry_after.filter(|_| is_held || matches!(status, Some(429 | 503))) {
            self.held_until = self.held_until.max(now + wait);
        }
        let (first, longest) = self.probe_intervals;
        match &mut self.probing {
            Some(probing) if sent.is_probe => {
                probing.interval = (2 * probing.interval).min(longest);
                probing.next = Some(now + probing.interval);
                probing.wants_one = !is_held;
            }
            None if is_down => {
                self.probing = Some(Probing {
                    interval: first,
                    next: Some(now + first),
                    was_retry: false,
                    wants_one: true,
                });
            }
            // Requests from before the endpoint went down say nothing new.
            Some(_) | None => {}
        }
        if is_held {
            Verdict::Hold
        } else {
            Verdict::Fail
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;

    fn respond(pacing: &mut Pacing, now: Duration, is_retry: bool, status: u16) -> Verdict {
        assert!(pacing.is_ready(now));
        let sent = pacing.start(now, is_retry);
        pacing.finish(now, sent, &Outcome::Status(status, None), None)
    }

    #[test]
    fn an_unreachable_endpoint_gets_single_probes_at_growing_intervals_and_no_attempt_is_used() {
        let mut pacing = Pacing::new(&Settings::default());
        let refused = Outcome::Unreachable(String::new());
        let wave: Vec<Sent> = (0..16).map(|_| pacing.start(START, false)).collect();
        assert_eq!(pacing.ready_at(), None);
        for sent in wave {
            assert_eq!(pacing.finish(START, sent, &refused, None), Verdict::Hold);
        }
        let (mut now, mut intervals) = (START, Vec::new());
        for _ in 0..7 {
            assert_eq!(pacing.wanted(now, 0), 0);
            let next = pacing.ready_at().unwrap();
            intervals.push((next - now).as_millis());
            now = next;
            let probe = pacing.start(now, false);
            assert_eq!(pacing.ready_at(), None);
            assert_eq!(pacing.finish(now, probe, &refused, None), Verdict::Hold);
        }
        assert_eq!(
            intervals,
            [1_500, 3_000, 6_000, 12_000, 24_000, 30_000, 30_000]
        );
        now = pacing.ready_at().unwrap();
        assert_eq!(respond(&mut pacing, now, false, 204), Verdict::Accept);
        assert!(!pacing.is_probing() && 16 <= pacing.wanted(now, 0));
    }

    #[test]
    fn only_first_attempts_that_fail_in_a_row_mean_that_the_endpoint_is_down() {
        let mut pacing = Pacing::new(&Settings::default());
        for (count, is_retry, status) in [
            (4, false, 503),
            (50, true, 503),
            (1, false, 200),
            (4, false, 500),
        ] {
            for _ in 0..count {
                assert_ne!(respond(&mut pacing, START, is_retry, status), Verdict::Hold);
                assert!(!pacing.is_probing());
            }
        }
        assert_eq!(respond(&mut pacing, START, false, 503), Verdict::Hold);
        assert_eq!(pacing.probes_with_retry(), Some(true));
        let now = pacing.ready_at().unwrap();
        assert_eq!(respond(&mut pacing, now, true, 500), Verdict::Fail);
        assert_eq!(pacing.probes_with_retry(), Some(false));
    }

    #[test]
    fn retry_after_holds_the_whole_endpoint_only_with_429_or_503() {
        let wait = Duration::from_secs(9);
        for (status, expected) in [(429, wait), (503, wait), (500, START)] {
            let mut pacing = Pacing::new(&Settings::default());
            let sent = pacing.start(START, false);
            pacing.finish(START, sent, &Outcome::Status(status, None), Some(wait));
            assert_eq!(pacing.ready_at(), Some(expected));
        }
    }

    #[test]
    fn the_rate_limit_spaces_requests_and_saves_nothing_up() {
        let mut pacing = Pacing::new(&Settings {
            rate_limit: 50,
            ..Settings::default()
        });
        let start = Duration::from_secs(3600);
        let (mut now, mut sent) = (start, 0);
        while now < start + Duration::from_secs(1) {
            respond(&mut pacing, now, false, 200);
            (now, sent) = (pacing.ready_at().unwrap(), sent + 1);
        }
        assert_eq!(sent, 51);
    }
}
