//! `Accept-Encoding`: compresses large JSON responses with gzip or zstd.
//!
//! A response keeps its encoder for as long as its client takes to read it, so the number of encoders is bounded. A
//! response that finds none free is sent uncompressed.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderValue, Request, Response, StatusCode, header};
use axum::routing::MethodRouter;
use http_body_util::BodyExt;
use hyper::body::Body as HttpBody;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tower::util::MapResponseLayer;
use tower::{Layer, Service, service_fn};
use tower_http::compression::{CompressionBody, CompressionLayer, CompressionLevel, Predicate};

use pilgrimage_api::v1::RAW_VALUES;
use pilgrimage_core::types::memory::MemoryPlan;

/// Bodies up to this size are sent as they are.
const SMALL_BYTES: u64 = 1024;
/// The fastest level of both gzip and zstd, and the one that needs the least memory.
const LEVEL: CompressionLevel = CompressionLevel::Precise(1);
/// The memory of a zstd encoder at that level. One for gzip needs less.
const ENCODER_BYTES: usize = 1536 * 1024;
const MAX_ENCODERS: usize = 128;

/// The encoders that all routes share.
#[derive(Clone)]
pub(crate) struct Encoders(Arc<Semaphore>);

/// Marks a compressed response whose body was complete before it was compressed, and so is no stream.
#[derive(Clone, Copy)]
pub(crate) struct WasWhole;

/// What the steps before and after the compression layer pass to each other.
#[derive(Clone)]
struct Original {
    status: StatusCode,
    is_whole: bool,
    /// None if the response is not to be compressed.
    encoder: Option<Arc<OwnedSemaphorePermit>>,
}

impl Encoders {
    pub(crate) fn new(plan: MemoryPlan) -> Self {
        let count = plan.concurrency(ENCODER_BYTES, MAX_ENCODERS);
        Self(Arc::new(Semaphore::new(count)))
    }

    /// Compresses one response, given the `Accept-Encoding` of its request.
    pub(crate) async fn compress(
        &self,
        accepted: Option<HeaderValue>,
        response: Response<Body>,
    ) -> Response<Body> {
        if !is_large_json(&response) {
            return response;
        }
        let mut request = Request::new(prepare(&self.0, response));
        request
            .headers_mut()
            .extend(accepted.map(|it| (header::ACCEPT_ENCODING, it)));
        let unwrap =
            service_fn(|it: Request<Response<Body>>| ready(Ok::<_, Infallible>(it.into_body())));
        let Ok(response) = layer().layer(unwrap).call(request).await;
        finish(response)
    }

    /// Compresses the responses of `handler` for the clients that ask for it.
    pub(crate) fn apply<S: Clone + Send + Sync + 'static>(
        &self,
        handler: MethodRouter<S>,
    ) -> MethodRouter<S> {
        let encoders = self.0.clone();
        handler.layer((
            MapResponseLayer::new(finish),
            layer(),
            MapResponseLayer::new(move |response: Response<Body>| prepare(&encoders, response)),
        ))
    }
}

fn layer() -> CompressionLayer<HasEncoder> {
    CompressionLayer::new()
        .quality(LEVEL)
        .compress_when(HasEncoder)
}

fn is_large_json(response: &Response<Body>) -> bool {
    let length = HttpBody::size_hint(response.body()).exact();
    let kind = response.headers().get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind == "application/json" || kind == RAW_VALUES)
        && length.is_none_or(|bytes| SMALL_BYTES < bytes)
}

fn prepare(encoders: &Arc<Semaphore>, mut response: Response<Body>) -> Response<Body> {
    let length = HttpBody::size_hint(response.body()).exact();
    let encoder = match is_large_json(&response) {
        true => encoders.clone().try_acquire_owned().ok(),
        false => None,
    };
    let original = Original {
        status: response.status(),
        is_whole: length.is_some(),
        encoder: encoder.map(Arc::new),
    };
    response.extensions_mut().insert(original);
    response
}

#[derive(Debug, Clone, Copy)]
struct HasEncoder;

impl Predicate for HasEncoder {
    fn should_compress<B: HttpBody>(&self, response: &Response<B>) -> bool {
        let original = response.extensions().get::<Original>();
        original.is_some_and(|it| it.encoder.is_some())
    }
}

fn finish(mut response: Response<CompressionBody<Body>>) -> Response<Body> {
    let Some(original) = response.extensions_mut().remove::<Original>() else {
        return response.map(Body::new);
    };
    // The layer gives 406 to a client that accepts none of our encodings. By then the request may have committed
    // offsets or locked messages, so the client gets the uncompressed response.
    *response.status_mut() = original.status;
    if !response.headers().contains_key(header::CONTENT_ENCODING) {
        return response.map(Body::new);
    }
    if original.is_whole {
        response.extensions_mut().insert(WasWhole);
    }
    let encoder = original.encoder;
    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _held_until_the_body_is_dropped = &encoder;
            frame
        }))
    })
}

#[cfg(test)]
mod tests {
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn a_response_is_not_compressed_while_unread_ones_hold_all_encoders() {
        let encoders = Encoders(Arc::new(Semaphore::new(1)));
        let handler = axum::routing::get(|| async { axum::Json("x".repeat(2000)) });
        let route = encoders.apply::<()>(handler);
        let get = |accepted: &'static str| {
            let request = Request::get("/").header(header::ACCEPT_ENCODING, accepted);
            route.clone().oneshot(request.body(Body::empty()).unwrap())
        };
        let is_compressed = |it: &Response<Body>| it.headers().contains_key("content-encoding");

        let plain = get("br, identity;q=0").await.unwrap();
        let unread = get("zstd").await.unwrap();
        let next = get("gzip").await.unwrap();
        assert_eq!(plain.status(), StatusCode::OK);
        assert_eq!(
            [&plain, &unread, &next].map(is_compressed),
            [false, true, false]
        );
        drop(unread);
        assert!(is_compressed(&get("gzip").await.unwrap()));
    }
}
