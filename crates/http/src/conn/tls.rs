//! The TLS handshake of an HTTP connection.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::error::ApiError;
use pilgrimage_tls::{Tls, TlsStream, starts_handshake};

/// The protocols that a connection is offered.
pub(crate) const ANY_HTTP: &[&str] = &["h2", "http/1.1"];
/// For a connection that gets a fixed response.
pub(crate) const HTTP1: &[&str] = &["http/1.1"];

const READ_BUFFER_BYTES: usize = 64 * 1024;

/// Performs the handshake, or tells a client that sends plain HTTP to use TLS. The caller sets the timeout.
pub(crate) async fn accept(
    tls: &Tls,
    mut stream: TcpStream,
    protocols: &[&str],
) -> io::Result<TlsStream> {
    if starts_handshake(&stream).await? {
        return tls.accept(stream, protocols, READ_BUFFER_BYTES).await;
    }
    let refusal = ApiError::invalid("this port speaks TLS: use https:// instead of http://");
    stream.write_all(&refusal.last_words()).await?;
    stream.shutdown().await?;
    // Closing with unread input would reset the connection, and the response might be lost.
    let mut request = stream.take(READ_BUFFER_BYTES as u64);
    tokio::io::copy(&mut request, &mut tokio::io::sink()).await?;
    Err(io::Error::other("the client does not speak TLS"))
}
