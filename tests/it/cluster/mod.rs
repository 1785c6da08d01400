//! Three real nodes: what one acknowledges, all keep, whatever happens to any of them.
//!
//! Each run has load that never ends and a number of rounds, in each of which something is done to
//! the nodes: few rounds in the default run, as many as `PILGRIMAGE_CLUSTER_ROUNDS` says on
//! demand, such as
//! `PILGRIMAGE_CLUSTER_ROUNDS=100 .ci/soak crashes cluster::kill`.
//! Afterwards the copies of every partition must be the same, byte for byte, and hold what was
//! promised.

pub mod any_node;
mod apart;
mod clock;
mod consumers;
mod copies;
mod damage;
mod delay;
mod disk;
mod elections;
mod followers;
mod half_reachable;
mod history;
mod kill;
mod load;
mod meddler;
mod members;
mod narrow;
mod network;
mod panics;
mod pause;
mod planned;
mod queues;
mod racks;
mod restore;
mod rewriting;
mod rolling;
mod run;
mod slow;
mod strict;
mod strict_consumers;
mod upgrade;

use std::path::Path;
use std::process::Stdio;

use pilgrimage::client::{ProduceOptions, Publish};
use pilgrimage::types::{Partition, TopicName, TopicPatch};

use crate::support::cluster::Cluster;
pub(crate) use crate::support::drill_topic::PARTITIONS;
use crate::support::drill_topic::read_all;
use crate::support::{Node, command, keep_deadlines, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn what_is_written_through_one_node_is_read_through_every_other_at_once() {
    let cluster = Cluster::start().await;
    let topic: TopicName = "shared".parse().unwrap();
    let patch = TopicPatch {
        partitions: Some(PARTITIONS),
        ..TopicPatch::default()
    };
    cluster.create(&topic, patch).await;
    let clients = cluster.clients();
    for (partition, writer) in clients.iter().enumerate() {
        let options = ProduceOptions {
            partition: Some(Partition(partition as u32)),
            ..ProduceOptions::default()
        };
        let message = Publish::new(format!("{partition}"));
        writer.publish(&topic, &message, &options).await.unwrap();
    }
    for reader in clients {
        let log = read_all(reader, &topic).await;
        let values: Vec<_> = log.into_values().collect();
        assert_eq!(values, [["0"], ["1"], ["2"]]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_all_start_again_without_being_told_whom_to_join_gossip_again() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    cluster.kill(&[0, 1, 2]);
    cluster.joins = false;
    cluster.run(&[0, 1, 2]).await;
    for client in cluster.clients() {
        wait_until("every node to hear of every other", || async {
            let nodes = client.cluster().await.map_or(Vec::new(), |seen| seen.nodes);
            let reports = nodes.iter().flat_map(|node| &node.report);
            reports.map(|report| report.hears.len()).eq([3, 3, 3])
        })
        .await;
        assert_eq!(client.readyz().await.unwrap().problems, [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_may_not_join_is_told_why_in_a_sentence() {
    let dir = tempfile::tempdir().unwrap();
    let first = Node::start_in(&dir.path().join("one"), &["--id", "one"]).await;
    let secret = |name: &str| {
        dir.path()
            .join(name)
            .join("cluster.key")
            .display()
            .to_string()
    };
    let refused = |storage: &str, arguments: &[&str]| said(dir.path(), storage, arguments);

    let why = refused("two", &["--id", "two", "--join", first.peers()]);
    assert!(why.contains("--cluster-secret-file"), "{why}");
    let own = secret("one");
    let same_name = [
        "--id",
        "one",
        "--join",
        first.peers(),
        "--cluster-secret-file",
        &own,
    ];
    let why = refused("three", &same_name);
    assert!(why.contains("already uses the name one"), "{why}");

    // Nor does a copy of its storage take its place.
    let (own, copy) = (dir.path().join("one"), dir.path().join("copy"));
    let copied = std::process::Command::new("cp")
        .arg("-a")
        .args([own, copy])
        .status();
    assert!(copied.unwrap().success());
    let why = refused("copy", &same_name);
    assert!(why.contains("node one is already running"), "{why}");
    let nodes = first.client().cluster().await.unwrap().nodes;
    assert_eq!((nodes.len(), nodes[0].status.as_str()), (1, "active"));
    drop(first);
}

/// What a start says that does not succeed.
fn said(dir: &Path, storage: &str, arguments: &[&str]) -> String {
    // As on a machine of its own, where nobody runs under that id.
    let ended = command(&dir.join(format!("{storage}-home")))
        .args(["start", "--listen", "127.0.0.1:0", "--storage"])
        .arg(dir.join(storage))
        .args(arguments)
        .stdout(Stdio::null())
        .output()
        .unwrap();
    assert!(!ended.status.success());
    String::from_utf8(ended.stderr).unwrap()
}
