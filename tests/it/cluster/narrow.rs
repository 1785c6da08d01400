//! Links with little bandwidth. Each node is reached through a relay, whose connections share one rate in each direction.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::run::Run;
use crate::support::api::Api;
use crate::support::cluster::{Cluster, loopback, rounds};
use crate::support::wait_for_within;

/// What a connection sends before the others take their turns.
const PIECE_BYTES: usize = 8 * 1024;
/// Small, so that what waits for the link waits at its sender.
const RECEIVE_BYTES: u32 = 32 * 1024;
const PIECES_IN_FLIGHT: usize = 256;

#[derive(Debug, Clone, Copy)]
struct Profile {
    mbit: u64,
    one_way: Duration,
}

const FAST: Profile = Profile {
    mbit: 100_000,
    one_way: Duration::ZERO,
};

/// One direction of a node's link.
struct Wire {
    profile: watch::Receiver<Profile>,
    free_at: Mutex<Instant>,
    carried_bytes: AtomicU64,
}

impl Wire {
    fn new(profile: &watch::Sender<Profile>) -> Arc<Self> {
        Arc::new(Self {
            profile: profile.subscribe(),
            free_at: Mutex::new(Instant::now()),
            carried_bytes: AtomicU64::new(0),
        })
    }

    /// Waits for the turn of so many bytes, and returns when they arrive.
    async fn send(&self, bytes: u64) -> Instant {
        let Profile { mbit, one_way } = *self.profile.borrow();
        self.carried_bytes.fetch_add(bytes, Ordering::Relaxed);
        let mut free_at = self.free_at.lock().await;
        let begins = Instant::now().max(*free_at);
        let ends = begins + Duration::from_micros(8 * bytes / mbit);
        *free_at = ends;
        drop(free_at);
        until(begins).await;
        ends + one_way
    }

    async fn carry(&self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let (sent, mut in_flight) = mpsc::channel::<(Instant, Vec<u8>)>(PIECES_IN_FLIGHT);
        let sending = async move {
            let mut buffer = vec![0; PIECE_BYTES];
            while let Ok(read @ 1..) = from.read(&mut buffer).await {
                let arrival = self.send(read as u64).await;
                if sent.send((arrival, buffer[..read].to_vec())).await.is_err() {
                    return;
                }
            }
        };
        let arriving = async move {
            while let Some((arrival, piece)) = in_flight.recv().await {
                until(arrival).await;
                if to.write_all(&piece).await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(sending, arriving);
    }
}

/// A timer takes a millisecond at least, which would slow a fast link down.
async fn until(time: Instant) {
    if Instant::now() + Duration::from_millis(1) < time {
        sleep_until(time).await; // no wait_until: time is what is asked for
    }
}

fn socket() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(RECEIVE_BYTES).unwrap();
    socket
}

async fn relay(listener: TcpListener, node: SocketAddr, inbound: Arc<Wire>, outbound: Arc<Wire>) {
    let mut connections = JoinSet::new();
    while let Ok((outer, _)) = listener.accept().await {
        let Ok(inner) = socket().connect(node).await else {
            continue;
        };
        let [(from_peer, to_peer), (from_node, to_node)] = [outer, inner].map(|stream| {
            stream.set_nodelay(true).unwrap();
            stream.into_split()
        });
        let (inbound, outbound) = (inbound.clone(), outbound.clone());
        connections.spawn(async move {
            tokio::join!(
                inbound.carry(from_peer, to_node),
                outbound.carry(from_node, to_peer)
            );
        });
    }
}

/// The links of a cluster's nodes. They work as long as this exists.
struct Links {
    profile: watch::Sender<Profile>,
    /// By node.
    inbound: Vec<Arc<Wire>>,
    relays: JoinSet<()>,
}

async fn cluster_with(environment: &[(&'static str, &str)]) -> (Cluster, Links) {
    let dir = tempfile::tempdir().unwrap();
    let mut seats = loopback(dir.path());
    let mut links = Links {
        profile: watch::Sender::new(FAST),
        inbound: Vec::new(),
        relays: JoinSet::new(),
    };
    for seat in &mut seats {
        let socket = socket();
        socket
            .bind(format!("{}:0", seat.host).parse().unwrap())
            .unwrap();
        let address = socket.local_addr().unwrap().to_string();
        seat.environment
            .push(("PILGRIMAGE_PEER_ADVERTISE", address));
        seat.environment.extend(
            environment
                .iter()
                .map(|(name, value)| (*name, (*value).to_owned())),
        );
        let (inbound, outbound) = (Wire::new(&links.profile), Wire::new(&links.profile));
        links.inbound.push(inbound.clone());
        let (listener, node) = (socket.listen(64).unwrap(), seat.peer().parse().unwrap());
        links.relays.spawn(relay(listener, node, inbound, outbound));
    }
    (Cluster::seated(dir, seats).await, links)
}

/// Text that compresses to about half.
fn random_text(bytes: usize) -> String {
    (0..bytes / 32)
        .map(|_| uuid::Uuid::new_v4().simple().to_string())
        .collect()
}

/// A node misses so many schemas of 200 kB, and returns over 2 Mbit/s. Returns the bytes that it received meanwhile.
async fn catch_up(environment: &[(&'static str, &str)], schemas: usize) -> u64 {
    let (mut cluster, links) = cluster_with(environment).await;
    assert!(cluster.terminate(2).await.success());
    let api = Api::of(&cluster.nodes[0]);
    for number in 0..schemas {
        let schema =
            json!({"type": "record", "name": "R", "doc": random_text(200_000), "fields": []});
        let path = format!("/subjects/s{number}/versions");
        api.post(&path, json!({"schema": schema.to_string()})).await;
    }
    links.profile.send_replace(Profile { mbit: 2, ..FAST });
    links.inbound[2].carried_bytes.store(0, Ordering::Relaxed);
    cluster.spawn(2);
    wait_for_within(Duration::from_secs(180), "the node to be ready", || async {
        let readiness = cluster.hasty()[2].readyz().await.ok()?;
        readiness.problems.is_empty().then_some(())
    })
    .await;
    let received = links.inbound[2].carried_bytes.load(Ordering::Relaxed);
    let last = format!("/subjects/s{}/versions/1", schemas - 1);
    cluster.caller(2).get(&last).await.success();
    received
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: the link alone takes ten seconds"]
async fn a_node_gets_each_entry_of_the_metadata_once_over_a_narrow_link() {
    let received = catch_up(&[], 12).await;
    assert!((2_400_000..3_400_000).contains(&received), "{received}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: the link alone takes a quarter of a minute"]
async fn a_node_gets_a_snapshot_once_over_a_narrow_link() {
    // Under this limit, a snapshot replaces the log at 6 MiB. The entries have 8 MB, and those in it compress to half.
    let received = catch_up(&[("PILGRIMAGE_MEMORY_LIMIT", "192MiB")], 40).await;
    assert!((4_000_000..7_000_000).contains(&received), "{received}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further kind of network fault"]
async fn bulk_writes_over_long_and_narrow_links_cause_no_election_and_lose_nothing() {
    let (cluster, links) = cluster_with(&[]).await;
    let mut run = Run::start("bulk writes over 150 ms and 40 Mbit/s", cluster).await;
    run.cluster.topic("bulk", 1).await;
    let api = Api::of(&run.cluster.nodes[0]);
    let term = api.get("/v1/cluster").await["term"].as_u64().unwrap();
    let slow = Profile {
        mbit: 40,
        one_way: Duration::from_millis(75),
    };
    let (caller, value) = (run.cluster.caller(0), random_text(500_000));
    let writer = async || {
        for _ in 0..5 {
            let headers = [("content-type", "text/plain")];
            let path = "/v1/topics/bulk/publish";
            caller
                .send(Method::POST, path, &headers, value.clone())
                .await
                .success();
        }
    };
    for _ in 0..rounds(1) {
        run.strike([], |_| {
            links.profile.send_replace(slow);
        });
        join_all((0..8).map(|_| writer())).await;
        run.progress(10).await;
        links.profile.send_replace(FAST);
        run.heals().await;
    }
    assert_eq!(api.get("/v1/cluster").await["term"], term);
    run.check().await;
}
