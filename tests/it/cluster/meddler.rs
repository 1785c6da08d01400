//! Makes the flushes of a running node fail or wait, with strace.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use tempfile::NamedTempFile;

use crate::support::wait_until;

/// A debugger that makes system calls of a node fail or wait.
pub(super) struct Meddler {
    strace: Child,
    said: NamedTempFile,
}

impl Meddler {
    /// Does `harm` to each flush of the process, of one file or of all. At work when this returns.
    pub(super) async fn attach(pid: u32, file: Option<&Path>, harm: &str) -> Self {
        let said = NamedTempFile::new().unwrap();
        let mut strace = Command::new("strace");
        strace.args(["-f", "--quiet=all", "-e", "trace=fdatasync,fsync", "-o"]);
        strace.arg(said.path()).args(["-p", &pid.to_string()]);
        strace.args(["-e", &format!("inject=fdatasync,fsync:{harm}")]);
        if let Some(file) = file {
            strace.arg("-P").arg(file);
        }
        let strace = strace.stderr(Stdio::null()).spawn().unwrap();
        wait_until("the debugger", || async {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status"));
            let status = status.unwrap_or_default();
            let tracer = status.lines().find(|line| line.starts_with("TracerPid:"));
            tracer.is_some_and(|line| !line.ends_with("\t0"))
        })
        .await;
        Self { strace, said }
    }

    /// Waits until it has done harm.
    pub(super) async fn harms(&self) {
        wait_until("harm", || async {
            let said = std::fs::read_to_string(&self.said).unwrap_or_default();
            said.contains("INJECTED") || said.contains("DELAYED")
        })
        .await;
    }
}

impl Drop for Meddler {
    fn drop(&mut self) {
        let _ = self.strace.kill();
        let _ = self.strace.wait();
    }
}
