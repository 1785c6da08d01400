//! Accepts connections, keeps the node's address in the catalog, and drains the connections on shutdown.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Abortable, Aborted};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::connection;
use crate::frames::{BUFFER_BYTES, Closed, Stream};
use crate::limits::{DRAIN_TIMEOUT, LOGIN_TIMEOUT};
use crate::settings::{FollowerReads, JavaCodec};
use crate::telemetry::Telemetry;
use pilgrimage_broker::connections::accept;
use pilgrimage_broker::{Admission, KafkaAddress, KafkaFeatures};
use pilgrimage_core::tasks::boxed;
use pilgrimage_tls::{Tls, client_name, starts_handshake};

/// How often the node checks that the catalog has its address.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);
/// How long the node's start waits for that.
const FIRST_ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(5);

/// What the listener needs besides its broker.
#[derive(Debug)]
pub struct Options {
    /// The listener's name, if it has one. Its clients are sent to the other nodes' listeners of that name.
    pub name: Option<String>,
    /// Where clients are told to connect.
    pub advertised: KafkaAddress,
    /// The node's TLS configuration, if it has one.
    pub tls: Option<Tls>,

    /// Whether other machines may connect although the broker requires no authentication.
    pub allow_anonymous: bool,
    /// The longest `transaction.timeout.ms` that a producer may have.
    pub max_transaction_timeout: Duration,
    /// Whether fetches with `read_uncommitted` get the records of open and aborted transactions.
    pub read_uncommitted: bool,
    /// Whether every consumer is taken to have the codecs of its producers and topics.
    pub fetch_as_stored: bool,
    /// Which consumers are sent to followers.
    pub follower_reads: FollowerReads,
    /// What batches are converted to for Java consumers.
    pub java_codec: JavaCodec,
}

/// What all connections share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) admission: Admission<KafkaFeatures>,
    pub(crate) options: Options,
    pub(crate) telemetry: Telemetry,
}

/// One Kafka listener of a node.
#[derive(Debug)]
pub struct Server(Arc<Shared>);

impl Server {
    /// Records the node's address, so that its first client finds it. If that fails, [`serve`](Self::serve) retries.
    #[boxed]
    pub async fn new(admission: Admission<KafkaFeatures>, options: Options) -> Self {
        let announced = admission.announce_kafka(options.name.as_deref(), &options.advertised);
        let _ = timeout(FIRST_ANNOUNCE_TIMEOUT, announced).await;
        Self(Arc::new(Shared {
            admission,
            options,
            telemetry: Telemetry::new(),
        }))
    }

    /// Serves connections until `stop`, then lets their requests end.
    #[boxed]
    pub async fn serve(self, listener: TcpListener, stop: CancellationToken) {
        let mut connections = JoinSet::new();
        tokio::select! {
            () = stop.cancelled() => {}
            never = self.keep_announced() => match never {},
            never = self.accept_all(listener, &mut connections, &stop) => match never {},
        }
        let drained = async { while connections.join_next().await.is_some() {} };
        if timeout(DRAIN_TIMEOUT, drained).await.is_err() {
            tracing::warn!(
                connections = connections.len(),
                "Kafka connections closed forcibly: they did not finish in time"
            );
        }
        connections.shutdown().await;
    }

    async fn keep_announced(&self) -> Infallible {
        let mut logged = None;
        loop {
            let announced = self
                .0
                .admission
                .announce_kafka(self.0.options.name.as_deref(), &self.0.options.advertised);
            let problem = announced.await.err().map(|error| error.to_string());
            if let Some(problem) = problem.as_ref().filter(|_| problem != logged) {
                tracing::warn!("cannot record the node's Kafka address: {problem}");
            }
            logged = problem;
            tokio::time::sleep(ANNOUNCE_INTERVAL).await;
        }
    }

    async fn accept_all(
        &self,
        listener: TcpListener,
        connections: &mut JoinSet<Result<(), Aborted>>,
        stop: &CancellationToken,
    ) -> Infallible {
        loop {
            let (stream, peer) = tokio::select! {
                accepted = accept(&listener) => accepted,
                Some(_) = connections.join_next() => continue,
            };
            // The protocol has no way to give the client a reason.
            if let Err(why) = self.admit(peer) {
                self.0.telemetry.closed(peer, &Closed::Refused(why));
                continue;
            }
            let (slot, closable) = self
                .0
                .admission
                .budgets()
                .connections
                .arrive(peer.ip())
                .await;
            let (shared, closing) = (self.0.clone(), stop.child_token());
            let serving = async move {
                let _counted = shared.telemetry.connection();
                // Boxed, so that the task does not have the size of the TLS state.
                let secured = Box::pin(secure(shared.options.tls.as_ref(), stream));
                let secured = closing.run_until_cancelled(timeout(LOGIN_TIMEOUT, secured));
                match secured.await {
                    Some(Ok(Ok((stream, certificate)))) => {
                        connection::serve(&shared, stream, (peer, &slot), certificate, closing)
                            .await;
                    }
                    Some(Ok(Err(closed))) => shared.telemetry.closed(peer, &closed),
                    Some(Err(_)) | None => {}
                }
            };
            connections.spawn(Abortable::new(serving, closable));
        }
    }

    fn admit(&self, peer: SocketAddr) -> Result<(), String> {
        let Shared {
            admission, options, ..
        } = &*self.0;
        let is_local = peer.ip().to_canonical().is_loopback();
        if !(is_local || options.allow_anonymous || admission.requires_auth()) {
            return Err("anonymous access is open to this machine only".into());
        }
        Ok(())
    }
}

/// The stream, and the common name of the client's certificate.
async fn secure(tls: Option<&Tls>, stream: TcpStream) -> Result<(Stream, Option<String>), Closed> {
    let Some(tls) = tls else {
        return Ok((Box::new(stream), None));
    };
    if !starts_handshake(&stream).await? {
        let why = "this port speaks TLS, and the client does not: set security.protocol to SSL or SASL_SSL";
        return Err(Closed::refused(why));
    }
    match tls.accept(stream, &[], BUFFER_BYTES).await {
        Ok(stream) => {
            let certificate = client_name(&stream);
            Ok((Box::new(stream), certificate))
        }
        Err(error) => Err(Closed::refused(format!("TLS handshake failed: {error}"))),
    }
}
