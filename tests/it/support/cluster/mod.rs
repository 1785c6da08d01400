//! The harness for tests with several nodes: real processes, and what can be done to them.

mod seat;
mod state;

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use pilgrimage::client::{Client, ClientOptions, Credentials};
use pilgrimage::types::{GroupName, TopicName};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::api::Api;
use crate::support::caller::Caller;
use crate::support::drill_topic::PARTITIONS;
use crate::support::server::ADMIN_PASSWORD;
use crate::support::{Node, command, isolated, wait_for};
pub use seat::{PEERS, Seat, loopback, loopback_for};
pub use state::{all_in_sync, replicated};

pub const NAMES: [&str; 3] = ["one", "two", "three"];
pub const NODES: usize = NAMES.len();
/// How long a hasty client waits before it turns to another node.
pub const REQUEST: Duration = Duration::from_secs(3);
/// Lines of each node's log that are shown when a test fails.
const SHOWN_LINES: usize = 40;

/// Methods name a node by the index of its seat.
pub struct Cluster {
    pub seats: Vec<Seat>,
    /// The latest process of each seat. A test that removes or reorders them may no longer name nodes by index.
    pub nodes: Vec<Node>,
    /// Whether nodes that start are told where the others are.
    pub joins: bool,
    /// An API key of `admin`, if the nodes require credentials.
    token: Option<String>,
    clients: Vec<Client>,
    hasty: Vec<Client>,
    // Removed after the nodes have ended.
    dir: TempDir,
}

impl Cluster {
    /// Three voters on loopback, ready when this returns.
    pub async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// Gives every node these further flags.
    pub async fn start_with(flags: &[&str]) -> Self {
        Self::adjusted(|seat| seat.flags = flags.iter().map(|it| it.to_string()).collect()).await
    }

    /// Changes every seat before its node starts.
    pub async fn adjusted(adjust: impl FnMut(&mut Seat)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut seats = loopback(dir.path());
        seats.iter_mut().for_each(adjust);
        Self::seated(dir, seats).await
    }

    /// Nodes of these names, of which the first founds the cluster.
    pub async fn of(names: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let seats = loopback_for(dir.path(), names);
        Self::seated(dir, seats).await
    }

    /// Starts a node on each seat, in order. Three nodes all vote when this returns.
    pub async fn seated(dir: TempDir, seats: Vec<Seat>) -> Self {
        let mut cluster = Self::stopped(dir, seats);
        for node in 0..cluster.seats.len() {
            cluster.run(&[node]).await;
            if node == 0 && cluster.seats[0].requires_auth() {
                cluster.log_in().await;
            }
        }
        if cluster.seats.len() == NODES {
            let caller = cluster.caller(0);
            Api { caller }.voters(NODES).await;
        }
        cluster
    }

    /// Starts nothing. The first starts must come in the order of the seats.
    pub fn stopped(dir: TempDir, seats: Vec<Seat>) -> Self {
        let mut cluster = Self {
            seats: Vec::new(),
            nodes: Vec::new(),
            joins: true,
            token: None,
            clients: Vec::new(),
            hasty: Vec::new(),
            dir,
        };
        seats.into_iter().for_each(|seat| cluster.add_seat(seat));
        cluster
    }

    fn add_seat(&mut self, seat: Seat) {
        let url = format!("http://{}", seat.listen());
        let options = ClientOptions {
            connect_timeout: REQUEST,
            timeout: REQUEST,
            attempts: 1,
            ..ClientOptions::default()
        };
        self.hasty
            .push(Client::with_options(&url, options).unwrap());
        self.clients.push(Client::new(&url).unwrap());
        self.seats.push(seat);
    }

    async fn log_in(&mut self) {
        let admin = self.caller(0).basic("admin", ADMIN_PASSWORD);
        let (_, admin) = admin.api_key("admin").await;
        for client in self.clients.iter_mut().chain(&mut self.hasty) {
            *client = client.with_credentials(Credentials::token(admin.token()));
        }
        self.token = Some(admin.token().to_owned());
    }

    /// An address of the cluster's subnet, which is its own on loopback.
    pub fn host(&self, number: usize) -> String {
        let (subnet, _) = self.seats[0].host.rsplit_once('.').unwrap();
        format!("{subnet}.{number}")
    }

    /// Starts the node `name` at a new address, in the directory `storage`, with the settings of the first node.
    pub async fn add(&mut self, name: &str, storage: &str) {
        let node = self.seats.len();
        self.add_seat(Seat {
            name: name.to_owned(),
            host: self.host(node + 1),
            storage: self.dir().join(storage),
            ..self.seats[0].clone()
        });
        let started = self.started(node).await;
        self.nodes.push(started);
    }

    /// Starts nodes, or starts them again. All of them are ready when this returns.
    pub async fn run(&mut self, which: &[usize]) {
        let starting = which.iter().map(|node| self.started(*node));
        let started = futures_util::future::join_all(starting).await;
        for (node, started) in which.iter().zip(started) {
            self.keep(*node, started);
        }
    }

    async fn started(&self, node: usize) -> Node {
        let (mut command, seat) = (self.command(node), &self.seats[node]);
        command.stderr(self.log_file(node));
        Node::start_as(command, &seat.storage, &seat.listen()).await
    }

    /// Starts a node without waiting for it.
    pub fn spawn(&mut self, node: usize) {
        self.keep(node, self.launch(node, self.command(node)));
    }

    /// As [`Self::spawn`], with a command of the caller's, who keeps the process.
    pub fn launch(&self, node: usize, mut command: Command) -> Node {
        let seat = &self.seats[node];
        command.stderr(self.log_file(node));
        Node::spawn(command, &seat.storage, &seat.listen())
    }

    fn keep(&mut self, node: usize, process: Node) {
        match node == self.nodes.len() {
            true => self.nodes.push(process),
            false => self.nodes[node] = process,
        }
    }

    /// Starts a node that must exit with 1, and returns what it logs.
    #[track_caller]
    pub fn refusal(&self, node: usize) -> String {
        self.refusal_of(node, self.command(node))
    }

    /// As [`Self::refusal`], with a command of the caller's.
    #[track_caller]
    pub fn refusal_of(&self, node: usize, command: Command) -> String {
        let earlier = self.log(node).len();
        let status = self.launch(node, command).wait_end();
        let log = self.log(node).split_off(earlier);
        assert_eq!(status.code(), Some(1), "{log}");
        log
    }

    fn command(&self, node: usize) -> Command {
        let seat = &self.seats[node];
        let mut command = match seat.before.split_first() {
            None => Command::new(&seat.binary),
            Some((first, rest)) => {
                let mut command = Command::new(first);
                command.args(rest).arg(&seat.binary);
                command
            }
        };
        command = isolated(command, self.dir());
        let is_exposed = !seat.requires_auth() && !seat.host.starts_with("127.");
        command
            .args(["start", "--id", &seat.name, "--allowed-hosts", &seat.host])
            .args(is_exposed.then_some("--allow-anonymous"))
            .args(&seat.flags)
            .envs(seat.environment.clone());
        let others = self.seats.iter().filter(|other| other.host != seat.host);
        let others: Vec<String> = others.map(Seat::peer).collect();
        // The first node founds the cluster, and creates the secret that the others need.
        let founds = node == 0 && !seat.storage.join("metadata.db").exists();
        if self.joins && !founds && !others.is_empty() {
            let secret = self.seats[0].storage.join("cluster.key");
            command.args(["--join", &others.join(",")]);
            command.arg("--cluster-secret-file").arg(secret);
        }
        command
    }

    fn log_path(&self, node: usize) -> PathBuf {
        self.dir().join(format!("{}.log", self.seats[node].name))
    }

    fn log_file(&self, node: usize) -> File {
        let mut file = File::options();
        file.create(true)
            .append(true)
            .open(self.log_path(node))
            .unwrap()
    }

    /// What a node has logged, over all its starts.
    pub fn log(&self, node: usize) -> String {
        std::fs::read_to_string(self.log_path(node)).unwrap_or_default()
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// A client of each seat, whether its node runs or not.
    pub fn clients(&self) -> &[Client] {
        &self.clients
    }

    /// As [`Self::clients`], for load and polls: they make one attempt, of at most [`REQUEST`].
    pub fn hasty(&self) -> &[Client] {
        &self.hasty
    }

    /// Sends plain HTTP to a node, and never retries.
    pub fn caller(&self, node: usize) -> Caller {
        let caller = Caller::anonymous(&self.nodes[node]);
        self.token
            .as_ref()
            .map_or(caller.clone(), |token| caller.bearer(token))
    }

    /// What the command says on stdout, asked of the first node.
    pub fn told(&self, arguments: &[&str]) -> String {
        let mut command = command(self.dir.path());
        command.env("PILGRIMAGE_URL", self.nodes[0].url());
        let output = command.args(arguments).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn pid(&self, node: usize) -> u32 {
        self.nodes[node].pid()
    }

    /// Sends SIGKILL to all of these before it waits for the first.
    pub fn kill(&mut self, which: &[usize]) {
        for node in which {
            if self.nodes[*node].ended().is_none() {
                self.nodes[*node].signal(Signal::KILL);
            }
        }
        which.iter().for_each(|node| self.nodes[*node].kill());
    }

    /// SIGTERM, and the exit status that follows.
    pub async fn terminate(&mut self, node: usize) -> ExitStatus {
        self.nodes[node].signal(Signal::TERM);
        self.wait_end(node).await
    }

    /// Waits until a node has exited.
    pub async fn wait_end(&mut self, node: usize) -> ExitStatus {
        let ended = || std::future::ready(self.nodes[node].ended());
        wait_for("the end of a node", ended).await
    }

    /// SIGSTOP: its connections stay open, and it does nothing.
    pub fn pause(&self, node: usize) {
        self.nodes[node].signal(Signal::STOP);
    }

    pub fn resume(&self, node: usize) {
        self.nodes[node].signal(Signal::CONT);
    }

    /// Kills nodes, or has one sleep, under those who read `topic` as `group`: others in each round.
    /// Where two nodes are left, `progress` is waited for meanwhile.
    pub async fn suffer(
        &mut self,
        round: usize,
        topic: &TopicName,
        group: &GroupName,
        progress: impl Future<Output = ()>,
    ) {
        let coordinator = self.coordinator(group).await;
        let victims = match round % 4 {
            1 => {
                // It wakes up as if nothing had happened, and others have gone on without it.
                self.pause(coordinator);
                progress.await;
                return self.resume(coordinator);
            }
            2 => vec![self.leader(topic, round as u32 % PARTITIONS).await],
            3 => (0..NODES).collect(),
            _ => vec![coordinator],
        };
        self.kill(&victims);
        if victims.len() == 1 {
            progress.await;
        }
        self.run(&victims).await;
    }
}

/// Shows the end of each log when a test fails.
impl Drop for Cluster {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for path in BTreeSet::from_iter((0..self.seats.len()).map(|node| self.log_path(node))) {
            let Ok(log) = std::fs::read(&path) else {
                continue;
            };
            let log = String::from_utf8_lossy(&log);
            let lines: Vec<&str> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(SHOWN_LINES)..];
            println!("-- {}:\n{}", path.display(), last.join("\n"));
        }
    }
}

/// The number of faults in a drill: `few`, unless `PILGRIMAGE_CLUSTER_ROUNDS` sets it.
pub fn rounds(few: usize) -> usize {
    let asked = std::env::var("PILGRIMAGE_CLUSTER_ROUNDS");
    asked.ok().and_then(|n| n.parse().ok()).unwrap_or(few)
}
