//! The `command` provider. Its program records each request, and the test starts and stops the nodes.

use std::os::unix::fs::PermissionsExt;

use pilgrimage::client::{Client, ProduceOptions, Publish, Read};

use super::{changes, set_bounds, wait_for_size, wait_for_status};
use crate::support::{self, Node, wait_until};

const PROGRAM: &str = r#"#!/bin/sh
cd "$(dirname "$0")" || exit
[ -e broken ] && exit 3
echo "$* remove=$PILGRIMAGE_REMOVE_NODE$PILGRIMAGE_SCALER" >> requests
"#;

async fn wait_for_warning(client: &Client) {
    wait_until("a warning in the cluster's health", || async {
        let findings = client.cluster().await.unwrap().findings.into_iter();
        let mut warnings = findings.filter(|finding| finding.severity == "warning");
        warnings.any(|it| it.text.contains("autoscaler failed") && it.text.contains("status: 3"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_survive_a_failing_program_and_the_removal_of_the_controller() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    // No shell reads this name.
    let (program, broken) = (dir.join("scale me; now"), dir.join("broken"));
    std::fs::write(&program, PROGRAM).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    let start = async |id: &str, seed: Option<&str>| {
        let mut start = support::command(dir);
        start.args(["start", "--id", id, "--log-level", "warn"]);
        start.env("PILGRIMAGE_SCALER", "command");
        start.arg("--scaler-command").arg(&program);
        if let Some(seed) = seed {
            start.args(["--join", seed, "--cluster-secret-file"]);
            start.arg(dir.join("n10/cluster.key"));
        }
        Node::start_as(start, &dir.join(id), "127.0.0.1:0").await
    };
    let requests = || std::fs::read_to_string(dir.join("requests")).unwrap_or_default();
    let requested = async |all: &str| wait_until(all, || async { requests() == all }).await;

    // The founder is the controller, and has the highest id.
    let mut founder = start("n10", None).await;
    let (client, topic) = (founder.client(), "kept".parse().unwrap());
    let (record, options) = (Publish::new("kept"), ProduceOptions::default());
    client.publish(&topic, &record, &options).await.unwrap();
    std::fs::write(&broken, "").unwrap();
    set_bounds(&client, 2, 2).await;
    wait_for_warning(&client).await;
    std::fs::remove_file(&broken).unwrap();
    requested("2 remove=\n").await;
    let second = start("n9", Some(founder.peers())).await;
    let client = second.client();
    wait_for_size(&client, 2, 1).await;
    assert_eq!(client.autoscaler().await.unwrap().failure, None);

    // The next controller resumes the step. A node that is not stopped stays a member, and can be kept.
    std::fs::write(&broken, "").unwrap();
    set_bounds(&client, 1, 1).await;
    wait_for_warning(&client).await;
    let cluster = client.cluster().await.unwrap();
    assert_eq!(cluster.controller.as_deref(), Some("n9"));
    assert_eq!(cluster.nodes.len(), 2);
    client.disable_autoscaler().await.unwrap();
    wait_for_size(&client, 2, 1).await;

    std::fs::remove_file(&broken).unwrap();
    set_bounds(&client, 1, 1).await;
    requested("2 remove=\n1 remove=n10\n").await;
    assert_eq!(founder.terminate().code(), Some(0));
    wait_for_size(&client, 1, 1).await;

    // It returns under its name, with its old storage.
    set_bounds(&client, 2, 2).await;
    requested("2 remove=\n1 remove=n10\n2 remove=\n").await;
    let returned = start("n10", Some(second.peers())).await;
    wait_for_size(&client, 2, 1).await;
    let (client, all) = (returned.client(), Read::default());
    let page = client.read(&topic, None, &all).await.unwrap();
    assert_eq!(page.records.len(), 1);
    let status = wait_for_status(&client, "a reading", |it| it.provider.is_some()).await;
    assert_eq!(status.provider.as_deref(), Some("command"));
    let expected =
        "scale_out 1 2, fail 1 1, scale_in 2 1, fail 2 2, cancel 2 2, scale_in 2 1, scale_out 1 2";
    assert_eq!(changes(&status).join(", "), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_stop_is_not_repeated_on_a_new_node_of_the_same_name_nor_undone_for_a_dead_one() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let (program, broken) = (dir.join("scale"), dir.join("broken"));
    std::fs::write(&program, PROGRAM).unwrap();
    std::fs::write(&broken, "").unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    let start = async |id: &str, storage: &str, seed: Option<&str>| {
        let mut start = support::command(dir);
        start.args([
            "start",
            "--id",
            id,
            "--scaler",
            "command",
            "--scaler-command",
        ]);
        start.arg(&program);
        if let Some(seed) = seed {
            start.args(["--join", seed, "--cluster-secret-file"]);
            start.arg(dir.join("n1/cluster.key"));
        }
        Node::start_as(start, &dir.join(storage), "127.0.0.1:0").await
    };
    let first = start("n1", "n1", None).await;
    let mut second = start("n2", "n2", Some(first.peers())).await;
    let client = first.client();
    set_bounds(&client, 1, 1).await;
    wait_for_warning(&client).await;

    second.kill();
    wait_until("the node's death to be noticed", || async {
        let nodes = client.cluster().await.unwrap().nodes;
        nodes.iter().any(|node| node.status == "fenced")
    })
    .await;
    client.disable_autoscaler().await.unwrap();
    let _replacement = start("n2", "empty", Some(first.peers())).await;
    std::fs::remove_file(&broken).unwrap();
    let status = wait_for_status(&client, "the end of the step", |it| it.step.is_none()).await;
    assert!(!dir.join("requests").exists());
    assert!(
        !changes(&status)
            .iter()
            .any(|change| change.starts_with("cancel"))
    );
}
