//! What a connection runs over.

use tokio::io::{AsyncRead, AsyncWrite, Join};
use tokio::net::TcpStream;

use pilgrimage_tls::TlsStream;

pub(crate) trait Io: AsyncRead + AsyncWrite + Unpin + Send {
    /// The socket below it, if that can be reached.
    fn socket(&self) -> Option<&TcpStream>;
}

impl Io for TcpStream {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl Io for TlsStream {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self.get_ref().0.get_ref())
    }
}

impl<R: AsyncRead + Unpin + Send, W: AsyncWrite + Unpin + Send> Io for Join<R, W> {
    fn socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl Io for Box<dyn Io> {
    fn socket(&self) -> Option<&TcpStream> {
        (**self).socket()
    }
}
