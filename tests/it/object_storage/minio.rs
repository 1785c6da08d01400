//! A MinIO server on loopback, with one bucket.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::ROOT;
use crate::support::{eventually, http, require};

pub const ACCESS_KEY: &str = "testkey";
pub const SECRET_KEY: &str = "testsecret";
pub const BUCKET: &str = "bucket";

/// Killed when dropped.
pub struct Minio {
    dir: PathBuf,
    port: u16,
    process: Option<Child>,
}

impl Minio {
    /// Keeps its objects in `dir/minio`, and its log in `dir/minio.log`.
    pub async fn start(dir: &Path) -> Self {
        std::fs::create_dir_all(dir.join("minio").join(BUCKET)).unwrap();
        let mut minio = Self {
            dir: dir.to_owned(),
            port: crate::support::own_port(),
            process: None,
        };
        minio.run().await;
        minio
    }

    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Starts the server on its port and with its objects, and waits until it takes writes.
    pub async fn run(&mut self) {
        let log = File::create(self.dir.join("minio.log")).unwrap();
        let mut server = Command::new(program());
        server.env_clear().env("HOME", &self.dir).envs([
            ("MINIO_ROOT_USER", ACCESS_KEY),
            ("MINIO_ROOT_PASSWORD", SECRET_KEY),
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
            ("MINIO_CALLHOME_ENABLE", "off"),
        ]);
        server.args(["server", "--quiet", "--address"]);
        server.arg(format!("127.0.0.1:{}", self.port));
        server.arg(self.dir.join("minio"));
        server.stdout(log.try_clone().unwrap()).stderr(log);
        self.process = Some(server.spawn().unwrap());

        let (http, url) = (http(), format!("{}/minio/health/cluster", self.endpoint()));
        eventually("MinIO to start", async || {
            let response = http.get(&url).send().await;
            let status = response.map_err(|error| format!("{error:?}"))?.status();
            require(status.is_success(), status)
        })
        .await;
    }

    /// Connections are refused from now on.
    pub fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Connections are accepted from now on, but get no response.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
    }

    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.process.as_ref().unwrap()), signal).unwrap();
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        self.stop();
    }
}

/// The path of MinIO, which is installed on first use.
fn program() -> String {
    let script = Path::new(ROOT).join(".ci/install-minio");
    let output = Command::new(script).stderr(Stdio::inherit()).output();
    let output = output.unwrap();
    assert!(output.status.success(), ".ci/install-minio failed");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}
