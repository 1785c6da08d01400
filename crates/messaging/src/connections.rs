//! Client connections: accepting them, and their number, which all listeners share.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};

use pilgrimage_core::types::limits;

/// Counts a node's open client connections. Clones share the count.
#[derive(Debug, Clone)]
pub struct Connections {
    open: Arc<AtomicUsize>,
    /// As many as the memory limit allows.
    most: usize,
}

/// Counts as one connection until it is dropped.
#[derive(Debug)]
pub struct Slot(Connections);

impl Connections {
    pub(crate) fn new(most: usize) -> Self {
        let open = Arc::default();
        Self { open, most }
    }

    /// The most connections that leave the logs their file descriptors. Segments take up to half of the process's
    /// limit; an eighth stays free for directories, indexes, SQLite and other nodes.
    pub fn limit() -> usize {
        let open_files = getrlimit(Resource::Nofile).current;
        let share = open_files.and_then(|files| usize::try_from(files / 8 * 3).ok());
        share.unwrap_or(usize::MAX).min(limits::CONNECTIONS)
    }

    /// Counts one more, unless `limit` are open, or as many as the memory allows.
    pub fn try_take(&self, limit: usize) -> Option<Slot> {
        let one_more = |open| (open < limit.min(self.most)).then_some(open + 1);
        let counted = self
            .open
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_more);
        counted.ok().map(|_| Slot(self.clone()))
    }

    /// How many are open.
    pub fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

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
