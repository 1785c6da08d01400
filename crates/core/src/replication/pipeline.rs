//! Decides when a leader sends records to a follower without waiting for its next fetch (PROTOCOL F7, F8).

use std::collections::VecDeque;

use super::fetch::{Fetch, FetchAnswer};
use crate::types::{LeaderEpoch, Offset};

/// The most responses of a partition that a follower has not reported yet.
pub const RESPONSES: usize = 128;
/// The smallest window. It is less than a full response, so a narrow link has only one of those in flight.
const MIN_WINDOW_BYTES: u64 = 256 * 1024;
const MAX_WINDOW_BYTES: u64 = 16 * 1024 * 1024;
/// A follower that reports sooner has fetched again before the leader's next write is due.
const LONG_MS: u64 = 4;
/// The same for a follower that is catching up. On a fast network, it must leave time to producers (F6).
const LONG_TO_CATCH_UP_MS: u64 = 20;
/// A response that takes longer was limited by bandwidth, which a larger window does not raise.
const MAX_ROUND_TRIP_MS: u64 = 800;

/// A response that is about to be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Response {
    /// The leader's answer.
    pub answer: FetchAnswer,
    /// The records that follow it, if any.
    pub records: Option<Records>,
    /// Whether the follower is in the ISR.
    pub in_sync: bool,
    /// Whether the follower has to fetch again in any case, as it does after a gap.
    pub is_last: bool,
}

/// The records of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Records {
    /// The offset after the last one.
    pub end: Offset,
    /// The epoch of the last one.
    pub last_epoch: LeaderEpoch,
    /// Their size.
    pub bytes: u64,
}

/// The place of a response among those to one fetch. The default is that of an only response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Link {
    /// It continues an earlier response.
    pub is_ahead: bool,
    /// Another response follows without a fetch, so the follower only reports its progress.
    pub continues: bool,
}

/// What the leader's partition is to respond to next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Next {
    /// The follower fetches again.
    #[default]
    Nothing,
    /// The partition has the follower's own fetch.
    Fetch(Fetch),
    /// A continuation waits for room in the window.
    Held(Fetch),
    /// The partition has a continuation.
    Continuation(Fetch),
}

#[derive(Debug, Clone, Copy)]
struct InFlight {
    records: Records,
    sent_ms: u64,
    /// The pipeline's `delivered_bytes` when it was sent.
    delivered_before: u64,
    /// No other response was in flight, so its round trip includes no wait behind them.
    was_alone: bool,
}

/// The responses of one partition on one follower's stream.
///
/// A *continuation* is the fetch that the follower would send after a response. It selects the next records, and never
/// counts as the follower's progress. Times are milliseconds of one monotonic clock.
#[derive(Debug, Clone, Default)]
pub struct Pipeline {
    next: Next,
    in_flight: VecDeque<InFlight>,
    /// The bytes of all responses that the follower has reported.
    delivered_bytes: u64,
    /// From a response to the follower's report of it, when nothing is queued.
    round_trip_ms: u64,
    window_bytes: u64,
}

impl Pipeline {
    /// The follower wants the records from its log end on. It discards whatever is still in flight.
    pub fn on_fetch(&mut self, fetch: Fetch, now_ms: u64) {
        self.on_report(fetch.fetch_offset, now_ms);
        self.in_flight.clear();
        self.next = Next::Fetch(fetch);
    }

    /// The follower's log ends at `log_end`.
    pub fn on_report(&mut self, log_end: Offset, now_ms: u64) {
        while let Some(sent) = self.in_flight.front().copied()
            && sent.records.end <= log_end
        {
            self.in_flight.pop_front();
            self.delivered_bytes += sent.records.bytes;
            let took_ms = now_ms.saturating_sub(sent.sent_ms).max(1);
            if sent.was_alone || took_ms < self.round_trip_ms {
                self.round_trip_ms = took_ms.min(MAX_ROUND_TRIP_MS);
            }
            // Half as much again as a round trip delivers: the window grows until responses begin to queue.
            let delivered = self.delivered_bytes - sent.delivered_before;
            self.window_bytes = delivered * self.round_trip_ms / took_ms * 3 / 2;
        }
    }

    /// The partition responds to `fetch`. None if a later fetch has replaced that one, and nothing is to be sent.
    pub fn on_response(&mut self, fetch: Fetch, response: Response, now_ms: u64) -> Option<Link> {
        let is_ahead = match self.next {
            Next::Fetch(awaited) if awaited == fetch => false,
            Next::Continuation(awaited) if awaited == fetch => true,
            _ => return None,
        };
        let mut continuation = fetch;
        if let Some(records) = response.records {
            continuation.fetch_offset = records.end;
            continuation.last_epoch = Some(records.last_epoch);
            self.in_flight.push_back(InFlight {
                records,
                sent_ms: now_ms,
                delivered_before: self.delivered_bytes,
                was_alone: self.in_flight.is_empty(),
            });
        }
        let long_ms = match response.in_sync {
            true => LONG_MS,
            false => LONG_TO_CATCH_UP_MS,
        };
        self.next = match response.answer {
            FetchAnswer::Ok {
                high_watermark,
                log_start,
            } if long_ms <= self.round_trip_ms && !response.is_last => Next::Held(Fetch {
                high_watermark,
                log_start,
                ..continuation
            }),
            _ => Next::Nothing,
        };
        let continues = self.next != Next::Nothing;
        Some(Link {
            is_ahead,
            continues,
        })
    }

    /// The continuation to hand to the partition now, if the window has room. Call it after each report and response.
    pub fn poll_continuation(&mut self) -> Option<Fetch> {
        let Next::Held(continuation) = self.next else {
            return None;
        };
        let bytes: u64 = self.in_flight.iter().map(|sent| sent.records.bytes).sum();
        let window = self.window_bytes.clamp(MIN_WINDOW_BYTES, MAX_WINDOW_BYTES);
        if window <= bytes || RESPONSES <= self.in_flight.len() {
            return None;
        }
        self.next = Next::Continuation(continuation);
        Some(continuation)
    }
}
