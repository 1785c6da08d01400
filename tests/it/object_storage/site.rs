//! The directory, object store and nodes of one test.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;

use reqwest::Method;
use rustix::process::Signal;
use serde_json::Value;

use super::minio::{ACCESS_KEY, BUCKET, Minio, SECRET_KEY};
use crate::support::api::Api;
use crate::support::cluster::{Cluster, loopback_for};
use crate::support::server::ADMIN_PASSWORD;
use crate::support::shell::{self, Ran};
use crate::support::{Node, eventually, require, wait_for};

/// Each has a fixed address, which it keeps when it restarts.
pub const NAMES: [&str; 5] = ["one", "two", "three", "new", "newer"];
/// The file of the master key, once [`Site::encrypt`] has created it.
pub const KEY: &str = "master.key";

/// The public fields apply to the nodes that start from then on.
pub struct Site {
    /// The value of `--object-store`.
    pub store: Option<String>,
    pub upload_interval: &'static str,
    pub key: Option<&'static str>,
    pub auth: bool,
    /// Overrides the variables of [`Self::command`].
    pub environment: Vec<(&'static str, String)>,
    minio: Option<Minio>,
    /// Has the addresses, directories and logs. The tests keep the processes.
    cluster: Cluster,
}

/// A running node. Killed when dropped.
pub struct Member {
    pub name: &'static str,
    pub process: Node,
    pub api: Api,
}

impl Deref for Member {
    type Target = Api;

    fn deref(&self) -> &Api {
        &self.api
    }
}

impl Member {
    /// Kills the node and deletes its storage directory.
    pub fn destroy(mut self) {
        self.process.kill();
        std::fs::remove_dir_all(self.process.storage()).unwrap();
    }

    pub async fn ready(&mut self) {
        let (name, api) = (self.name, &self.api);
        wait_for(&format!("the start of node {name}"), || {
            let ended = self.process.ended();
            assert_eq!(ended, None, "node {name} ended before it was ready");
            async {
                api.attempt(Method::GET, "/healthz", &Value::Null, "")
                    .await
                    .ok()
            }
        })
        .await;
        eventually(&format!("node {name} to be ready"), async || {
            let reply = api
                .attempt(Method::GET, "/readyz", &Value::Null, "")
                .await?;
            require(reply.is_success(), &reply.body)
        })
        .await;
    }
}

impl Site {
    pub fn without_store() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let seats = loopback_for(dir.path(), &NAMES);
        Self {
            store: None,
            upload_interval: "1s",
            key: None,
            auth: false,
            environment: Vec::new(),
            minio: None,
            cluster: Cluster::stopped(dir, seats),
        }
    }

    pub fn with_directory() -> Self {
        let mut site = Self::without_store();
        site.store = Some(site.directory_url("bucket"));
        site
    }

    pub async fn with_minio() -> Self {
        let mut site = Self::without_store();
        site.minio = Some(Minio::start(site.cluster.dir()).await);
        site.store = Some(format!("s3://{BUCKET}/some/prefix"));
        site
    }

    pub fn encrypt(&mut self) {
        self.run(&format!("keys generate {KEY}")).ok();
        self.key = Some(KEY);
    }

    pub fn minio(&mut self) -> &mut Minio {
        self.minio.as_mut().unwrap()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.cluster.dir().join(name)
    }

    pub fn directory_url(&self, name: &str) -> String {
        format!("file://{}", self.path(name).display())
    }

    /// The directory of the objects. MinIO keeps each in a directory of its own.
    pub fn bucket(&self) -> PathBuf {
        match self.minio {
            Some(_) => self.path("minio").join(BUCKET).join("some/prefix"),
            None => self.path("bucket"),
        }
    }

    /// The names of the objects that start with `prefix`.
    pub fn objects(&self, prefix: &str) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        list(&self.bucket(), "", &mut names);
        names.retain(|name| name.starts_with(prefix));
        names
    }

    /// The names of the objects that hold a topic's records, oldest first within a partition.
    pub fn data_objects(&self, topic_id: &str) -> Vec<String> {
        let objects = self.objects(&format!("topics/{topic_id}/")).into_iter();
        objects.filter(|name| name.ends_with(".data")).collect()
    }

    /// Deletes objects of a directory store.
    pub fn remove_objects(&self, names: impl IntoIterator<Item = impl AsRef<Path>>) {
        for name in names {
            // A sweep may have been quicker.
            let removed = std::fs::remove_file(self.bucket().join(name));
            assert!(removed.is_ok() || removed.unwrap_err().kind() == std::io::ErrorKind::NotFound);
        }
    }

    /// The binary, cut off from the developer's AWS account and proxies.
    pub fn command(&self) -> Command {
        let mut command = shell::command(self.cluster.dir());
        for (name, _) in std::env::vars_os() {
            let upper = name.to_string_lossy().to_uppercase();
            if upper.starts_with("AWS_") || upper.ends_with("_PROXY") {
                command.env_remove(name);
            }
        }
        let unused = || format!("http://{}:9000", self.cluster.host(253));
        let endpoint = self.minio.as_ref().map_or_else(unused, Minio::endpoint);
        command.envs([
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ENDPOINT_URL", &endpoint),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ]);
        command.envs(self.environment.clone());
        command
    }

    /// Runs a command to its end. Paths are relative to the site.
    pub fn run(&self, line: &str) -> Ran {
        let line: Vec<&str> = line.split_whitespace().collect();
        Ran::new(&line, self.command().args(&line).output().unwrap())
    }

    /// As [`Self::run`], for a node, while the test's other futures go on.
    pub async fn run_at(&self, node: &Member, line: &str) -> Ran {
        let line: Vec<&str> = line.split_whitespace().collect();
        let mut command = self.command();
        command.args(["--url", &node.process.url()]).args(&line);
        let output = tokio::task::spawn_blocking(move || command.output().unwrap());
        Ran::new(&line, output.await.unwrap())
    }

    /// The flags with which a node joins the cluster of node `one`.
    pub fn join(&self) -> String {
        let peer = self.cluster.seats[0].peer();
        format!("--join {peer} --cluster-secret-file one/cluster.key")
    }

    /// The command that starts a node, without its address and its storage directory.
    pub fn start_command(&self, name: &str, flags: &str) -> Command {
        let mut start = self.command();
        start.args(["start", "--id", name]);
        start.args(["--allowed-hosts", &self.cluster.seats[seat(name)].host]);
        if let Some(store) = &self.store {
            start.args(["--object-store", store]);
            start.args(["--upload-interval", self.upload_interval]);
        }
        if let Some(key) = self.key {
            start.args(["--master-key-file", key]);
        }
        if self.auth {
            start.args(["--auth", "--push-allow", "127.0.0.1/32"]);
            start.env("PILGRIMAGE_ADMIN_PASSWORD", ADMIN_PASSWORD);
        }
        start.args(flags.split_whitespace());
        start
    }

    /// Starts a node in the directory of its name, without waiting for it.
    pub fn spawn(&self, name: &'static str, flags: &str) -> Member {
        let start = self.start_command(name, flags);
        let process = self.cluster.launch(seat(name), start);
        let mut api = Api::of(&process);
        if self.auth {
            api.caller = api.caller.basic("admin", ADMIN_PASSWORD);
        }
        Member { name, process, api }
    }

    /// Starts a node, and waits until it is ready.
    pub async fn start(&self, name: &'static str, flags: &str) -> Member {
        let mut member = self.spawn(name, flags);
        member.ready().await;
        member
    }

    /// Starts a cluster of one or three nodes, which all get `flags`.
    pub async fn cluster(&self, size: usize, flags: &str) -> Vec<Member> {
        let mut nodes = vec![self.start("one", flags).await];
        self.grow(&mut nodes, size, flags).await;
        nodes
    }

    /// Adds nodes until `size` of them vote.
    pub async fn grow(&self, nodes: &mut Vec<Member>, size: usize, flags: &str) {
        let flags = format!("{} {flags}", self.join());
        let names = NAMES[nodes.len()..size].iter();
        nodes.extend(names.map(|name| self.spawn(name, &flags)));
        for node in nodes.iter_mut() {
            node.ready().await;
        }
        nodes[0].voters(size).await;
    }

    /// Restores from the bucket while its own nodes are frozen, so that they seem to be gone.
    pub async fn take_over(&self, name: &'static str, from: &[Member]) -> Member {
        from.iter().for_each(|it| it.process.signal(Signal::STOP));
        let member = self.start(name, "--restore").await;
        from.iter().for_each(|it| it.process.signal(Signal::CONT));
        member
    }

    /// Expects a start to exit with 1, and its error to contain one of `causes`, in any case.
    #[track_caller]
    pub fn refuses(&self, name: &str, start: Command, causes: &[&str]) {
        let log = self.cluster.refusal_of(seat(name), start);
        let error = log.find("error: ").map_or("", |at| &log[at..]);
        let error = error.to_lowercase();
        let is_named = causes.iter().any(|cause| error.contains(cause));
        assert!(is_named, "expected an error with {causes:?}, saw {log}");
        assert!(!log.contains(SECRET_KEY), "the secret key is in {log}");
    }

    /// What a node has logged, over all its starts.
    pub fn log(&self, name: &str) -> String {
        self.cluster.log(seat(name))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let minio = std::fs::read_to_string(self.path("minio.log")).unwrap_or_default();
        println!("{minio}");
        for object in self.objects("").iter().take(100) {
            println!("object: {object}");
        }
    }
}

fn seat(name: &str) -> usize {
    NAMES.iter().position(|known| *known == name).unwrap()
}

/// Collects the objects below `dir`, which may be removed meanwhile.
fn list(dir: &Path, prefix: &str, names: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        let path = entry.path();
        if path.is_file() || path.join("xl.meta").exists() {
            names.insert(name);
        } else {
            list(&path, &format!("{name}/"), names);
        }
    }
}
