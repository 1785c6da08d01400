//! Responses that a leader sends ahead of its follower's fetches.

use std::collections::VecDeque;

use super::*;
use crate::replication::pipeline::{Link, Pipeline, RESPONSES, Records, Response};

const MIB: u64 = 1 << 20;
const OK: FetchAnswer = FetchAnswer::Ok {
    high_watermark: Offset::ZERO,
    log_start: Offset::ZERO,
};

fn follower() -> Follower {
    Follower::new(B, incarnation(B), record(&[A, B]), LogPosition::default())
}

fn fetch_of(follower: &Follower) -> Fetch {
    follower.request(None, Offset::ZERO).unwrap().1
}

fn at(fetch: Fetch, offset: u64) -> Fetch {
    Fetch {
        fetch_offset: Offset(offset),
        ..fetch
    }
}

/// One record of so many bytes.
fn response(fetch: Fetch, bytes: u64) -> Response {
    let records = Records {
        end: Offset(fetch.fetch_offset.0 + 1),
        last_epoch: LeaderEpoch(1),
        bytes,
    };
    Response {
        answer: OK,
        records: Some(records),
        in_sync: true,
        is_last: false,
    }
}

/// A pipeline whose first response was reported after `round_trip_ms`, and the fetch that did so.
fn measured(round_trip_ms: u64) -> (Pipeline, Fetch) {
    let (mut pipeline, first) = (Pipeline::default(), fetch_of(&follower()));
    pipeline.on_fetch(first, 0);
    let link = pipeline.on_response(first, response(first, 100), 0);
    assert_eq!(link, Some(Link::default()));
    pipeline.on_fetch(at(first, 1), round_trip_ms);
    (pipeline, at(first, 1))
}

/// Sends a backlog in full responses for 200 reports. Returns the percentage of the bandwidth that was used, and the
/// most responses in flight.
fn drain(pipeline: &mut Pipeline, fetch: Fetch, round_trip_ms: u64, mib_ms: u64) -> (u64, usize) {
    let (mut now, mut link_is_free, mut most) = (0, 0, 0);
    let (mut reports, mut next) = (VecDeque::new(), Some(fetch));
    for _ in 0..200 {
        while let Some(fetch) = next {
            let link = pipeline.on_response(fetch, response(fetch, MIB), now);
            assert!(link.unwrap().continues);
            link_is_free = now.max(link_is_free) + mib_ms;
            let end = Offset(fetch.fetch_offset.0 + 1);
            reports.push_back((link_is_free + round_trip_ms, end));
            next = pipeline.poll_continuation();
        }
        most = most.max(reports.len());
        let (arrival, end) = reports.pop_front().unwrap();
        now = arrival;
        pipeline.on_report(end, now);
        next = pipeline.poll_continuation();
    }
    (100 * 200 * mib_ms / now, most)
}

#[test]
fn f8_the_window_fills_a_long_link_and_queues_little_on_a_narrow_one() {
    // The round trip, the time that a MiB takes, and the most responses in flight.
    for (round_trip_ms, mib_ms, most) in [(150, 40, 8), (150, 20, 13), (30, 80, 3), (30, 4_000, 1)]
    {
        let (mut pipeline, fetch) = measured(round_trip_ms);
        let (percent, in_flight) = drain(&mut pipeline, fetch, round_trip_ms, mib_ms);
        assert!(80 <= percent, "{round_trip_ms} {mib_ms}: {percent}");
        assert!(in_flight <= most, "{round_trip_ms} {mib_ms}: {in_flight}");
    }
}

#[test]
fn f8_what_is_in_flight_is_bounded_in_bytes_and_in_responses() {
    let (mut pipeline, fetch) = measured(500);
    assert_eq!(drain(&mut pipeline, fetch, 500, 1).1, 16);

    let (mut pipeline, fetch) = measured(30);
    let small = std::iter::successors(Some(fetch), |fetch| {
        pipeline.on_response(*fetch, response(*fetch, 100), 30)?;
        pipeline.poll_continuation()
    });
    assert_eq!(small.count(), RESPONSES);
}

#[test]
fn f8_a_follower_that_reports_quickly_gets_one_response_for_each_fetch() {
    let cases = [(3, true), (4, true), (19, false), (20, false)];
    let continues = cases.map(|(round_trip_ms, in_sync)| {
        let (mut pipeline, fetch) = measured(round_trip_ms);
        let response = Response {
            in_sync,
            ..response(fetch, 100)
        };
        pipeline.on_response(fetch, response, 20).unwrap().continues
    });
    assert_eq!(continues, [false, true, false, true]);
}

#[test]
fn f7_a_fetch_replaces_the_continuation_of_the_one_before() {
    let (mut pipeline, fetch) = measured(30);
    pipeline.on_response(fetch, response(fetch, 100), 30);
    let continuation = pipeline.poll_continuation().unwrap();
    let again = Fetch { round: 1, ..fetch };
    pipeline.on_fetch(again, 40);
    let late = pipeline.on_response(continuation, response(continuation, 100), 40);
    assert_eq!((late, pipeline.poll_continuation()), (None, None));
    let link = pipeline.on_response(again, response(again, 100), 40);
    assert!(!link.unwrap().is_ahead);
}

#[test]
fn f7_a_continuation_only_appends_and_only_to_the_log_that_was_compared() {
    let mut follower = follower();
    let fetch = fetch_of(&follower);
    follower.appended(Offset(2));
    let steps = [1, 2, 3].map(|offset| follower.continued(&at(fetch, offset), &OK));
    assert_eq!(steps, [Step::Wait, Step::Append, Step::Wait]);
    let log_start = Offset(9);
    let restart = follower.continued(&at(fetch, 2), &FetchAnswer::OutOfRange { log_start });
    assert_eq!(restart, Step::Wait);

    let changes: [fn(&mut Follower); 4] = [
        |follower| follower.truncated(Offset(2)),
        |follower| follower.restarted(Offset(2)),
        Follower::abandon_fetches,
        |follower| {
            let mut record = follower.record().clone();
            record.leader_epoch = LeaderEpoch(2);
            follower.view_changed(record);
        },
    ];
    for change in changes {
        let mut changed = follower.clone();
        change(&mut changed);
        assert_eq!(changed.continued(&at(fetch, 2), &OK), Step::Wait);
    }
}
