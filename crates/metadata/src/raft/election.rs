//! Applies the [`ElectionTimer`] to openraft, whose own timeouts are fixed (PROTOCOL M10, M11).

use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::Instant as _;
use openraft::alias::InstantOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteResponse;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::wire::Candidacy;
use super::{HandleError, RaftRpc, Types, decode, encode};
use crate::store::Inner;
use pilgrimage_core::replication::election::{ElectionTimer, Observation};
use pilgrimage_core::tuning;

/// This voter's timer, with the origin of its clock.
pub(crate) struct Elections {
    timer: watch::Sender<ElectionTimer>,
    origin: Instant,
    /// The last term whose leader's process is known to have ended.
    ended_term: AtomicU64,
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

impl Elections {
    pub(crate) fn new(lease: Duration) -> Self {
        Self {
            timer: watch::Sender::new(ElectionTimer::new(millis(lease))),
            origin: Instant::now(),
            ended_term: AtomicU64::new(0),
        }
    }

    pub(crate) fn note_end_of_leader(&self, term: u64) {
        self.ended_term.fetch_max(term, Ordering::Relaxed);
    }

    /// In a test without deadlines, a voter waits for a silent leader until that leader's process has ended.
    fn waits_for_leader(&self, seen: Observation) -> bool {
        !tuning::has_deadlines()
            && seen.leader_contact_ms.is_some()
            && self.ended_term.load(Ordering::Relaxed) < seen.term
    }

    /// Returns when the timer expires.
    fn observe(&self, seen: Observation) -> Option<Instant> {
        let (now_ms, random) = (millis(self.origin.elapsed()), rand::random);
        self.timer
            .send_modify(|timer| timer.observe(seen, now_ms, random));
        if self.waits_for_leader(seen) {
            return None;
        }
        let expires_ms = self.timer.borrow().expires_at()?;
        self.origin.checked_add(Duration::from_millis(expires_ms))
    }

    fn refuses_held_out(&self) -> bool {
        let now_ms = millis(self.origin.elapsed());
        self.timer
            .send_if_modified(|timer| timer.refuses_held_out(now_ms))
    }
}

/// Lets openraft start elections only while the timer has expired. Ends with Raft.
pub(crate) async fn pace_elections(store: Weak<Inner>) {
    let watched = store
        .upgrade()
        .map(|it| (it.raft.metrics(), it.log.storing_vote()));
    let Some((mut metrics, mut storing_vote)) = watched else {
        return;
    };
    let (mut was_allowed, origin) = (true, InstantOf::<Types>::now());
    while let Some(inner) = store.upgrade() {
        let (seen, is_alone) = {
            let metrics = metrics.borrow_watched();
            let committed = metrics.local_committed.map(|id| id.leader_id.term);
            let contact = metrics.last_leader_contact.map(|at| at.into_inner());
            let seen = Observation {
                term: metrics.current_term,
                has_committed: committed == Some(metrics.current_term),
                is_storing_vote: *storing_vote.borrow_and_update(),
                leader_contact_ms: contact.map(|at| millis(at.saturating_duration_since(origin))),
            };
            (seen, metrics.membership_config.voter_ids().count() < 2)
        };
        let expires = inner.elections.observe(seen);
        let is_allowed = is_alone || expires.is_some_and(|at| at <= Instant::now());
        if std::mem::replace(&mut was_allowed, is_allowed) != is_allowed {
            inner.raft.runtime_config().elect(is_allowed);
        }
        // The store stops when its last handle is dropped.
        drop(inner);
        let wake = expires.filter(|_| !is_allowed);
        tokio::select! {
            changed = metrics.changed() => if changed.is_err() { return },
            changed = storing_vote.changed() => if changed.is_err() { return },
            () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
        }
    }
}

/// M11: the response to a pre-vote, if this node refuses it because the candidate is held out.
pub(crate) fn refuse_held_out(inner: &Inner, body: &Bytes) -> Result<Option<Bytes>, HandleError> {
    let (own, last) = (inner.raft.metrics().borrow_watched().vote, inner.log.last());
    let request = decode::<Candidacy>(RaftRpc::PreVote, body)?.into_request(own);
    let held = inner.view.borrow().catalog.holds().nodes();
    let candidate = request.vote.leader_id.voted_for;
    let is_refused = held.iter().any(|node| u64::from(node.0) == candidate)
        && !held.contains(&inner.node)
        && request.last_log_id <= last
        && inner.elections.refuses_held_out();
    let refusal = is_refused.then(|| encode(&VoteResponse::<Types>::new(own, last, false)));
    refusal.transpose()
}
