//! The `command` provider: runs the operator's program with the wanted number of nodes, without a shell.

use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use futures_util::future::BoxFuture;
use rustix::process::{Pid, Signal, kill_process_group};

use super::{Provider, Resize};
use pilgrimage_core::types::BrokerId;

/// Names the drained node when the count falls; empty otherwise.
const REMOVE_NODE: &str = "PILGRIMAGE_REMOVE_NODE";
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(super) struct Program(pub(super) PathBuf);

impl Provider for Program {
    fn name(&self) -> &'static str {
        "command"
    }

    fn nodes<'a>(
        &'a self,
        members: &'a [BrokerId],
    ) -> BoxFuture<'a, Result<Vec<BrokerId>, String>> {
        let mut nodes = members.to_vec();
        // Shorter ids first, so that `node10` comes after `node9`.
        nodes.sort_by_key(|id| (id.as_str().len(), id.clone()));
        Box::pin(async { Ok(nodes) })
    }

    fn resize<'a>(&'a self, resize: &'a Resize) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let run = format!("`{} {}`", self.0.display(), resize.count);
            match self.run(resize).await {
                Ok(status) if status.success() => Ok(()),
                Ok(status) => Err(format!(
                    "{run} failed ({status}); its output is in the controller's log"
                )),
                Err(error) => Err(format!("cannot run {run}: {error}")),
            }
        })
    }
}

impl Program {
    async fn run(&self, resize: &Resize) -> std::io::Result<std::process::ExitStatus> {
        let mut command = Command::new(&self.0);
        // They are this node's settings and secrets. A node that the program starts must not inherit them.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"PILGRIMAGE_") {
                command.env_remove(name);
            }
        }
        let leaving = resize.leaving.as_ref().map_or("", BrokerId::as_str);
        // No pipe: what the program leaves running would keep it open.
        let log = std::io::stderr().as_fd().try_clone_to_owned()?;
        command
            .arg(resize.count.to_string())
            .env(REMOVE_NODE, leaving)
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(log);
        let mut running = KillOnDrop(command.spawn()?);
        loop {
            if let Some(status) = running.0.try_wait()? {
                return Ok(status);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Kills an unfinished program and its process group after a timeout, a change of controller or a shutdown.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None))
            && kill_process_group(Pid::from_child(&self.0), Signal::KILL).is_ok()
        {
            let _ = self.0.wait();
        }
    }
}
