//! Tests of the pacing of deliveries.

use super::*;

const START: Duration = Duration::ZERO;
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

fn status(status: u16) -> Outcome {
    Outcome::Status(status, None)
}

fn closed() -> Outcome {
    Outcome::NoResponse(String::new())
}

/// Numbered records that are sent one at a time, in 1 ms each. A record that has used an attempt is not retried.
struct Run {
    pacing: Pacing,
    lineup: Lineup<(u32, History)>,
    backlog: std::ops::Range<u32>,
    now: Duration,
    /// When each request was sent.
    requests: Vec<Duration>,
    accepted: usize,
    failed: usize,
}

impl Run {
    fn new(records: u32) -> Self {
        Self {
            pacing: Pacing::new(&Settings::default()),
            lineup: Lineup::new(),
            backlog: 0..records,
            now: START,
            requests: Vec::new(),
            accepted: 0,
            failed: 0,
        }
    }

    fn advance(&mut self, by: Duration, mut endpoint: impl FnMut(u32) -> Outcome) {
        let end = self.now + by;
        while self.now < end {
            let wanted = self.pacing.wanted(self.now, &self.lineup);
            for record in self.backlog.by_ref().take(wanted) {
                self.lineup
                    .push((record, History::new(self.now, false, false)));
                self.pacing.acquiring();
            }
            let Some(turn) = self.pacing.turn(self.now, &self.lineup) else {
                let timers = self.pacing.timers(&self.lineup).into_iter().flatten();
                self.now = timers.filter(|at| self.now < *at).fold(end, Duration::min);
                continue;
            };
            let (record, history) = self.lineup.take(turn).unwrap();
            self.requests.push(self.now);
            let sent = self.pacing.start(self.now, turn, history);
            self.now += Duration::from_millis(1);
            match self.pacing.finish(self.now, sent, &endpoint(record), None) {
                Verdict::Accept => self.accepted += 1,
                Verdict::Fail { .. } | Verdict::Pause => self.failed += 1,
                Verdict::Hold { history, due } => self.lineup.hold((record, history), due),
            }
        }
    }
}

#[test]
fn an_unreachable_endpoint_gets_single_probes_at_growing_intervals() {
    let mut run = Run::new(100);
    run.advance(110 * SECOND, |_| Outcome::Unreachable(String::new()));
    let intervals = run
        .requests
        .windows(2)
        .map(|two| (two[1] - two[0]).as_millis() - 1);
    assert_eq!(
        Vec::from_iter(intervals),
        [1_500, 3_000, 6_000, 12_000, 24_000, 30_000, 30_000]
    );
}

#[test]
fn an_outage_uses_no_attempt_however_it_shows_and_whatever_the_backlog() {
    let unreachable = Outcome::Unreachable(String::new());
    for outcome in [unreachable, closed(), status(502), status(503), status(504)] {
        for records in [1, 3, 500] {
            let mut run = Run::new(records);
            run.advance(HOUR, |_| outcome.clone());
            assert!(run.pacing.is_probing(), "{outcome:?} {records}");
            assert!(
                run.requests.len() < records as usize + 130,
                "{outcome:?} {records}"
            );
            run.advance(60 * SECOND, |_| status(200));
            assert_eq!(
                (run.accepted, run.failed),
                (records as usize, 0),
                "{outcome:?}"
            );
        }
    }
}

#[test]
fn a_long_run_of_bad_records_delays_the_others_by_seconds() {
    let statuses = [400, 404, 500, 502, 503].map(status);
    for outcome in statuses.into_iter().chain([closed()]) {
        let mut run = Run::new(2_100);
        run.advance(10 * SECOND, |record| match record {
            ..2_000 => outcome.clone(),
            _ => status(200),
        });
        assert_eq!(run.accepted, 100, "{outcome:?}");
    }
}

#[test]
fn good_records_between_runs_of_bad_ones_are_found() {
    let mut run = Run::new(1_000);
    run.advance(30 * SECOND, |record| match record {
        300..400 => status(200),
        _ => status(502),
    });
    assert_eq!(run.accepted, 100);
}

#[test]
fn a_record_uses_an_attempt_when_it_fails_again_after_another_was_accepted() {
    let endpoint = |record| if record == 0 { closed() } else { status(200) };
    let mut run = Run::new(1);
    run.advance(HOUR, endpoint);
    assert_eq!((run.accepted, run.failed), (0, 0));
    run.backlog = 1..2;
    run.advance(2 * SECOND, endpoint);
    assert_eq!((run.accepted, run.failed), (1, 1));
    assert!(!run.pacing.is_probing());
}

#[test]
fn a_success_of_a_request_from_before_the_failure_blames_no_record() {
    let mut pacing = Pacing::new(&Settings::default());
    let [slow, failing] = [(); 2].map(|()| pacing.start(START, Turn::Oldest, History::default()));
    let Verdict::Hold { history, due } = pacing.finish(SECOND, failing, &closed(), None) else {
        panic!("the first failure used an attempt");
    };
    pacing.finish(2 * SECOND, slow, &status(200), None);
    let again = pacing.start(due, Turn::Held, history);
    let verdict = pacing.finish(due, again, &closed(), None);
    assert!(matches!(verdict, Verdict::Hold { .. }), "{verdict:?}");
}

#[test]
fn an_endpoint_that_is_up_for_one_request_costs_a_bounded_number_of_attempts() {
    let mut run = Run::new(2_000);
    run.advance(HOUR, |_| status(503));
    let mut statuses = [200].into_iter();
    run.advance(HOUR, |_| status(statuses.next().unwrap_or(503)));
    assert_eq!(run.accepted, 1);
    assert!(run.failed < BLAMED_UNTIL_DOWN as usize, "{}", run.failed);
}

#[test]
fn retry_after_holds_the_whole_endpoint_only_with_429_or_503() {
    let wait = Duration::from_secs(9);
    for (status, expected) in [(429, wait), (503, wait), (500, START)] {
        let mut pacing = Pacing::new(&Settings::default());
        let sent = pacing.start(START, Turn::Oldest, History::default());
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
        let request = pacing.start(now, Turn::Oldest, History::default());
        pacing.finish(now, request, &status(200), None);
        (now, sent) = (pacing.ready_at().unwrap(), sent + 1);
    }
    assert_eq!(sent, 51);
}

#[test]
fn a_fair_subscription_acquires_only_what_it_can_send() {
    let wanted = |fair, rate_limit| {
        let mut settings = Settings {
            rate_limit,
            ..Settings::default()
        };
        settings.fairness.fair = fair;
        let mut pacing = Pacing::new(&settings);
        pacing.count_ended(START, 100);
        pacing.wanted(START, &Lineup::<()>::new())
    };
    assert_eq!(
        [wanted(false, 0), wanted(true, 0), wanted(true, 10)],
        [116, 16, 1]
    );
}
