//! A cluster from before 0.8.0 is raised to level 9 before it serves, and only once all its nodes support that.

use std::path::PathBuf;
use std::process::Command;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::{TcpSocket, UdpSocket};

use super::reserve_peers;
use crate::support::api::Api;
use crate::support::released::{assert_partitions, assert_records, extract, list, opens_whole};
use crate::support::{
    ANY_PORT, Node, binary, eventually, http, isolated, keep_deadlines, own_address, require,
    wait_until,
};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
/// The description of the migration that keeps versions before 0.8.0 out of a directory.
const MIGRATED: &str = "level 9";
/// A catalog entry that the raise writes.
const EXACT_SIZES: &str = "cluster/exact-sizes-since";

/// The three directories of an archive, at new addresses.
struct OldCluster {
    dir: TempDir,
    expected: Value,
    peers: [String; 3],
    _reserved: Vec<(UdpSocket, TcpSocket)>,
}

impl OldCluster {
    async fn extract(archive: &str) -> Self {
        keep_deadlines();
        let (dir, expected) = extract(archive, "cluster");
        Self {
            dir,
            _reserved: reserve_peers(&expected).await,
            expected,
            peers: [(); 3].map(|()| own_address()),
        }
    }

    fn storage(&self, name: &str) -> PathBuf {
        self.dir.path().join("cluster").join(name)
    }

    fn command(&self, binary: &str, name: &str) -> Command {
        let index = NAMES.iter().position(|it| *it == name);
        let peer = index.map_or_else(own_address, |index| self.peers[index].clone());
        let mut node = isolated(Command::new(binary), self.dir.path());
        node.args(["start", "--id", name, "--peer-listen", &peer]);
        node.args(["--join", &self.peers.join(",")]);
        if index.is_none() {
            node.arg("--cluster-secret-file");
            node.arg(self.storage("n1").join("cluster.key"));
        }
        node
    }

    async fn start(&self, binary: &str, name: &str) -> Node {
        Node::start_as(self.command(binary, name), &self.storage(name), ANY_PORT).await
    }

    /// Starts this version, and does not wait for it.
    fn spawn(&self, name: &str) -> Node {
        let node = self.command(binary(), name);
        Node::spawn(node, &self.storage(name), &own_address())
    }

    /// Whether the files of a node's metadata contain `text`.
    fn stores(&self, name: &str, text: &str) -> bool {
        ["metadata.db", "metadata.db-wal"].iter().any(|file| {
            let bytes = std::fs::read(self.storage(name).join(file)).unwrap_or_default();
            String::from_utf8_lossy(&bytes).contains(text)
        })
    }

    /// Reads a partition in a way that every version knows.
    async fn is_served_by(&self, node: &Node) {
        let route = "/v1/topics/segments/partitions/0/records?replica=leader";
        let (found, _) = Api::of(node).read_pages(route, "earliest").await;
        let stored = &self.expected["records"]["segments"][0];
        assert_records(&found, list(stored), "segments/0");
    }

    async fn opens_whole(&self) {
        let join = self.peers.join(",");
        let nodes: Vec<_> = std::iter::zip(NAMES, &self.peers)
            .map(|(name, peer)| (name, vec!["--peer-listen", peer, "--join", &join]))
            .collect();
        let folder = self.dir.path().join("cluster");
        opens_whole(&folder, &nodes, self.expected.clone()).await;
    }
}

/// Waits until the node's readiness check responds with this status and text.
async fn reports(node: &Node, status: u16, text: &str) {
    eventually(&format!("{status} and \"{text}\""), async || {
        let response = http().get(format!("{}/readyz", node.url())).send().await;
        let response = response.map_err(|error| error.to_string())?;
        let has_status = response.status() == status;
        let found = response.text().await.map_err(|error| error.to_string())?;
        require(has_status && found.contains(text), found)
    })
    .await;
}

async fn level(node: &Node) -> Value {
    Api::of(node).get("/v1/cluster/level").await["level"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_does_not_raise_the_level_and_no_kill_spoils_the_raise() {
    let cluster = OldCluster::extract("store-a651178").await;
    let mut nodes = vec![cluster.spawn("n1"), cluster.spawn("n2")];
    for node in &nodes {
        reports(node, 503, "--finalize-without n3").await;
    }
    nodes.iter_mut().for_each(Node::kill);
    for name in ["n1", "n2"] {
        assert!(!cluster.stores(name, MIGRATED) && !cluster.stores(name, EXACT_SIZES));
    }

    // The entry is in one node's Raft log, and may not be committed yet.
    let mut nodes = NAMES.map(|name| cluster.spawn(name));
    wait_until("the raise to begin", || async {
        NAMES.iter().any(|name| cluster.stores(name, EXACT_SIZES))
    })
    .await;
    nodes.iter_mut().for_each(Node::kill);

    let mut nodes = join_all(NAMES.map(|name| cluster.start(binary(), name))).await;
    for node in &nodes {
        assert_eq!(level(node).await, json!(9));
    }
    nodes.iter_mut().for_each(Node::kill);

    cluster.opens_whole().await;
    for name in NAMES {
        assert!(cluster.stores(name, MIGRATED) && cluster.stores(name, EXACT_SIZES));
        assert!(!cluster.stores(name, "level 10") && !cluster.stores(name, "founded-level"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_raised_without_a_node_that_the_operator_calls_lost() {
    let cluster = OldCluster::extract("store-173f570").await;
    let first = cluster.spawn("n1");
    // An empty node is not refused meanwhile.
    let new = cluster.spawn("n4");
    let mut second = cluster.spawn("n2");
    reports(&second, 503, "--finalize-without n3").await;
    second.kill();

    let mut flagged = cluster.command(binary(), "n2");
    flagged.args(["--finalize-without", "n3"]);
    let second = Node::start_as(flagged, &cluster.storage("n2"), ANY_PORT).await;
    for node in [&first, &second, &new] {
        reports(node, 200, "").await;
        assert_eq!(level(node).await, json!(9));
    }

    // It was not lost after all, and learns the level from the others.
    let third = cluster.start(binary(), "n3").await;
    assert_eq!(level(&third).await, json!(9));
    let api = Api::of(&third);
    api.wait_in_sync(3).await;
    assert_partitions(&api, &cluster.expected).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs a build of 0.7.0"]
async fn a_roll_from_before_0_8_0_stops_at_its_first_node_and_can_be_undone() {
    let old = std::env::var("PILGRIMAGE_LEVEL_8_BINARY").expect("run .ci/soak");
    let cluster = OldCluster::extract("store-05eac2e").await;
    let mut nodes = join_all(NAMES.map(|name| cluster.start(&old, name))).await;
    Api::of(&nodes[0]).wait_in_sync(3).await;

    let refused = cluster.command(binary(), "n4");
    let mut refused = Node::spawn(refused, &cluster.storage("n4"), &own_address());
    assert!(!refused.wait_end().success());

    assert!(nodes[0].terminate().success());
    let mut new = cluster.spawn("n1");
    reports(&new, 503, "still runs on n").await;
    cluster.is_served_by(&nodes[1]).await;
    new.kill();
    nodes[0] = cluster.start(&old, "n1").await;
    Api::of(&nodes[0]).wait_in_sync(3).await;
    assert_eq!(level(&nodes[0]).await, json!(8));

    // An operator who rolls on without waiting for readiness loses no record either.
    for (node, name) in std::iter::zip(&mut nodes, NAMES) {
        node.terminate();
        *node = cluster.spawn(name);
    }
    for node in &mut nodes {
        reports(node, 200, "").await;
    }
    nodes.iter_mut().for_each(Node::kill);
    cluster.opens_whole().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs a build of 0.8.0"]
async fn the_first_new_node_finalizes_a_cluster_of_0_8_0_to_level_9() {
    let old = std::env::var("PILGRIMAGE_LEVEL_9_BINARY").expect("run .ci/soak");
    let cluster = OldCluster::extract("store-173f570").await;
    let mut nodes = join_all(NAMES.map(|name| cluster.start(&old, name))).await;
    for binary in [binary(), &old] {
        Api::of(&nodes[1]).wait_in_sync(3).await;
        assert!(nodes[0].terminate().success());
        nodes[0] = cluster.start(binary, "n1").await;
        Api::of(&nodes[0]).wait_in_sync(3).await;
        for node in &nodes {
            assert_eq!(level(node).await, json!(9));
            cluster.is_served_by(node).await;
        }
    }
}
