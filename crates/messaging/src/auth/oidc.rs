//! Fetches and caches the signing keys of an OpenID Connect provider.

use std::sync::Arc;
use std::time::{Duration, Instant};

use jsonwebtoken::Header;
use reqwest::Url;
use serde_json::Value;
use tokio::sync::{Notify, watch};

use pilgrimage_core::auth::token::{self, KeySet, wrong_signature};
use pilgrimage_core::auth::{AuthError, OidcOptions, Proof};
use pilgrimage_core::types::{Code, Timestamp};

/// The least time between two fetches, whatever key ids tokens name.
const REFETCH_INTERVAL: Duration = Duration::from_secs(1);
/// The age at which keys are fetched again, so that a withdrawn key stops working even if no new token arrives.
const MAX_AGE: Duration = Duration::from_secs(60);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const DOCUMENT_BYTES: usize = 1024 * 1024;

pub(super) struct Provider {
    options: OidcOptions,
    pub(super) http: reqwest::Client,
    fetched: watch::Sender<Fetched>,
    wanted: Notify,
}

#[derive(Default)]
struct Fetched {
    /// When a fetch last ended.
    at: Option<Instant>,
    /// From the last fetch that succeeded.
    keys: Option<Arc<KeySet>>,
    /// The discovery document of that fetch.
    discovery: Option<Arc<Value>>,
}

impl Fetched {
    fn knows(&self, header: &Header) -> bool {
        self.keys.as_ref().is_some_and(|keys| keys.knows(header))
    }

    fn is_recent(&self) -> bool {
        self.at.is_some_and(|at| at.elapsed() < REFETCH_INTERVAL)
    }
}

/// Keys that come over plain HTTP could be anyone's, unless they never leave this machine.
pub(super) fn trusted(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).map_err(|error| format!("{text:?} is not a URL: {error}"))?;
    match url.scheme() {
        "https" => Ok(url),
        "http" if pilgrimage_tls::is_loopback(&url) => Ok(url),
        _ => Err(format!(
            "{text} must be an https URL, unless it is on loopback"
        )),
    }
}

impl Provider {
    /// Contacts nobody: a node starts while its provider is down.
    pub(super) fn new(options: OidcOptions) -> Result<Self, AuthError> {
        let invalid = |why: String| AuthError::invalid(format!("the OIDC issuer: {why}"));
        let issuer = trusted(&options.issuer).map_err(invalid)?;
        let mut http = reqwest::Client::builder()
            .user_agent(concat!("pilgrimage/", env!("CARGO_PKG_VERSION")))
            .timeout(FETCH_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none());
        let roots = if issuer.scheme() == "http" {
            http = http.no_proxy();
            Vec::new()
        } else {
            pilgrimage_tls::system_roots().map_err(|why| invalid(why.into()))?
        };
        let http = pilgrimage_tls::trust_only(http, roots);
        Ok(Self {
            options,
            http: http.build().map_err(|error| invalid(causes(&error)))?,
            fetched: watch::Sender::default(),
            wanted: Notify::new(),
        })
    }

    /// Refuses the proof of a token whose key was missing from the last fetch.
    pub(super) fn check_key(&self, proof: &Proof) -> Result<(), AuthError> {
        let Proof::Oidc { key, .. } = proof else {
            return Ok(());
        };
        if self.keys()?.contains(key) {
            return Ok(());
        }
        Err(AuthError::unauthenticated(
            "the OIDC provider has withdrawn the key that signed the token",
        ))
    }

    pub(super) fn options(&self) -> &OidcOptions {
        &self.options
    }

    pub(super) async fn verify(
        &self,
        header: &Header,
        token: &str,
        now: Timestamp,
    ) -> Result<Proof, AuthError> {
        if self.fetched.borrow().knows(header) {
            let verified = self.verify_with_known_keys(header, token, now);
            // A new key may have the id of the old one, or none.
            if verified != Err(wrong_signature()) || self.fetched.borrow().is_recent() {
                return verified;
            }
        }
        self.refetch().await;
        self.verify_with_known_keys(header, token, now)
    }

    /// Asks for a fetch, and waits for a limited time until one has ended.
    async fn refetch(&self) {
        let mut fetched = self.fetched.subscribe();
        self.wanted.notify_one();
        let _ = tokio::time::timeout(FETCH_TIMEOUT, fetched.changed()).await;
    }

    /// Fetches the keys if that of a session is unknown: another node may have issued the session.
    pub(super) async fn look_for_key(&self, proof: &Proof) {
        if self.check_key(proof).is_err() {
            self.refetch().await;
        }
    }

    /// The provider's discovery document.
    pub(super) async fn discovery(&self) -> Result<Arc<Value>, AuthError> {
        if self.fetched.borrow().discovery.is_none() {
            self.refetch().await;
        }
        self.fetched.borrow().discovery.clone().ok_or_else(|| {
            let detail =
                "the OIDC provider's configuration cannot be fetched; the node's log says why";
            AuthError::Failed(Code::NotReady, detail.into())
        })
    }

    /// Verifies an ID token, whose audience is the console's client.
    pub(super) async fn verify_id_token(
        &self,
        client_id: &str,
        token: &str,
        now: Timestamp,
    ) -> Result<Proof, AuthError> {
        let header = token::header(token)?;
        let mut options = self.options.clone();
        client_id.clone_into(&mut options.audience);
        let verify = || self.keys()?.verify(&options, &header, token, now);
        match verify() {
            Err(error) if error == wrong_signature() => self.refetch().await,
            verified => return verified,
        }
        verify()
    }

    fn keys(&self) -> Result<Arc<KeySet>, AuthError> {
        self.fetched.borrow().keys.clone().ok_or_else(|| {
            let detail = "the OIDC provider's keys cannot be fetched; the node's log says why";
            AuthError::Failed(Code::NotReady, detail.into())
        })
    }

    fn verify_with_known_keys(
        &self,
        header: &Header,
        token: &str,
        now: Timestamp,
    ) -> Result<Proof, AuthError> {
        self.keys()?.verify(&self.options, header, token, now)
    }

    /// Fetches the keys when a token needs them, at a bounded rate, and regularly from the first token on.
    pub(super) async fn run(self: Arc<Self>) {
        self.wanted.notified().await;
        loop {
            let keys = self.fetch_keys().await;
            self.fetched.send_modify(|fetched| {
                fetched.at = Some(Instant::now());
                match keys {
                    Ok((keys, discovery)) => {
                        fetched.keys = Some(Arc::new(keys));
                        fetched.discovery = Some(Arc::new(discovery));
                    }
                    Err(error) => {
                        tracing::warn!(error, "the OIDC provider's keys cannot be fetched")
                    }
                }
            });
            tokio::time::sleep(REFETCH_INTERVAL).await;
            let _ = tokio::time::timeout(MAX_AGE, self.wanted.notified()).await;
        }
    }

    async fn fetch_keys(&self) -> Result<(KeySet, Value), String> {
        let issuer = self.options.issuer.trim_end_matches('/');
        let discovery = self
            .get(&format!("{issuer}/.well-known/openid-configuration"))
            .await?;
        let named = discovery["issuer"].as_str().unwrap_or_default();
        if !self.options.is_issuer(named) {
            return Err(format!(
                "the provider calls itself {named:?}, not {issuer:?}"
            ));
        }
        let url = discovery["jwks_uri"]
            .as_str()
            .ok_or("its configuration has no jwks_uri")?;
        let keys = KeySet::parse(&self.get(url).await?);
        let keys = keys.ok_or_else(|| format!("{url} is not a JSON Web Key Set"))?;
        Ok((keys, discovery))
    }

    async fn get(&self, url: &str) -> Result<Value, String> {
        let sent = self.http.get(trusted(url)?).send().await;
        let response = sent.map_err(|error| causes(&error))?;
        if !response.status().is_success() {
            return Err(format!("{url} responded with {}", response.status()));
        }
        read_json(url, response).await
    }
}

/// The body of a response from `url`.
pub(super) async fn read_body(
    url: &str,
    mut response: reqwest::Response,
) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| causes(&error))? {
        if DOCUMENT_BYTES < body.len() + chunk.len() {
            return Err(format!("{url} is larger than {DOCUMENT_BYTES} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

pub(super) async fn read_json(url: &str, response: reqwest::Response) -> Result<Value, String> {
    let body = read_body(url, response).await?;
    serde_json::from_slice(&body).map_err(|error| format!("{url} is not JSON: {error}"))
}

pub(super) fn causes(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use pilgrimage_core::auth::Subject;

    #[test]
    fn a_session_is_not_ended_because_the_keys_were_never_fetched() {
        let provider = Provider::new(OidcOptions::new("http://127.0.0.1:1", "a")).unwrap();
        let subject = Subject {
            name: "oidc:a".into(),
            roles: Vec::new(),
            limits: Default::default(),
        };
        let proof = Proof::Oidc {
            subject: subject.into(),
            expires_at: Timestamp(0),
            key: Default::default(),
            session: None,
            profile: Default::default(),
        };
        assert_eq!(
            provider.check_key(&proof).unwrap_err().code(),
            Code::NotReady
        );
    }
}
