//! A node that has lost its volume never endangers the others, and gets its replicas back.

use std::cell::RefCell;
use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use pilgrimage::client::{Client, ProduceOptions, Publish, Read};
use pilgrimage::types::{Partition, TopicName};

use crate::cluster::reserve_subnet;
use crate::support::trio::{all_in_sync, replicated};
use crate::support::{command, wait_until};

const EXPECT: &[&str] = &["--bootstrap-expect", "3"];
const RECORDS: u32 = 12;
const HTTP_PORT: u16 = 8080;
const PEER_PORT: u16 = 9080;

/// Nodes `n0` to `n2` at fixed addresses. Each lists all three in `--join`.
struct Trio {
    processes: [Option<Child>; 3],
    /// No other test can take an address in it while its node is down.
    subnet: String,
    dir: tempfile::TempDir,
}

impl Drop for Trio {
    fn drop(&mut self) {
        for node in 0..3 {
            self.kill(node);
            if std::thread::panicking() {
                println!("n{node}:\n{}", self.log(node));
            }
        }
    }
}

fn orders() -> TopicName {
    "orders".parse().unwrap()
}

impl Trio {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        pilgrimage::cluster::ClusterSecret::read_or_create(dir.path()).unwrap();
        Self {
            processes: [None, None, None],
            subnet: reserve_subnet(),
            dir,
        }
    }

    /// A cluster of three voters with [`RECORDS`] records on each node.
    async fn filled() -> Self {
        let mut trio = Self::new();
        (0..3).for_each(|node| trio.start(node, EXPECT));
        trio.formed().await;
        let (client, topic) = (trio.client(0), orders());
        client.create_topic(&topic, &replicated()).await.unwrap();
        all_in_sync(&client, &topic).await;
        for number in 0..RECORDS {
            let options = ProduceOptions {
                partition: Some(Partition(number % crate::storage::crash::PARTITIONS)),
                ..ProduceOptions::default()
            };
            let value = Publish::new(number.to_string());
            client.publish(&topic, &value, &options).await.unwrap();
        }
        trio
    }

    fn storage(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("n{node}"))
    }

    /// What the node's latest process has logged.
    fn log(&self, node: usize) -> String {
        std::fs::read_to_string(self.storage(node).with_extension("log")).unwrap_or_default()
    }

    fn host(&self, node: usize) -> String {
        format!("{}.{}", self.subnet, node + 1)
    }

    fn peer(&self, node: usize) -> String {
        format!("{}:{PEER_PORT}", self.host(node))
    }

    fn client(&self, node: usize) -> Client {
        Client::new(&format!("http://{}:{HTTP_PORT}", self.host(node))).unwrap()
    }

    /// Starts a node and does not wait for it.
    fn start(&mut self, node: usize, arguments: &[&str]) {
        let join = [0, 1, 2].map(|node| self.peer(node)).join(",");
        let (host, storage) = (self.host(node), self.storage(node));
        let mut start = command(self.dir.path());
        start.args(["start", "--id", &format!("n{node}"), "--join", &join]);
        start.args(["--listen", &format!("{host}:{HTTP_PORT}")]);
        start.args(["--peer-listen", &self.peer(node), "--allowed-hosts", &host]);
        start.arg("--cluster-secret-file");
        start.arg(self.dir.path().join("cluster.key"));
        start.arg("--storage").arg(&storage).args(arguments);
        start.stderr(File::create(storage.with_extension("log")).unwrap());
        self.processes[node] = Some(start.stdout(Stdio::null()).spawn().unwrap());
    }

    fn kill(&mut self, node: usize) {
        if let Some(mut process) = self.processes[node].take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    fn wipe(&mut self, node: usize) {
        self.kill(node);
        std::fs::remove_dir_all(self.storage(node)).unwrap();
    }

    /// Waits until the node's process has failed, and returns its log.
    async fn refused(&mut self, node: usize) -> String {
        let process = self.processes[node].as_mut().unwrap();
        wait_until("the node to exit", || {
            std::future::ready(process.try_wait().unwrap().is_some())
        })
        .await;
        assert_eq!(process.wait().unwrap().code(), Some(1));
        self.log(node)
    }

    async fn ready(&self, node: usize) {
        let (client, last) = (self.client(node), RefCell::new(String::new()));
        wait_until("readiness", || async {
            let health = client.readyz().await;
            let said = format!("n{node}: {health:?}");
            if last.replace(said.clone()) != said {
                println!("{said}");
            }
            health.is_ok_and(|health| health.status == "ok")
        })
        .await;
    }

    /// Waits until the node's `/readyz` mentions `text`, whatever its status.
    async fn reports(&self, node: usize, text: &str) {
        // Installs the TLS provider that reqwest needs.
        let url = format!("{}/readyz", self.client(node).url().trim_end_matches('/'));
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        wait_until(text, || async {
            let Ok(response) = http.get(&url).send().await else {
                return false;
            };
            response.text().await.is_ok_and(|body| body.contains(text))
        })
        .await;
    }

    /// Waits until each node sees a cluster of three voters.
    async fn formed(&self) {
        for node in 0..3 {
            let client = self.client(node);
            wait_until("three voters", || async {
                let nodes = client.nodes().await;
                nodes.is_ok_and(|list| list.nodes.iter().filter(|node| node.voter).count() == 3)
            })
            .await;
        }
    }

    async fn serves_every_record(&self, node: usize) {
        let client = self.client(node);
        wait_until("every record", || async {
            let page = client.read(&orders(), None, &Read::default()).await;
            page.is_ok_and(|page| page.records.len() == RECORDS as usize)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_expect_founds_one_cluster_and_only_when_all_nodes_confirm() {
    let mut trio = Trio::new();
    (0..2).for_each(|node| trio.start(node, EXPECT));
    for node in 0..2 {
        trio.reports(node, "that they have none; 2 did").await;
    }
    trio.start(2, EXPECT);
    trio.formed().await;

    // Two lost volumes are not enough for a second cluster, whether the third node runs or not.
    trio.kill(2);
    for node in 0..2 {
        trio.wipe(node);
    }
    (0..2).for_each(|node| trio.start(node, EXPECT));
    trio.reports(0, "that they have none; 2 did").await;
    trio.start(2, EXPECT);
    trio.reports(2, "it waits for other nodes of its cluster")
        .await;
    for node in 0..2 {
        trio.reports(node, "2 did, and 1 may have one").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_all_bootstrap_at_once_found_one_cluster() {
    let mut trio = Trio::new();
    (0..3).for_each(|node| trio.start(node, &["--bootstrap"]));
    trio.formed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_intact_quorum_names_the_stranger_keeps_running_and_does_not_follow_it() {
    let mut trio = Trio::filled().await;
    (0..3).for_each(|node| trio.kill(node));
    trio.wipe(0);
    trio.start(0, &["--bootstrap"]);
    trio.ready(0).await;

    let mut follow = command(trio.dir.path());
    follow.args(["cluster", "recover", "--follow", "--yes", "--storage"]);
    let followed = follow.arg(trio.storage(1)).output().unwrap();
    assert!(followed.status.success(), "{followed:?}");
    trio.start(1, &[]);
    let log = trio.refused(1).await;
    assert!(
        log.contains("was not recovered from this node's cluster"),
        "{log}"
    );

    // The refusal has cost the node nothing: it is still half of the quorum.
    let stranger = format!("node n0 at {} is foreign", trio.peer(0));
    trio.start(1, &[]);
    trio.reports(1, &stranger).await;
    trio.start(2, &[]);
    trio.serves_every_record(1).await;
    trio.reports(2, &stranger).await;
    trio.ready(2).await;
    let findings = trio.client(2).cluster().await.unwrap().findings;
    assert!(findings.iter().any(|found| found.text.contains(&stranger)));

    // It is the stranger that is refused, and even it is told to keep its data.
    trio.kill(0);
    trio.start(0, &["--bootstrap"]);
    let log = trio.refused(0).await;
    assert!(log.contains("Keep this directory"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_wipe_that_waits_for_readiness_loses_nothing() {
    let mut trio = Trio::filled().await;
    for node in 0..3 {
        trio.wipe(node);
        trio.start(node, EXPECT);
        trio.ready(node).await;
        let (client, name) = (trio.client(node), format!("n{node}"));
        for partition in client.partitions(&orders()).await.unwrap().partitions {
            assert!(partition.isr.contains(&name), "{partition:?}");
        }
        let nodes = client.nodes().await.unwrap().nodes;
        assert!(nodes.iter().any(|node| node.id == name && node.voter));
    }
    trio.serves_every_record(2).await;

    // Scripts that still replace the node themselves may come too late.
    let client = trio.client(0);
    wait_until("the former selves to be removed", || async {
        client.nodes().await.is_ok_and(|list| list.nodes.len() == 3)
    })
    .await;
    let mut replace = command(trio.dir.path());
    replace.args(["node", "replace", "n2", "--wait", "--url", client.url()]);
    let replaced = replace.output().unwrap();
    let said = String::from_utf8_lossy(&replaced.stdout);
    assert_eq!(
        said, "The replicas of node n2 are on node n2.\n",
        "{replaced:?}"
    );
}
