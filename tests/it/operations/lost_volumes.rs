//! A node that has lost its volume never endangers the others, and gets its replicas back.

use pilgrimage::client::{ProduceOptions, Publish, Read};
use pilgrimage::types::{Partition, TopicName};
use reqwest::Method;
use serde_json::Value;

use crate::support::api::Api;
use crate::support::cluster::{Cluster, Seat, all_in_sync, loopback_for, replicated};
use crate::support::{command, eventually, keep_deadlines, require, wait_until};

const EXPECT: &[&str] = &["--bootstrap-expect", "3"];
const RECORDS: u32 = 12;

fn orders() -> TopicName {
    "orders".parse().unwrap()
}

/// The seats `n0` to `n2`, and a secret that outlives their volumes.
fn unfounded() -> Cluster {
    keep_deadlines();
    let dir = tempfile::tempdir().unwrap();
    pilgrimage_cluster::ClusterSecret::read_or_create(dir.path()).unwrap();
    let seats = loopback_for(dir.path(), &["n0", "n1", "n2"]);
    let mut cluster = Cluster::stopped(dir, seats);
    cluster.joins = false;
    cluster
}

/// Three voters with [`RECORDS`] records on each node.
async fn filled() -> Cluster {
    let mut trio = unfounded();
    (0..3).for_each(|node| trio.boot(node, EXPECT));
    trio.formed().await;
    let (client, topic) = (trio.nodes[0].client(), orders());
    client.create_topic(&topic, &replicated()).await.unwrap();
    all_in_sync(&client, &topic).await;
    for number in 0..RECORDS {
        let options = ProduceOptions {
            partition: Some(Partition(number % crate::support::drill_topic::PARTITIONS)),
            ..ProduceOptions::default()
        };
        let value = Publish::new(number.to_string());
        client.publish(&topic, &value, &options).await.unwrap();
    }
    trio
}

impl Cluster {
    /// Gives a node these flags, and lists all three nodes in its `--join`.
    fn configure(&mut self, node: usize, flags: &[&str]) {
        let join = Vec::from_iter(self.seats.iter().map(Seat::peer)).join(",");
        let secret = self.dir().join("cluster.key").display().to_string();
        let flags = [&["--join", &join, "--cluster-secret-file", &secret], flags].concat();
        self.seats[node].flags = flags.into_iter().map(str::to_owned).collect();
    }

    fn boot(&mut self, node: usize, flags: &[&str]) {
        self.configure(node, flags);
        self.spawn(node);
    }

    fn wipe_volume(&mut self, node: usize) {
        self.kill(&[node]);
        std::fs::remove_dir_all(&self.seats[node].storage).unwrap();
    }

    async fn is_ready(&self, node: usize) {
        eventually("readiness", async || {
            let health = self.clients()[node].readyz().await;
            let is_ok = health.as_ref().is_ok_and(|health| health.status == "ok");
            require(is_ok, format!("n{node}: {health:?}"))
        })
        .await;
    }

    /// Waits until the node's `/readyz` mentions `text`, whatever its status.
    async fn reports(&self, node: usize, text: &str) {
        let api = Api::of(&self.nodes[node]);
        eventually(text, async || {
            let reply = api
                .attempt(Method::GET, "/readyz", &Value::Null, "")
                .await?;
            require(reply.body.contains(text), &reply.body)
        })
        .await;
    }

    /// Waits until each node sees a cluster of three voters.
    async fn formed(&self) {
        for node in &self.nodes {
            Api::of(node).voters(3).await;
        }
    }

    async fn serves_every_record(&self, node: usize) {
        let client = self.nodes[node].client();
        wait_until("every record", || async {
            let page = client.read(&orders(), None, &Read::default()).await;
            page.is_ok_and(|page| page.records.len() == RECORDS as usize)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_expect_founds_one_cluster_and_only_when_all_nodes_confirm() {
    let mut trio = unfounded();
    (0..2).for_each(|node| trio.boot(node, EXPECT));
    for node in 0..2 {
        trio.reports(node, "that they have none; 2 did").await;
    }
    trio.boot(2, EXPECT);
    trio.formed().await;

    // Two lost volumes are not enough for a second cluster, whether the third node runs or not.
    trio.kill(&[2]);
    for node in 0..2 {
        trio.wipe_volume(node);
    }
    (0..2).for_each(|node| trio.boot(node, EXPECT));
    trio.reports(0, "that they have none; 2 did").await;
    trio.boot(2, EXPECT);
    trio.reports(2, "it waits for other nodes of its cluster")
        .await;
    for node in 0..2 {
        trio.reports(node, "2 did, and 1 may have one").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_all_bootstrap_at_once_found_one_cluster() {
    let mut trio = unfounded();
    (0..3).for_each(|node| trio.boot(node, &["--bootstrap"]));
    trio.formed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_intact_quorum_names_the_stranger_keeps_running_and_does_not_follow_it() {
    let mut trio = filled().await;
    trio.kill(&[0, 1, 2]);
    trio.wipe_volume(0);
    trio.boot(0, &["--bootstrap"]);
    trio.is_ready(0).await;

    let mut follow = command(trio.dir());
    follow.args(["cluster", "recover", "--follow", "--yes", "--storage"]);
    let followed = follow.arg(&trio.seats[1].storage).output().unwrap();
    assert!(followed.status.success(), "{followed:?}");
    trio.configure(1, &[]);
    let log = trio.refusal(1);
    assert!(
        log.contains("was not recovered from this node's cluster"),
        "{log}"
    );

    // The refusal has cost the node nothing: it is still half of the quorum.
    let stranger = format!("node n0 at {} is foreign", trio.seats[0].peer());
    trio.boot(1, &[]);
    trio.reports(1, &stranger).await;
    trio.boot(2, &[]);
    trio.serves_every_record(1).await;
    trio.reports(2, &stranger).await;
    trio.is_ready(2).await;
    let findings = trio.nodes[2].client().cluster().await.unwrap().findings;
    assert!(findings.iter().any(|found| found.text.contains(&stranger)));

    // It is the stranger that is refused, and even it is told to keep its data.
    trio.kill(&[0]);
    trio.configure(0, &["--bootstrap"]);
    let log = trio.refusal(0);
    assert!(log.contains("Keep this directory"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_wipe_that_waits_for_readiness_loses_nothing() {
    let mut trio = filled().await;
    for node in 0..3 {
        trio.wipe_volume(node);
        trio.boot(node, EXPECT);
        trio.is_ready(node).await;
        let (client, name) = (trio.nodes[node].client(), format!("n{node}"));
        for partition in client.partitions(&orders()).await.unwrap().partitions {
            assert!(partition.isr.contains(&name), "{partition:?}");
        }
        let nodes = client.nodes().await.unwrap().nodes;
        assert!(nodes.iter().any(|node| node.id == name && node.voter));
    }
    trio.serves_every_record(2).await;

    // Scripts that still replace the node themselves may come too late.
    let client = trio.nodes[0].client();
    wait_until("the former selves to be removed", || async {
        client.nodes().await.is_ok_and(|list| list.nodes.len() == 3)
    })
    .await;
    let mut replace = command(trio.dir());
    replace.args(["node", "replace", "n2", "--wait", "--url", client.url()]);
    let replaced = replace.output().unwrap();
    let said = String::from_utf8_lossy(&replaced.stdout);
    assert_eq!(
        said, "The replicas of node n2 are on node n2.\n",
        "{replaced:?}"
    );
}
