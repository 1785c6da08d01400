//! Sends the requests of all deliveries. It opens and pools their connections itself, because each must be charged
//! before it exists.

use std::time::Duration;

use hyper::HeaderMap;
use reqwest::Url;

use super::capacity::{Capacity, Need, Permit};
use super::connector::{ConnectError, Connector};
use super::exchange::{Exchange, Failure, Source};
use super::pool::Pool;
use super::standing::Lane;
use super::target::Target;
use pilgrimage_core::types::{AddressRange, Code, HostPattern, Secret};
use pilgrimage_messaging::budget::{Budgets, Holder};
use pilgrimage_messaging::definitions::Refused;

const URL_BYTES: usize = 4 * 1024;
/// How long the check of a new URL waits for the name server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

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
    Refused::new(
        "url",
        Code::InvalidRequest,
        format!("the url is not valid: {why}"),
    )
}

/// The URL without its user name, password and query, which no caller sees.
pub(crate) fn shown(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path())
}

pub(crate) struct Sender {
    /// The only hosts that a URL may name; none for every host.
    hosts: Option<Vec<HostPattern>>,
    connector: Connector,
    idle: Pool,
    pub(crate) capacity: Capacity,
}

impl Sender {
    pub(crate) fn new(
        allowed: &[AddressRange],
        hosts: Option<Vec<HostPattern>>,
        budgets: &Budgets,
    ) -> Self {
        Self {
            hosts,
            connector: Connector::new(allowed),
            idle: Pool::default(),
            capacity: Capacity::new(budgets),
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

    /// Refuses a URL whose host is forbidden now. A name that does not resolve yet passes.
    pub(crate) async fn check(&self, url: &Url) -> Result<(), Refused> {
        let refuse = |why| {
            Refused::new(
                "url",
                Code::InvalidRequest,
                format!("the url is not allowed: {why}"),
            )
            .by_cluster()
        };
        self.check_host(url).map_err(refuse)?;
        let target = Target::new(url.clone(), HeaderMap::new(), Holder::default(), "");
        let lookups = &self.capacity.lookups;
        let lookup = self
            .connector
            .resolve(&target, Lane::DoubtfulFirst, lookups);
        match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
            Ok(Err(ConnectError::Forbidden(why))) => Err(refuse(why)),
            _ => Ok(()),
        }
    }

    /// Waits until it is the turn of a request.
    pub(crate) async fn permit(&self, target: &Target, need: Need) -> Permit {
        self.capacity.permit(target, need, &self.idle).await
    }

    pub(crate) fn close_expired_connections(&self) {
        self.idle.close_expired();
    }

    /// Sends one request. None if it could not be rendered, in which case the endpoint has got at most a part of it.
    pub(crate) async fn post(
        &self,
        target: &Target,
        source: &mut impl Source,
        permit: Permit,
        timeout: Duration,
    ) -> Option<Outcome> {
        let (capacity, need) = (&self.capacity, permit.need);
        let share = (need, permit.request);
        let mut exchange = Exchange::new(source, target, capacity, share, timeout).await?;
        if let Err(why) = self.check_host(&target.url) {
            return Some(Outcome::Unreachable(why));
        }
        let failed = |failure| match failure {
            Failure::TimedOut => Some(Outcome::NoResponse(format!("timed out after {timeout:?}"))),
            Failure::Broken(error) => Some(Outcome::NoResponse(format!("no response: {error}"))),
            Failure::Unreadable => None,
        };
        let mut stream = match self.idle.take(&target.origin) {
            Some(stream) => stream,
            None => {
                let connecting = self.connector.connect(target, need.lane, &capacity.lookups);
                match exchange.wait(Box::pin(connecting)).await {
                    Ok(Ok(stream)) => stream,
                    Ok(Err(error)) => {
                        return Some(Outcome::Unreachable(format!("cannot connect: {error}")));
                    }
                    Err(failure) => return failed(failure),
                }
            }
        };
        let (outcome, is_open) = match exchange.run(&mut stream).await {
            Ok(responded) => responded,
            Err(failure) => return failed(failure),
        };
        target.on_response(tokio::time::Instant::now());
        if is_open {
            capacity.keep_idle(target, stream, permit.slot, &self.idle);
        }
        Some(outcome)
    }
}
