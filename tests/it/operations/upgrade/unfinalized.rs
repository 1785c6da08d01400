//! A cluster on the data of a release, which runs at its own level, or at least at 9, until it is finalized.

use futures_util::future::join_all;
use serde_json::Value;
use tempfile::TempDir;

use super::reserve_peers;
use crate::support::api::Api;
use crate::support::released::extract;
use crate::support::{Node, command, own_address};

pub struct Unfinalized {
    pub nodes: Vec<Node>,
    /// What the archive says that they hold.
    pub expected: Value,
    dir: TempDir,
    peers: [String; 3],
}

impl Unfinalized {
    pub async fn start(archive: &str) -> Self {
        let (dir, expected) = extract(archive, "cluster");
        let _reserved = reserve_peers(&expected).await;
        let peers = [(); 3].map(|()| own_address());
        let nodes = Vec::new();
        let mut cluster = Self {
            nodes,
            expected,
            dir,
            peers,
        };
        cluster.nodes = join_all((0..3).map(|index| cluster.start_node(index))).await;
        Api::of(&cluster.nodes[0]).wait_in_sync(3).await;
        cluster
    }

    pub async fn start_node(&self, index: usize) -> Node {
        let (name, join) = (format!("n{}", index + 1), self.peers.join(","));
        let peer = &self.peers[index];
        let arguments = ["--id", &name, "--peer-listen", peer, "--join", &join];
        Node::start_in(&self.dir.path().join("cluster").join(&name), &arguments).await
    }

    /// Runs `pilgrimage cluster ACTION`, and returns whether it has succeeded and what it has printed.
    pub fn run(&self, action: &str) -> (bool, String) {
        let mut command = command(self.dir.path());
        command.args(["cluster", action]);
        let output = command.env("PILGRIMAGE_URL", self.nodes[0].url()).output();
        let output = output.unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat());
        (output.status.success(), printed.unwrap())
    }

    pub fn finalize(&self) {
        let (is_done, said) = self.run("finalize");
        assert!(is_done, "{said}");
    }
}
