//! What can go wrong between a client and a node, told apart by what it means for the request.

use std::time::Duration;

use pilgrimage_api::v1::{Problem, RegistryError};
use pilgrimage_core::record::BatchError;
use pilgrimage_core::types::{Code, Offset, Outcome};

/// Why a request did not get the answer it asked for.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The address is not one that a node can have.
    #[error("{url:?} is not the address of a node: {why}")]
    Address {
        /// What was given.
        url: String,
        /// The rule that it breaks.
        why: String,
    },
    /// No connection to the node; nothing was sent.
    #[error("connect to {url}: {why}")]
    Connect {
        /// The node.
        url: String,
        /// What the operating system said.
        why: String,
    },
    /// A certificate or the TLS settings prevented the connection; nothing was sent.
    #[error("connect to {url}: TLS: {why}")]
    Tls {
        /// The node.
        url: String,
        /// Why TLS failed.
        why: String,
    },
    /// The node did not answer in time.
    #[error("{what}: no response within {after:?}")]
    Timeout {
        /// Method and path.
        what: String,
        /// How long was waited.
        after: Duration,
    },
    /// The connection broke after the request was begun.
    #[error("{what}: {why}")]
    Transport {
        /// Method and path.
        what: String,
        /// The chain of causes.
        why: String,
    },
    /// The node answered with a problem document.
    #[error("{what}: {problem}")]
    Problem {
        /// Method and path.
        what: String,
        /// What the node said.
        problem: Box<Problem>,
    },
    /// The schema registry refused. Its methods return this as
    /// [`RegistryClientError::Registry`](crate::RegistryClientError::Registry).
    #[error("{what}: {error}")]
    Registry {
        /// Method and path.
        what: String,
        /// The HTTP status.
        status: u16,
        /// What the registry said.
        error: RegistryError,
    },
    /// A console route (`/start`, `/stop`, `/send`, `/consume`, `/status`) refused, in words.
    #[error("{reason}")]
    Console {
        /// The route.
        route: &'static str,
        /// The node's words.
        reason: String,
    },
    /// Something answered, but not as a node of this version does.
    #[error("{what}: unexpected response, status {status}: {body}")]
    Unexpected {
        /// Method and path.
        what: String,
        /// The HTTP status.
        status: u16,
        /// What is wrong with the answer, or its beginning.
        body: String,
    },
    /// A batch that was read is not what the node stored.
    #[error("batch at offset {offset} as received: {source}")]
    Batch {
        /// Where it should stand.
        offset: Offset,
        /// What is wrong with it.
        source: BatchError,
    },
    /// Batches that were read do not follow one another.
    #[error("expected the batch that holds offset {expected}, received offsets {start} to {end}")]
    OutOfOrder {
        /// The offset that is due.
        expected: Offset,
        /// First offset of the batch that came.
        start: Offset,
        /// Offset after its last.
        end: Offset,
    },
    /// What was to be sent could not be read.
    #[error("read the data to send: {0}")]
    Source(#[from] std::io::Error),
    /// What was to be sent cannot be written as JSON.
    #[error("write the request as JSON: {0}")]
    Encode(#[from] serde_json::Error),
}

impl ClientError {
    /// The node's code, when the node answered with a problem.
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::Problem { problem, .. } => Some(problem.code),
            _ => None,
        }
    }

    /// The HTTP status of a response that was an error: 401 for missing or invalid credentials, 403 for a missing
    /// permission. Both have the code `forbidden`.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Problem { problem, .. } => Some(problem.status),
            Self::Registry { status, .. } => Some(*status),
            Self::Unexpected { status, .. } if 300 <= *status => Some(*status),
            _ => None,
        }
    }

    /// Whether a certificate or the TLS settings prevented the connection.
    pub fn is_tls(&self) -> bool {
        matches!(self, Self::Tls { .. })
    }

    pub(super) fn tls(url: &str, why: &str) -> Self {
        Self::Tls {
            url: url.to_owned(),
            why: why.to_owned(),
        }
    }

    /// Whether the request had an effect, as far as one can know.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Problem { problem, .. } => problem.outcome,
            Self::Address { .. }
            | Self::Connect { .. }
            | Self::Tls { .. }
            | Self::Console { .. }
            | Self::Encode(_)
            | Self::Registry { status: 429, .. }
            | Self::Unexpected { status: 429, .. } => Outcome::Refused,
            Self::Timeout { .. }
            | Self::Transport { .. }
            | Self::Registry { .. }
            | Self::Unexpected { .. }
            | Self::Batch { .. }
            | Self::OutOfOrder { .. }
            | Self::Source(_) => Outcome::Unknown,
        }
    }

    /// Whether the same request may succeed later. Says nothing of whether repeating it is safe:
    /// that is [`ClientError::outcome`].
    pub fn retryable(&self) -> bool {
        match self {
            Self::Problem { problem, .. } => problem.retryable,
            Self::Connect { .. } | Self::Timeout { .. } | Self::Transport { .. } => true,
            Self::Registry { status, .. } | Self::Unexpected { status, .. } => passes(*status),
            Self::Address { .. }
            | Self::Tls { .. }
            | Self::Console { .. }
            | Self::Batch { .. }
            | Self::OutOfOrder { .. }
            | Self::Source(_)
            | Self::Encode(_) => false,
        }
    }

    /// Whether it says that this node does not answer now, and nothing of what others would say.
    pub(super) fn is_of_node(&self) -> bool {
        match self {
            Self::Connect { .. }
            | Self::Tls { .. }
            | Self::Timeout { .. }
            | Self::Transport { .. } => true,
            other => other.code() == Some(Code::NotReady),
        }
    }

    /// Whether repeating is both safe and worth it: the request certainly had no effect, or it is a
    /// read (`safe`), and a later try may succeed.
    pub(super) fn worth_repeating(&self, safe: bool) -> bool {
        // Another node's certificate may be valid.
        (self.retryable() || self.is_tls()) && (safe || self.outcome() == Outcome::Refused)
    }

    /// The error of the last try, where an earlier one may have had its effect.
    pub(super) fn after(self, uncertain: bool) -> Self {
        match self {
            _ if !uncertain || self.outcome() != Outcome::Refused => self,
            Self::Problem { what, mut problem } => {
                problem.outcome = Outcome::Unknown;
                Self::Problem { what, problem }
            }
            Self::Connect { url, why } => Self::Transport {
                what: format!("reconnect to {url}"),
                why,
            },
            Self::Tls { url, why } => Self::Transport {
                what: format!("reconnect to {url}"),
                why: format!("TLS: {why}"),
            },
            Self::Registry { what, error, .. } => Self::Transport {
                what,
                why: error.to_string(),
            },
            Self::Unexpected { what, body, .. } => Self::Transport { what, why: body },
            other => other,
        }
    }

    /// Names the needed version if the code is one of these, with which only an older node refuses the request.
    pub(super) fn naming_version(mut self, codes: &[Code]) -> Self {
        if let Self::Problem { what, problem } = &mut self
            && codes.contains(&problem.code)
        {
            *what = format!("this client needs nodes of version 0.8.0 or later: {what}");
        }
        self
    }

    /// The error of a shared request, for one of its calls.
    pub(super) fn duplicate(&self) -> Self {
        match self {
            Self::Connect { url, why } => Self::Connect {
                url: url.clone(),
                why: why.clone(),
            },
            Self::Tls { url, why } => Self::tls(url, why),
            Self::Timeout { what, after } => Self::Timeout {
                what: what.clone(),
                after: *after,
            },
            Self::Transport { what, why } => Self::Transport {
                what: what.clone(),
                why: why.clone(),
            },
            Self::Problem { what, problem } => Self::Problem {
                what: what.clone(),
                problem: problem.clone(),
            },
            Self::Unexpected { what, status, body } => Self::Unexpected {
                what: what.clone(),
                status: *status,
                body: body.clone(),
            },
            // No request fails in another way.
            other => Self::Source(std::io::Error::other(other.to_string())),
        }
    }

    /// Prefers an earlier `rejection` by the same node to a failed connection, which may be that rejection again.
    pub(super) fn explained_by(self, rejection: Option<Self>) -> Self {
        let is_same_node = |other: &Self| match (&self, other) {
            (Self::Connect { url, .. } | Self::Tls { url, .. }, Self::Tls { url: other, .. }) => {
                url == other
            }
            _ => false,
        };
        rejection.filter(is_same_node).unwrap_or(self)
    }

    /// Sorts what the HTTP library says into what it means for the request.
    pub(super) fn from_reqwest(
        error: &reqwest::Error,
        what: &str,
        url: &str,
        timeout: Option<Duration>,
    ) -> Self {
        // TLS 1.3 reports a rejected client certificate after the connection is made; the node has read no request.
        if let Some(why) = super::security::handshake_failure(error) {
            return Self::tls(url, &why);
        }
        if error.is_connect() {
            return Self::Connect {
                url: url.to_owned(),
                why: innermost(error),
            };
        }
        // If the rejection of a certificate arrives before the request is sent, hyper drops its cause.
        if is_unsent(error) {
            return Self::Connect {
                url: url.to_owned(),
                why: "the node closed the connection".to_owned(),
            };
        }
        if error.is_timeout() {
            return Self::Timeout {
                what: what.to_owned(),
                after: timeout.unwrap_or_default(),
            };
        }
        Self::Transport {
            what: what.to_owned(),
            why: innermost(error),
        }
    }
}

/// Whether a status speaks of now, whoever says it: a node in plain words, or what stands before it.
pub(super) fn passes(status: u16) -> bool {
    matches!(status, 429 | 502..=504)
}

/// Whether the connection ended before it took the request.
fn is_unsent(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |it| it.source());
    causes.any(|it| it.downcast_ref().is_some_and(hyper::Error::is_canceled))
}

/// The last cause of a chain: the one that says something ("connection refused").
pub(super) fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}

#[cfg(test)]
mod tests {
    use hyper::Request;
    use hyper::client::conn::http1::handshake;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt, duplex};

    use super::*;

    #[tokio::test]
    async fn only_a_request_that_no_connection_took_is_unsent() {
        let (own, mut node) = duplex(1024);
        let (mut sender, connection) = handshake(TokioIo::new(own)).await.unwrap();
        let sent = sender.send_request(Request::new(String::new()));
        let hang_up = async move { node.read_u8().await.unwrap() };
        let (sent, ..) = tokio::join!(sent, connection, hang_up);
        assert!(!is_unsent(&sent.unwrap_err()));
        let too_late = sender.send_request(Request::new(String::new())).await;
        assert!(is_unsent(&too_late.unwrap_err()));
    }

    #[test]
    fn a_rejection_explains_only_a_closed_connection_to_the_same_node() {
        let closed = |url: &str| ClientError::Connect {
            url: url.to_owned(),
            why: "closed".to_owned(),
        };
        let rejection = || Some(ClientError::tls("one", "rejected"));
        assert!(closed("one").explained_by(rejection()).is_tls());
        assert!(!closed("two").explained_by(rejection()).is_tls());
    }
}
