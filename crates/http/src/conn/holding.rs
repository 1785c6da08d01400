//! Who pays for a request, and what it holds while it runs: its connection, its stream and its parsed body.

use std::sync::{Arc, Mutex, PoisonError};

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Response, Version, header};
use axum::response::IntoResponse;
use http_body_util::BodyExt;
use hyper::body::Body as _;

use super::middleware::Peer;
use crate::error::ApiError;
use crate::jobs::is_wait_path;
use pilgrimage_broker::budget::{
    Budgets, Holder, Share, TooManyConnections, TooManyReaders, Transport,
};
use pilgrimage_broker::jobs::JobError;
use pilgrimage_core::auth::BrowserToken;
use pilgrimage_core::types::Code;

/// The callers that wait for jobs leave one of this many parts of the connections and streams.
const WORKER_PARTS: usize = 32;
/// Callers may use half of that part to submit jobs, and to learn that they cannot wait.
const WORKER_ONLY_PARTS: usize = 2 * WORKER_PARTS;

impl From<TooManyConnections> for ApiError {
    fn from(error: TooManyConnections) -> Self {
        Self::new(Code::NotReady, error.to_string())
    }
}

impl From<TooManyReaders> for ApiError {
    fn from(error: TooManyReaders) -> Self {
        let code = match error {
            TooManyReaders::OfAllTokens => Code::NotReady,
            TooManyReaders::OfOneToken => Code::Overloaded,
        };
        Self::new(code, error.to_string())
    }
}

/// Claims the connection for `user`, and returns who pays. The error is the response.
pub(crate) fn claim(
    budgets: &Budgets,
    peer: &Peer,
    user: Option<&str>,
    parts: &Parts,
) -> Result<Holder, Box<Response<Body>>> {
    let is_caller = !peer.connection.is_claimed() && makes_work(parts);
    // Before the claim, which a burst would hold for a while, and a connection of HTTP/2 for good.
    let holder = || user.map_or_else(Holder::default, Holder::user);
    if is_caller && (budgets.connections).are_short_for(&holder(), WORKER_ONLY_PARTS) {
        let why = "this node keeps its last connections for workers; try again shortly, or raise its memory_limit";
        return Err(closing(ApiError::new(Code::Overloaded, why), parts.version));
    }
    let refusal = |error: TooManyConnections| match is_caller {
        true => ApiError::new(Code::Overloaded, error.to_string()),
        false => error.into(),
    };
    (peer.connection.claim(user)).map_err(|error| closing(refusal(error), parts.version))
}

/// Whether the request waits for jobs, or writes what may be one.
fn makes_work(parts: &Parts) -> bool {
    let path = parts.uri.path();
    let is_write = path.ends_with("/publish") || path.ends_with("/records");
    is_wait_path(path) || is_write && parts.method == axum::http::Method::POST
}

/// Charges a request with a browser token, and its connection, to the share of tokens. The error is the response.
pub(crate) fn claim_for_token(
    budgets: &Budgets,
    peer: &Peer,
    issuer: &str,
    token: &BrowserToken,
    version: Version,
) -> Result<(Holder, Share), Box<Response<Body>>> {
    let transport = Transport {
        is_tls: peer.is_tls,
        is_http2: Version::HTTP_2 <= version,
    };
    let admitted = (budgets.token_readers).admit(issuer, token, &peer.connection, transport);
    admitted.map_err(|error| closing(error.into(), version))
}

/// The response to a refusal for lack of connections, which frees its own. Other errors leave that open.
pub(crate) fn closes(error: ApiError, version: Version) -> Response<Body> {
    let mut response = error.clone().into_response();
    close_after(&error, &mut response, version);
    response
}

/// As [`closes`], for a response that reports the refusal in its body.
pub(crate) fn close_after(refusal: &ApiError, response: &mut Response<Body>, version: Version) {
    if refusal.problem().code == Code::Overloaded {
        close(response, version);
    }
}

fn closing(error: ApiError, version: Version) -> Box<Response<Body>> {
    let mut response = error.into_response();
    close(&mut response, version);
    Box::new(response)
}

fn close(response: &mut Response<Body>, version: Version) {
    if version < Version::HTTP_2 {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
}

/// Counts a request of HTTP/2, of which one connection can have hundreds in progress.
pub(crate) fn take_stream(
    budgets: &Budgets,
    holder: &Holder,
    version: Version,
) -> Result<Share, ApiError> {
    let Some(streams) = budgets
        .streams
        .as_ref()
        .filter(|_| Version::HTTP_2 <= version)
    else {
        return Ok(Share::default());
    };
    streams.of(holder).try_take(1).map_err(|_| {
        let why = "too many HTTP/2 requests are in progress for this node's memory_limit; try again shortly";
        ApiError::new(Code::Overloaded, why)
    })
}

/// Refuses a wait for a job that would take one of its user's last connections or streams, without which no worker could
/// finish that job.
pub(crate) fn leave_room_for_workers(budgets: &Budgets, version: Version) -> Result<(), ApiError> {
    let is_short = match (version < Version::HTTP_2, &budgets.streams) {
        (true, _) => (budgets.connections).are_short_for(&Holder::current(), WORKER_PARTS),
        (false, Some(streams)) => streams
            .of_caller()
            .try_take(streams.size().div_ceil(WORKER_PARTS))
            .is_err(),
        (false, None) => false,
    };
    match is_short {
        true => Err(JobError::TooManyWaits.into()),
        false => Ok(()),
    }
}

/// Keeps the share for as long as the response is being made.
pub(crate) fn keep_while_streamed(response: Response<Body>, share: Share) -> Response<Body> {
    if share.bytes() == 0 || response.body().size_hint().exact().is_some() {
        return response;
    }
    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _kept = &share;
            frame
        }))
    })
}

/// On a request: keeps the memory of its parsed body until its handler returns, which may wait for a minute.
#[derive(Debug, Clone, Default)]
pub(crate) struct ParsedBody(Arc<Mutex<Share>>);

impl ParsedBody {
    pub(crate) fn keep(&self, share: Share) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = share;
    }
}
