//! HTTP: the REST API over the embedded broker.
//!
//! A request passes [`serve`] (connections), `conn::middleware` (browser guard, panics, headers) and
//! `router` (access rule and metrics of each route). Its handler parses it, calls a feature and builds
//! the response.
//!
//! This crate is internal to `pilgrimage`, which re-exports the part of it that is public API.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod admin;
mod assets;
mod auth;
mod codec;
mod conditions;
mod conn;
mod consume;
mod docs;
mod dry_run;
mod error;
mod extract;
mod fetch;
mod handler;
mod hooks;
mod impact;
mod jobs;
mod mirrors;
mod produce;
mod redirect;
mod registry;
mod resending;
mod responses;
mod router;
mod routes;
mod schedules;
mod schemas;
pub mod serve;
mod sources;
mod sqs;
mod subscriptions;
mod warnings;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use axum::body::Body;
use axum::http::HeaderMap;
use bytes::Bytes;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio_util::sync::CancellationToken;

use self::codec::body::read_admitted;
use self::conn::tcp_acks;
use self::error::ApiError;
use pilgrimage_broker::budget::{Budget, Exhausted, Part, Share};
use pilgrimage_broker::{Admission, Admitted, Authenticated};
use pilgrimage_core::auth::Policy;
use pilgrimage_core::auth::guard::{AllowedHosts, InvalidEntry};

pub use self::assets::Console;
pub use self::conn::origins::Origins;
pub use self::produce::forward::serve_passed;
pub use self::router::Router;
pub use self::routes::document;
pub use self::routes::router;

/// What the HTTP face needs to know.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Hosts, besides loopback, that this node answers for.
    pub allowed_hosts: Vec<String>,
    /// Origins whose pages may call this node.
    pub cors_origins: Vec<String>,
    /// From where callers need not say who they are.
    pub policy: Policy,
}

/// What all requests share.
pub struct App {
    admission: Admission,
    policy: Policy,
    hosts: Vec<String>,
    origins: Origins,
    allowed: Arc<AllowedHosts>,
    sockets: tcp_acks::Sockets,
    /// For decompressing NDJSON streams. They may stay open for days, so they must not hold the budget of other requests.
    /// Not counted without a memory limit.
    zstd_windows: Option<Budget>,
    /// The one new NDJSON stream that waits for memory. Users take turns.
    next_stream: Budget,
    sqs: pilgrimage_sqs::Sqs,
    sqs_meter: router::Meter,
    /// Fires when the node begins to shut down: long answers end.
    stop: CancellationToken,
    console: Console,
    prometheus: Option<PrometheusHandle>,
    metric_totals: admin::metrics::Totals,
    /// Requests answered so far.
    requests: AtomicU64,
    /// The connections that wait for the outcome of the shutdown.
    pub after_drain: pilgrimage_core::tasks::Tasks,
}

/// What a handler works with. Only an admitted request has one.
#[derive(Clone)]
pub(crate) struct AdmittedApp {
    shared: Arc<App>,
    features: Admitted,
    user: Option<Arc<Authenticated>>,
}

impl AdmittedApp {
    /// Counts the bytes of records against the caller's quota. `bytes` is called only if there is one.
    fn count_written(&self, bytes: impl FnOnce() -> usize) {
        if let Some(user) = self.metered() {
            user.count_written(bytes());
        }
    }

    /// The budget for request bodies, on the caller's account.
    fn requests(&self) -> Budget {
        self.budgets.requests.of_caller()
    }

    /// Reads a whole body of at most `limit` bytes on the caller's account.
    async fn read_body(
        &self,
        headers: &HeaderMap,
        body: Body,
        limit: usize,
    ) -> Result<(Bytes, Share), ApiError> {
        read_admitted(
            headers,
            body,
            limit,
            Some(&self.requests()),
            self.user.as_ref(),
        )
        .await
    }

    /// The caller, if it has a limit on bytes.
    fn metered(&self) -> Option<&Authenticated> {
        self.user.as_deref().filter(|user| user.has_byte_quota())
    }
}

impl std::ops::Deref for AdmittedApp {
    type Target = Admitted;

    fn deref(&self) -> &Admitted {
        &self.features
    }
}

impl App {
    /// # Errors
    /// A host or an origin that is not one.
    pub fn new(
        admission: Admission,
        options: Options,
        console: Console,
        prometheus: Option<PrometheusHandle>,
        stop: CancellationToken,
    ) -> Result<Self, InvalidEntry> {
        let Options {
            allowed_hosts: hosts,
            cors_origins: origins,
            policy,
        } = options;
        let origins = Origins::parse(&origins)?;
        let allowed = allow(&hosts, origins.sites(), None)?;
        let (budgets, windows) = (
            admission.budgets(),
            Part::memory("zstd_windows", Exhausted::Requests),
        );
        let open_windows = |limit| budgets.account.open(windows, limit as usize / 8);
        Ok(Self {
            zstd_windows: budgets.plan.limit().map(open_windows),
            next_stream: Budget::new(1, Exhausted::Requests),
            sqs: pilgrimage_sqs::Sqs::new(admission.for_sqs(), stop.clone()),
            sqs_meter: router::Meter::new("sqs".into()),
            admission,
            policy,
            hosts,
            origins,
            allowed: Arc::new(allowed),
            sockets: tcp_acks::Sockets::default(),
            stop,
            console,
            prometheus,
            metric_totals: Default::default(),
            requests: AtomicU64::new(0),
            after_drain: Default::default(),
        })
    }

    /// The hosts that a connection to this local address may ask for: the configured ones, and the
    /// address itself, which no name server can make a web page point at.
    fn allowed_on(&self, local: std::net::IpAddr) -> Arc<AllowedHosts> {
        if self.admission.requires_auth() && self.hosts.is_empty() {
            return Arc::new(AllowedHosts::clone(&self.allowed).with_any_host(true));
        }
        if local.is_loopback() {
            return self.allowed.clone();
        }
        let host = match local {
            std::net::IpAddr::V4(address) => address.to_string(),
            std::net::IpAddr::V6(address) => format!("[{address}]"),
        };
        match allow(&self.hosts, self.origins.sites(), Some(&host)) {
            Ok(allowed) => Arc::new(allowed),
            Err(_) => self.allowed.clone(),
        }
    }
}

fn allow(
    hosts: &[String],
    origins: &[String],
    own: Option<&str>,
) -> Result<AllowedHosts, InvalidEntry> {
    let hosts = hosts.iter().map(String::as_str).chain(own);
    AllowedHosts::new(hosts)?.with_origins(origins.iter().map(String::as_str))
}

#[cfg(test)]
mod tests;
