//! Opens connections, and only to addresses that the policy passes.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::OnceCell;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use super::address;
use super::capacity::Halved;
use super::standing::Lane;
use super::target::Target;
use pilgrimage_core::types::AddressRange;
use pilgrimage_storage::platform::limit_unsent;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The head start of a host's preferred address family, as in RFC 8305.
const FALLBACK_DELAY: Duration = Duration::from_millis(300);
const KEEPALIVE: Duration = Duration::from_secs(15);
/// The size of the kernel's buffers for responses and for unsent bytes, and of that of TLS for requests.
const BUFFER_BYTES: usize = 16 * 1024;

pub(super) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A connection, with or without TLS.
pub(super) type Stream = Box<dyn Io>;

#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("{0}")]
    Forbidden(String),
    #[error("{0} cannot be resolved: {1}")]
    Unresolved(String, io::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub(super) struct Connector {
    allowed: Vec<AddressRange>,
    /// Built on first use: it reads the system's root certificates.
    tls: OnceCell<TlsConnector>,
}

impl Connector {
    pub(super) fn new(allowed: &[AddressRange]) -> Self {
        Self {
            allowed: allowed.to_vec(),
            tls: OnceCell::new(),
        }
    }

    /// The addresses of the target that the policy passes. An error names none that was looked up: they may be internal.
    pub(super) async fn resolve(
        &self,
        target: &Target,
        lane: Lane,
        lookups: &Halved,
    ) -> Result<Vec<SocketAddr>, ConnectError> {
        let (host, port) = (target.host(), target.url.port_or_known_default());
        let port = port.unwrap_or_default();
        let (found, relation) = match host.parse::<IpAddr>() {
            Ok(address) => (vec![SocketAddr::new(address, port)], "is"),
            Err(_) => {
                let (name, share) = (host.to_owned(), lookups.take(target, lane, 1).await);
                let found = tokio::task::spawn_blocking(move || {
                    let _share = share;
                    (name.as_str(), port).to_socket_addrs()
                });
                let found = found
                    .await
                    .unwrap_or_else(|error| Err(io::Error::other(error)));
                let found =
                    found.map_err(|error| ConnectError::Unresolved(host.to_owned(), error))?;
                (found.collect(), "resolves to")
            }
        };
        let (mut passed, mut refusal) = (Vec::new(), None);
        for socket in found {
            match address::check(socket.ip(), &self.allowed) {
                Ok(()) => passed.push(socket),
                Err(why) => refusal = Some(why),
            }
        }
        match refusal.filter(|_| passed.is_empty()) {
            Some(why) => Err(ConnectError::Forbidden(format!("{host} {relation} {why}"))),
            None => Ok(passed),
        }
    }

    /// Opens a connection, for which the caller has a slot.
    pub(super) async fn connect(
        &self,
        target: &Target,
        lane: Lane,
        lookups: &Halved,
    ) -> Result<Stream, ConnectError> {
        let connecting = async {
            let addresses = self.resolve(target, lane, lookups).await?;
            let stream = race(addresses, lookups.take(target, lane, 1)).await?;
            if !target.is_tls() {
                return Ok(Box::new(stream) as Stream);
            }
            Ok(Box::pin(self.encrypt(target.host(), stream)).await?)
        };
        let timed_out = |_| Err(io::Error::from(io::ErrorKind::TimedOut).into());
        timeout(CONNECT_TIMEOUT, connecting)
            .await
            .unwrap_or_else(timed_out)
    }

    async fn encrypt(&self, host: &str, stream: TcpStream) -> io::Result<Stream> {
        let build = || async { tokio::task::spawn_blocking(build_tls).await? };
        let tls = self.tls.get_or_try_init(build).await?;
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let handshake =
            tls.connect_with(name, stream, |it| it.set_buffer_limit(Some(BUFFER_BYTES)));
        Ok(Box::new(handshake.await?))
    }
}

/// Blocking.
fn build_tls() -> io::Result<TlsConnector> {
    let roots = pilgrimage_tls::system_roots().unwrap_or_else(|error| {
        tracing::warn!(
            error,
            "no root certificates: deliveries to https URLs will fail"
        );
        Vec::new()
    });
    let config = pilgrimage_tls::client_config(roots).map_err(io::Error::other)?;
    Ok(Arc::new(config).into())
}

/// Tries the family of the first address, and beside it the other one once `second_socket` has a share for that.
async fn race(addresses: Vec<SocketAddr>, second_socket: impl Future) -> io::Result<TcpStream> {
    let is_ipv6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (preferred, others): (Vec<_>, Vec<_>) = addresses
        .into_iter()
        .partition(|it| it.is_ipv6() == is_ipv6);
    if others.is_empty() {
        return open_any(&preferred).await;
    }
    let fallback = async {
        sleep(FALLBACK_DELAY).await;
        let _share = second_socket.await;
        open_any(&others).await
    };
    tokio::select! {
        opened = open_any(&preferred) => if opened.is_ok() { return opened },
        Ok(stream) = fallback => return Ok(stream),
    }
    open_any(&others).await
}

/// Tries one address after the other.
async fn open_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut error = io::Error::other("the host has no address");
    for address in addresses {
        match timeout(CONNECT_TIMEOUT / addresses.len() as u32, open(*address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(refusal)) => error = refusal,
            Err(_) => error = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(error)
}

async fn open(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4(),
        SocketAddr::V6(_) => TcpSocket::new_v6(),
    }?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
    // The connection works without any of these.
    let _ = socket.set_nodelay(true);
    let _ = socket.set_recv_buffer_size(BUFFER_BYTES as u32);
    let _ = SockRef::from(&socket).set_tcp_keepalive(&keepalive.with_interval(KEEPALIVE));
    limit_unsent(&SockRef::from(&socket), BUFFER_BYTES as u32);
    socket.connect(address).await
}
