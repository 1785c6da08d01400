//! What a caller presents, and what remains of it once it has been verified.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::Secret;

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
