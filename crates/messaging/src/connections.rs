//! Accepts client connections.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};

/// The next connection, with its socket set up. Cancel-safe.
pub async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, Interrupted};
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                let keepalive = TcpKeepalive::new().with_time(Duration::from_secs(60));
                // The connection works without either.
                let _ = stream.set_nodelay(true);
                let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
                return (stream, from);
            }
            Err(error)
                if [ConnectionAborted, ConnectionReset, Interrupted].contains(&error.kind()) => {}
            Err(error) => {
                // Without a free file descriptor, accepting again at once would only spin.
                tracing::error!(%error, "accept failed");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}
