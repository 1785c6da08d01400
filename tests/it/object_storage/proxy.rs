//! A proxy that makes MinIO behave like other S3 servers, and like a slow link.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};

use super::site::Site;
use crate::support::http;

/// Gives the status and the S3 error code with which a request is refused.
type Rule = Box<dyn FnMut(&Parts) -> Option<(u16, &'static str)> + Send>;

pub struct Proxy {
    target: String,
    http: reqwest::Client,
    rule: Mutex<Rule>,
    /// Bytes per second that all uploads share.
    pub rate: tokio::sync::Mutex<Option<u64>>,
}

impl Proxy {
    pub async fn site() -> (Site, Arc<Self>) {
        let mut site = Site::with_minio().await;
        site.upload_interval = "1h";
        let proxy = Arc::new(Self {
            target: site.minio().endpoint(),
            http: http(),
            rule: Mutex::new(Box::new(|_| None)),
            rate: None.into(),
        });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        site.environment.push(("AWS_ENDPOINT_URL", endpoint));
        let routes = axum::Router::new()
            .fallback(forward)
            .with_state(proxy.clone());
        tokio::spawn(axum::serve(listener, routes).into_future());
        (site, proxy)
    }

    pub fn refuse(&self, rule: impl FnMut(&Parts) -> Option<(u16, &'static str)> + Send + 'static) {
        *self.rule.lock().unwrap() = Box::new(rule);
    }

    /// Refuses all requests for longer than the S3 client retries, from the first whose URL contains `trigger`.
    pub fn throttle_from(&self, trigger: &'static str) {
        let mut began = None;
        self.refuse(move |request| {
            began = began.or(request.uri.to_string().contains(trigger).then(Instant::now));
            (began?.elapsed() < Duration::from_secs(4)).then_some((503, "SlowDown"))
        });
    }
}

async fn forward(State(proxy): State<Arc<Proxy>>, request: Request) -> Response {
    let (request, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
    if let Some((status, code)) = proxy.rule.lock().unwrap()(&request) {
        let error = format!("<Error><Code>{code}</Code><Message>refused</Message></Error>");
        return (StatusCode::from_u16(status).unwrap(), error).into_response();
    }
    for packet in body.chunks(4096) {
        if let Some(rate) = *proxy.rate.lock().await {
            tokio::time::sleep(Duration::from_millis(packet.len() as u64 * 1000 / rate)).await;
        }
    }
    // The signature covers the Host header, which therefore stays.
    let sent = proxy
        .http
        .request(request.method, format!("{}{}", proxy.target, request.uri));
    let Ok(response) = sent.headers(request.headers).body(body).send().await else {
        return StatusCode::BAD_GATEWAY.into_response();
    };
    let head = (response.status(), response.headers().clone());
    (head.0, head.1, response.bytes().await.unwrap_or_default()).into_response()
}
