//! What a protocol may do before it knows its caller: verify credentials, and audit their rejection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::{Access, AuditEvent, Authenticated, SingleSignOn};
use pilgrimage_api::v1::Session;
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::auth::directory::KEY_PREFIX;
use pilgrimage_core::types::Secret;

/// The ways in which the client at one address can authenticate.
#[derive(Clone, Copy)]
pub struct Logins<'a> {
    pub(crate) access: &'a Arc<Access>,
    pub(crate) from: SocketAddr,
}

impl<'a> Logins<'a> {
    /// The logins of the client at `from`.
    pub fn new(access: &'a Arc<Access>, from: SocketAddr) -> Self {
        Self { access, from }
    }

    /// Exchanges a name and a password for a session.
    pub async fn session(self, name: &str, password: &Secret) -> Result<Session, AuthError> {
        self.access
            .login_from(name, password, Some(self.from))
            .await
    }

    /// How long a session lasts.
    pub fn session_ttl(self) -> Duration {
        self.access.session_ttl()
    }

    /// The console's single sign-on, if the node has it.
    pub fn single_sign_on(self) -> Option<SingleSignOn<'a>> {
        SingleSignOn::of(self.access)
    }

    /// With a session token, an API key or an OIDC token.
    pub async fn token(self, token: &str) -> Result<Authenticated, AuthError> {
        self.access.authenticate_token(token, Some(self.from)).await
    }

    /// With a browser token, which every other method refuses. The protocol must limit the read to the token's key.
    pub async fn browser_token(self, token: &str) -> Result<Authenticated, AuthError> {
        self.access
            .authenticate_browser_token(token, self.from)
            .await
    }

    /// With a name and a password.
    pub async fn password(self, name: &str, password: &Secret) -> Result<Authenticated, AuthError> {
        self.access
            .authenticate_password(name, password, Some(self.from))
            .await
    }

    /// With a name, and its password or one of its API keys.
    pub async fn password_or_key(
        self,
        name: &str,
        secret: &str,
    ) -> Result<Authenticated, AuthError> {
        let as_key = match secret.starts_with(KEY_PREFIX) {
            false => None,
            true => match self.token(secret).await {
                Ok(user) if user.name() == name => return Ok(user),
                Ok(_) => Some(AuthError::unauthenticated(
                    "the API key belongs to another user",
                )),
                Err(error) => Some(error),
            },
        };
        // A password may look like a key.
        let as_password = self.password(name, &secret.into()).await;
        as_password.map_err(|error| as_key.unwrap_or(error))
    }

    /// With the common name of a verified client certificate.
    pub async fn certificate(self, name: &str) -> Result<Authenticated, AuthError> {
        self.access.authenticate_certificate(name, self.from).await
    }

    /// `name`, if it may be recorded as that of a user.
    pub fn known_user(self, name: &str) -> Option<String> {
        self.access.known_user(name)
    }

    /// Audits a request whose credentials were rejected.
    pub fn audit_rejection(self, claimed_user: Option<String>, action: String, error: &AuthError) {
        self.access.audit(AuditEvent {
            event: "denied",
            principal: claimed_user,
            address: Some(self.from),
            action,
            result: "denied",
            detail: Some(error.to_string()),
        });
    }
}
