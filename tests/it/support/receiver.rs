//! An endpoint on loopback that records its requests.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::crypto::tls13::OkmBlock;
use serde_json::Value;
use tokio::net::TcpSocket;

use crate::support::wait_for;

#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) at: Instant,
}

impl Request {
    /// Empty if the header is missing.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| str::from_utf8(value.as_bytes()).unwrap())
    }

    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }

    pub(crate) fn attempt(&self) -> u32 {
        self.header("pilgrimage-attempt").parse().unwrap()
    }

    pub(crate) fn is_signed_with(&self, secret: &str) -> bool {
        let key = STANDARD
            .decode(secret.strip_prefix("whsec_").unwrap())
            .unwrap();
        let start = format!(
            "{}.{}.",
            self.header("webhook-id"),
            self.header("webhook-timestamp")
        );
        // This is HMAC-SHA256.
        let hmac = TLS13_AES_128_GCM_SHA256.tls13().unwrap().hkdf_provider;
        let tag = hmac.hmac_sign(
            &OkmBlock::new(&key),
            &[start.as_bytes(), &self.body[..]].concat(),
        );
        let expected = format!("v1,{}", STANDARD.encode(tag.as_ref()));
        self.header("webhook-signature")
            .split(' ')
            .any(|given| given == expected)
    }
}

/// A response with this status.
pub(crate) fn status(status: u16) -> Option<Response> {
    Some(StatusCode::from_u16(status).unwrap().into_response())
}

/// A response with this status and one header.
pub(crate) fn status_with(
    status: u16,
    name: &'static str,
    value: &'static str,
) -> Option<Response> {
    Some((StatusCode::from_u16(status).unwrap(), [(name, value)]).into_response())
}

/// It serves until the test's runtime ends.
pub(crate) struct Receiver {
    /// Without a path.
    pub(crate) url: String,
    /// Until it listens.
    socket: Option<TcpSocket>,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Receiver {
    /// Holds its port, and refuses connections until it listens.
    pub(crate) fn down() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        Self {
            url: format!("http://{}", socket.local_addr().unwrap()),
            socket: Some(socket),
            requests: Arc::default(),
        }
    }

    /// Where `respond` returns none, the request never gets a response.
    pub(crate) fn start(
        respond: impl Fn(&Request) -> Option<Response> + Send + Sync + 'static,
    ) -> Self {
        let mut receiver = Self::down();
        receiver.listen(respond);
        receiver
    }

    pub(crate) fn listen(
        &mut self,
        respond: impl Fn(&Request) -> Option<Response> + Send + Sync + 'static,
    ) {
        let (requests, respond) = (self.requests.clone(), Arc::new(respond));
        let handle = move |uri: Uri, headers: HeaderMap, body: Bytes| {
            let request = Request {
                uri,
                headers,
                body,
                at: Instant::now(),
            };
            let response = respond(&request);
            requests.lock().unwrap().push(request);
            async move {
                match response {
                    Some(response) => response,
                    None => std::future::pending().await,
                }
            }
        };
        let listener = self.socket.take().unwrap().listen(1024).unwrap();
        tokio::spawn(axum::serve(listener, Router::new().fallback(handle)).into_future());
    }

    /// The requests to `path` so far, in the order of their arrival.
    pub(crate) fn at(&self, path: &str) -> Vec<Request> {
        let requests = self.requests.lock().unwrap();
        requests
            .iter()
            .filter(|it| it.uri.path() == path)
            .cloned()
            .collect()
    }

    /// The requests to `path`, once there are at least `count`.
    pub(crate) async fn wait(&self, path: &str, count: usize) -> Vec<Request> {
        wait_for(&format!("{count} requests to {path}"), || {
            std::future::ready(Some(self.at(path)).filter(|found| count <= found.len()))
        })
        .await
    }
}
