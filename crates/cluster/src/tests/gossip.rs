//! Nodes that hear of each other over real sockets, and what they must not hear.

use std::collections::BTreeSet;

use chitchat::{ChitchatId, ChitchatMessage, Deserializable, Serializable};
use tokio::net::UdpSocket;

use super::*;
use crate::datagram::{DATAGRAM_BYTES, Opened, Sealer};
use crate::secret::Purpose;

const INTERVAL: Duration = Duration::from_millis(50);

fn options(
    secret: &ClusterSecret,
    node: u32,
    generation: u64,
    seeds: &[SocketAddr],
) -> GossipOptions {
    GossipOptions {
        node: NodeId(node),
        name: format!("node-{node}").try_into().unwrap(),
        generation,
        listen: ([127, 0, 0, 1], 0).into(),
        advertise: None,
        seeds: seeds.iter().map(SocketAddr::to_string).collect(),
        secret: secret.clone(),
        interval: INTERVAL,
        http: format!("host-{node}:8080"),
        peer: format!("host-{node}:8081"),
    }
}

async fn start(options: GossipOptions) -> (Gossip, Tasks) {
    let tasks = Tasks::new();
    (Gossip::start(options, &tasks).await.unwrap(), tasks)
}

fn nodes(live: &Live) -> BTreeSet<u32> {
    live.keys().map(|node| node.0).collect()
}

async fn hears(gossip: &Gossip, what: &str, holds: impl Fn(&Live) -> bool) -> Live {
    let mut live = gossip.live();
    let waited = tokio::time::timeout(PATIENCE, live.wait_for(|live| holds(live))).await;
    match waited {
        Ok(live) => live.unwrap().clone(),
        Err(_) => panic!("{what} was not heard: {:?}", gossip.live().borrow()),
    }
}

#[tokio::test]
async fn three_nodes_hear_of_each_other_of_what_they_say_and_of_who_falls_silent() {
    let secret = ClusterSecret::generate();
    let (one, one_tasks) = start(options(&secret, 1, 5, &[])).await;
    let (two, two_tasks) = start(options(&secret, 2, 5, &[one.address()])).await;
    let (three, three_tasks) = start(options(&secret, 3, 5, &[one.address()])).await;
    let all = BTreeSet::from([1, 2, 3]);
    for gossip in [&one, &three] {
        hears(gossip, "all", |live| nodes(live) == all).await;
    }
    let live = hears(&two, "all", |live| nodes(live) == all).await;
    let entry = &live[&NodeId(3)];
    let expected = GossipEntry {
        name: "node-3".try_into().unwrap(),
        generation: 5,
        gossip: three.address(),
        http: Some("host-3:8080".into()),
        peer: Some("host-3:8081".into()),
        since: entry.since,
    };
    assert_eq!(*entry, expected);

    assert_eq!(three_tasks.shutdown(PATIENCE).await, Ok(()));
    let rest = BTreeSet::from([1, 2]);
    for gossip in [&one, &two] {
        hears(gossip, "the silence of 3", |live| nodes(live) == rest).await;
    }

    // The next process of the node, at another address.
    let (_three, three_tasks) = start(options(&secret, 3, 6, &[two.address()])).await;
    hears(&one, "the return of 3", |live| {
        let three = live.get(&NodeId(3));
        nodes(live) == all && three.is_some_and(|entry| entry.generation == 6)
    })
    .await;
    for tasks in [one_tasks, two_tasks, three_tasks] {
        assert_eq!(tasks.shutdown(PATIENCE).await, Ok(()));
    }
}

#[tokio::test]
async fn who_does_not_hold_the_secret_is_not_heard_and_hears_nothing() {
    let secret = ClusterSecret::generate();
    let (one, _one_tasks) = start(options(&secret, 1, 5, &[])).await;
    let (two, _two_tasks) = start(options(&secret, 2, 5, &[one.address()])).await;
    let stranger = options(
        &ClusterSecret::generate(),
        3,
        5,
        &[one.address(), two.address()],
    );
    let (stranger, _stranger_tasks) = start(stranger).await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for n in 0..2000_usize {
        let garbage: Vec<u8> = (0..n % 700)
            .map(|i| (i * n % 251).to_le_bytes()[0])
            .collect();
        socket.send_to(&garbage, one.address()).await.unwrap();
    }
    let both = BTreeSet::from([1, 2]);
    until("refusals", || {
        100 < one.refused().datagrams() && 5 < two.refused().datagrams()
    })
    .await;
    for gossip in [&one, &two] {
        hears(gossip, "nobody else", |live| nodes(live) == both).await;
    }
    assert_eq!(nodes(&stranger.live().borrow()), BTreeSet::from([3]));
    let mut buffer = [0; 64];
    let answered = socket.try_recv_from(&mut buffer);
    assert!(answered.is_err(), "garbage was answered");
}

#[tokio::test]
async fn a_long_value_and_a_taken_address_are_refused() {
    let secret = ClusterSecret::generate();
    let (one, tasks) = start(options(&secret, 1, 5, &[])).await;
    let long = GossipOptions {
        http: "x".repeat(257),
        ..options(&secret, 2, 5, &[])
    };
    let refused = Gossip::start(long, &tasks).await;
    assert!(matches!(refused, Err(GossipError::TooLong(257))));
    let taken = GossipOptions {
        listen: one.address(),
        ..options(&secret, 2, 5, &[])
    };
    let refused = Gossip::start(taken, &tasks).await;
    assert!(matches!(refused, Err(GossipError::Listen { .. })));
}

/// A request whose digest names one process, with an id so long that the digest of the response
/// leaves chitchat the 100 bytes that it needs for values. About 1,300 processes do the same.
fn syn_with_a_full_digest(address: SocketAddr) -> Vec<u8> {
    let syn = ChitchatMessage::Syn {
        cluster_id: "pilgrimage/1".into(),
        digest: Default::default(),
    };
    let empty = syn.serialize_to_vec();
    // `Digest` has no public constructor: its entry goes between the header and the cluster id.
    let mut bytes = empty[..4].to_vec();
    1_u16.serialize(&mut bytes);
    ChitchatId::new("x".repeat(65_321), 1, address).serialize(&mut bytes);
    for heartbeat_or_version in [1_u64, 0, 0] {
        heartbeat_or_version.serialize(&mut bytes);
    }
    bytes.extend(&empty[6..]);
    bytes
}

#[tokio::test]
async fn a_message_that_fills_a_datagram_before_encryption_arrives() {
    let secret = ClusterSecret::generate();
    // No rounds of its own: the node sends nothing but responses.
    let quiet = GossipOptions {
        interval: Duration::from_secs(3600),
        ..options(&secret, 1, 5, &[])
    };
    let (node, _tasks) = start(quiet).await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut sealer = Sealer::new(&secret.key(Purpose::Gossip), NodeId(2), Refused::default());
    let syn = syn_with_a_full_digest(socket.local_addr().unwrap());
    let mut buffer = vec![0; DATAGRAM_BYTES];
    let exchange = async {
        // The first request only learns the node's session.
        for _ in 0..2 {
            let request = sealer.seal(node.address(), &syn).unwrap();
            socket.send_to(&request, node.address()).await.unwrap();
            let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
            assert!(sealer.open(from, &buffer[..length]) == Opened::Nothing);
        }
        let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
        sealer.open(from, &buffer[..length])
    };
    let opened = tokio::time::timeout(PATIENCE, exchange).await;
    let Opened::Gossip(response) = opened.expect("the response was not sent") else {
        panic!("the response is incomplete");
    };
    let whole = sealer.seal(node.address(), &response);
    assert!(whole.is_none(), "{} bytes are too few", response.len());
    let response = ChitchatMessage::deserialize(&mut response.as_slice()).unwrap();
    assert!(matches!(response, ChitchatMessage::SynAck { .. }));
}
