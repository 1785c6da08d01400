//! A connection to one broker: its versions, its login and its requests.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use pilgrimage_kafka_wire::messages::{
    ApiVersion, ApiVersionsRequest, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest,
};
use pilgrimage_kafka_wire::{ApiKey, ErrorCode, RequestBody};
use tokio::time::Instant;

use crate::oauth::Bearer;
use crate::sasl::{Login, Mechanism};
use crate::transport::{Transport, within};
use crate::{Address, Error, Settings, describe};

/// Longest time for connecting and logging in.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest time for finding out why a broker closed a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// A connection to one broker.
pub struct Connection {
    settings: Settings,
    address: Address,
    /// Taken during a call, so that one that fails or is cancelled leaves no half-read response behind.
    transport: Option<Transport>,
    versions: Vec<ApiVersion>,
    /// When the SASL session is close to its end (KIP-368).
    renew_at: Option<Instant>,
    /// Whether the broker has accepted a login or a request.
    is_admitted: bool,
}

impl Connection {
    /// Connects and logs in.
    pub async fn open(settings: &Settings, address: &Address) -> Result<Self, Error> {
        // Boxed, because the state of a TLS handshake would be part of every call's future.
        let opening = Box::pin(Self::establish(settings, address));
        match within(OPEN_TIMEOUT, address, opening).await? {
            Err(Error::Lost { .. }) if settings.0.tls.is_some() && is_plaintext(settings, address).await => {
                Err(address.tls_failed("this port does not use TLS; use the port that does, or set security.protocol to PLAINTEXT or SASL_PLAINTEXT"))
            }
            // Not every server that requires TLS responds with an alert.
            Err(Error::Lost { cause, .. }) if settings.0.tls.is_none() => Err(address.lost(format!(
                "{cause}; if this port requires TLS, set security.protocol to SSL or SASL_SSL"
            ))),
            opened => opened,
        }
    }

    async fn establish(settings: &Settings, address: &Address) -> Result<Self, Error> {
        let mut transport =
            Transport::open(address, settings.0.tls.as_ref(), &settings.0.client_id).await?;
        // Every broker has version 0.
        let response = transport.call(0, &ApiVersionsRequest::default()).await?;
        address.check(response.error_code, "list its versions")?;
        let mut connection = Self {
            settings: settings.clone(),
            address: address.clone(),
            transport: None,
            versions: response.api_keys,
            renew_at: None,
            is_admitted: settings.0.login.is_some(),
        };
        if let Some(login) = &settings.0.login {
            let (began, version) = (
                Instant::now(),
                connection.version(ApiKey::SaslAuthenticate)?,
            );
            let lifetime_ms = log_in(&mut transport, version, login)
                .await?
                .session_lifetime_ms;
            let usable = Duration::from_millis(lifetime_ms.unsigned_abs() / 5 * 4);
            connection.renew_at = began.checked_add(usable).filter(|_| 0 < lifetime_ms);
        }
        connection.transport = Some(transport);
        Ok(connection)
    }

    /// The highest version that both sides have.
    pub fn version(&self, api: ApiKey) -> Result<i16, Error> {
        let (least, most) = api.versions().into_inner();
        let theirs = self.versions.iter().find(|it| it.api_key == api.key());
        let common = theirs.map(|it| it.min_version.max(least)..=it.max_version.min(most));
        let highest = common.and_then(|mut it| it.next_back());
        highest.ok_or_else(|| Error::Unsupported {
            broker: self.address.clone(),
            api,
        })
    }

    /// Sends a request in [`Self::version`], and returns the response without looking at its error codes.
    ///
    /// After an error, or if the future is dropped, every later call fails.
    pub async fn call<R: RequestBody>(&mut self, request: &R) -> Result<R::Response, Error> {
        self.call_up_to(i16::MAX, request).await
    }

    /// The same, in no later version than `most`.
    pub async fn call_up_to<R: RequestBody>(
        &mut self,
        most: i16,
        request: &R,
    ) -> Result<R::Response, Error> {
        let response = self
            .call_all(most, std::slice::from_ref(request))
            .await?
            .pop();
        response.ok_or_else(|| self.address.malformed("a response is missing"))
    }

    /// Sends all requests before it reads the first response, so they must fit into the socket's buffers.
    pub(crate) async fn call_all<R: RequestBody>(
        &mut self,
        most: i16,
        requests: &[R],
    ) -> Result<Vec<R::Response>, Error> {
        let version = self.version(R::API)?;
        let mut transport = self.take_transport(R::API, version).await?;
        let version = version.min(most);
        let exchange = async {
            let frames = requests.iter().map(|it| transport.encode(version, it));
            let frames = frames.collect::<Result<Vec<Bytes>, _>>()?.concat();
            transport.write(&frames).await?;
            let mut responses = Vec::with_capacity(requests.len());
            for _ in 0..requests.len() {
                responses.push(transport.receive(version).await?);
            }
            Ok(responses)
        };
        let responses = match exchange.await {
            Ok(responses) => responses,
            Err(error @ Error::Lost { .. }) if !self.is_admitted => {
                return Err(missing_login(&self.settings, &self.address)
                    .await
                    .unwrap_or(error));
            }
            Err(error) => return Err(error),
        };
        (self.transport, self.is_admitted) = (Some(transport), true);
        Ok(responses)
    }

    /// Reconnects if the session is close to its end. Unlike a second login, that works at any time with any broker.
    async fn take_transport(&mut self, api: ApiKey, version: i16) -> Result<Transport, Error> {
        if self.transport.is_some() && self.renew_at.is_some_and(|at| at <= Instant::now()) {
            self.transport = None;
            *self = Self::open(&self.settings, &self.address).await?;
            // The caller has built its request for the old version.
            if self.version(api)? != version {
                self.transport = None;
                return Err(self.address.lost("the broker's version has changed"));
            }
        }
        self.transport.take().ok_or_else(|| {
            self.address
                .lost("an earlier request failed or was cancelled")
        })
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Connection({})", self.address)
    }
}

/// Returns the broker's last response.
async fn log_in(
    transport: &mut Transport,
    version: i16,
    login: &Login,
) -> Result<SaslAuthenticateResponse, Error> {
    let name = login.mechanism();
    let offer = transport
        .call(
            1,
            &SaslHandshakeRequest {
                mechanism: name.into(),
            },
        )
        .await?;
    if offer.error_code != ErrorCode::NONE {
        let cause = match offer.error_code {
            ErrorCode::UNSUPPORTED_SASL_MECHANISM if !offer.mechanisms.is_empty() => {
                format!("it does not offer {name}; set sasl.mechanism to one that it has: {}", offer.mechanisms.join(", "))
            }
            ErrorCode::UNSUPPORTED_SASL_MECHANISM | ErrorCode::ILLEGAL_SASL_STATE => {
                "this port does not use SASL; use the port that does, or set security.protocol to SSL or PLAINTEXT".into()
            }
            code => describe(code),
        };
        return Err(transport
            .address
            .login_failed(Some(offer.error_code), cause));
    }
    let login = match login {
        Login::Password(it) => it,
        Login::Bearer(it) => return present_token(transport, version, it).await,
    };
    let nonce = format!("{:032x}", rand::random::<u128>());
    let first = authenticate(transport, version, login.first_message(&nonce)).await?;
    if login.mechanism == Mechanism::Plain {
        return Ok(first);
    }
    let (message, expected) = (login.final_message(&nonce, &first.auth_bytes))
        .map_err(|cause| transport.address.login_failed(None, cause))?;
    let last = authenticate(transport, version, message).await?;
    match expected.is_met_by(&last.auth_bytes) {
        true => Ok(last),
        false => Err(transport.address.login_failed(
            None,
            "its SCRAM signature is wrong, so it does not know the password",
        )),
    }
}

async fn present_token(
    transport: &mut Transport,
    version: i16,
    bearer: &Bearer,
) -> Result<SaslAuthenticateResponse, Error> {
    let token = bearer.token().await?;
    let refused = ErrorCode::SASL_AUTHENTICATION_FAILED;
    let why = match authenticate(transport, version, bearer.message(&token)).await {
        Ok(response) if response.auth_bytes.is_empty() => return Ok(response),
        // A challenge is always a refusal.
        Ok(response) => String::from_utf8_lossy(&response.auth_bytes).into_owned(),
        Err(Error::Login { cause, code, .. }) if code == Some(refused) => cause,
        Err(error) => return Err(error),
    };
    let why = why.replace(&token.text, "TOKEN");
    bearer.discard(&token, &why).await?;
    let cause = format!(
        "it refused the token: {why}; check the scope, the extensions, and the issuer and audience that the broker expects"
    );
    Err(transport.address.login_failed(Some(refused), cause))
}

async fn authenticate(
    transport: &mut Transport,
    version: i16,
    message: String,
) -> Result<SaslAuthenticateResponse, Error> {
    let request = SaslAuthenticateRequest {
        auth_bytes: message.into(),
    };
    let response = transport.call(version, &request).await?;
    match response.error_code {
        ErrorCode::NONE => Ok(response),
        code => {
            let cause = response.error_message.unwrap_or_else(|| describe(code));
            Err(transport.address.login_failed(Some(code), cause))
        }
    }
}

/// Whether the port responds without TLS. Such a port just closes a handshake, and so does a broker that restarts.
async fn is_plaintext(settings: &Settings, address: &Address) -> bool {
    let probe = Box::pin(async {
        let mut transport = Transport::open(address, None, &settings.0.client_id).await?;
        transport.call(0, &ApiVersionsRequest::default()).await
    });
    matches!(within(PROBE_TIMEOUT, address, probe).await, Ok(Ok(_)))
}

/// The error if the port requires SASL. Such a port just closes the connection at the first request.
async fn missing_login(settings: &Settings, address: &Address) -> Option<Error> {
    let probe = Box::pin(async {
        let mut transport =
            Transport::open(address, settings.0.tls.as_ref(), &settings.0.client_id).await?;
        transport.call(1, &SaslHandshakeRequest::default()).await
    });
    let offer = within(PROBE_TIMEOUT, address, probe).await.ok()?.ok()?;
    let protocol = if settings.0.tls.is_some() {
        "SASL_SSL"
    } else {
        "SASL_PLAINTEXT"
    };
    let cause = format!(
        "this port requires SASL; set security.protocol to {protocol}, sasl.jaas.config, and sasl.mechanism to one of: {}",
        offer.mechanisms.join(", ")
    );
    let is_required =
        offer.error_code == ErrorCode::UNSUPPORTED_SASL_MECHANISM && !offer.mechanisms.is_empty();
    is_required.then(|| address.login_failed(None, cause))
}
