//! The connections of a node that is starting, and has no routes yet.

use std::convert::Infallible;
use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::to_bytes;
use axum::http::Request;
use axum::response::IntoResponse;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::io::Io;
use super::middleware::{cors_origin, is_preflight, preflight, protect, share_with};
use super::origins::Origins;
use super::pages::PageStream;
use super::tls;
use crate::admin::node::alive;
use crate::codec::accept::prefers_to_json;
use crate::error::ApiError;
use crate::hooks::is_hook;
use crate::serve::{BUFFER_BYTES, HEAD_BYTES};
use pilgrimage_api::v1::SSE;
use pilgrimage_broker::connections::accept;
use pilgrimage_core::types::Code;
use pilgrimage_tls::{Tls, client_name};

/// Most connections at once. Webhooks may keep half of them, so that probes still get their responses.
const CONNECTIONS: usize = 256;
/// How long a client may take for its handshake and its request's head, and again for reading a refusal.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a webhook waits for the routes. Most providers give up after ten seconds.
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(8);

/// A connection whose first request has had no response.
pub(crate) struct Kept {
    pub(crate) io: Box<dyn Io>,
    pub(crate) here: SocketAddr,
    pub(crate) from: SocketAddr,
    pub(crate) certificate_name: Option<String>,
}

/// Tells clients that the node is starting. It keeps webhooks for the routes, because some providers never retry.
#[derive(Default)]
pub struct Starting {
    connections: FuturesUnordered<BoxFuture<'static, Option<Kept>>>,
    has_routes: CancellationToken,
}

impl Starting {
    /// Accepts connections until it is dropped. Whoever asks whether the process is alive hears that it is: it may wait
    /// long for the rest of its cluster, as `waits` tells.
    pub async fn hold_off(
        &mut self,
        listener: &TcpListener,
        tls: Option<&Tls>,
        cors_origins: &[String],
        waits: watch::Receiver<String>,
    ) -> Infallible {
        let responder = Arc::new(Responder {
            tls: tls.cloned(),
            // An invalid entry is reported by `App::new`.
            origins: Origins::parse(cors_origins).unwrap_or_default(),
            waits,
            webhooks: Semaphore::new(CONNECTIONS / 2),
            has_routes: self.has_routes.clone(),
        });
        loop {
            let (stream, from) = tokio::select! {
                accepted = accept(listener), if self.connections.len() < CONNECTIONS => accepted,
                Some(_) = self.connections.next() => continue,
            };
            self.connections
                .push(Box::pin(responder.clone().refuse_or_keep(stream, from)));
        }
    }

    /// The next connection for the routes. None once there are no more.
    pub(crate) async fn hand_over(&mut self) -> Option<Kept> {
        self.has_routes.cancel();
        loop {
            if let Some(kept) = self.connections.next().await? {
                return Some(kept);
            }
        }
    }
}

struct Responder {
    tls: Option<Tls>,
    origins: Origins,
    waits: watch::Receiver<String>,
    webhooks: Semaphore,
    has_routes: CancellationToken,
}

impl Responder {
    /// A client that fails or is too slow sees the connection close.
    async fn refuse_or_keep(self: Arc<Self>, stream: TcpStream, from: SocketAddr) -> Option<Kept> {
        let read = timeout(CLIENT_TIMEOUT, self.read_head(stream, from)).await;
        let (mut kept, head) = read.ok()?.ok()?;
        if parse(&String::from_utf8_lossy(&head)).is_some_and(|it| is_hook(&it))
            && let Ok(_place) = self.webhooks.try_acquire()
        {
            let _ = timeout(WEBHOOK_TIMEOUT, self.has_routes.cancelled()).await;
        }
        if self.has_routes.is_cancelled() {
            let (reader, writer) = tokio::io::split(kept.io);
            let unread = Cursor::new(head.into_boxed_slice()).chain(reader);
            kept.io = Box::new(tokio::io::join(unread, writer));
            return Some(kept);
        }
        let waits = self.waits.borrow().clone();
        let refuse = async {
            kept.io
                .write_all(&respond(&head, &self.origins, &waits).await)
                .await?;
            kept.io.shutdown().await
        };
        let _ = timeout(CLIENT_TIMEOUT, refuse).await;
        None
    }

    async fn read_head(&self, stream: TcpStream, from: SocketAddr) -> io::Result<(Kept, Vec<u8>)> {
        let here = stream.local_addr()?;
        let (certificate_name, mut io): (_, Box<dyn Io>) = match &self.tls {
            None => (None, Box::new(stream)),
            Some(tls) => {
                let stream = tls::accept(tls, stream, tls::HTTP1).await?;
                (client_name(&stream), Box::new(stream))
            }
        };
        // Closing with an unread request would reset the connection, and the response might be lost.
        let mut head = Vec::with_capacity(BUFFER_BYTES);
        // The response depends on the whole head, and a browser may connect before it has a request.
        while head.len() < HEAD_BYTES as usize && !head.windows(4).any(|it| it == b"\r\n\r\n") {
            if io.read_buf(&mut head).await? == 0 {
                break;
            }
        }
        Ok((
            Kept {
                io,
                here,
                from,
                certificate_name,
            },
            head,
        ))
    }
}

/// The bytes that respond to the head of an HTTP/1 request. `waits` says what the node is waiting for.
async fn respond(head: &[u8], origins: &Origins, waits: &str) -> Vec<u8> {
    if head.starts_with(b"GET /healthz ") {
        return alive();
    }
    let detail = match waits {
        "" => "the node is starting; if that lasts, its log says why".to_owned(),
        waits => format!("the node is starting: {waits}"),
    };
    let refusal = ApiError::new(Code::NotReady, detail);
    let request = parse(&String::from_utf8_lossy(head)).unwrap_or_default();
    let origin = cors_origin(origins, request.headers());
    let response = match PageStream::of(&request) {
        Some(page) => page.retry_after(refusal.into_response()).await,
        None if origin.is_some() && is_preflight(&request) => preflight(&request),
        // Libraries for event streams reconnect after a closed connection, but not after a refusal.
        None if prefers_to_json(request.headers(), SSE) => return Vec::new(),
        None => return refusal.last_words(),
    };
    let (mut parts, body) = response.into_parts();
    protect(&mut parts.headers);
    if let Some(origin) = origin {
        share_with(&mut parts.headers, origin);
    }
    let mut bytes = format!("HTTP/1.1 {}\r\nconnection: close\r\n", parts.status).into_bytes();
    for (name, value) in &parts.headers {
        bytes.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    bytes.extend_from_slice(b"\r\n");
    bytes.extend(to_bytes(body, usize::MAX).await.unwrap_or_default());
    bytes
}

fn parse(head: &str) -> Option<Request<()>> {
    let mut lines = head.lines();
    let mut words = lines.next()?.split(' ');
    let mut request = Request::builder().method(words.next()?).uri(words.next()?);
    for (name, value) in lines.map_while(|line| line.split_once(':')) {
        request = request.header(name, value.trim().as_bytes());
    }
    request.body(()).ok()
}
