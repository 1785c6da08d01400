//! A node that is much slower than its peers is held out, and returns once it keeps up.

use std::time::Duration;

use futures_util::future::join_all;
use pilgrimage::types::TopicName;
use pilgrimage_kafka_wire::messages::MetadataRequest;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::delay::relay;
use super::meddler::Meddler;
use super::network::others;
use super::run::Run;
use super::strict::{Producers, Sent};
use crate::support::caller::Caller;
use crate::support::cluster::{Cluster, NAMES, NODES, Seat, loopback, replicated};
use crate::support::kafka::Connection;
use crate::support::{Node, keep_deadlines, wait_until};

const SLOW_FLUSH: &str = "delay_exit=300000";
const HUNG_FLUSH: &str = "delay_exit=600s";

/// Waits until the findings of `caller`'s node have this text.
pub(super) async fn reports(caller: &Caller, text: &str) {
    wait_until(text, || async {
        caller.get("/v1/cluster").await.body.contains(text)
    })
    .await;
}

pub(super) async fn has_metric(caller: &Caller, cause: &str, value: u8) {
    let line = format!("pilgrimage_node_slow{{cause=\"{cause}\"}} {value}");
    wait_until(&line, || async {
        caller.get("/metrics").await.body.contains(&line)
    })
    .await;
}

/// Waits until `node` is reported as slow for this reason, is in no ISR of `topic`, and is not the controller.
pub(super) async fn is_held_out(cluster: &Cluster, topic: &TopicName, node: usize, reason: &str) {
    let (name, other) = (NAMES[node], (node + 1) % NODES);
    let text = format!("node {name} is slow: {reason}");
    reports(&cluster.caller(other), &text).await;
    let client = &cluster.clients()[other];
    wait_until("the slow node to leave", || async {
        let controller = client.cluster().await.unwrap().controller;
        let partitions = client.partitions(topic).await.unwrap().partitions;
        let mut members = partitions.iter().flat_map(|partition| &partition.isr);
        controller.is_some_and(|it| it != name) && members.all(|member| member != name)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_slow_disk_is_held_out_and_stands_in_during_a_restart_and_no_write_fails() {
    keep_deadlines();
    let (mut cluster, mut sent) = (Cluster::start().await, Sent::default());
    let [topic, later]: [TopicName; 2] = ["kept", "later"].map(|it| it.parse().unwrap());
    cluster.create(&topic, replicated()).await;
    let slow = cluster.controller().await;
    let [stays, restarts] = others(slow);
    let producers = Producers::start([cluster.caller(stays)], &topic);
    let disk = Meddler::attach(cluster.pid(slow), None, SLOW_FLUSH).await;
    is_held_out(&cluster, &topic, slow, "a flush of its disk").await;
    has_metric(&cluster.caller(slow), "disk", 1).await;
    has_metric(&cluster.caller(stays), "disk", 0).await;
    let client = cluster.clients()[stays].clone();
    client.create_topic(&later, &replicated()).await.unwrap();
    is_held_out(&cluster, &later, slow, "a flush of its disk").await;
    let (pair, settings) = (
        cluster.caller(stays),
        json!({"partitions": 6, "replication_factor": 2}),
    );
    pair.put("/v1/topics/pair", settings).await.success();
    let placed = pair
        .get("/v1/topics/pair/partitions")
        .await
        .success()
        .json();
    for partition in placed["partitions"].as_array().unwrap() {
        let replicas = partition["replicas"].as_array().unwrap();
        assert!(!replicas.contains(&json!(NAMES[slow])), "{placed}");
    }

    assert!(cluster.terminate(restarts).await.success());
    producers.progress().await;
    cluster.run(&[restarts]).await;
    is_held_out(&cluster, &topic, slow, "a flush of its disk").await;

    drop(disk);
    cluster.settled(&topic).await;
    has_metric(&cluster.caller(slow), "disk", 0).await;
    producers.finish(&mut sent).await;
    assert_eq!(sent.failures, [""; 0]);
    sent.assert_stored(&client, &topic).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_hung_disk_is_held_out_and_its_node_lets_its_clients_go() {
    keep_deadlines();
    let kafka = |seat: &Seat| format!("{}:9092", seat.host);
    let cluster = Cluster::adjusted(|seat| {
        seat.detect_failures_quickly();
        seat.flags = vec!["--kafka-listen".into(), kafka(seat)];
    });
    let mut run = Run::start("a hung disk", cluster.await).await;
    let hung = run.cluster.controller().await;
    let led = run.cluster.led(&run.topic, hung).await;
    run.strike(led.clone(), |_| {});
    let disk = Meddler::attach(run.cluster.pid(hung), None, HUNG_FLUSH).await;
    is_held_out(&run.cluster, &run.topic, hung, "a flush of its disk").await;
    run.progress(20).await;
    has_metric(&run.cluster.caller(hung), "disk", 1).await;
    // It cannot learn who leads now, but must not make a client wait for the acknowledgement's timeout.
    let path = format!("/v1/topics/kept/publish?partition={}", led[0]);
    let refused = run.cluster.caller(hung).post(&path, json!("late")).await;
    assert_eq!(refused.expect(503).field("outcome"), "refused");
    let unready = run.cluster.caller(hung).get("/readyz").await.expect(503);
    assert!(unready.body.contains("disk hangs"), "{unready:?}");
    let mut connection = Connection::open(&kafka(&run.cluster.seats[hung])).await;
    connection.send(&MetadataRequest::default()).await;
    assert_eq!(connection.frame().await, None);
    drop(disk);
    run.heals().await;
    run.progress(20).await;
    run.check().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further drill with a slow disk; needs root"]
async fn a_disk_that_stalls_again_and_again_is_held_out() {
    keep_deadlines();
    let run = Run::start("a stuttering disk", Cluster::start().await).await;
    let (cluster, stuttering) = (&run.cluster, run.cluster.controller().await);
    // Only the probe stalls, so that the node stays responsive on a busy machine.
    let probe = cluster.seats[stuttering].storage.join("flush-probe");
    let stutter = async {
        loop {
            let disk =
                Meddler::attach(cluster.pid(stuttering), Some(&probe), "delay_exit=800000").await;
            disk.harms().await;
            run.lasting(Duration::from_millis(800)).await;
            drop(disk);
            run.lasting(Duration::from_secs(3)).await;
        }
    };
    tokio::select! {
        () = stutter => {}
        () = is_held_out(cluster, &run.topic, stuttering, "its disk stalled three times") => {}
    }
    has_metric(&cluster.caller(stuttering), "disk", 1).await;
    run.progress(20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_starved_of_cpu_is_held_out() {
    keep_deadlines();
    let mut run = Run::start("a starved node", Cluster::start().await).await;
    let (cluster, starved) = (&run.cluster, run.cluster.controller().await);
    let starve = async {
        loop {
            cluster.pause(starved);
            run.lasting(Duration::from_millis(200)).await;
            cluster.resume(starved);
            run.lasting(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = starve => {}
        () = is_held_out(cluster, &run.topic, starved, "it waited for a CPU") => {}
    }
    cluster.resume(starved);
    run.heals().await;
    run.check().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further kind of slow node"]
async fn a_node_is_held_out_if_it_is_much_further_away_than_the_round_trip() {
    keep_deadlines();
    let dir = tempfile::tempdir().unwrap();
    let (mut seats, mut relays) = (loopback(dir.path()), JoinSet::new());
    seats.iter_mut().for_each(Seat::detect_failures_quickly);
    let (delays, delay) = watch::channel(Duration::ZERO);
    let listener = TcpListener::bind((seats[2].host.as_str(), 0))
        .await
        .unwrap();
    let address = listener.local_addr().unwrap().to_string();
    relays.spawn(relay(listener, seats[2].peer(), delay));
    seats[2]
        .environment
        .push(("PILGRIMAGE_PEER_ADVERTISE", address));
    let (cluster, mut sent) = (Cluster::seated(dir, seats).await, Sent::default());
    let topic = "kept".parse().unwrap();
    cluster.create(&topic, replicated()).await;
    let producers = Producers::start([cluster.caller(0)], &topic);
    delays.send(Duration::from_millis(160)).unwrap();
    is_held_out(&cluster, &topic, 2, "a round trip over its network").await;
    has_metric(&cluster.caller(2), "network", 1).await;
    delays.send(Duration::ZERO).unwrap();
    cluster.settled(&topic).await;
    producers.finish(&mut sent).await;
    sent.assert_stored(&cluster.clients()[0], &topic).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further drill with slow disks; needs root"]
async fn disks_that_are_all_slow_are_reported_and_none_is_held_out() {
    let (cluster, topic) = (Cluster::start().await, "kept".parse().unwrap());
    cluster.create(&topic, replicated()).await;
    let slow = (0..NODES).map(|node| Meddler::attach(cluster.pid(node), None, SLOW_FLUSH));
    let _disks = join_all(slow).await;
    let producers = Producers::start([cluster.caller(0)], &topic);
    for name in NAMES {
        reports(
            &cluster.caller(0),
            &format!("the disk of node {name} is slow"),
        )
        .await;
    }
    producers.finish(&mut Sent::default()).await;
    for node in 0..NODES {
        assert!(!cluster.log(node).contains("holding a slow node out"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_single_node_reports_its_slow_or_hung_disk_until_it_recovers() {
    keep_deadlines();
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller.topic("t", &["first"]).await;
    for harm in [SLOW_FLUSH, HUNG_FLUSH] {
        let disk = Meddler::attach(node.pid(), None, harm).await;
        let reported = async {
            reports(&caller, "is slow: a flush takes").await;
            has_metric(&caller, "disk", 1).await;
            drop(disk);
        };
        tokio::join!(caller.publish("t", "next"), reported);
        has_metric(&caller, "disk", 0).await;
    }
}
