//! What the tests share. This file starts the real binary and waits for conditions.

mod addresses;
pub mod api;
pub mod caller;
pub mod cluster;
mod deadlines;
pub mod drill_topic;
pub mod fake_clock;
pub mod holds;
pub mod jobs;
pub mod kafka;
pub mod kafka_transactional;
pub mod receiver;
pub mod released;
#[path = "../../../crates/core/src/testing.rs"]
#[allow(dead_code, reason = "other crates use the rest")]
mod rng;
pub mod server;
pub mod shell;
pub mod snapshot;
pub mod sqs;
pub mod tls_site;
pub mod webdriver;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use pilgrimage::client::Client;
use rustix::process::{Pid, Signal, kill_process};

use crate::ROOT;
pub use crate::binary;
pub use addresses::{own_address, own_port};
pub use deadlines::keep_deadlines;
use holds::Held;
pub use rng::Rng;

/// How long a condition may take before the test fails: generous, since machines are shared.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// The longest interval of a test node's background tasks, such as retention.
pub const INTERVAL: Duration = Duration::from_secs(1);

/// Twice the default, so that a node with deadlines may stall for about two seconds before it is fenced. A higher value
/// slows the failover from a silent node, and the restart of a whole cluster.
const ROUND_TRIP_MS: &str = "400";

/// Bounds of the interval between polls. It grows with the wait, since a poll may start a process
/// or send several requests, and tests share the cores.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Any free port of this machine.
pub const ANY_PORT: &str = "127.0.0.1:0";

/// A running node. Killed when dropped.
#[derive(Debug)]
pub struct Node {
    process: Child,
    url: String,
    peers: String,
    storage: PathBuf,
    // Removed after the process has ended.
    _temporary: Option<tempfile::TempDir>,
}

impl Node {
    /// A node on a free port with a storage of its own.
    pub async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut node = Self::start_in(&dir.path().join("data"), &[]).await;
        node._temporary = Some(dir);
        node
    }

    /// A node on a free port over `storage`, ready when this returns.
    pub async fn start_in(storage: &Path, arguments: &[&str]) -> Self {
        let dir = storage.parent().unwrap();
        // The node is registered there by its id, which other tests use at the same time.
        assert_ne!(
            dir,
            std::env::temp_dir(),
            "use a folder inside the test's own"
        );
        let mut node = command(dir);
        node.arg("start").args(arguments);
        Self::start_as(node, storage, ANY_PORT).await
    }

    /// A node whose storage is a file system of its own of `size` (as `mount` writes it), inside a
    /// mount namespace: it is gone with the process.
    pub async fn start_on_small_disk(dir: &Path, size: &str) -> Self {
        let storage = dir.join("disk");
        std::fs::create_dir_all(&storage).unwrap();
        let script = r#"mount -t tmpfs -o size="$1" tmpfs "$2" && shift 2 && exec "$@""#;
        let mut node = isolated(Command::new("unshare"), dir);
        node.args([
            "--user",
            "--map-root-user",
            "--mount",
            "sh",
            "-c",
            script,
            "sh",
            size,
        ]);
        node.arg(&storage).arg(binary()).arg("start");
        Self::start_as(node, &storage, ANY_PORT).await
    }

    /// What `node` starts, which has words of its own in front, listening on `listen`; ready when
    /// this returns.
    pub async fn start_as(mut node: Command, storage: &Path, listen: &str) -> Self {
        // On any port the node takes a free one itself and says which: a port picked here could be
        // taken by another test before the node gets to it. It says so once it is ready.
        let mut process = node
            .args(["--listen", listen, "--storage"])
            .arg(storage)
            .env("TEST_HOLDS", holds::directory(storage))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut said = BufReader::new(process.stdout.take().unwrap());
        let addresses = tokio::task::spawn_blocking(move || {
            let mut url = String::new();
            loop {
                let mut line = String::new();
                if said.read_line(&mut line).unwrap() == 0 {
                    return None;
                }
                match line.trim().split_once("  ") {
                    Some(("Console", at)) => url = at.trim().trim_end_matches('/').to_owned(),
                    Some(("Peers", at)) => {
                        // Keeps the pipe open and empty for the node's last words.
                        std::thread::spawn(move || std::io::copy(&mut said, &mut std::io::sink()));
                        return Some((url, at.trim().to_owned()));
                    }
                    _ => {}
                }
            }
        });
        let addresses = tokio::time::timeout(PATIENCE, addresses).await;
        let Some((url, peers)) = addresses.unwrap().unwrap() else {
            panic!(
                "the node ended with {} before it was ready",
                process.wait().unwrap()
            );
        };
        Self {
            process,
            url,
            peers,
            storage: storage.to_owned(),
            _temporary: None,
        }
    }

    /// As [`Self::start_as`], without waiting until the node is ready. Its peer address stays unknown.
    pub fn spawn(mut node: Command, storage: &Path, listen: &str) -> Self {
        node.args(["--listen", listen, "--storage"]).arg(storage);
        node.env("TEST_HOLDS", holds::directory(storage));
        Self {
            process: node.stdout(Stdio::null()).spawn().unwrap(),
            url: format!("http://{listen}"),
            peers: String::new(),
            storage: storage.to_owned(),
            _temporary: None,
        }
    }

    pub fn url(&self) -> String {
        self.url.clone()
    }

    /// Where other nodes reach it.
    pub fn peers(&self) -> &str {
        &self.peers
    }

    pub fn client(&self) -> Client {
        Client::new(&self.url).unwrap()
    }

    pub fn storage(&self) -> &Path {
        &self.storage
    }

    /// Holds a background task by the name that it gives to `wait_while_held`, and waits for the end of its present pass.
    pub async fn hold(&self, task: &str) -> Held {
        let held = Held::new(&self.storage, task);
        held.idle().await;
        held
    }

    /// What the process has read so far, from files and otherwise.
    pub fn bytes_read(&self) -> u64 {
        let counters = std::fs::read_to_string(format!("/proc/{}/io", self.pid())).unwrap();
        counters.split_whitespace().nth(1).unwrap().parse().unwrap()
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// A memory figure of `/proc/PID/status`, in bytes.
    pub fn memory(&self, field: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let line = status.lines().find(|line| line.starts_with(field)).unwrap();
        1024 * line
            .split_whitespace()
            .nth(1)
            .unwrap()
            .parse::<u64>()
            .unwrap()
    }

    /// SIGKILL: no goodbye, no flush.
    pub fn kill(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    /// Sends a signal and does not wait for what comes of it.
    pub fn signal(&self, signal: Signal) {
        assert!(
            signal != Signal::STOP || deadlines::are_kept(),
            "the others would wait for a paused node for ever: begin the test with keep_deadlines()"
        );
        let pid = Pid::from_raw(self.pid().try_into().unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    /// Ends what it reads from a pipe.
    pub fn close_input(&mut self) {
        self.process.stdin = None;
    }

    /// How the process ended, if it has.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.process.try_wait().unwrap()
    }

    /// SIGTERM, and the exit status that follows.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.wait_end()
    }

    /// The exit status, once it has ended by itself.
    pub fn wait_end(&mut self) -> ExitStatus {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(status) = self.process.try_wait().unwrap() {
                return status;
            }
            assert!(Instant::now() < deadline, "the node did not stop");
            std::thread::sleep(MIN_POLL_INTERVAL);
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The binary, with its state kept inside `dir`. Its nodes use [`INTERVAL`], and follow [`keep_deadlines`].
pub fn command(dir: &Path) -> Command {
    isolated(Command::new(binary()), dir)
}

/// Gives `command`, which runs the binary in the end, the environment of a test.
pub fn isolated(mut command: Command, dir: &Path) -> Command {
    // The settings of the tests would be reported as unknown, and those of the developer would apply.
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"PILGRIMAGE_") {
            command.env_remove(name);
        }
    }
    command.env("PILGRIMAGE_STATE_DIR", dir.join("state"));
    command.env("PILGRIMAGE_ROUND_TRIP_MS", ROUND_TRIP_MS);
    deadlines::apply(&mut command);
    command.env(
        "TEST_TUNING",
        format!("interval_ms={}", INTERVAL.as_millis()),
    );
    command
}

/// A script of the repository, whose nodes follow [`keep_deadlines`].
pub fn script(path: &str) -> Command {
    let mut script = Command::new(Path::new(ROOT).join(path));
    deadlines::apply(&mut script);
    script
}

/// A plain HTTP client.
pub fn http() -> reqwest::Client {
    let builder = reqwest::Client::builder().no_proxy();
    builder.build().unwrap()
}

/// Polls until `condition` holds; fails with `what` when it takes too long.
pub async fn wait_until<F: Future<Output = bool>>(what: &str, mut condition: impl FnMut() -> F) {
    wait_for(what, || {
        let holds = condition();
        async { holds.await.then_some(()) }
    })
    .await;
}

/// Polls until there is something to give; fails with `what` when it takes too long.
pub async fn wait_for<T, F: Future<Output = Option<T>>>(what: &str, look: impl FnMut() -> F) -> T {
    wait_for_within(PATIENCE, what, look).await
}

/// [`wait_for`] with its own time limit.
pub async fn wait_for_within<T, F: Future<Output = Option<T>>>(
    limit: Duration,
    what: &str,
    mut look: impl FnMut() -> F,
) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = look().await {
            return found;
        }
        let waited = began.elapsed();
        assert!(waited < limit, "{what} did not happen");
        let interval = (waited / 8).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
        tokio::time::sleep(interval).await; // wait_until
    }
}

/// Polls until `check` succeeds. Its error says what it saw instead.
pub async fn eventually<T>(what: &str, check: impl AsyncFn() -> Result<T, String>) -> T {
    within(PATIENCE, what, check).await
}

/// [`eventually`] with its own time limit.
pub async fn within<T>(
    limit: Duration,
    what: &str,
    check: impl AsyncFn() -> Result<T, String>,
) -> T {
    let began = Instant::now();
    wait_for_within(Duration::MAX, what, || async {
        let seen = match check().await {
            Ok(found) => return Some(found),
            Err(seen) => seen,
        };
        let waited = began.elapsed();
        assert!(waited < limit, "waited {waited:?} for {what}; saw {seen}");
        None
    })
    .await
}

/// The result of a check for [`eventually`].
pub fn require(holds: bool, seen: impl std::fmt::Display) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| seen.to_string())
}
