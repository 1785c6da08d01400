//! What a caller presents, and what remains of it once it has been verified.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::rights::Subject;
use super::sign_on::Profile;
use crate::types::{Secret, Timestamp};

/// What a caller authenticates with.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Credentials {
    /// A user's name and password.
    Password {
        /// The user's name.
        username: String,
        /// The password.
        password: Secret,
    },
    /// A session token, an API key or an OIDC token.
    Token(Secret),
}

impl Credentials {
    /// A user's name and password.
    pub fn password(username: impl Into<String>, password: impl Into<Secret>) -> Self {
        Self::Password {
            username: username.into(),
            password: password.into(),
        }
    }

    /// A session token, an API key or an OIDC token.
    pub fn token(token: impl Into<Secret>) -> Self {
        Self::Token(token.into())
    }

    /// The user's name and password, or no name and the token.
    pub fn parts(&self) -> (Option<&str>, &Secret) {
        match self {
            Self::Password { username, password } => (Some(username), password),
            Self::Token(token) => (None, token),
        }
    }
}

/// How a caller was authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AuthMethod {
    /// The node requires no credentials.
    Anonymous,
    /// A name and a password.
    Password,
    /// The token of a login.
    Session,
    /// An API key.
    ApiKey,
    /// A TLS client certificate.
    Certificate,
    /// A token of the OIDC provider.
    Oidc,
}

/// The hash of an OIDC provider's public key.
pub(super) type KeyFingerprint = [u8; 32];

/// Verified credentials, without their secret. [`Directory::resolve`](super::Directory::resolve) says whether
/// they still hold, so a proof can be cached and checked again while a stream runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
    Password {
        user: String,
        epoch: Uuid,
    },
    Session {
        user: String,
        epoch: Uuid,
        id: Uuid,
        expires_at: Timestamp,
    },
    ApiKey {
        id: String,
        /// Which of the key's secrets the caller has. Each rotation adds one to it.
        generation: u64,
        expires_at: Option<Timestamp>,
    },
    Certificate {
        user: String,
    },
    Oidc {
        subject: Arc<Subject>,
        expires_at: Timestamp,
        /// The key that signed the token. The proof holds only while the provider publishes it.
        key: KeyFingerprint,
        /// The id of the console's session that the token was exchanged for, if it was.
        session: Option<Uuid>,
        profile: Profile,
    },
}

impl Proof {
    pub fn method(&self) -> AuthMethod {
        match self {
            Self::Password { .. } => AuthMethod::Password,
            Self::Session { .. }
            | Self::Oidc {
                session: Some(_), ..
            } => AuthMethod::Session,
            Self::ApiKey { .. } => AuthMethod::ApiKey,
            Self::Certificate { .. } => AuthMethod::Certificate,
            Self::Oidc { .. } => AuthMethod::Oidc,
        }
    }

    pub fn profile(&self) -> Option<&Profile> {
        match self {
            Self::Oidc { profile, .. } => Some(profile),
            _ => None,
        }
    }

    pub fn expires_at(&self) -> Option<Timestamp> {
        match self {
            Self::Session { expires_at, .. } | Self::Oidc { expires_at, .. } => Some(*expires_at),
            Self::ApiKey { expires_at, .. } => *expires_at,
            Self::Password { .. } | Self::Certificate { .. } => None,
        }
    }
}
