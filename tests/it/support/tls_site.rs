//! A directory with certificates, nodes whose output is kept, and curl as their client.

use std::path::PathBuf;
use std::process::{Child, Command};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::shell::{self, Ran};
use crate::support::wait_until;

/// The flags for the certificate that [`Site::new`] makes.
pub const TLS: &str = "--tls-cert tls/server.pem --tls-key tls/server-key.pem";

/// The working directory of a test's commands.
pub struct Site(tempfile::TempDir);

impl Site {
    /// A directory in which `pilgrimage tls init` has run.
    pub fn new() -> Self {
        let site = Self::empty();
        site.run("tls init --host node.test").ok();
        site
    }

    pub fn empty() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = shell::command(self.0.path());
        command.args(line.split_whitespace());
        command
    }

    pub fn run(&self, line: &str) -> Ran {
        shell::run(self.0.path(), &line.split_whitespace().collect::<Vec<_>>())
    }

    /// A node on a free loopback port, ready when this returns.
    pub async fn start(&self, flags: &str) -> Process {
        let mut start = self.command(&format!("start --listen 0 {flags}"));
        Process::spawn(&mut start).ready().await
    }

    /// Runs curl, which trusts the site's CA and nothing else.
    pub fn curl(&self, url: &str, flags: &str) -> Response {
        let mut curl = Command::new("curl");
        curl.current_dir(&self.0)
            .args(["--silent", "--noproxy", "*", "--max-time", "30"])
            .args(["--cacert", "tls/ca.pem"])
            .args(["--write-out", "\n%{http_code} %{http_version}"]);
        let output = curl.args(flags.split_whitespace()).arg(url).output();
        let output = output.unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let (body, last_line) = text.rsplit_once('\n').unwrap();
        let (status, version) = last_line.split_once(' ').unwrap();
        Response {
            exit: output.status.code().unwrap(),
            status: status.parse().unwrap(),
            version: version.to_owned(),
            body: body.to_owned(),
        }
    }

    /// The status of a request with this password of `admin`.
    pub fn status_as_admin(&self, url: &str, password: &str) -> u16 {
        let flags = format!("--user admin:{password}");
        self.curl(&format!("{url}/v1/users"), &flags).status
    }
}

/// What curl got. The status is 0 if there was no response.
#[derive(Debug)]
pub struct Response {
    pub exit: i32,
    pub status: u16,
    pub version: String,
    pub body: String,
}

impl Response {
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("{self:?}"))
    }
}

/// A process of `pilgrimage start`. Stopped gracefully when dropped.
pub struct Process {
    child: Child,
    output: tempfile::NamedTempFile,
}

impl Process {
    pub fn spawn(command: &mut Command) -> Self {
        let output = tempfile::NamedTempFile::new().unwrap();
        let file = || output.as_file().try_clone().unwrap();
        let child = command.stdout(file()).stderr(file()).spawn().unwrap();
        Self { child, output }
    }

    pub async fn ready(mut self) -> Self {
        self.wait_for_output("\n  Peers ").await;
        self
    }

    pub async fn wait_for_output(&mut self, text: &str) {
        wait_until(text, || {
            assert_eq!(self.child.try_wait().unwrap(), None, "{}", self.output());
            std::future::ready(self.output().contains(text))
        })
        .await;
    }

    /// Its stdout and stderr so far.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.output).unwrap()).into_owned()
    }

    /// A line of the greeting.
    pub fn field(&self, name: &str) -> Option<String> {
        let (output, name) = (self.output(), format!("  {name} "));
        let value = output.lines().find_map(|line| line.strip_prefix(&name));
        value.map(|value| value.trim().to_owned())
    }

    pub fn url(&self) -> String {
        let console = self.field("Console").unwrap();
        console.trim_end_matches('/').to_owned()
    }

    /// The file with the generated password, if the greeting names one.
    pub fn password_file(&self) -> Option<PathBuf> {
        Some(self.field("Login")?.split_once(" in ")?.1.into())
    }

    pub fn password(&self) -> String {
        let text = std::fs::read_to_string(self.password_file().unwrap()).unwrap();
        text.trim_end().to_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
            let _ = self.child.wait();
        }
    }
}
