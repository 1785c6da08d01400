//! Consumers whose nodes lose one another, and whose clocks jump: a pipeline makes one record of each
//! all the same.

use std::process::Command;
use std::time::Duration;

use pilgrimage::client::{Client, ProduceOptions, Publish};
use pilgrimage::types::TopicPatch;

use super::PARTITIONS;
use super::apart::{apart, done};
use super::clock;
use super::network::{self, CUTS};
use crate::consumers::pipeline::{Pipeline, fill, topics};
use crate::support::cluster::{Cluster, rounds};
use crate::support::{Node, wait_until};

async fn pipeline(cluster: &Cluster) -> Pipeline {
    for topic in topics() {
        let patch = TopicPatch {
            partitions: Some(PARTITIONS),
            ..TopicPatch::default()
        };
        cluster.create(&topic, patch).await;
    }
    let clients = cluster.clients();
    fill(&clients[0], &topics()[0], 0).await;
    Pipeline::start(clients.iter().map(|client| client.url().to_owned()))
}

#[test]
#[ignore = "soak: combines a drill and a workload that have their own tests; needs root"]
fn a_pipeline_over_cut_networks_makes_one_record_of_each() {
    let name = "cluster::consumers::a_pipeline_over_cut_networks_makes_one_record_of_each";
    apart(name, network::TOOLS, || async {
        let cluster = network::cluster().await;
        let pipeline = pipeline(&cluster).await;
        let [_, out] = topics();
        for round in 0..rounds(2) {
            pipeline.progress(50).await;
            let (what, cut) = CUTS[round % CUTS.len()];
            println!("{what}");
            let leader = cluster.leader(&out, round as u32 % PARTITIONS).await;
            cut(leader, cluster.controller().await);
            // Where nobody meets anybody, nobody gets on.
            if !what.starts_with("nobody meets") {
                pipeline.progress(50).await;
            }
            network::whole();
            cluster.settled(&out).await;
        }
        pipeline.check(&cluster.clients()[0]).await;
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: combines a drill and a workload that have their own tests"]
async fn a_pipeline_whose_nodes_clocks_jump_makes_one_record_of_each() {
    let dir = tempfile::tempdir().unwrap();
    let seats = clock::seats(dir.path(), false);
    let cluster = Cluster::seated(dir, seats).await;
    let pipeline = pipeline(&cluster).await;
    for round in 0..rounds(3) {
        pipeline.progress(50).await;
        let offset = ["+10y", "-10y", "+25h", "-1h"][round % 4];
        clock::set(cluster.dir(), round % cluster.clients().len(), offset);
        pipeline.progress(50).await;
    }
    let patient: &Client = &cluster.clients()[0];
    pipeline.check(patient).await;
}

/// Where the reader's end of the connection is.
const READER: &str = "40000";

#[test]
#[ignore = "needs root"]
fn a_reader_of_events_that_vanishes_without_a_word_takes_no_record_with_it() {
    let name = "cluster::consumers::a_reader_of_events_that_vanishes_without_a_word_takes_no_record_with_it";
    apart(name, &["curl", "iptables-legacy", "unshare"], || async {
        let node = Node::start().await;
        let client = node.client();
        let topic = "t".parse().unwrap();
        let send = async |value: &str| {
            let (publish, options) = (Publish::new(value.to_owned()), ProduceOptions::default());
            client.publish(&topic, &publish, &options).await.unwrap();
        };
        send("had").await;
        let out = node.storage().join("events");
        let mut reader = Command::new("curl")
            .args(["-sN", "--local-port", READER])
            .arg(format!(
                "{}/v1/groups/g/events?topics=t&commit=auto",
                node.url()
            ))
            .stdout(std::fs::File::create(&out).unwrap())
            .spawn()
            .unwrap();
        let committed = async || {
            let group = client.group(&"g".parse().unwrap()).await;
            group.is_ok_and(|group| group.offsets.iter().any(|at| at.offset == Some(1)))
        };
        wait_until("what the reader has had is committed", committed).await;

        for way in ["--dport", "--sport"] {
            done(&format!(
                "iptables-legacy -A INPUT -p tcp {way} {READER} -j DROP"
            ));
        }
        send("not had").await;
        let mut other = client.consumer("g".parse().unwrap(), vec!["t".into()]);
        let mut rest = Vec::new();
        while rest.is_empty() {
            let polled = other.poll(Duration::from_secs(1)).await.unwrap();
            rest.extend(polled.into_iter().map(|polled| polled.record.offset));
        }
        assert_eq!(rest, [1]);
        reader.kill().unwrap();
        reader.wait().unwrap();
    });
}
