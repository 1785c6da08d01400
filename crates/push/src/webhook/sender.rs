//! The HTTP client of all deliveries, which connects only to addresses that the policy passes.

use std::error::Error;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::RETRY_AFTER;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, Url};
use tokio::sync::{OnceCell, Semaphore};

use super::{Refused, address};
use pilgrimage_core::types::{AddressRange, Code, HostPattern, Secret};

const URL_BYTES: usize = 4 * 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the check of a new URL waits for the name server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Lookups at once. Each takes one of the blocking threads, which the logs need too.
const LOOKUPS: usize = 64;
/// Below the keep-alive timeout of common servers, so that few requests meet a connection that is closing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// How much of a response is read, and for how long, so that its connection can be used again.
const RESPONSE_BYTES: usize = 64 * 1024;
const RESPONSE_BODY_TIMEOUT: Duration = Duration::from_secs(1);

/// What became of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The endpoint responded with this status, and this `Retry-After`.
    Status(u16, Option<String>),
    /// There was no connection, so nothing was sent.
    Unreachable(String),
    /// The request timed out, or its connection broke.
    NoResponse(String),
}

/// Parses an endpoint. An error never quotes it.
pub(crate) fn parse_url(text: &Secret) -> Result<Url, Refused> {
    let text = text.expose().trim();
    if URL_BYTES < text.len() {
        return Err(bad_url(format!("it is longer than {URL_BYTES} bytes")));
    }
    let mut url = Url::parse(text).map_err(|error| match text.contains("://") {
        true => bad_url(error),
        false => bad_url("it must start with http:// or https://"),
    })?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(bad_url("it must start with http:// or https://"));
    }
    if url.port() == Some(0) {
        return Err(bad_url("its port is 0"));
    }
    url.set_fragment(None);
    Ok(url)
}

fn bad_url(why: impl std::fmt::Display) -> Refused {
    Refused(Code::InvalidRequest, format!("the url is not valid: {why}"))
}

/// The URL without its user name, password and query, which no caller sees.
pub(crate) fn shown(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path())
}

#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error("{0}")]
    Forbidden(String),
    #[error("{0} cannot be resolved: {1}")]
    Failed(String, String),
}

#[derive(Clone)]
struct Resolver {
    allowed: Arc<[AddressRange]>,
    lookups: Arc<Semaphore>,
}

impl Resolver {
    /// The addresses of `host` that the policy passes. An error names none: they may be internal.
    async fn lookup(self, host: String) -> Result<Vec<SocketAddr>, LookupError> {
        let (name, permit) = (host.clone(), self.lookups.clone().acquire_owned().await);
        let found = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            (name.as_str(), 0_u16).to_socket_addrs()
        });
        let found = found
            .await
            .unwrap_or_else(|error| Err(std::io::Error::other(error)));
        let found = found.map_err(|error| LookupError::Failed(host.clone(), error.to_string()))?;
        let (mut passed, mut refusal) = (Vec::new(), None);
        for socket in found {
            match address::check(socket.ip(), &self.allowed) {
                Ok(()) => passed.push(socket),
                Err(why) => refusal = Some(why),
            }
        }
        match refusal.filter(|_| passed.is_empty()) {
            Some(why) => Err(LookupError::Forbidden(format!("{host} resolves to {why}"))),
            None => Ok(passed),
        }
    }

    /// Checks a host that is an address, which the client connects to without a lookup. None for a name.
    fn check_literal(&self, url: &Url) -> Option<Result<(), String>> {
        let host = url.host_str()?.trim_matches(['[', ']']);
        let checked = address::check(host.parse::<IpAddr>().ok()?, &self.allowed);
        Some(checked.map_err(|why| format!("{host} is {why}")))
    }
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let lookup = self.clone().lookup(name.as_str().to_owned());
        Box::pin(async move {
            match lookup.await {
                Ok(found) => Ok(Box::new(found.into_iter()) as Addrs),
                Err(error) => Err(Box::new(error) as Box<dyn Error + Send + Sync>),
            }
        })
    }
}

pub(crate) struct Sender {
    /// The only hosts that a URL may name; none for every host.
    hosts: Option<Vec<HostPattern>>,
    resolver: Resolver,
    /// Built on first use: it reads the system's root certificates.
    client: OnceCell<Client>,
}

impl Sender {
    pub(crate) fn new(allowed: &[AddressRange], hosts: Option<Vec<HostPattern>>) -> Self {
        let resolver = Resolver {
            allowed: allowed.into(),
            lookups: Arc::new(Semaphore::new(LOOKUPS)),
        };
        Self {
            hosts,
            resolver,
            client: OnceCell::new(),
        }
    }

    /// Says why the operator does not let subscriptions send to this URL's host.
    pub(crate) fn check_host(&self, url: &Url) -> Result<(), String> {
        let host = url.host_str().unwrap_or_default();
        match self.hosts.as_deref() {
            Some([]) => Err("push subscriptions are turned off by the node's push setting".into()),
            Some(hosts) if !hosts.iter().any(|it| it.matches(host)) => {
                Err(format!("{host} is not in the node's push_hosts setting"))
            }
            _ => Ok(()),
        }
    }

    /// The verdict on a URL, if it needs no lookup.
    fn check_unresolved(&self, url: &Url) -> Option<Result<(), String>> {
        match self.check_host(url) {
            Ok(()) => self.resolver.check_literal(url),
            refused => Some(refused),
        }
    }

    /// Refuses a URL whose host is forbidden now. A name that does not resolve yet passes.
    pub(crate) async fn check(&self, url: &Url) -> Result<(), Refused> {
        let checked = match self.check_unresolved(url) {
            Some(checked) => checked,
            None => {
                let host = url.host_str().unwrap_or_default().to_owned();
                let lookup = self.resolver.clone().lookup(host);
                match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
                    Ok(Err(LookupError::Forbidden(why))) => Err(why),
                    _ => Ok(()),
                }
            }
        };
        checked.map_err(|why| {
            Refused(
                Code::InvalidRequest,
                format!("the url is not allowed: {why}"),
            )
        })
    }

    async fn client(&self) -> Result<&Client, String> {
        let build = || async {
            let resolver = self.resolver.clone();
            let built = tokio::task::spawn_blocking(move || build_client(&resolver)).await;
            built.map_err(|error| error.to_string())?
        };
        self.client.get_or_try_init(build).await
    }

    pub(crate) async fn post(
        &self,
        url: &Url,
        headers: HeaderMap,
        body: Bytes,
        timeout: Duration,
    ) -> Outcome {
        if let Some(Err(why)) = self.check_unresolved(url) {
            return Outcome::Unreachable(why);
        }
        let request = match self.client().await {
            Ok(client) => client.post(url.clone()).headers(headers).body(body),
            Err(why) => return Outcome::Unreachable(why),
        };
        let mut response = match tokio::time::timeout(timeout, request.send()).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) if error.is_connect() => {
                return Outcome::Unreachable(format!("cannot connect: {}", cause(error)));
            }
            Ok(Err(error)) => return Outcome::NoResponse(format!("no response: {}", cause(error))),
            Err(_) => return Outcome::NoResponse(format!("timed out after {timeout:?}")),
        };
        let retry_after = response.headers().get(RETRY_AFTER);
        let retry_after = retry_after.and_then(|value| value.to_str().ok().map(str::to_owned));
        let outcome = Outcome::Status(response.status().as_u16(), retry_after);
        let discard = async {
            let mut bytes = 0;
            while bytes < RESPONSE_BYTES
                && let Ok(Some(chunk)) = response.chunk().await
            {
                bytes += chunk.len();
            }
        };
        let _ = tokio::time::timeout(RESPONSE_BODY_TIMEOUT, discard).await;
        outcome
    }
}

/// Blocking. Without HTTP/2, subscriptions of one host share no limit on streams.
fn build_client(resolver: &Resolver) -> Result<Client, String> {
    let roots = pilgrimage_tls::system_roots().unwrap_or_else(|error| {
        tracing::warn!(
            error,
            "no root certificates: deliveries to https URLs will fail"
        );
        Vec::new()
    });
    pilgrimage_tls::trust_only(Client::builder(), roots)
        .dns_resolver(Arc::new(resolver.clone()))
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .http1_only()
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .user_agent(concat!("pilgrimage/", env!("CARGO_PKG_VERSION")))
        .build()
        .map_err(cause)
}

/// The innermost cause, without the URL.
fn cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut cause: &dyn Error = &error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}
