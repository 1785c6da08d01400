//! The addresses that nodes tell others.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Where others reach whoever listens at `address`: one that listens everywhere is told of by the
/// address from which it would itself speak to others.
pub fn reachable(address: SocketAddr) -> SocketAddr {
    if !address.ip().is_unspecified() {
        return address;
    }
    // Connecting a UDP socket sends nothing: it only chooses the way. Both are for documentation
    // (RFC 5737, RFC 3849).
    let (any, far, loopback): (SocketAddr, SocketAddr, IpAddr) = match address {
        SocketAddr::V4(_) => (
            (Ipv4Addr::UNSPECIFIED, 0).into(),
            (Ipv4Addr::new(192, 0, 2, 1), 9).into(),
            Ipv4Addr::LOCALHOST.into(),
        ),
        SocketAddr::V6(_) => (
            (Ipv6Addr::UNSPECIFIED, 0).into(),
            (Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1), 9).into(),
            Ipv6Addr::LOCALHOST.into(),
        ),
    };
    let own = std::net::UdpSocket::bind(any).and_then(|socket| {
        socket.connect(far)?;
        socket.local_addr()
    });
    SocketAddr::new(own.map_or(loopback, |own| own.ip()), address.port())
}
