//! Speaks to a node over its public HTTP interface: what the command line, the tests and
//! other programs use. It needs nodes of version 0.8.0 or later.
//!
//! ```no_run
//! # async fn example() -> Result<(), pilgrimage_client::ClientError> {
//! use pilgrimage_client::{Client, ProduceOptions, Publish, Read};
//!
//! let client = Client::new("http://localhost:8080")?;
//! let topic = "greetings".parse().unwrap();
//! client.publish(&topic, &Publish::new("hello"), &ProduceOptions::default()).await?;
//! let page = client.read(&topic, None, &Read::default()).await?;
//! assert_eq!(page.records.len(), 1);
//! # Ok(())
//! # }
//! ```
//!
//! **Repeating.** A request that certainly had no effect (no connection was made, or the node
//! answered that it *refused*) is repeated when the node calls it retryable; so are reads that broke
//! half-way, from where they broke. A write whose outcome is unknown is repeated only if the node
//! knows a repetition when it sees one: see [`Idempotency`]. Otherwise the caller gets the error
//! and decides. A client that knows several nodes of a cluster turns to the next one when the one it asks does
//! not answer.
//!
//! **Sharing.** Concurrent calls of [`Client::publish`], [`Jobs::submit`] and [`Jobs::wait`] share requests, if they are
//! made in one runtime through one client or its clones. A lone call is sent at once, and a dropped future cancels only
//! its own call.
//!
//! **Security.** [`Client::secured`] takes credentials, a CA and a client certificate. Credentials go with every
//! request, to the given URLs only: the client follows no redirects. A 401 or 403 is not retried.
//!
//! **Compression.** Large writes and JSON responses are compressed unless the nodes are on this machine: see
//! [`Client::with_compression`].
//!
//! **Bounds.** Every request has a deadline except those that stream: an upload of lines may take as
//! long as its source, a follower may wait for ever. Answers, lines and batches beyond the
//! protocol's bounds are errors, not memory.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a client has only its own clock"
)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod acknowledgements;
mod auth;
mod autoscaler;
mod batch_body;
mod brokers;
mod cluster;
mod compaction;
mod compression;
mod dry_run;
mod encryption;
mod error;
mod exports;
mod groups;
mod impact;
mod jobs;
mod kafka_transactions;
mod keys;
mod lane;
mod messages;
mod mirrors;
mod node;
mod nodes;
mod object_storage;
mod position;
mod producer;
mod queues;
mod read;
mod records;
mod schedules;
mod schemas;
mod security;
mod sources;
mod stream;
mod subscriptions;
mod tokens;
mod topic_schemas;
mod topics;
mod trace;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{ACCEPT_ENCODING, AUTHORIZATION, CONTENT_ENCODING, HeaderValue};
use reqwest::{Method, RequestBuilder, Response};
use serde::de::DeserializeOwned;

pub use batch_body::PolledBatches;
pub use brokers::{NO_MESSAGES, ReceivedMessage};
pub use error::ClientError;
pub use exports::{api, record, types};
pub use groups::{Consumer, ConsumerError};
pub use jobs::{
    FailureFilter, HandledCount, JobEvent, JobEvents, JobOutcome, JobWorker, Jobs, ListJobs,
    RunningJob, StopReason,
};
pub use keys::LatestValue;
pub use messages::Messages;
use nodes::Nodes;
pub use object_storage::BackupDownload;
pub use pilgrimage_core::auth::Credentials;
pub use pilgrimage_core::tasks::Verdict;
pub use pilgrimage_core::types::Acks;
pub use position::{InvalidPosition, Next, Start};
pub use producer::Producer;
pub use read::{RawRecord, Read};
pub use records::{Idempotency, ProduceOptions, Publish};
pub use schemas::RegistryClientError;
pub use security::ClientSecurity;
pub use stream::{Batches, Follow, ReadBatches};
pub use topics::{Creation, ListTopics};
pub use trace::TraceOptions;
pub use worker::Worker;

use pilgrimage_api::v1;
use pilgrimage_core::copy::append;
use pilgrimage_core::types::Outcome;

/// Greatest answer that is held in memory: the largest page a node gives, with every byte escaped.
const ANSWER_BYTES_MAX: usize = 6 * pilgrimage_core::types::limits::READ_BYTES_MAX;
/// Greatest error answer that is looked at. One may list 1,000 stored records.
const PROBLEM_BYTES_MAX: usize = 128 * 1024;
/// Longest pause between two tries, whatever `Retry-After` says.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long a request is repeated at most, however many tries are left: where each takes long, all of them
/// would take minutes.
const REPEATED: Duration = Duration::from_secs(60);
/// How long a request whose responses break off is retried. Each such retry has [`REPEATED`] again, and the last must
/// arrive within the ten minutes for which a node recognises a duplicate.
const RESEND_TIMEOUT: Duration = Duration::from_secs(300);
/// How late an answer may be before somebody is told.
const LATE: Duration = Duration::from_secs(5);
/// First pause between two tries; doubles from try to try.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// How patiently a client asks.
#[derive(Debug, Clone)]
pub struct ClientOptions {
    /// Time for a connection to come about.
    pub connect_timeout: Duration,
    /// Time for a whole request and its answer; waiting that the request itself asks for comes on top.
    pub timeout: Duration,
    /// Longest silence of a node while it streams an answer that has an end.
    pub stall_timeout: Duration,
    /// How often a request is tried in all at each address, where repeating it is safe; at least 1.
    pub attempts: u32,
    /// How long a follower tries to get back to a node that went away.
    pub patience: Duration,
    /// Whether to speak HTTP/2 from the first byte instead of HTTP/1.1.
    pub http2: bool,
    /// Told what was asked for (method and path) when an answer is five seconds late, so that somebody who waits
    /// for it can be told.
    pub late: Option<fn(&str)>,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(5),
            timeout: Duration::from_secs(30),
            stall_timeout: Duration::from_secs(30),
            attempts: 3,
            patience: Duration::from_secs(60),
            http2: false,
            late: None,
        }
    }
}

/// A node as seen from outside, or a cluster. Cheap to clone; clones share connections.
#[derive(Debug, Clone)]
pub struct Client {
    http: reqwest::Client,
    nodes: Arc<Nodes>,
    options: Arc<ClientOptions>,
    authorization: Option<HeaderValue>,
    exact_values: bool,
    preview: Option<Arc<str>>,
    shows_redriven: bool,
    compresses: bool,
    warn: Option<fn(&str)>,
    coding: topic_schemas::Coding,
    lanes: Arc<lane::Lanes>,
}

impl Client {
    /// A client of the node at `url` (`http://host:port`, `https://host:port`, or `host:port`). Connects on
    /// first use.
    ///
    /// With commas it may name several nodes of one cluster. One of them is asked for as long as it
    /// answers, and then the next: so whoever sends and reads goes on when a node is lost.
    ///
    /// # Errors
    /// [`ClientError::Address`] when `url` cannot be a node's address.
    pub fn new(url: &str) -> Result<Self, ClientError> {
        Self::with_options(url, ClientOptions::default())
    }

    /// The same with other patience.
    ///
    /// # Errors
    /// [`ClientError::Address`] when `url` cannot be a node's address.
    pub fn with_options(url: &str, options: ClientOptions) -> Result<Self, ClientError> {
        Self::secured(url, options, ClientSecurity::default())
    }

    /// A client with credentials and TLS settings.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use pilgrimage_client::{Client, ClientOptions, ClientSecurity, Credentials};
    ///
    /// let security = ClientSecurity::default()
    ///     .ca_pem(std::fs::read("ca.pem")?)
    ///     .credentials(Credentials::token(std::env::var("PILGRIMAGE_TOKEN")?));
    /// let client = Client::secured("https://localhost:8080", ClientOptions::default(), security)?;
    /// println!("{}", client.whoami().await?.name);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ClientError::Address`] when `url` cannot be a node's address. [`ClientError::Tls`] when an `https://` URL
    /// is given and the CA or the client certificate is invalid, or there is no CA to trust.
    pub fn secured(
        url: &str,
        options: ClientOptions,
        security: ClientSecurity,
    ) -> Result<Self, ClientError> {
        let nodes = Arc::new(Nodes::parse(url)?);
        let mut http = reqwest::Client::builder()
            .user_agent(concat!("pilgrimage/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(options.connect_timeout)
            .tcp_nodelay(true)
            // A node that vanished without a word is noticed by followers too, who may rightly
            // hear nothing for hours.
            .tcp_keepalive(Duration::from_secs(20))
            .redirect(reqwest::redirect::Policy::none());
        let is_local = nodes.urls().iter().all(|url| {
            url.parse()
                .is_ok_and(|url| pilgrimage_tls::is_loopback(&url))
        });
        // A proxy would reach its own machine instead, and see the credentials.
        if is_local {
            http = http.no_proxy();
        }
        if options.http2 {
            http = http
                .http2_prior_knowledge()
                .http2_initial_stream_window_size(4 * 1024 * 1024)
                .http2_initial_connection_window_size(16 * 1024 * 1024);
        } else {
            http = http.http1_only();
        }
        let http = if nodes.urls().iter().any(|url| url.starts_with("https://")) {
            let http = security.configure(http, options.http2);
            let http = http.map_err(|why| ClientError::tls(url, why))?;
            http.build()
                .map_err(|error| ClientError::tls(url, &error::innermost(&error)))?
        } else {
            // The system's roots are slow to load, and a bare container has none.
            let http = pilgrimage_tls::trust_only(http, Vec::new()).build();
            http.map_err(|error| ClientError::Address {
                url: url.to_owned(),
                why: error.to_string(),
            })?
        };
        Ok(Self {
            http,
            nodes,
            options: Arc::new(options),
            authorization: security.credentials.as_ref().map(security::authorization),
            exact_values: false,
            preview: None,
            shows_redriven: false,
            compresses: !is_local,
            warn: None,
            coding: topic_schemas::Coding::default(),
            lanes: Arc::default(),
        })
    }

    /// A client that sends these credentials instead. It shares this one's connections.
    #[must_use]
    pub fn with_credentials(&self, credentials: Credentials) -> Self {
        Self {
            authorization: Some(security::authorization(&credentials)),
            ..self.clone()
        }
    }

    /// A client that calls `warn` with the warning of each successful response that has one. A node warns of
    /// consequences that the caller may not expect, such as dead letters that remain after a redrive.
    #[must_use]
    pub fn with_warnings(mut self, warn: fn(&str)) -> Self {
        self.warn = Some(warn);
        self
    }

    /// Validates a list of URLs as [`new`](Self::new) does, and returns each as [`url`](Self::url) would.
    ///
    /// # Errors
    /// [`ClientError::Address`] when one cannot be a node's address.
    pub fn parse_urls(list: &str) -> Result<Vec<String>, ClientError> {
        Ok(Nodes::parse(list)?.urls().to_vec())
    }

    /// The address of the node that is asked now, without a slash at the end.
    pub fn url(&self) -> &str {
        self.nodes.url()
    }

    /// The addresses of all nodes that may be asked, as [`new`](Self::new) takes them.
    pub fn urls(&self) -> String {
        self.nodes.urls().join(",")
    }

    /// The same for requests that are of no use later: a node that does not answer is given up in time to ask
    /// another one.
    fn within(&self, timeout: Duration) -> Self {
        let timeout = timeout.min(self.options.timeout);
        Self {
            options: Arc::new(ClientOptions {
                timeout,
                ..ClientOptions::clone(&self.options)
            }),
            ..self.clone()
        }
    }

    fn request(&self, method: Method, path: &str) -> Call<'_> {
        let first = self.nodes.urls().first().map_or("", String::as_str);
        let safe = method == Method::GET;
        let mut request = self.http.request(method.clone(), format!("{first}{path}"));
        if let Some(preview) = self.preview.as_deref().filter(|_| !safe) {
            request = request.query(&[("if_preview", preview)]);
        }
        Call {
            client: self,
            what: format!("{method} {path}"),
            safe,
            uncertain: false,
            resend_until: tokio::time::Instant::now() + RESEND_TIMEOUT,
            timeout: Some(self.options.timeout),
            attempts: self.options.attempts.max(1),
            request,
        }
    }

    /// Awaits an answer, and tells [`ClientOptions::late`] if it takes longer than `expected`.
    async fn noting_late<T>(
        &self,
        expected: Duration,
        what: impl FnOnce() -> String,
        mut answer: impl Future<Output = T> + Unpin,
    ) -> T {
        if let Some(late) = self.options.late {
            match tokio::time::timeout(expected, &mut answer).await {
                Ok(answer) => return answer,
                Err(_) => late(&what()),
            }
        }
        answer.await
    }

    /// Sends a request once, to the node that is asked now.
    async fn send(&self, request: RequestBuilder, url: &str) -> reqwest::Result<Response> {
        let mut request = request.build()?;
        self.nodes.direct(&mut request, url);
        if let Some(value) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, value.clone());
        }
        let sent = self.http.execute(request).await;
        if sent.is_err() {
            self.nodes.pass_over(url);
        }
        sent
    }
}

/// One request being put together.
#[derive(Debug)]
struct Call<'a> {
    client: &'a Client,
    what: String,
    safe: bool,
    /// A try before this may have had its effect, which the refusal of another does not undo.
    uncertain: bool,
    resend_until: tokio::time::Instant,
    timeout: Option<Duration>,
    attempts: u32,
    request: RequestBuilder,
}

impl Call<'_> {
    fn with(mut self, change: impl FnOnce(RequestBuilder) -> RequestBuilder) -> Self {
        self.request = change(self.request);
        self
    }

    /// Sends it under an idempotency key, if there is one: then it may be repeated.
    fn under(self, key: Option<String>) -> Self {
        match key {
            None => self,
            Some(key) => self
                .repeatable(true)
                .with(|request| request.header(v1::HEADER_IDEMPOTENCY_KEY, key.as_bytes())),
        }
    }

    /// Whether it may be repeated although its outcome is unknown.
    fn repeatable(mut self, may: bool) -> Self {
        self.safe |= may;
        self
    }

    /// Gives the node this much longer, because the request asks it to wait.
    fn waiting(mut self, wait: Duration) -> Self {
        self.timeout = self.timeout.map(|timeout| timeout + wait);
        self
    }

    /// Takes the deadline off: the answer is a stream that is watched on its own.
    fn unbounded(mut self) -> Self {
        self.timeout = None;
        self
    }

    /// For a body that can be read only once.
    fn once(mut self) -> Self {
        self.attempts = 1;
        self
    }

    async fn json<T: DeserializeOwned>(self) -> Result<T, ClientError> {
        let what = self.what.clone();
        let (status, body) = self.answer().await?;
        parse(&what, status, &body)
    }

    /// As [`json`](Self::json), for a response with a secret, which an error must not quote.
    async fn secret_json<T: DeserializeOwned>(self) -> Result<T, ClientError> {
        let what = self.what.clone();
        let (status, body) = self.answer().await?;
        serde_json::from_slice(&body)
            .map_err(|_| unexpected(&what, status, b"the body is not the expected JSON"))
    }

    /// Status and whole body of an answer that is not an error.
    async fn answer(mut self) -> Result<(u16, Bytes), ClientError> {
        let (what, timeout, client) = (self.what.clone(), self.timeout, self.client);
        if client.compresses {
            self = self.with(|request| request.header(ACCEPT_ENCODING, compression::ENCODING));
        }
        loop {
            let again = self.once_more();
            let response = self.send().await?;
            let status = response.status().as_u16();
            match collect(response, ANSWER_BYTES_MAX, &what, client.url(), timeout).await {
                Ok(body) => return Ok((status, body)),
                // An answer that breaks off tells as little as one that never came.
                Err(error) => match again.filter(|_| error.worth_repeating(true)) {
                    Some(again) if tokio::time::Instant::now() < again.resend_until => self = again,
                    _ => return Err(error),
                },
            }
        }
    }

    /// The same call with a try less, if it may be repeated after its outcome is unknown.
    fn once_more(&self) -> Option<Self> {
        if !self.safe || self.attempts <= 1 {
            return None;
        }
        Some(Self {
            client: self.client,
            what: self.what.clone(),
            safe: true,
            uncertain: true,
            resend_until: self.resend_until,
            timeout: self.timeout,
            attempts: self.attempts - 1,
            request: self.request.try_clone()?,
        })
    }

    /// An answer that is not an error, its body still to come.
    async fn send(self) -> Result<Response, ClientError> {
        let client = self.client;
        let (Some(_), Some(timeout)) = (client.options.late, self.timeout) else {
            return self.insist().await;
        };
        let what = self.what.clone();
        let expected = LATE + timeout.saturating_sub(client.options.timeout);
        let answer = std::pin::pin!(self.insist());
        client.noting_late(expected, || what, answer).await
    }

    /// Sends it once, to one node.
    async fn attempt(self) -> Result<Response, Failed> {
        attempt(self.client, self.request, &self.what, self.timeout).await
    }

    /// Sends it as often as it may be sent.
    async fn insist(self) -> Result<Response, ClientError> {
        let mut pause = PAUSE_MIN;
        let nodes = self.client.nodes.urls().len() as u32;
        let (mut left, mut passed_over) = (self.attempts.saturating_mul(nodes), 0);
        let (mut uncertain, mut rejection) = (self.uncertain, None);
        let until = tokio::time::Instant::now() + REPEATED;
        loop {
            left -= 1;
            let request = if left == 0 || until <= tokio::time::Instant::now() {
                None
            } else {
                self.request.try_clone()
            };
            let Some(request) = request else {
                let last = self.attempt().await;
                return last.map_err(|it| it.error.explained_by(rejection).after(uncertain));
            };
            match attempt(self.client, request, &self.what, self.timeout).await {
                Ok(response) => return Ok(response),
                Err(Failed { error, .. }) if !error.worth_repeating(self.safe) => {
                    return Err(error.after(uncertain));
                }
                Err(Failed { error, retry_after }) => {
                    uncertain |= error.outcome() == Outcome::Unknown;
                    // Another node may answer at once.
                    passed_over += 1;
                    let is_of_node = error.is_of_node();
                    if error.is_tls() {
                        rejection = Some(error);
                    }
                    if is_of_node && passed_over < nodes {
                        continue;
                    }
                    passed_over = 0;
                    tokio::time::sleep(retry_after.unwrap_or(pause).min(PAUSE_MAX)).await;
                    pause = pause.saturating_mul(2);
                }
            }
        }
    }
}

/// An attempt that has failed.
struct Failed {
    error: ClientError,
    /// The pause that the node asked for.
    retry_after: Option<Duration>,
}

impl From<ClientError> for Failed {
    fn from(error: ClientError) -> Self {
        Self {
            error,
            retry_after: None,
        }
    }
}

/// Sends once.
async fn attempt(
    client: &Client,
    request: RequestBuilder,
    what: &str,
    timeout: Option<Duration>,
) -> Result<Response, Failed> {
    let request = match timeout {
        Some(timeout) => request.timeout(timeout),
        None => request,
    };
    let url = client.url();
    let sent = client.send(request, url).await;
    let response = sent.map_err(|error| ClientError::from_reqwest(&error, what, url, timeout))?;
    if response.status().is_success() {
        if let Some((warn, value)) = client.warn.zip(response.headers().get(v1::HEADER_WARNING)) {
            warn(&String::from_utf8_lossy(value.as_bytes()));
        }
        return Ok(response);
    }
    let retry_after = response
        .headers()
        .get(reqwest::header::RETRY_AFTER)
        .and_then(|value| value.to_str().ok()?.parse().ok())
        .map(Duration::from_secs);
    let status = response.status().as_u16();
    let received = collect(response, PROBLEM_BYTES_MAX, what, url, timeout).await;
    let error = match received {
        Ok(body) => match serde_json::from_slice::<v1::Problem>(&body) {
            Ok(problem) => ClientError::Problem {
                what: what.to_owned(),
                problem: Box::new(problem),
            },
            Err(_) => schemas::error_of(what, status, &body),
        },
        Err(error) => error,
    };
    if error.is_of_node() {
        client.nodes.pass_over(url);
    }
    Err(Failed { error, retry_after })
}

/// The whole body, decompressed, if it has at most `max` bytes.
async fn collect(
    response: Response,
    max: usize,
    what: &str,
    url: &str,
    timeout: Option<Duration>,
) -> Result<Bytes, ClientError> {
    let status = response.status().as_u16();
    let encoding = response.headers().get(CONTENT_ENCODING);
    let is_compressed = encoding.is_some_and(|encoding| encoding == compression::ENCODING);
    let body = receive(response, max, what, url, timeout).await?;
    if !is_compressed {
        return Ok(body);
    }
    compression::decompress(&body, max).map_err(|error| ClientError::Unexpected {
        what: what.to_owned(),
        status,
        body: format!("the response cannot be decompressed: {error}"),
    })
}

async fn receive(
    mut response: Response,
    max: usize,
    what: &str,
    url: &str,
    timeout: Option<Duration>,
) -> Result<Bytes, ClientError> {
    let broke = |error: reqwest::Error| ClientError::from_reqwest(&error, what, url, timeout);
    let too_large = |status| ClientError::Unexpected {
        what: what.to_owned(),
        status,
        body: format!("the response is larger than {max} bytes"),
    };
    let status = response.status().as_u16();
    let told = response.content_length().unwrap_or(0);
    if max as u64 <= told {
        return Err(too_large(status));
    }
    let Some(first) = response.chunk().await.map_err(broke)? else {
        return Ok(Bytes::new());
    };
    let Some(second) = response.chunk().await.map_err(broke)? else {
        return Ok(first);
    };
    // Less than `max`.
    let mut body = Vec::with_capacity((told as usize).max(first.len() + second.len()));
    body.extend_from_slice(&first);
    body.extend_from_slice(&second);
    while let Some(chunk) = response.chunk().await.map_err(broke)? {
        if max < body.len() + chunk.len() {
            return Err(too_large(status));
        }
        append(&mut body, &chunk);
    }
    Ok(body.into())
}

fn parse<T: DeserializeOwned>(what: &str, status: u16, body: &[u8]) -> Result<T, ClientError> {
    let parsed = match std::str::from_utf8(body) {
        // One look at all of it takes less time than one at each of its texts.
        Ok(text) => serde_json::from_str(text),
        Err(_) => serde_json::from_slice(body),
    };
    parsed.map_err(|error| ClientError::Unexpected {
        what: what.to_owned(),
        status,
        body: format!("{error}: {}", beginning(body)),
    })
}

fn unexpected(what: &str, status: u16, body: &[u8]) -> ClientError {
    ClientError::Unexpected {
        what: what.to_owned(),
        status,
        body: beginning(body),
    }
}

/// The first words of an answer, fit to be shown on a terminal.
fn beginning(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(&body[..body.len().min(400)]);
    let shown: String = text
        .chars()
        .take(200)
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect();
    if shown.is_empty() {
        "(no body)".into()
    } else {
        shown
    }
}

#[cfg(test)]
mod tests;
