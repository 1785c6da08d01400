//! The two peer messages whose released JSON is not that of openraft's own types.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

use super::{LogId, Types, Vote};

/// A follower's response to entries or a heartbeat. Without a conflict hint, the leader searches for the match.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum AppendResponse {
    Success,
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<Types>> for AppendResponse {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendResponse {
    /// Adds the log ids, which only the request has. None for a conflict with the start of the log, which is impossible.
    pub(super) fn into_result(
        self,
        request: &AppendEntriesRequest<Types>,
    ) -> Option<AppendResult<Types>> {
        Some(match self {
            Self::Success => Ok(request.last_log_id()),
            Self::Conflict => Err(AppendError::Conflict {
                log_id: request.prev_log_id?,
                hint: None,
            }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// A request for a vote or a pre-vote.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Candidacy {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether a leader asked the candidate to take over, which overrides that leader's lease.
    #[serde(default)]
    leadership_transfer: bool,
}

impl From<VoteRequest<Types>> for Candidacy {
    fn from(request: VoteRequest<Types>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl Candidacy {
    /// The request for a voter whose vote is `own`. openraft needs to know which leader asked for a transfer. It is the
    /// one leader of the term before the candidate's, and matters only if the voter follows it.
    pub(super) fn into_request(self, own: Vote) -> VoteRequest<Types> {
        let is_previous = self.vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
        let is_asked = self.leadership_transfer && own.committed && is_previous;
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: is_asked.then_some(own),
        }
    }
}
