//! Corrects the state that a subscription's queue has reported, so that it claims no request without evidence.

use pilgrimage_api::v1::{ConsumerTrace, DeliveryAttempt, MessageState as State};
use pilgrimage_core::types::Timestamp;
use pilgrimage_engine::queue::{Outcome, Status};

/// A change of the filter gets its time before it is committed. For so long, new records may still meet the old filter.
const FILTER_CHANGE_MS: i64 = 60_000;
/// How long after a successful response its record may still be locked.
const ACKNOWLEDGEMENT_MS: i64 = 1_000;

const FILTERED: &str = "the filter does not admit it";
const WAS_FILTERED: &str = "the filter did not admit it";
const NO_FILTER: &str = "its filter could not be applied";

/// What is known of one record in one subscription, besides the attempts in its trace.
#[derive(Clone, Copy)]
pub(super) struct Evidence {
    /// What the queue has reported, and when.
    pub(super) status: Status,
    pub(super) asked_at: Timestamp,
    pub(super) appended: Timestamp,
    pub(super) replayed_at: Option<Timestamp>,
    pub(super) may_be_compacted: bool,
    /// None if the filter could not be applied.
    pub(super) is_admitted: Option<bool>,
    pub(super) filter_changed_at: Option<Timestamp>,
    /// Whether it is in an open request. None without a response from the runner.
    pub(super) is_open: Option<bool>,
    pub(super) has_all_attempts: bool,
}

impl Evidence {
    /// An attempt from before a replay says nothing about that replay.
    fn is_current(&self, attempt: &DeliveryAttempt) -> bool {
        self.replayed_at.is_none_or(|at| at.0 <= attempt.timestamp)
    }

    pub(super) fn refine(&self, trace: &mut ConsumerTrace) {
        // The queue also counts the leases that sent nothing.
        trace.deliveries = None;
        let has_succeeded = trace
            .attempts
            .iter()
            .any(|it| it.error.is_none() && self.is_current(it));
        let may_be_filtered = self.is_admitted == Some(false) || self.filter_changed_at.is_some();
        match (self.status, trace.state) {
            // The queue does not learn of a resend.
            (Status::AcceptedOrExcluded | Status::Ended(_) | Status::Forgotten, state)
                if has_succeeded && state != State::Cancelled && trace.letter.is_none() =>
            {
                trace.set(State::Done, None);
            }
            (Status::Ended(Outcome::Excluded), State::Skipped) => self.refine_left_out(trace),
            (Status::Ended(Outcome::Excluded), _) if trace.detail.is_none() && may_be_filtered => {
                trace.set(State::Excluded, Some(WAS_FILTERED));
            }
            (Status::AcceptedOrExcluded, State::Done | State::Unknown)
            | (Status::Ended(Outcome::Replaced), State::Replaced) => self.refine_ambiguous(trace),
            (_, state) if state.is_unfinished() || state == State::Replaced => {
                self.refine_pending(trace)
            }
            _ => {}
        }
    }

    /// Whether the filter rules the record out, so that its refined trace says nothing else of interest.
    pub(super) fn is_filtered(&self, trace: &ConsumerTrace) -> bool {
        let is_refused = self.is_admitted == Some(false);
        match trace.state {
            _ if !trace.attempts.is_empty() => false,
            State::Excluded => is_refused || trace.detail.as_deref() == Some(WAS_FILTERED),
            State::Skipped => is_refused,
            // An earlier filter may have admitted it.
            State::Expired | State::Unknown => is_refused && self.filter_changed_at.is_none(),
            _ => false,
        }
    }

    fn may_precede_filter(&self) -> bool {
        let is_before = |at: Timestamp| self.appended.0 <= at.0 + FILTER_CHANGE_MS;
        self.filter_changed_at.is_some_and(is_before)
    }

    /// The queue stores the same outcome for a filtered record as for a compacted one, and has assumed the latter.
    fn refine_left_out(&self, trace: &mut ConsumerTrace) {
        match self.is_admitted {
            Some(true) if self.filter_changed_at.is_none() => {}
            _ if !self.may_be_compacted => trace.set(State::Excluded, Some(WAS_FILTERED)),
            None => trace.set(State::Unknown, Some(NO_FILTER)),
            _ if self.may_precede_filter() => {
                let why = "it was not sent, because a filter did not admit it or compaction had removed it";
                trace.set(State::Unknown, Some(why));
            }
            Some(false) => trace.set(State::Excluded, Some(WAS_FILTERED)),
            Some(true) => {}
        }
    }

    /// For a finished record that a filter may have excluded. A replaced filter is kept only for unfinished records.
    fn refine_ambiguous(&self, trace: &mut ConsumerTrace) {
        // `FILTER_CHANGE_MS` is no guarantee, so `done` does not rely on it.
        let would_be_done = trace.state == State::Done && self.is_admitted == Some(true);
        let is_in_doubt =
            self.may_precede_filter() || (would_be_done && self.filter_changed_at.is_some());
        match self.is_admitted {
            None => trace.set(State::Unknown, Some(NO_FILTER)),
            _ if is_in_doubt => {
                let why =
                    "it is finished, but an earlier filter may have decided whether it was sent";
                trace.set(State::Unknown, Some(why));
            }
            Some(false) => trace.set(State::Excluded, Some(FILTERED)),
            Some(true) => {}
        }
    }

    fn refine_pending(&self, trace: &mut ConsumerTrace) {
        match self.is_admitted {
            _ if self.is_open == Some(true) => trace.set(State::InFlight, None),
            None => trace.set(State::Unknown, Some(NO_FILTER)),
            Some(false) => trace.set(State::Excluded, Some(FILTERED)),
            _ if matches!(trace.state, State::InFlight | State::Retrying) => {
                self.refine_acquired(trace)
            }
            Some(true) => {}
        }
    }

    /// A runner acquires records before it can send them, and gives them back when it stops.
    fn refine_acquired(&self, trace: &mut ConsumerTrace) {
        let last = trace.attempts.last().filter(|it| self.is_current(it));
        let has_failed = last.is_some_and(|it| it.error.is_some());
        let ended = last.map(|it| it.timestamp.saturating_add_unsigned(it.duration_ms));
        if has_failed {
            trace.state = State::Retrying;
        } else if ended.is_some_and(|at| self.asked_at.0 - ACKNOWLEDGEMENT_MS <= at) {
            trace.set(State::InFlight, None);
        } else if self.is_open.is_some() && self.has_all_attempts {
            trace.set(State::NotReached, Some("it waits for its request"));
        } else {
            let why = "it is pending, but it is not known whether a request was made";
            trace.set(State::Unknown, Some(why));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_api::v1::{ConsumerKind, DeliveryAttempt};

    const NOW: Timestamp = Timestamp(1_000_000);
    const PLAIN: Evidence = Evidence {
        status: Status::AcceptedOrExcluded,
        asked_at: NOW,
        appended: Timestamp(100_000),
        replayed_at: None,
        may_be_compacted: false,
        is_admitted: Some(true),
        filter_changed_at: None,
        is_open: Some(false),
        has_all_attempts: true,
    };

    /// The endpoint's responses came long before the trace.
    fn refined(evidence: Evidence, reported: State, responses: &[u16]) -> State {
        let mut trace = ConsumerTrace::new(ConsumerKind::Subscription, "crm", reported);
        trace
            .attempts
            .extend(responses.iter().map(|status| DeliveryAttempt {
                timestamp: evidence.appended.0,
                id: String::new(),
                topic: None,
                partition: None,
                offset: None,
                key: None,
                key_base64: None,
                records: 1,
                attempt: 1,
                status: Some(*status),
                error: (*status != 204).then(String::new),
                duration_ms: 1,
            }));
        evidence.refine(&mut trace);
        trace.state
    }

    #[test]
    fn a_record_is_done_only_on_evidence() {
        assert_eq!(refined(PLAIN, State::Done, &[]), State::Done);
        for (changed_at, if_filtered) in [
            (0, State::Excluded),
            (99_999, State::Unknown),
            (100_001, State::Unknown),
        ] {
            let mut it = PLAIN;
            it.filter_changed_at = Some(Timestamp(changed_at));
            assert_eq!(refined(it, State::Done, &[]), State::Unknown);
            assert_eq!(refined(it, State::Done, &[500]), State::Unknown);
            assert_eq!(refined(it, State::Done, &[204, 500]), State::Done);
            it.is_admitted = Some(false);
            assert_eq!(refined(it, State::Done, &[]), if_filtered);
            it.status = Status::Ended(Outcome::Accepted);
            assert_eq!(refined(it, State::Done, &[]), State::Done);
        }
    }

    #[test]
    fn a_record_that_was_left_out_is_excluded_only_if_a_filter_has_done_that() {
        let (long_before, after) = (Some(Timestamp(0)), Some(NOW));
        for (is_admitted, filter_changed_at, if_whole, if_compacted) in [
            (Some(true), None, State::Skipped, State::Skipped),
            (Some(true), long_before, State::Excluded, State::Skipped),
            (Some(true), after, State::Excluded, State::Unknown),
            (Some(false), None, State::Excluded, State::Excluded),
            (Some(false), long_before, State::Excluded, State::Excluded),
            (Some(false), after, State::Excluded, State::Unknown),
            (None, None, State::Excluded, State::Unknown),
        ] {
            let states = [false, true].map(|may_be_compacted| {
                let it = Evidence {
                    status: Status::Ended(Outcome::Excluded),
                    may_be_compacted,
                    is_admitted,
                    filter_changed_at,
                    ..PLAIN
                };
                refined(it, State::Skipped, &[])
            });
            let case = (is_admitted, filter_changed_at);
            assert_eq!(states, [if_whole, if_compacted], "{case:?}");
        }
    }

    #[test]
    fn a_successful_resend_makes_a_finished_record_done() {
        for (outcome, reported) in [
            (Outcome::Dead, State::Dead),
            (Outcome::Skipped, State::Skipped),
            (Outcome::Replaced, State::Replaced),
        ] {
            let status = Status::Ended(outcome);
            let it = Evidence { status, ..PLAIN };
            assert_eq!(refined(it, reported, &[500]), reported);
            assert_eq!(refined(it, reported, &[500, 204]), State::Done);
        }
    }

    #[test]
    fn attempts_from_before_a_replay_are_no_evidence() {
        let mut it = PLAIN;
        it.replayed_at = Some(NOW);
        it.status = Status::Ended(Outcome::Excluded);
        assert_eq!(refined(it, State::Excluded, &[204]), State::Excluded);
        it.status = Status::Ended(Outcome::Dead);
        assert_eq!(refined(it, State::Dead, &[204]), State::Dead);
        it.status = Status::InFlight(1);
        assert_eq!(refined(it, State::InFlight, &[500]), State::NotReached);
        it.replayed_at = Some(it.appended);
        assert_eq!(refined(it, State::InFlight, &[500]), State::Retrying);
    }

    #[test]
    fn an_acquired_record_is_in_flight_or_retrying_only_with_a_request() {
        for (status, reported) in [
            (Status::InFlight(3), State::InFlight),
            (Status::Retrying(3, NOW), State::Retrying),
        ] {
            let mut it = Evidence { status, ..PLAIN };
            assert_eq!(refined(it, reported, &[]), State::NotReached);
            assert_eq!(refined(it, reported, &[500]), State::Retrying);
            // A replay has made it pending again.
            assert_eq!(refined(it, reported, &[500, 204]), State::NotReached);
            it.is_open = Some(true);
            assert_eq!(refined(it, reported, &[]), State::InFlight);
            it.is_open = None;
            assert_eq!(refined(it, reported, &[]), State::Unknown);
            (it.is_open, it.has_all_attempts) = (Some(false), false);
            assert_eq!(refined(it, reported, &[]), State::Unknown);
        }
    }

    #[test]
    fn a_record_that_may_have_been_sent_is_not_folded() {
        let folded = |it: Evidence| {
            [State::Excluded, State::Skipped, State::Unknown, State::Done].map(|state| {
                it.is_filtered(&ConsumerTrace::new(
                    ConsumerKind::Subscription,
                    "crm",
                    state,
                ))
            })
        };
        let mut it = PLAIN;
        assert_eq!(folded(it), [false; 4]);
        it.is_admitted = Some(false);
        assert_eq!(folded(it), [true, true, true, false]);
        it.filter_changed_at = Some(NOW);
        assert_eq!(folded(it), [true, true, false, false]);
    }
}
