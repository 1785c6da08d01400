//! Who pays for a request, and what it holds while it runs: its connection, its stream and its parsed body.

use std::sync::{Arc, Mutex, PoisonError};

use axum::body::Body;
use axum::http::{HeaderValue, Response, Version, header};
use axum::response::IntoResponse;
use http_body_util::BodyExt;
use hyper::body::Body as _;

use super::middleware::Peer;
use crate::error::ApiError;
use pilgrimage_broker::budget::{Budgets, Holder, Share, TooManyConnections};
use pilgrimage_core::types::Code;

impl From<TooManyConnections> for ApiError {
    fn from(error: TooManyConnections) -> Self {
        Self::new(Code::NotReady, error.to_string())
    }
}

/// Claims the connection for `user`, and returns who pays. The error is the response.
pub(crate) fn claim(
    peer: &Peer,
    user: Option<&str>,
    version: Version,
) -> Result<Holder, Box<Response<Body>>> {
    peer.connection.claim(user).map_err(|error| {
        let mut response = ApiError::from(error).into_response();
        if version < Version::HTTP_2 {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
        Box::new(response)
    })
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
