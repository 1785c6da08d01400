//! Authenticates a connection, by its client certificate or with SASL, and again when its credentials near their
//! end (KIP-368).

mod mechanisms;

use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf, Bytes};

use self::mechanisms::{MECHANISMS, Progress, Step};
use crate::client::Client;
use crate::frames::{Closed, Input, Output};
use crate::limits::SMALL_FRAME_BYTES;
use crate::response::{Decoded, Response, decode, encode};
use crate::server::Shared;
use pilgrimage_broker::{AuthError, Authenticated};
use pilgrimage_kafka_wire::messages::{
    ApiVersionsResponse, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use pilgrimage_kafka_wire::{ErrorCode, Request, RequestHeader, WithFeatures};

/// The longest lifetime that a client is told. Some overflow when they set a timer for a longer one.
const LONGEST_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// The two directions of a connection.
pub(crate) type Io<'a, 'b> = (&'b mut Input<'a>, &'b mut Output<'a>);

/// The state of one connection's authentication.
pub(crate) struct Login<'a> {
    shared: &'a Shared,
    peer: SocketAddr,
    /// None unless a SASL exchange is under way.
    step: Option<Step>,
    /// The user of the first SASL exchange. Later ones must name the same, since producer ids belong to a user.
    name: Option<String>,
}

impl<'a> Login<'a> {
    pub(crate) fn new(shared: &'a Shared, peer: SocketAddr) -> Self {
        Self {
            shared,
            peer,
            step: None,
            name: None,
        }
    }

    /// The connection's first user. `certificate` is the common name of the client's; SASL may still replace its user.
    pub(crate) async fn first(
        &mut self,
        certificate: Option<&str>,
        client: &mut Client,
        (input, output): Io<'_, '_>,
    ) -> Result<Authenticated, Closed> {
        let logins = self.shared.admission.logins(self.peer);
        let error = match certificate {
            Some(name) => match logins.certificate(name).await {
                Ok(user) => return Ok(user),
                Err(error) => error,
            },
            None => AuthError::unauthenticated(
                "the node requires authentication: set security.protocol to SASL_SSL or SASL_PLAINTEXT",
            ),
        };
        loop {
            match decode(self.shared, frame(input).await?).await?.0 {
                Decoded::Negotiation(response) | Decoded::Declined(response) => {
                    send(output, response).await?
                }
                Decoded::Request(header, Request::ApiVersions(request)) => {
                    client.learn(&request);
                    let response = WithFeatures(ApiVersionsResponse::supported());
                    self.respond(output, &header, response).await?;
                }
                Decoded::Request(header, request) if self.takes(&request) => {
                    if let Some(user) = self.handle(&header, request, (input, output)).await? {
                        return Ok(user);
                    }
                }
                Decoded::Request(header, _) => {
                    let action = format!("Kafka {}", header.api);
                    logins.audit_rejection(None, action, &error);
                    return Err(Closed::refused(error));
                }
            }
        }
    }

    /// Whether a request is for [`handle`](Self::handle).
    pub(crate) fn takes(&self, request: &Request) -> bool {
        match request {
            Request::SaslHandshake(_) => self.shared.admission.requires_auth(),
            Request::SaslAuthenticate(_) => self.step.is_some(),
            _ => false,
        }
    }

    /// Responds to a SASL request, and returns the user if it completes the exchange.
    pub(crate) async fn handle(
        &mut self,
        header: &RequestHeader,
        request: Request,
        (input, output): Io<'_, '_>,
    ) -> Result<Option<Authenticated>, Closed> {
        match (request, self.step.take()) {
            (Request::SaslHandshake(request), None) => {
                let step = self.handshake(header, &request.mechanism, output).await?;
                if header.version == 0 {
                    return self.bare_tokens(step, (input, output)).await.map(Some);
                }
                self.step = Some(step);
                Ok(None)
            }
            (Request::SaslAuthenticate(request), Some(step)) => {
                let token = &request.auth_bytes;
                self.wrapped_token(header, step, token, output).await
            }
            _ => Err(Closed::refused("a SASL exchange is already under way")),
        }
    }

    async fn handshake(
        &mut self,
        header: &RequestHeader,
        mechanism: &str,
        output: &mut Output<'_>,
    ) -> Result<Step, Closed> {
        let names = MECHANISMS.map(|(name, _)| name);
        let chosen = MECHANISMS.into_iter().find(|(name, _)| *name == mechanism);
        let response = SaslHandshakeResponse {
            error_code: match chosen {
                Some(_) => ErrorCode::NONE,
                None => ErrorCode::UNSUPPORTED_SASL_MECHANISM,
            },
            mechanisms: names.map(String::from).into(),
        };
        self.respond(output, header, response).await?;
        chosen.map(|(_, step)| step).ok_or_else(|| {
            let names = names.join(", ");
            Closed::Refused(format!(
                "the SASL mechanism {mechanism:.32?} is not offered; use one of {names}"
            ))
        })
    }

    /// After a handshake of version 0, tokens are frames of their own, and a failure has no response.
    async fn bare_tokens(
        &mut self,
        mut step: Step,
        (input, output): Io<'_, '_>,
    ) -> Result<Authenticated, Closed> {
        loop {
            let token = frame(input).await?;
            let (reply, progress) = self.advance(step, &token).await.map_err(failed)?;
            let len = (reply.len() as u32).to_be_bytes();
            send(output, Buf::chain(&len[..], reply.as_bytes())).await?;
            match progress {
                Progress::Next(next) => step = next,
                Progress::Done(user) => return Ok(user),
            }
        }
    }

    async fn wrapped_token(
        &mut self,
        header: &RequestHeader,
        step: Step,
        token: &[u8],
        output: &mut Output<'_>,
    ) -> Result<Option<Authenticated>, Closed> {
        let mut response = SaslAuthenticateResponse::default();
        let outcome = match self.advance(step, token).await {
            Ok((reply, Progress::Next(step))) => {
                response.auth_bytes = reply.into();
                self.step = Some(step);
                Ok(None)
            }
            Ok((reply, Progress::Done(user))) => {
                response.auth_bytes = reply.into();
                response.session_lifetime_ms = lifetime_ms(user.lifetime());
                Ok(Some(user))
            }
            // Clients give up after a failed authentication, but retry after a closed connection.
            Err(error) if error.code().retryable() => return Err(failed(error)),
            Err(error) => {
                response.error_code = ErrorCode::SASL_AUTHENTICATION_FAILED;
                response.error_message = Some(error.to_string());
                Err(failed(error))
            }
        };
        self.respond(output, header, response).await?;
        outcome
    }

    /// Takes a token of the client, and audits a failure.
    async fn advance(&mut self, step: Step, token: &[u8]) -> Result<(String, Progress), AuthError> {
        let logins = self.shared.admission.logins(self.peer);
        let claimed = step.claimed_user(token).map(str::to_owned);
        let mut advanced = step.advance(logins, token).await;
        if let Ok((_, Progress::Done(user))) = &advanced {
            let name = self.name.get_or_insert_with(|| user.name().to_owned());
            if name != user.name() {
                let why = format!("the connection belongs to {name}, and cannot change its user");
                advanced = Err(AuthError::unauthenticated(why));
            }
        }
        advanced.inspect_err(|error| {
            let claimed = claimed.and_then(|name| logins.known_user(&name));
            let action = "Kafka SaslAuthenticate".to_owned();
            logins.audit_rejection(claimed, action, error);
        })
    }

    async fn respond(
        &self,
        output: &mut Output<'_>,
        header: &RequestHeader,
        response: impl Response,
    ) -> Result<(), Closed> {
        let frame = encode(self.shared, header, response, Duration::ZERO)?;
        send(output, frame).await
    }
}

async fn frame(input: &mut Input<'_>) -> Result<Bytes, Closed> {
    let start = input.start(SMALL_FRAME_BYTES).await?;
    input.finish(start, false).await
}

async fn send(output: &mut Output<'_>, frame: impl Buf) -> Result<(), Closed> {
    output.send(frame).await?;
    output.flush().await
}

fn failed(error: AuthError) -> Closed {
    Closed::refused(format!("authentication failed: {error}"))
}

/// To a client, 0 means that it never has to authenticate again.
fn lifetime_ms(lifetime: Option<Duration>) -> i64 {
    lifetime.map_or(0, |it| it.min(LONGEST_LIFETIME).as_millis().max(1) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_credentials_that_never_expire_have_a_lifetime_of_zero() {
        let lifetimes = [None, Some(Duration::ZERO), Some(Duration::MAX)];
        assert_eq!(lifetimes.map(lifetime_ms), [0, 1, 86_400_000]);
    }
}
