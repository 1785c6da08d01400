//! How much the connections between nodes buffer, where that depends on the node's memory or on the platform.

use std::os::fd::AsFd;

use socket2::{SockRef, Socket};

/// What the kernel may hold that it has not sent: a second of a link of 2 Mbit/s. A keep-alive ping waits behind it, and
/// megabytes would outlast that ping's timeout.
const UNSENT_BYTES: u32 = 256 * 1024;

/// The buffers of a node's connections.
#[derive(Debug, Clone, Copy)]
pub struct Buffers {
    /// The flow-control window of a stream of [`Lane::Copies`](crate::Lane::Copies).
    pub replication_window: u32,
    /// The platform's call that limits a socket's unsent bytes.
    pub limit_unsent: fn(&Socket, u32),
}

impl Buffers {
    /// Limits the unsent bytes of a connection, or of those that a listener accepts.
    pub fn apply_to(&self, socket: &impl AsFd) {
        (self.limit_unsent)(&SockRef::from(socket), UNSENT_BYTES);
    }
}
