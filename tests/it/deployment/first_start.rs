//! What a node tells a new user about its build, its container and its volume.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::support::{Node, command, own_port};

#[tokio::test]
async fn a_node_warns_of_a_containers_loopback_and_like_bench_of_an_unoptimised_build() {
    let dir = tempfile::tempdir().unwrap();
    let (mut start, log, port) = (command(dir.path()), dir.path().join("log"), own_port());
    start
        .arg("start")
        .env("container", "oci")
        .stderr(File::create(&log).unwrap());
    let node = Node::start_as(
        start,
        &dir.path().join("data"),
        &format!("127.0.0.1:{port}"),
    )
    .await;
    let log = fs::read_to_string(log).unwrap();
    assert!(log.contains(&format!("--listen 0.0.0.0:{port}")), "{log}");

    let mut bench = command(dir.path());
    bench.args([
        "bench",
        "produce",
        "--records",
        "1",
        "--no-baseline",
        "--url",
        &node.url(),
    ]);
    for said in [
        log,
        String::from_utf8(bench.output().unwrap().stderr).unwrap(),
    ] {
        assert!(said.contains("not for measuring"), "{said}");
    }
}

#[test]
#[ignore = "needs root"]
fn an_unwritable_volume_gets_an_error_with_the_ids_and_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    // The other user may not reach the build directory.
    let binary = dir.path().join("pilgrimage");
    let copied = Command::new("install")
        .arg(crate::support::binary())
        .arg(&binary)
        .status();
    assert!(copied.unwrap().success());
    for nodes in ["1", "3"] {
        let mut start = Command::new(&binary);
        start
            .args(["start", "--listen", "0", "--nodes", nodes])
            .env_clear();
        let output = start
            .current_dir(&dir)
            .uid(1234)
            .gid(5678)
            .output()
            .unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(
            said.contains("belongs to 0:0 with mode 755") && said.contains("chown -R 1234:5678"),
            "{said}"
        );
    }
}
