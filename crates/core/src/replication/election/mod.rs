//! When a Raft voter may stand for election, and when it makes a held-out candidate wait (PROTOCOL M10, M11).
//!
//! These rules only delay elections, so Raft's safety does not depend on them. Times are milliseconds of a monotonic
//! clock.

#[cfg(test)]
mod tests;

/// With the default lease, the longest timeout is 26 to 51 s.
const MOST_DOUBLINGS: u32 = 6;
/// For so many leases a voter has precedence over a held-out node. Raft's own timer runs out within four.
const PRECEDENCE_LEASES: u64 = 5;

/// What a voter's Raft is doing.
#[derive(Debug, Clone, Copy, Default)]
pub struct Observation {
    /// Its current term.
    pub term: u64,
    /// Whether it knows of a committed entry of that term.
    pub has_committed: bool,
    /// Whether it is waiting for its disk to store a vote.
    pub is_storing_vote: bool,
    /// When it last heard from the leader of that term.
    pub leader_contact_ms: Option<u64>,
}

/// A voter's election timeout. It doubles with each term that commits nothing, and stands still while a vote is stored.
#[derive(Debug)]
pub struct ElectionTimer {
    lease_ms: u64,
    last: Observation,
    /// The terms that have begun since the last one that committed an entry.
    attempts: u32,
    /// Spreads the voters' timeouts. It is drawn once for each term.
    random: u64,
    started_ms: u64,
    /// When a held-out node first requested a pre-vote, since the last change of term or message of a leader.
    requested_ms: Option<u64>,
}

impl ElectionTimer {
    /// The timer of a voter that has just started.
    pub fn new(lease_ms: u64) -> Self {
        Self {
            lease_ms,
            last: Observation::default(),
            attempts: 0,
            random: 0,
            started_ms: 0,
            requested_ms: None,
        }
    }

    /// Takes in a change of the voter's Raft.
    pub fn observe(&mut self, seen: Observation, now_ms: u64, random: impl FnOnce() -> u64) {
        let last = std::mem::replace(&mut self.last, seen);
        let is_new_term = seen.term != last.term;
        if is_new_term {
            (self.attempts, self.random) = (self.attempts.saturating_add(1), random());
        }
        if seen.has_committed {
            self.attempts = 0;
        }
        if is_new_term || last.is_storing_vote || last.leader_contact_ms < seen.leader_contact_ms {
            (self.started_ms, self.requested_ms) = (now_ms, None);
        }
    }

    /// M10: from when the voter may stand for election. None while it stores a vote.
    pub fn expires_at(&self) -> Option<u64> {
        let doublings = self.attempts.saturating_sub(1).min(MOST_DOUBLINGS);
        let least_ms = (self.lease_ms / 2).max(1).saturating_mul(1 << doublings);
        let timeout_ms = least_ms.saturating_add(self.random % least_ms);
        (!self.last.is_storing_vote).then_some(self.started_ms.saturating_add(timeout_ms))
    }

    /// M11: whether this voter refuses its pre-vote to a held-out node whose log is no longer than its own. It refuses
    /// only until it has had the time to win, because it may be unable to.
    pub fn refuses_held_out(&mut self, now_ms: u64) -> bool {
        let requested_ms = *self.requested_ms.get_or_insert(now_ms);
        let from_ms = self.expires_at().unwrap_or(now_ms).max(requested_ms);
        now_ms.saturating_sub(from_ms) < self.lease_ms.saturating_mul(PRECEDENCE_LEASES)
    }
}
