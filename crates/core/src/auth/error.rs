//! Why authentication, authorization or a change of users failed.

use std::time::Duration;

use crate::types::Code;

/// Why authentication, authorization or a change of users, API keys or ACLs failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AuthError {
    /// The credentials are missing, wrong, expired or revoked (401).
    #[error("{0}")]
    Unauthenticated(String),
    /// The caller lacks a permission (403).
    #[error("{0}")]
    Forbidden(String),
    /// Too many requests or failed logins; the same request may succeed after this long (429).
    #[error("{0}")]
    Throttled(String, Duration),
    /// Anything else, with its code.
    #[error("{1}")]
    Failed(Code, String),
}

impl AuthError {
    /// The code that clients see. It is `forbidden` for both 401 and 403.
    pub fn code(&self) -> Code {
        match self {
            Self::Unauthenticated(_) | Self::Forbidden(_) => Code::Forbidden,
            Self::Throttled(..) => Code::Overloaded,
            Self::Failed(code, _) => *code,
        }
    }

    /// The error for missing or invalid credentials.
    pub fn unauthenticated(detail: impl Into<String>) -> Self {
        Self::Unauthenticated(detail.into())
    }

    /// The error for an invalid request.
    pub fn invalid(detail: impl Into<String>) -> Self {
        Self::Failed(Code::InvalidRequest, detail.into())
    }

    pub(crate) fn not_found(what: &str) -> Self {
        Self::Failed(Code::RouteNotFound, format!("there is no such {what}"))
    }
}
