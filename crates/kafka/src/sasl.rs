//! Authenticates a connection with SASL PLAIN (RFC 4616): a user's name, and that user's password or API key.

use std::net::SocketAddr;
use std::time::Duration;

use crate::frames::{Closed, Input, Output};
use crate::limits::SMALL_FRAME_BYTES;
use crate::response::{Decoded, Response, decode, encode};
use crate::server::Shared;
use pilgrimage_broker::{AuthError, Broker, UserBroker, gate};
use pilgrimage_core::auth::directory::KEY_PREFIX;
use pilgrimage_kafka_wire::messages::{
    ApiVersionsResponse, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use pilgrimage_kafka_wire::{ErrorCode, Request, RequestHeader};

const PLAIN: &str = "PLAIN";
/// The server's token after a handshake of version 0: a frame without content.
const EMPTY_FRAME: &[u8] = &[0; 4];

/// A connection before its authentication.
pub(crate) struct Login<'a, 'b> {
    pub(crate) shared: &'a Shared,
    pub(crate) peer: SocketAddr,
    pub(crate) input: &'b mut Input<'a>,
    pub(crate) output: &'b mut Output<'a>,
}

impl Login<'_, '_> {
    pub(crate) async fn run(mut self) -> Result<UserBroker, Closed> {
        let (header, request) = self.request().await?;
        let Request::SaslHandshake(handshake) = request else {
            return Err(self.unauthenticated(&header));
        };
        let is_offered = handshake.mechanism == PLAIN;
        let response = SaslHandshakeResponse {
            error_code: match is_offered {
                true => ErrorCode::NONE,
                false => ErrorCode::UNSUPPORTED_SASL_MECHANISM,
            },
            mechanisms: vec![PLAIN.into()],
        };
        self.respond(&header, response).await?;
        if !is_offered {
            let mechanism = handshake.mechanism;
            let why = format!("the SASL mechanism {mechanism:.32?} is not offered; use {PLAIN}");
            return Err(Closed::Refused(why));
        }
        let user = match header.version {
            0 => self.bare_token().await?,
            _ => self.wrapped_token().await?,
        };
        user.map_err(|error| Closed::refused(format!("authentication failed: {error}")))
    }

    async fn bare_token(&mut self) -> Result<Result<UserBroker, AuthError>, Closed> {
        let token = self.frame().await?;
        let user = verify(&self.shared.broker, &token, self.peer).await;
        if user.is_ok() {
            self.output.send(EMPTY_FRAME).await?;
            self.output.flush().await?;
        }
        Ok(user)
    }

    async fn wrapped_token(&mut self) -> Result<Result<UserBroker, AuthError>, Closed> {
        let (header, request) = self.request().await?;
        let Request::SaslAuthenticate(request) = request else {
            return Err(self.unauthenticated(&header));
        };
        let user = verify(&self.shared.broker, &request.auth_bytes, self.peer).await;
        let mut response = SaslAuthenticateResponse::default();
        match &user {
            Ok(_) => {}
            // Clients give up after a failed authentication, but retry after a closed connection.
            Err(error) if error.code().retryable() => return Ok(user),
            Err(error) => {
                response.error_code = ErrorCode::SASL_AUTHENTICATION_FAILED;
                response.error_message = Some(error.to_string());
            }
        }
        self.respond(&header, response).await?;
        Ok(user)
    }

    async fn frame(&mut self) -> Result<bytes::Bytes, Closed> {
        let start = self.input.start(SMALL_FRAME_BYTES).await?;
        self.input.finish(start, false).await
    }

    /// The next request other than ApiVersions, which needs no authentication.
    async fn request(&mut self) -> Result<(RequestHeader, Request), Closed> {
        loop {
            let frame = self.frame().await?;
            match decode(self.shared, frame)? {
                Decoded::Negotiation(response) => {
                    self.output.send(response).await?;
                    self.output.flush().await?;
                }
                Decoded::Request(header, Request::ApiVersions(_)) => {
                    let response = ApiVersionsResponse::supported();
                    self.respond(&header, response).await?;
                }
                Decoded::Request(header, request) => return Ok((header, request)),
            }
        }
    }

    async fn respond(
        &mut self,
        header: &RequestHeader,
        response: impl Response,
    ) -> Result<(), Closed> {
        let frame = encode(self.shared, header, response, Duration::ZERO)?;
        self.output.send(frame).await?;
        self.output.flush().await
    }

    fn unauthenticated(&self, header: &RequestHeader) -> Closed {
        let error = AuthError::unauthenticated(
            "the node requires authentication: set security.protocol to SASL_SSL or SASL_PLAINTEXT, and \
             sasl.mechanism to PLAIN",
        );
        let action = format!("Kafka {}", header.api);
        gate::audit_rejected_credentials(&self.shared.broker, None, self.peer, action, &error);
        Closed::refused(error)
    }
}

async fn verify(broker: &Broker, token: &[u8], peer: SocketAddr) -> Result<UserBroker, AuthError> {
    let credentials = parse(token);
    let user = match credentials {
        Ok((name, secret)) => authenticate(broker, name, secret, peer).await,
        Err(why) => Err(AuthError::unauthenticated(why)),
    };
    user.inspect_err(|error| {
        let claimed = credentials
            .ok()
            .and_then(|(name, _)| broker.known_user(name));
        let action = "Kafka SaslAuthenticate".to_owned();
        gate::audit_rejected_credentials(broker, claimed, peer, action, error);
    })
}

async fn authenticate(
    broker: &Broker,
    name: &str,
    secret: &str,
    peer: SocketAddr,
) -> Result<UserBroker, AuthError> {
    if secret.starts_with(KEY_PREFIX)
        && let Ok(user) = broker.authenticate_token(secret, Some(peer)).await
        && user.name() == name
    {
        return Ok(user);
    }
    // A password may look like a key.
    broker
        .authenticate_password(name, &secret.into(), Some(peer))
        .await
}

/// The name and the secret in a token.
fn parse(token: &[u8]) -> Result<(&str, &str), &'static str> {
    let malformed = "the SASL PLAIN token is not a user name and a password in UTF-8";
    let text = str::from_utf8(token).map_err(|_| malformed)?;
    let (acts_as, credentials) = text.split_once('\0').ok_or(malformed)?;
    let (name, secret) = credentials.split_once('\0').ok_or(malformed)?;
    match acts_as.is_empty() || acts_as == name {
        true => Ok((name, secret)),
        false => Err("the SASL authorization id must be empty or the user's name"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_names_one_user() {
        assert_eq!(parse(b"\0ada\0secret"), Ok(("ada", "secret")));
        assert_eq!(parse(b"ada\0ada\0secret"), Ok(("ada", "secret")));
        for token in [
            &b"admin\0ada\0secret"[..],
            b"ada\0secret",
            b"",
            b"\0ada\0\xff",
        ] {
            assert!(parse(token).is_err(), "{token:?}");
        }
    }
}
