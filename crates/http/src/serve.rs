//! Connections: accepted, bounded in number and patience, served over HTTP/1.1 or HTTP/2 on one
//! port, with or without TLS, and drained on shutdown.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::Abortable;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::conn::half_close::HalfClosable;
use super::conn::io::Io;
use super::conn::middleware::{self, Peer};
use super::conn::starting::Kept;
pub use super::conn::starting::Starting;
use super::conn::timeouts::{Activity, Patience, PatientIo};
use super::conn::tls;
use super::{App, Router};
use pilgrimage_broker::budget::Slot;
use pilgrimage_broker::connections::accept;
use pilgrimage_core::auth::Principal;
use pilgrimage_core::tasks::boxed;
use pilgrimage_core::telemetry;
use pilgrimage_core::types::memory::MemoryPlan;
use pilgrimage_tls::{Tls, TlsStream, client_name};

/// Connections that the kernel may hold for us while we are busy accepting.
const BACKLOG: i32 = 4096;
/// Bytes of a request's headers in HTTP/2.
pub(crate) const HEAD_BYTES: u32 = 32 * 1024;
/// Bytes of a connection that wait to be read or written, and of a request head in HTTP/1.
pub(crate) const BUFFER_BYTES: usize = 256 * 1024;

/// Opens a listening socket.
///
/// # Errors
/// Whatever the operating system says, "address in use" above all.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    // Lets a restarted node listen at once, while the kernel still remembers old connections.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// How connections are served.
#[derive(Debug, Clone)]
pub struct Settings {
    patience: Patience,
    /// How long requests may take to end once the node shuts down.
    drain: Duration,
    tls: Option<Tls>,
}

impl Settings {
    pub fn with_tls(self, tls: Option<Tls>) -> Self {
        Self { tls, ..self }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            patience: Patience::default(),
            drain: Duration::from_secs(10),
            tls: None,
        }
    }
}

#[cfg(test)]
impl Settings {
    pub(super) fn with_patience(self, patience: Patience) -> Self {
        Self { patience, ..self }
    }
}

enum Arrival {
    Accepted(TcpStream),
    Kept(Kept),
}

/// Accepts and serves connections until `stop`, then lets the requests that run end.
#[boxed]
pub async fn serve(
    listener: TcpListener,
    mut starting: Starting,
    app: Arc<App>,
    router: Router,
    settings: Settings,
    stop: CancellationToken,
) {
    let mut connections = JoinSet::new();
    let gauge = metrics::gauge!(telemetry::CONNECTIONS);
    let mut stopped = pin!(stop.cancelled().then(|()| sockets_polled()));
    loop {
        // The backlog is emptied before the listener closes: its clients may have sent their requests already.
        let (from, arrival) = tokio::select! {
            biased;
            Some(_) = connections.join_next() => continue,
            Some(kept) = starting.hand_over() => (kept.from, Arrival::Kept(kept)),
            (stream, from) = accept(&listener) => (from, Arrival::Accepted(stream)),
            () = &mut stopped => break,
        };
        let (slot, closable) = app.admission.budgets().connections.arrive(from.ip()).await;
        gauge.increment(1.0);
        let (app, router, gauge, stop) = (app.clone(), router.clone(), gauge.clone(), stop.clone());
        let (tls, patience) = (settings.tls.clone(), settings.patience);
        // Counts the connection out however its task ends, even before it has begun.
        let counted = Counted { slot, gauge };
        let serving = async move {
            let counted = counted;
            let stream = match arrival {
                Arrival::Accepted(stream) => stream,
                Arrival::Kept(kept) => {
                    let mut peer = meet(&app, kept.here, from, &counted.slot);
                    (peer.is_tls, peer.certificate_name) = (tls.is_some(), kept.certificate_name);
                    return Box::pin(serve_connection(kept.io, peer, app, router, patience, stop))
                        .await;
                }
            };
            let Ok(here) = stream.local_addr() else {
                return;
            };
            let mut peer = meet(&app, here, from, &counted.slot);
            let Some(tls) = tls else {
                return serve_connection(stream, peer, app, router, patience, stop).await;
            };
            // Boxed, so that the tasks of plain connections do not have the size of the TLS state.
            Box::pin(async move {
                if let Some(stream) = handshake(&tls, stream, from, patience.head, &stop).await {
                    peer.is_tls = true;
                    peer.certificate_name = client_name(&stream);
                    let io: Box<dyn Io> = Box::new(stream);
                    serve_connection(io, peer, app, router, patience, stop).await;
                }
            })
            .await;
        };
        connections.spawn(Abortable::new(serving, closable));
    }
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(settings.drain, drained).await.is_err() {
        tracing::warn!(
            connections = connections.len(),
            "connections closed forcibly: they did not finish in time"
        );
    }
    connections.shutdown().await;
}

/// Returns once the runtime has seen all that had arrived at its sockets before the call. It polls them before it fires
/// timers, and the poll before the first timer may have begun too early.
async fn sockets_polled() {
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

struct Counted {
    slot: Slot,
    gauge: metrics::Gauge,
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.gauge.decrement(1.0);
    }
}

/// The TLS handshake of a connection that is served; none if it fails or the node stops.
async fn handshake(
    tls: &Tls,
    stream: TcpStream,
    from: SocketAddr,
    timeout: Duration,
    stop: &CancellationToken,
) -> Option<TlsStream> {
    let accept = tokio::time::timeout(timeout, tls::accept(tls, stream, tls::ANY_HTTP));
    let accepted = stop.run_until_cancelled(accept).await?;
    accepted
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .inspect_err(|error| tracing::debug!(%from, %error, "TLS handshake failed"))
        .ok()
}

/// Sees who is at the other end of a new connection.
fn meet(app: &App, here: SocketAddr, from: SocketAddr, slot: &Slot) -> Peer {
    Peer {
        principal: Principal::Anonymous {
            loopback: from.ip().to_canonical().is_loopback(),
        },
        policy: app.policy.clone(),
        allowed: app.allowed_on(here.ip().to_canonical()),
        connection: slot.connection().clone(),
        untaken: Arc::default(),
        ends: (here, from),
        is_tls: false,
        certificate_name: None,
        outlasts_drain: Arc::default(),
    }
}

fn builder(memory: MemoryPlan) -> auto::Builder<TokioExecutor> {
    let buffer = |most| memory.connection_buffer(most);
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // No pipeline_flush: with it hyper keeps its answer to a malformed head to itself.
    builder
        .http1()
        // `PatientIo` bounds heads and idle times, and needs no new timer for each request.
        .header_read_timeout(None)
        // `HalfClosable` finds out whether the client has gone.
        .half_close(true)
        .max_buf_size(buffer(BUFFER_BYTES))
        .http2()
        .timer(TokioTimer::new())
        // What fits in here comes before anybody has admitted it: each connection may hold as much.
        .initial_connection_window_size(2 * buffer(2 * 1024 * 1024) as u32)
        .initial_stream_window_size(buffer(512 * 1024) as u32)
        .max_frame_size(buffer(256 * 1024) as u32)
        .max_concurrent_streams(256)
        .max_send_buf_size(buffer(1024 * 1024))
        .max_header_list_size(HEAD_BYTES)
        .keep_alive_interval(Duration::from_secs(20))
        .keep_alive_timeout(Duration::from_secs(10));
    builder
}

/// Serves one connection, whatever it runs over.
async fn serve_connection<IO>(
    io: IO,
    peer: Peer,
    app: Arc<App>,
    router: Router,
    patience: Patience,
    stop: CancellationToken,
) where
    IO: Io + 'static,
{
    let activity = Arc::new(Activity::default());
    let io = HalfClosable::new(io, activity.clone());
    let io = TokioIo::new(PatientIo::new(io, patience, activity.clone()));
    let peer = Arc::new(peer);
    let (admission, untaken) = (app.admission.clone(), peer.untaken.clone());
    let (outlasts_drain, after_drain) = (peer.outlasts_drain.clone(), app.after_drain.clone());
    let builder = builder(app.admission.budgets().plan);
    // Requests share this count, which unlike those inside is not contended by other connections.
    let shared = Arc::new((app, router));
    let service = service_fn(move |request| {
        let answering = activity.begin();
        let (shared, peer) = (shared.clone(), peer.clone());
        async move {
            let (app, router) = &*shared;
            Ok::<_, Infallible>(middleware::answer(app, router, peer, request, answering).await)
        }
    });

    let mut connection = Box::pin(builder.serve_connection(io, service).into_owned());
    // The set polls this only when it is woken. Otherwise each request would lock the token of all connections.
    let mut interrupted = FuturesUnordered::new();
    let blocks_others = untaken.in_the_way(admission.budgets(), patience.unread);
    interrupted.push(async {
        let blocks_others = stop.run_until_cancelled(blocks_others).await;
        // A shutdown closes a connection that seems idle, so a request that has arrived must be read first.
        sockets_polled().await;
        blocks_others
    });
    let ended = tokio::select! {
        biased;
        ended = connection.as_mut() => ended,
        Some(blocks_others) = interrupted.next() => {
            if blocks_others.is_some() {
                tracing::debug!("connection closed: the client is not reading its responses, and others need the memory");
                return;
            }
            connection.as_mut().graceful_shutdown();
            tokio::select! {
                ended = connection.as_mut() => ended,
                () = outlasts_drain.notified() => {
                    return after_drain.spawn("stop-response", async { drop(connection.await) });
                }
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "connection ended");
    }
}
