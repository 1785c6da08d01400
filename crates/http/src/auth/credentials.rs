//! The credentials of a request: its `Authorization` header, its session cookie or its client certificate.

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;

use crate::conn::middleware::Peer;
use pilgrimage_broker::{Authenticated, Logins};
use pilgrimage_core::auth::AuthError;
use pilgrimage_core::types::Secret;

/// The cookie that holds the console's session token.
pub(crate) const COOKIE: &str = "pilgrimage_session";

pub(super) enum Presented<'a> {
    Token(&'a str),
    Basic(String, Secret),
    Certificate(&'a str),
    Malformed,
}

impl<'a> Presented<'a> {
    pub(super) fn find(headers: &'a HeaderMap, peer: &'a Peer) -> Option<Self> {
        let mut given = headers.get_all(header::AUTHORIZATION).iter();
        if let Some(value) = given.next() {
            let only = Self::parse(value).filter(|_| given.next().is_none());
            return Some(only.unwrap_or(Self::Malformed));
        }
        let certificate = peer.certificate_name.as_deref().map(Self::Certificate);
        session_cookie(headers).map(Self::Token).or(certificate)
    }

    pub(super) fn parse(value: &'a HeaderValue) -> Option<Self> {
        let (scheme, rest) = value.to_str().ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self::Token(rest.trim()));
        }
        let pair = scheme
            .eq_ignore_ascii_case("basic")
            .then(|| STANDARD_PAD_INDIFFERENT.decode(rest.trim()))?;
        // Some clients, such as Python's `requests`, send Latin-1 whichever charset the challenge names.
        let pair = String::from_utf8(pair.ok()?)
            .unwrap_or_else(|error| error.into_bytes().into_iter().map(char::from).collect());
        let (name, password) = pair.split_once(':')?;
        Some(Self::Basic(name.to_owned(), password.into()))
    }

    pub(super) async fn verify(&self, logins: Logins<'_>) -> Result<Authenticated, AuthError> {
        match self {
            Self::Token(token) => logins.token(token).await,
            Self::Basic(name, password) => logins.password(name, password).await,
            Self::Certificate(name) => logins.certificate(name).await,
            Self::Malformed => Err(AuthError::unauthenticated(
                "give one Authorization header, with \"Bearer TOKEN\" or with Basic credentials",
            )),
        }
    }

    /// The user that these credentials claim to be, if that is a user.
    pub(super) fn claimed_user(&self, logins: Logins<'_>) -> Option<String> {
        match self {
            Self::Basic(name, _) => logins.known_user(name),
            Self::Certificate(name) => Some((*name).to_owned()),
            Self::Token(_) | Self::Malformed => None,
        }
    }
}

pub(super) fn session_cookie(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(header::COOKIE).iter();
    // As bytes: another program's cookie for this host may not be ASCII.
    cookies
        .flat_map(|cookies| cookies.as_bytes().split(|byte| *byte == b';'))
        .find_map(|cookie| {
            str::from_utf8(cookie)
                .ok()?
                .trim()
                .strip_prefix(COOKIE)?
                .strip_prefix('=')
        })
}

/// Whether the session cookie comes before the `Authorization` header. The console asks for that: it never sets that
/// header itself, so one that arrives may be a proxy's.
pub(super) fn prefers_session(headers: &HeaderMap) -> bool {
    headers.contains_key(const { HeaderName::from_static("pilgrimage-prefer-session") })
}

/// Whether a 401 may offer Basic. A browser would put its own dialog over the console's login page.
pub(super) fn offers_basic(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT);
    !agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}
