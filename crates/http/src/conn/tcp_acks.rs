//! Tells from the kernel whether a connection's peer has acknowledged what was sent.
//!
//! A socket accepts writes for a quarter of an hour after its peer has vanished. Linux reports each
//! socket's unacknowledged bytes and unanswered retransmissions (`/proc/net/tcp`, proc_net_tcp(5)). A
//! live peer that reads slowly still acknowledges.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Instant;

use arc_swap::ArcSwapOption;

/// A connection: the address here, and the one there.
pub(crate) type Ends = (SocketAddr, SocketAddr);

/// What has become of the bytes that were sent on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sent {
    /// Bytes that the peer has not confirmed.
    pub(crate) unconfirmed: u64,
    /// How often in a row it has not answered: to the same bytes, or to the question whether it has
    /// room for more.
    pub(crate) unanswered: u32,
}

/// The node's connections, when somebody looked last.
#[derive(Debug, Default)]
pub(crate) struct Sockets(ArcSwapOption<Look>);

#[derive(Debug)]
struct Look {
    at: Instant,
    sockets: HashMap<String, Sent>,
}

impl Sockets {
    /// How a connection was at some time after `after`; none if it has ended, or the system does not
    /// tell.
    pub(crate) async fn look(&self, ends: &Ends, after: Instant) -> Option<Sent> {
        let name = name(ends);
        if let Some(look) = self.0.load().as_ref().filter(|look| after < look.at) {
            return look.sockets.get(&name).copied();
        }
        let look = tokio::task::spawn_blocking(Look::now).await.ok()?;
        let found = look.sockets.get(&name).copied();
        self.0.store(Some(look.into()));
        found
    }
}

impl Look {
    /// Blocking.
    fn now() -> Self {
        let at = Instant::now();
        let tables = pilgrimage_storage::platform::tcp_tables();
        let lines = tables.iter().flat_map(|table| table.lines());
        let sockets = lines.filter_map(parse).collect();
        Self { at, sockets }
    }
}

/// A line, if it is about a connection that stands.
fn parse(line: &str) -> Option<(String, Sent)> {
    const ESTABLISHED: &str = "01";
    const CLOSE_WAIT: &str = "08";
    let mut words = line.split_whitespace().skip(1);
    let (here, there) = (words.next()?, words.next()?);
    if ![ESTABLISHED, CLOSE_WAIT].contains(&words.next()?) {
        return None;
    }
    let (queued, _) = words.next()?.split_once(':')?;
    let mut words = words.skip(1);
    let repeated = u32::from_str_radix(words.next()?, 16).ok()?;
    let probes: u32 = words.nth(1)?.parse().ok()?;
    let sent = Sent {
        unconfirmed: u64::from_str_radix(queued, 16).ok()?,
        unanswered: repeated.max(probes),
    };
    Some((format!("{here} {there}"), sent))
}

/// As the file writes it: words of an address as this machine has them in memory.
fn name((here, there): &Ends) -> String {
    let end = |end: &SocketAddr| {
        let bytes = match end {
            SocketAddr::V4(end) => end.ip().octets().to_vec(),
            SocketAddr::V6(end) => end.ip().octets().to_vec(),
        };
        let words = bytes.as_chunks().0.iter();
        let words = words.map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
        format!("{}:{:04X}", words.collect::<String>(), end.port())
    };
    format!("{} {}", end(here), end(there))
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn what_a_peer_has_not_room_for_is_not_there_until_it_reads() {
        for address in ["127.0.0.1:0", "[::1]:0", "[::]:0"] {
            let listener = match TcpListener::bind(address) {
                // Not every machine has IPv6.
                Err(_) if address.starts_with('[') => continue,
                listener => listener.unwrap(),
            };
            let port = listener.local_addr().unwrap().port();
            let to = match address {
                "[::1]:0" => TcpStream::connect(("::1", port)),
                _ => TcpStream::connect(("127.0.0.1", port)),
            };
            let mut client = to.unwrap();
            let (mut stream, from) = listener.accept().unwrap();
            let ends = (stream.local_addr().unwrap(), from);
            let sockets = Sockets::default();
            let none = Sent {
                unconfirmed: 0,
                unanswered: 0,
            };
            assert_eq!(sockets.look(&ends, Instant::now()).await, Some(none));

            stream.set_nonblocking(true).unwrap();
            let mut written = 0;
            while let Ok(more) = stream.write(&[7; 65536]) {
                written += more;
            }
            let full = sockets.look(&ends, Instant::now()).await.unwrap();
            assert!(0 < full.unconfirmed && full.unconfirmed <= written as u64);
            client.read_exact(&mut vec![0; written]).unwrap();
            let all = async { while sockets.look(&ends, Instant::now()).await != Some(none) {} };
            let all = tokio::time::timeout(std::time::Duration::from_secs(60), all).await;
            assert!(all.is_ok(), "{address}");

            drop((client, stream));
            assert_eq!(sockets.look(&ends, Instant::now()).await, None);
        }
    }
}
