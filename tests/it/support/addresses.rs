//! Loopback addresses and ports that no other test gets until this process ends.
//!
//! Tests run in parallel processes, so only the kernel can arbitrate. A bound socket serves as each lock.

use std::net::{TcpListener, UdpSocket};

/// The first three numbers of a /24.
pub fn own_subnet() -> String {
    let mut subnets = candidates(1 << 14).map(|n| format!("127.{}.{}", 64 + (n >> 8), n & 255));
    let free = subnets.find(|subnet| lock(&format!("{subnet}.254")));
    free.expect("a free loopback subnet")
}

/// A host and a port, for a server whose address must be known before it starts.
pub fn own_address() -> String {
    format!("{}.1:9080", own_subnet())
}

/// A port for a server that must listen on 127.0.0.1 or on all addresses.
pub fn own_port() -> u16 {
    // The kernel assigns none of these, nor the default peer ports, which are 1,000 higher.
    let mut ports = candidates(1000).map(|n| 15_000 + n as u16);
    let free = ports.find(|port| {
        lock(&format!("127.63.{}.{}", port >> 8, port & 255))
            && TcpListener::bind(("127.0.0.1", *port)).is_ok()
    });
    free.expect("a free port")
}

/// Starting at the process id avoids nodes that an interrupted run left behind.
fn candidates(count: u32) -> impl Iterator<Item = u32> {
    (0..count).map(move |n| (std::process::id() + n) % count)
}

fn lock(host: &str) -> bool {
    UdpSocket::bind((host, 9080)).map(std::mem::forget).is_ok()
}
