//! The tokens of OAUTHBEARER (RFC 7628): from a file, or from an identity provider for client credentials.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use pilgrimage_core::text_file;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{StatusCode, Url};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use crate::Error;

/// Longest time for getting a token. It is part of the time for opening a connection.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// Longest use of one token, whatever it claims.
const MAX_LIFETIME: Duration = Duration::from_hours(24);
/// The characters that a form escapes.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'*')
    .remove(b'-')
    .remove(b'.')
    .remove(b'_');

/// A login with tokens. Nothing in this file has `Debug`, because of the secrets.
pub(crate) struct Bearer {
    pub(crate) tokens: Tokens,
    pub(crate) extensions: BTreeMap<String, String>,
}

/// Where the tokens come from.
pub(crate) enum Tokens {
    /// It is read for each login, because another program renews it.
    File(PathBuf),
    Endpoint(Box<Endpoint>),
}

pub(crate) struct Token {
    pub(crate) text: String,
    /// Whether it was cached, so that a new one may succeed where it fails.
    is_reused: bool,
}

impl Bearer {
    pub(crate) async fn token(&self) -> Result<Token, Error> {
        match &self.tokens {
            Tokens::File(path) => read_token(path).await,
            Tokens::Endpoint(endpoint) => endpoint.token().await,
        }
    }

    /// The client's only message.
    pub(crate) fn message(&self, token: &Token) -> String {
        let pairs = self.extensions.iter();
        let extensions =
            String::from_iter(pairs.map(|(name, value)| format!("{name}={value}\x01")));
        format!("n,,\x01auth=Bearer {}\x01{extensions}\x01", token.text)
    }

    /// Forgets a token that a broker has refused. Returns a transient error if a new one may succeed.
    pub(crate) async fn discard(&self, token: &Token, why: &str) -> Result<(), Error> {
        let Tokens::Endpoint(endpoint) = &self.tokens else {
            return Ok(());
        };
        let mut cached = endpoint.cached.lock().await;
        cached.take_if(|it| it.text == token.text);
        match token.is_reused {
            true => Err(endpoint.failed(format!("a broker refused the last one: {why}"), true)),
            false => Ok(()),
        }
    }
}

async fn read_token(path: &Path) -> Result<Token, Error> {
    let owned = path.to_owned();
    let read = tokio::task::spawn_blocking(move || text_file::read(&owned)).await;
    let failed = |cause: String| Error::Token {
        origin: path.display().to_string(),
        cause,
        is_transient: false,
    };
    let text = read.unwrap_or_else(|cause| Err(cause.into()));
    let text = text.map_err(|cause| failed(cause.to_string()))?;
    Ok(Token {
        text: checked(&text).ok_or_else(|| failed("the file must hold only the token".into()))?,
        is_reused: false,
    })
}

/// The token without the space around it, unless it would break the message.
fn checked(token: &str) -> Option<String> {
    let token = token.trim();
    (!token.is_empty() && token.chars().all(|c| c.is_ascii_graphic())).then(|| token.to_owned())
}

/// What the client sends to the token endpoint.
pub(crate) struct Grant {
    pub(crate) id: String,
    pub(crate) secret: String,
    pub(crate) scope: Option<String>,
    /// Whether these are URL-encoded. RFC 6749 requires it, but by default Java sends them as they are.
    pub(crate) is_encoded: bool,
}

/// An identity provider's token endpoint.
pub(crate) struct Endpoint {
    url: Url,
    grant: Grant,
    http: reqwest::Client,
    /// Locked during a request, so that connections which open together share its token.
    cached: tokio::sync::Mutex<Option<Cached>>,
}

struct Cached {
    text: String,
    requested_at: Instant,
    lifetime: Duration,
}

impl Cached {
    /// The token, until this share of its lifetime has passed.
    fn within(&self, percent: u32) -> Option<Token> {
        (self.requested_at.elapsed() < self.lifetime / 100 * percent).then(|| Token {
            text: self.text.clone(),
            is_reused: true,
        })
    }
}

impl Endpoint {
    pub(crate) fn new(mut url: Url, grant: Grant, http: reqwest::Client) -> Self {
        // Java ignores them, and reqwest would send them as a second login.
        let _ = (url.set_username(""), url.set_password(None));
        Self {
            url,
            grant,
            http,
            cached: None.into(),
        }
    }

    async fn token(&self) -> Result<Token, Error> {
        // The lock is fair, so whoever holds it has an earlier deadline.
        let deadline = Instant::now() + TOKEN_TIMEOUT;
        let mut cached = self.cached.lock().await;
        if let Some(token) = cached.as_ref().and_then(|it| it.within(80)) {
            return Ok(token);
        }
        let silent = |_| {
            let cause = format!("it did not respond within {} s", TOKEN_TIMEOUT.as_secs());
            Err(self.failed(cause, true))
        };
        match timeout_at(deadline, self.request())
            .await
            .unwrap_or_else(silent)
        {
            Ok(new) => Ok(Token {
                text: cached.insert(new).text.clone(),
                is_reused: false,
            }),
            // The old token bridges an outage of the provider.
            Err(error) => cached.as_ref().and_then(|it| it.within(100)).ok_or(error),
        }
    }

    async fn request(&self) -> Result<Cached, Error> {
        let (requested_at, grant) = (Instant::now(), &self.grant);
        let encode = |text: &str| match grant.is_encoded {
            true => utf8_percent_encode(text, RESERVED).to_string(),
            false => text.to_owned(),
        };
        let scope = grant
            .scope
            .as_ref()
            .map(|it| format!("&scope={}", encode(it)));
        let request = (self.http.post(self.url.clone()))
            .basic_auth(encode(&grant.id), Some(encode(&grant.secret)))
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(format!(
                "grant_type=client_credentials{}",
                scope.unwrap_or_default()
            ));
        let mut response = request.send().await.map_err(|it| self.unreachable(it))?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|it| self.unreachable(it))? {
            body.extend_from_slice(&chunk);
            if MAX_RESPONSE_BYTES < body.len() {
                let cause = format!(
                    "its response is larger than {} KiB",
                    MAX_RESPONSE_BYTES >> 10
                );
                return Err(self.failed(cause, is_transient(response.status())));
            }
        }
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if !response.status().is_success() {
            return Err(self.refusal(response.status(), &body));
        }
        let mut texts = ["access_token", "id_token"].into_iter();
        let text = texts.find_map(|it| checked(body[it].as_str()?));
        let text = text.ok_or_else(|| {
            self.failed(
                "its response has no access_token; check the URL".into(),
                false,
            )
        })?;
        Ok(Cached {
            lifetime: lifetime(&body, &text, SystemTime::now()),
            text,
            requested_at,
        })
    }

    /// Of the response, this shows only a standard code. Any other text may quote the secret.
    fn refusal(&self, status: StatusCode, body: &Value) -> Error {
        let advice = match (body["error"].as_str(), status) {
            (Some(code @ "invalid_scope"), _) => format!(" ({code}); check the scope"),
            (Some(code @ ("unauthorized_client" | "unsupported_grant_type")), _) => {
                format!(" ({code}); check the client's id and secret, and that it may use the grant client_credentials")
            }
            (Some(code @ "invalid_request"), _) => format!(" ({code}); the provider may require a scope"),
            (Some("invalid_client"), _) | (_, StatusCode::UNAUTHORIZED) => {
                "; check the client's id and secret, and if they have special characters, sasl.oauthbearer.header.urlencode".into()
            }
            _ if status.is_redirection() => "; redirects are not followed, so name the final URL".into(),
            _ => String::new(),
        };
        self.failed(
            format!("it responded with {status}{advice}"),
            is_transient(status),
        )
    }

    fn unreachable(&self, error: reqwest::Error) -> Error {
        let error = error.without_url();
        let mut cause: &(dyn std::error::Error + 'static) = &error;
        // The source of an `io::Error` skips the error that it wraps.
        while let Some(inner) = match cause.downcast_ref::<std::io::Error>() {
            Some(io) => io
                .get_ref()
                .map(|it| it as &(dyn std::error::Error + 'static)),
            None => cause.source(),
        } {
            cause = inner;
        }
        match cause.downcast_ref() {
            Some(rustls::Error::InvalidCertificate(_)) => self.failed(
                format!("{cause}; for a CA of your own, add the option ssl.truststore.location to sasl.jaas.config, or set SSL_CERT_FILE"),
                false,
            ),
            tls => self.failed(cause.to_string(), tls.is_none()),
        }
    }

    fn failed(&self, cause: String, is_transient: bool) -> Error {
        Error::Token {
            // The query may hold a key.
            origin: self.url.origin().ascii_serialization() + self.url.path(),
            cause,
            is_transient,
        }
    }
}

fn is_transient(status: StatusCode) -> bool {
    status.is_server_error()
        || matches!(
            status,
            StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS
        )
}

/// The shorter of what the response and the token's own `exp` say. Zero if neither says it.
pub(crate) fn lifetime(response: &Value, token: &str, now: SystemTime) -> Duration {
    let stated = &response["expires_in"];
    let stated = stated.as_u64().or_else(|| stated.as_str()?.parse().ok());
    let claimed = token.split('.').nth(1).and_then(|payload| {
        let claims = BASE64_URL_SAFE_NO_PAD.decode(payload).ok()?;
        let end = serde_json::from_slice::<Value>(&claims).ok()?["exp"].as_u64()?;
        let now = now.duration_since(SystemTime::UNIX_EPOCH).ok()?;
        Some(Duration::from_secs(end).saturating_sub(now))
    });
    let shorter = stated
        .map(Duration::from_secs)
        .into_iter()
        .chain(claimed)
        .min();
    shorter.unwrap_or_default().min(MAX_LIFETIME)
}
