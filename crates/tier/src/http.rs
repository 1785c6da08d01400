//! Carries the S3 client's requests over our version of reqwest.

use std::time::Duration;

use async_trait::async_trait;
use base64::{Engine, prelude::BASE64_STANDARD};
use http_body_util::{BodyExt, Limited};
use md5::{Digest, Md5};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use reqwest::{Body, Client, ClientBuilder, Request};

use crate::response::Operation;
use crate::store_clock::StoreClock;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// S3 closes idle connections after 20 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// A page of a listing has at most 1,000 keys of 1 KiB.
const LISTING_BYTES: usize = 16 << 20;
/// The most bytes that are hashed before other tasks get the thread.
const HASHED_BYTES: usize = 64 << 10;

#[derive(Debug, Clone)]
pub(crate) struct Connector {
    /// Honours `HTTPS_PROXY`.
    proxied: Client,
    /// For loopback and plain HTTP: a proxy must not see the credentials that a metadata service returns.
    direct: Client,
    /// None for the requests that fetch credentials.
    pub(crate) clock: Option<StoreClock>,
}

impl Connector {
    pub(crate) fn new(trust: impl Fn(ClientBuilder) -> ClientBuilder) -> Result<Self, String> {
        let build = |builder: ClientBuilder| {
            let builder = trust(builder)
                .redirect(reqwest::redirect::Policy::none())
                .connect_timeout(CONNECT_TIMEOUT)
                .pool_idle_timeout(IDLE_TIMEOUT)
                .user_agent(concat!("pilgrimage/", env!("CARGO_PKG_VERSION")));
            builder.build().map_err(|error| error.to_string())
        };
        Ok(Self {
            proxied: build(Client::builder())?,
            direct: build(Client::builder().no_proxy())?,
            clock: None,
        })
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Connector {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_for_store = self.clock.is_some();
        if is_for_store && request.method() == http::Method::PUT {
            add_checksum(&mut request).await?;
        }
        let mut request = Request::try_from(request.map(Body::wrap)).map_err(failure)?;
        let signed = match &self.clock {
            Some(clock) => Some(clock).zip(clock.correct(&mut request).await),
            None => None,
        };
        let url = request.url();
        let operation = Operation::of(request.method(), url).filter(|_| is_for_store);
        let client = match url.scheme() == "http" || pilgrimage_tls::is_loopback(url) {
            true => &self.direct,
            false => &self.proxied,
        };
        let response = client.execute(request).await.map_err(failure)?;
        if signed.is_some_and(|(clock, time)| clock.learns_from(&response, time)) {
            return Err(retryable("its clock differs from this machine's"));
        }
        let mut response = http::Response::from(response);
        // The library retries every 5xx, but this one is final.
        if response.status() == http::StatusCode::NOT_IMPLEMENTED {
            *response.status_mut() = http::StatusCode::METHOD_NOT_ALLOWED;
        }
        let Some(operation) = operation.filter(|_| response.status().is_success()) else {
            return Ok(response.map(|body| HttpResponseBody::new(body.map_err(failure))));
        };
        let (head, body) = response.into_parts();
        let body = Limited::new(body.map_err(failure), LISTING_BYTES).collect();
        let body = body.await.map_err(retryable)?.to_bytes();
        operation.check(&body).map_err(retryable)?;
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// A bucket with Object Lock refuses uploads without a checksum. Unlike the newer ones, `Content-MD5` is known to
/// S3-compatible servers of any age, and need not be signed. Only the directory buckets of S3 Express lack it.
async fn add_checksum(request: &mut HttpRequest) -> Result<(), HttpError> {
    if request.headers().contains_key("x-amz-s3session-token") {
        return Ok(());
    }
    let (mut body, mut md5) = (request.body().clone(), Md5::new());
    while let Some(frame) = body.frame().await {
        for part in frame?.into_data().unwrap_or_default().chunks(HASHED_BYTES) {
            md5.update(part);
            tokio::task::yield_now().await;
        }
    }
    let checksum = BASE64_STANDARD.encode(md5.finalize());
    let checksum = http::HeaderValue::try_from(checksum).map_err(retryable)?;
    request.headers_mut().insert("content-md5", checksum);
    Ok(())
}

fn retryable(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> HttpError {
    HttpError::new(HttpErrorKind::Request, std::io::Error::other(why))
}

/// Every request of ours may be repeated.
fn failure(error: reqwest::Error) -> HttpError {
    let kind = match error.is_connect() {
        true => HttpErrorKind::Connect,
        false => HttpErrorKind::Request,
    };
    HttpError::new(kind, error.without_url())
}
