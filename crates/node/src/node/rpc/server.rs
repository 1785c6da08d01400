//! Decodes a peer's request and encodes the response.
#![allow(missing_docs, reason = "exported only to our other crates")]

use bytes::Bytes;
use futures_util::FutureExt;
use hyper::{Response, StatusCode};

use super::Ask;
use pilgrimage_cluster::{Body, body_of, decode, full};

/// Takes a question apart and puts its answer together.
pub async fn on<A, F>(bytes: Bytes, answer: impl FnOnce(A, Bytes) -> F) -> Result<Body, String>
where
    A: Ask,
    F: Future<Output = (A::Answer, Bytes)>,
{
    let (ask, rest) = decode::<A>(bytes).map_err(|error| error.to_string())?;
    let (answer, rest) = answer(ask, rest).await;
    body_of(&answer, &[rest]).map_err(|error| error.to_string())
}

/// As [`on`], for messages that carry no batches in either direction.
pub async fn plain<A, F>(bytes: Bytes, handler: impl FnOnce(A) -> F) -> Result<Body, String>
where
    A: Ask,
    F: Future<Output = A::Answer>,
{
    on(bytes, |request, _| handler(request).map(bare)).await
}

pub fn bare<T>(answer: T) -> (T, Bytes) {
    (answer, Bytes::new())
}

pub fn refuse(status: StatusCode, reason: &str) -> Response<Body> {
    let mut response = Response::new(full(reason.to_owned()));
    *response.status_mut() = status;
    response
}
