//! Nodes that are far from one another. Each is reached through a relay that holds back what passes, in both
//! directions: not every kernel can delay packets.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use pilgrimage::client::{ProduceOptions, Publish};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::PARTITIONS;
use super::run::Run;
use crate::support::api::Api;
use crate::support::cluster::{Cluster, loopback, rounds};
use crate::support::wait_until;

/// How long one way takes.
type Delay = watch::Receiver<Duration>;

/// Pieces that are under way at once in one direction.
const UNDER_WAY: usize = 256;

async fn late(bytes: Bytes, delay: &Delay) -> Bytes {
    let delay = *delay.borrow();
    tokio::time::sleep(delay).await; // no wait_until: time is what is asked for
    bytes
}

async fn carry(from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: &Delay) {
    let pieces = futures_util::stream::unfold(from, |mut from| async {
        let mut piece = Vec::with_capacity(64 * 1024);
        let read = from.read_buf(&mut piece).await.ok()?;
        (0 < read).then(|| (Bytes::from(piece), from))
    });
    let mut pieces = std::pin::pin!(pieces.map(|piece| late(piece, delay)).buffered(UNDER_WAY));
    while let Some(piece) = pieces.next().await
        && to.write_all(&piece).await.is_ok()
    {}
}

/// Carries connections to `node`, late.
pub(super) async fn relay(listener: TcpListener, node: String, delay: Delay) {
    let mut connections = JoinSet::new();
    while let Ok((outer, _)) = listener.accept().await {
        let Ok(inner) = TcpStream::connect(&node).await else {
            continue;
        };
        let [(asks, hears), (answers, is_asked)] = [outer, inner].map(|stream| {
            stream.set_nodelay(true).unwrap();
            stream.into_split()
        });
        let delay = delay.clone();
        connections.spawn(async move {
            tokio::join!(carry(asks, is_asked, &delay), carry(answers, hears, &delay));
        });
    }
}

/// A cluster whose nodes reach each other through relays, which work as long as the second value exists.
async fn distant_cluster(delay: &Delay) -> (Cluster, JoinSet<()>) {
    let dir = tempfile::tempdir().unwrap();
    let (mut seats, mut relays) = (loopback(dir.path()), JoinSet::new());
    for seat in &mut seats {
        let listener = TcpListener::bind((seat.host.as_str(), 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        seat.environment
            .push(("PILGRIMAGE_PEER_ADVERTISE", address));
        seat.environment
            .push(("PILGRIMAGE_ROUND_TRIP_MS", "500".into()));
        relays.spawn(relay(listener, seat.peer(), delay.clone()));
    }
    (Cluster::seated(dir, seats).await, relays)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further drill with a killed leader"]
async fn a_leader_that_dies_while_it_sends_ahead_of_its_followers_loses_nothing() {
    let (delays, delay) = watch::channel(Duration::ZERO);
    let (cluster, _relays) = distant_cluster(&delay).await;
    let mut run = Run::start("pipelined replication", cluster).await;
    for round in 0..rounds(1) {
        delays.send(Duration::from_millis(15)).unwrap();
        let victim = run
            .cluster
            .leader(&run.topic, round as u32 % PARTITIONS)
            .await;
        let leader = Api::of(&run.cluster.nodes[victim]);
        let sent_ahead = async || leader.metric("pipelined_responses_total").await.unwrap();
        let before = sent_ahead().await;
        wait_until("responses without a fetch", || async {
            before + 20.0 <= sent_ahead().await
        })
        .await;
        let led = run.cluster.led(&run.topic, victim).await;
        run.strike(led, |cluster| cluster.kill(&[victim]));
        run.progress(10).await;
        run.cluster.run(&[victim]).await;
        run.heals().await;
    }
    delays.send(Duration::ZERO).unwrap();
    run.check().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further kind of network fault"]
async fn links_that_take_long_slow_the_nodes_down_and_lose_nothing() {
    let (delays, delay) = watch::channel(Duration::ZERO);
    let (cluster, _relays) = distant_cluster(&delay).await;
    let mut run = Run::start("links with delay", cluster).await;
    for round in 0..rounds(1) {
        let one_way = Duration::from_millis([150, 40, 80][round % 3]);
        run.strike([], |_| delays.send(one_way).unwrap());
        run.progress(10).await;
        // The metadata goes on, too; and nothing is acknowledged sooner than word can have come back.
        let (client, new) = (
            &run.cluster.clients()[0],
            format!("far-{round}").parse().unwrap(),
        );
        let (value, options) = (Publish::new("x"), ProduceOptions::default());
        client.publish(&new, &value, &options).await.unwrap();
        let sent = Instant::now();
        client.publish(&new, &value, &options).await.unwrap();
        assert!(
            2 * one_way <= sent.elapsed(),
            "the nodes go round the relays"
        );
        let victim = run.cluster.controller().await;
        let led = run.cluster.led(&run.topic, victim).await;
        run.strike(led, |cluster| cluster.kill(&[victim]));
        run.progress(10).await;
        delays.send(Duration::ZERO).unwrap();
        run.cluster.run(&[victim]).await;
        run.heals().await;
    }
    run.check().await;
}
