//! Recognises the event streams of web pages, and gives them what `EventSource` needs to continue.
//!
//! It gives up for good at any status but 200, and some implementations keep only the id of an event that has data.

use std::hash::{BuildHasher, RandomState};

use axum::body::{Body, to_bytes};
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::http::{Method, Request, Response, StatusCode, Uri};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio_util::sync::CancellationToken;

use crate::auth::tokens;
use crate::codec::accept::prefers_to_json;
use crate::codec::body::flowing;
use crate::jobs::is_job_path;
use pilgrimage_api::v1::SSE;

/// The most seconds of a `Retry-After` that a page is given, because a quota may be raised meanwhile.
const RETRY_SECONDS_MAX: u64 = 15;
/// Gives a node the time to restart, or a load balancer the time to notice that it is gone.
const RETRY_AFTER_RESTART: &[u8] = b"retry: 10000\n\n";
const PROBLEM_BYTES_MAX: usize = 64 * 1024;

/// Who reads an event stream, as far as the request tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    Script,
    Page,
}

impl Audience {
    pub(crate) fn of(uri: &Uri, headers: &HeaderMap) -> Self {
        let is_page = prefers_to_json(headers, SSE)
            && (is_browser(headers) || tokens::find(uri, headers).is_some());
        if is_page { Self::Page } else { Self::Script }
    }

    /// The event that carries only a position.
    pub(crate) fn position_event(self, position: &str) -> String {
        let fields = match self {
            Self::Script => "",
            // A field without a colon is empty, and a page that takes each `data:` line for a record does not see it.
            Self::Page => "event: position\ndata\n",
        };
        format!("id: {position}\n{fields}\n")
    }
}

/// The event that reports a problem document, and after which a stream ends.
pub(crate) fn problem_event(problem: &[u8]) -> Vec<u8> {
    [b"event: problem\ndata: ", problem, b"\n\n"].concat()
}

/// Browsers send `Sec-Fetch-Site` only to HTTPS and loopback. Node.js sends `Sec-Fetch-Mode` too, so that does not count.
fn is_browser(headers: &HeaderMap) -> bool {
    let agent = user_agent(headers);
    headers.contains_key("sec-fetch-site")
        || (agent.starts_with("Mozilla/") && !agent.contains("PowerShell/"))
}

fn user_agent(headers: &HeaderMap) -> &str {
    let agent = headers.get(header::USER_AGENT);
    agent.and_then(|it| it.to_str().ok()).unwrap_or_default()
}

fn has_bearer_token(headers: &HeaderMap) -> bool {
    let authorization = headers.get(header::AUTHORIZATION);
    authorization.is_some_and(|it| it.as_bytes().starts_with(b"Bearer "))
}

/// A web page's request for an event stream.
pub(crate) struct PageStream {
    last_event_id: Option<HeaderValue>,
    is_firefox: bool,
    /// Whether it may be a plain `fetch`, whose libraries retry an error but take the end of a stream for final.
    needs_status: bool,
}

impl PageStream {
    pub(crate) fn of<B>(request: &Request<B>) -> Option<Self> {
        let (uri, headers) = (request.uri(), request.headers());
        let is_page = request.method() == Method::GET
            && (uri.path().ends_with("/records")
                || uri.path().ends_with("/events")
                || is_job_path(uri.path()))
            && Audience::of(uri, headers) == Audience::Page;
        is_page.then(|| Self {
            last_event_id: headers.get("last-event-id").cloned(),
            is_firefox: user_agent(headers).contains("Firefox/"),
            needs_status: has_bearer_token(headers) && !headers.contains_key(header::CACHE_CONTROL),
        })
    }

    /// The response as the page needs it. `stop` fires when the node begins to shut down.
    pub(crate) async fn adapt(
        self,
        response: Response<Body>,
        stop: CancellationToken,
    ) -> Response<Body> {
        let is_firefox = self.is_firefox;
        let response = self.retry_after(response).await;
        let kind = response.headers().get(header::CONTENT_TYPE);
        if !is_firefox || kind.is_none_or(|it| it != SSE) {
            return response;
        }
        // Firefox also gives up if it cannot connect, so it must not return while the port is closed.
        let last = stream::iter([Ok(Bytes::from_static(RETRY_AFTER_RESTART))]);
        let last = last.filter(move |_| std::future::ready(stop.is_cancelled()));
        response.map(|body| flowing(body.into_data_stream().chain(last)))
    }

    /// Turns a refusal that may pass into a stream that reports it and ends, after which the page reconnects.
    pub(crate) async fn retry_after(self, refusal: Response<Body>) -> Response<Body> {
        if self.needs_status || !matches!(refusal.status().as_u16(), 408 | 429 | 500..) {
            return refusal;
        }
        let (mut head, problem) = refusal.into_parts();
        let seconds = head.headers.get(header::RETRY_AFTER);
        let seconds = seconds.and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
        let delay = 1000 * seconds.unwrap_or(1).clamp(1, RETRY_SECONDS_MAX);
        // Pages that were refused together must not return together.
        let jitter = RandomState::new().hash_one(delay) % delay;
        let mut event = format!("retry: {}\n", delay + jitter).into_bytes();
        // By the standard, a stream's first event clears the client's position unless it has an id.
        if let Some(id) = self.last_event_id {
            event.extend([&b"id: "[..], id.as_bytes(), b"\n"].concat());
        }
        let problem = to_bytes(problem, PROBLEM_BYTES_MAX)
            .await
            .unwrap_or_default();
        event.extend(problem_event(&problem));
        head.status = StatusCode::OK;
        head.headers.remove(header::CONTENT_LENGTH);
        head.headers
            .insert(header::CONTENT_TYPE, HeaderValue::from_static(SSE));
        Response::from_parts(head, event.into())
    }
}
