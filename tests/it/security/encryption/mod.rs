//! Encryption at rest, as the files and the clients of real nodes show it.

mod cluster;
mod embedded;
mod error_texts;
mod leaks;
mod node;

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use pilgrimage::record::Header;
use pilgrimage_storage::{StdDisk, inspect};
use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::shell::{self, Ran};
use crate::support::{Node, wait_for, wait_until};

const NAMES: [&str; 3] = ["one", "two", "three"];
const KEY: &str = "master.key";

/// A directory with the master key [`KEY`], the storage of some nodes, and the commands' state.
struct Site(tempfile::TempDir);

impl Site {
    fn new() -> Self {
        let site = Self(tempfile::tempdir().unwrap());
        site.run(&["keys", "generate", KEY]).ok();
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn run(&self, line: &[&str]) -> Ran {
        shell::run(self.0.path(), line)
    }

    fn run_at(&self, node: &Node, line: &[&str]) -> Ran {
        self.run(&[&["--url", &node.url()], line].concat())
    }

    /// The arguments that start a node with this key file, joining `others`.
    fn arguments(&self, name: &str, key: Option<&str>, others: &[Node]) -> Vec<String> {
        let mut arguments = vec![format!("--id={name}")];
        let key = key.map(|key| self.path(key));
        arguments.extend(key.map(|key| format!("--master-key-file={}", key.display())));
        if !others.is_empty() {
            let peers: Vec<&str> = others.iter().map(Node::peers).collect();
            let secret = self.path("one/cluster.key");
            arguments.push(format!("--join={}", peers.join(",")));
            arguments.push(format!("--cluster-secret-file={}", secret.display()));
        }
        arguments
    }

    async fn start(&self, name: &str, key: Option<&str>, others: &[Node]) -> Node {
        let arguments = self.arguments(name, key, others);
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        Node::start_in(&self.path(name), &arguments).await
    }

    /// Runs a start that is expected to be refused.
    fn try_start(&self, name: &str, key: Option<&str>, others: &[Node]) -> Ran {
        let arguments = self.arguments(name, key, others);
        let mut line = vec!["start", "--listen=0", "--log-level=error", "-s", name];
        line.extend(arguments.iter().map(String::as_str));
        self.run(&line)
    }

    /// A cluster of this many voters.
    async fn cluster(&self, size: usize, key: Option<&str>) -> Vec<Node> {
        let mut nodes = Vec::new();
        for name in &NAMES[..size] {
            nodes.push(self.start(name, key, &nodes).await);
        }
        let client = nodes[0].client();
        wait_until("all nodes vote", || async {
            let seen = client.cluster().await;
            seen.is_ok_and(|seen| seen.nodes.iter().filter(|node| node.voter).count() == size)
        })
        .await;
        nodes
    }
}

/// Every file below `dir` with its contents.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => all.extend(files(&path)),
            // A running node removes files.
            false => all.extend(std::fs::read(&path).ok().map(|bytes| (path, bytes))),
        }
    }
    all
}

/// The text of every file below `dir`, to be searched.
pub(crate) struct Stolen(Vec<(PathBuf, String)>);

impl Stolen {
    pub(crate) fn from(dir: &Path) -> Self {
        let text = |(path, bytes): (_, Vec<u8>)| {
            let text = String::from_utf8_lossy(&bytes);
            (path, text.trim_end_matches('\0').to_owned())
        };
        // Preallocated, and all zeros.
        let files = files(dir).into_iter();
        let files = files.filter(|(path, _)| !path.ends_with("ballast"));
        Self(files.map(text).collect())
    }

    /// The files that hold `secret` as it is, or in base64 at any alignment.
    pub(crate) fn holding(&self, secret: &str) -> Vec<&Path> {
        let whole_groups =
            |skip: usize| &secret.as_bytes()[skip..][..(secret.len() - skip) / 3 * 3];
        let encoded = [0, 1, 2].map(|skip| STANDARD_NO_PAD.encode(whole_groups(skip)));
        let forms = || encoded.iter().map(String::as_str).chain([secret]);
        let found = self.0.iter();
        let found = found.filter(|(_, text)| forms().any(|form| text.contains(form)));
        found.map(|(path, _)| path.as_path()).collect()
    }
}

/// Sends a request until the cluster takes it; returns the response's JSON.
async fn send(node: &Node, method: &str, path: &str, body: Value) -> Value {
    let caller = Caller::anonymous(node);
    let key = uuid::Uuid::new_v4().to_string();
    wait_for(path, || async {
        let mut request = caller.request(method.parse().unwrap(), path);
        if !body.is_null() {
            request = request.json(&body);
        }
        if method == "POST" && path.ends_with("/records") {
            request = request.header("idempotency-key", &key);
        }
        let response = request.send().await.unwrap();
        let (status, text) = (response.status(), response.text().await.unwrap());
        let json: Value = serde_json::from_str(&text).unwrap_or_default();
        assert!(
            status.is_success() || json["retryable"] == true,
            "{path}: {text}"
        );
        status.is_success().then_some(json)
    })
    .await
}

async fn get(node: &Node, path: &str) -> Value {
    send(node, "GET", path, Value::Null).await
}

async fn produce(node: &Node, topic: &str, value: &str) {
    let body = json!({"records": [{"value": value}]});
    send(node, "POST", &format!("/v1/topics/{topic}/records"), body).await;
}

/// The values of partition 0, once there are at least `count`.
async fn values(node: &Node, topic: &str, query: &str, count: usize) -> Vec<String> {
    let path = format!("/v1/topics/{topic}/partitions/0/records?from=earliest&limit=1000{query}");
    wait_for("the records", || async {
        let page = get(node, &path).await;
        let records = page["records"].as_array().unwrap().iter();
        let values: Vec<String> = records
            .map(|record| record["value"].as_str().unwrap().to_owned())
            .collect();
        (count <= values.len()).then_some(values)
    })
    .await
}

/// The directory of a node's replica of partition 0.
async fn log_of(node: &Node, topic: &str) -> PathBuf {
    let topic = get(node, &format!("/v1/topics/{topic}")).await;
    let id = topic["id"].as_str().unwrap();
    node.storage().join("topics").join(id).join("0")
}

/// The valid batches of a log: segment, position and header.
fn batches(log: &Path) -> Vec<(PathBuf, u64, Header)> {
    let mut all = Vec::new();
    let scanned = inspect::scan(&StdDisk, log, |seen| {
        let header = seen.batch.header.clone();
        all.push((seen.path.to_owned(), seen.position, header));
        true
    });
    scanned.map(|_| all).unwrap_or_default()
}

fn key_ids(log: &Path) -> Vec<u32> {
    batches(log).iter().map(|(.., at)| at.key_id).collect()
}

/// XORs `pattern` into the payload of a log's batch with this index.
fn change_payload(log: &Path, index: usize, pattern: &[u8]) {
    let (path, position, header) = &batches(log)[index];
    let at = position + 128 + u64::from(header.extension_len);
    let file = std::fs::File::options().read(true).write(true).open(path);
    let (file, mut bytes) = (file.unwrap(), vec![0; pattern.len()]);
    file.read_exact_at(&mut bytes, at).unwrap();
    bytes.iter_mut().zip(pattern).for_each(|(a, b)| *a ^= b);
    file.write_all_at(&bytes, at).unwrap();
}
