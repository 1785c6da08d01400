//! A world of its own for a test: name spaces in which it may build networks and mount disks, and
//! which end with it, with every process in them, however it ends.

use std::path::Path;
use std::process::Command;

/// Set for the process that is in it already.
const INSIDE: &str = "PILGRIMAGE_TEST_APART";

/// Runs the test called `name` again in new namespaces, where it calls `run`. Fails without root or
/// one of the `tools`. Mark the test `#[ignore = "needs root"]`: `.ci/test` includes it for root.
pub(super) fn apart<F: Future<Output = ()>>(name: &str, tools: &[&str], run: impl FnOnce() -> F) {
    if std::env::var_os(INSIDE).is_some() {
        // The place of the names of networks.
        done("mount -t tmpfs tmpfs /run");
        done("ip link set lo up");
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        return runtime.enable_all().build().unwrap().block_on(run());
    }
    assert!(rustix::process::geteuid().is_root(), "{name} needs root");
    for tool in tools {
        assert!(is_there(tool), "{tool} is not installed: run .ci/install");
    }
    let ended = Command::new("unshare")
        .args(["--net", "--mount", "--pid", "--fork", "--kill-child"])
        .arg("--mount-proc")
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", name, "--ignored", "--nocapture"])
        .env(INSIDE, "1")
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&ended.stdout);
    println!("{said}");
    println!("{}", String::from_utf8_lossy(&ended.stderr));
    assert!(ended.status.success(), "{name} failed: {}", ended.status);
    assert!(said.contains("1 passed"), "there is no test {name}");
}

fn is_there(tool: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = |dir: &Path| dir.join(tool).is_file();
    Path::new(tool).is_file() || std::env::split_paths(&path).any(|dir| found(&dir))
}

/// Runs a command of words without spaces in them, which must succeed.
pub(super) fn done(command: &str) {
    let mut words = command.split(' ');
    let mut run = Command::new(words.next().unwrap());
    assert!(run.args(words).status().unwrap().success(), "{command}");
}
