//! Tools that others wrote work with a real node.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::ROOT;
use crate::support::shell::Shell;
use crate::support::{Node, binary, wait_for};

#[tokio::test]
async fn promtool_finds_no_problem_in_the_metrics() {
    let shell = Shell::start(&[]).await;
    for line in [
        "produce orders a b c",
        "consume --topic orders --group billing -n 1",
        "consume --topic orders --group jobs --queue -n 1",
    ] {
        shell.run(&line.split(' ').collect::<Vec<_>>()).ok();
    }
    let client = shell.node.client();
    let metrics = wait_for("metrics of every kind", || async {
        let metrics = client.metrics().await.unwrap();
        let late = [
            "topic_bytes{",
            "group_lag{",
            "queue_messages{",
            "away_nodes ",
        ];
        let is_there = |name: &&str| metrics.contains(&format!("\npilgrimage_{name}"));
        late.iter().all(is_there).then_some(metrics)
    })
    .await;

    let mut promtool = Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .spawn()
        .expect("promtool is not installed; .ci/install installs it");
    let mut input = promtool.stdin.take().unwrap();
    input.write_all(metrics.as_bytes()).unwrap();
    drop(input);
    assert!(promtool.wait().unwrap().success());
}

#[test]
fn the_shipped_alert_rules_notice_faults_but_not_a_restart() {
    let tests = Path::new(ROOT).join("tests/alerts.yaml");
    let status = Command::new("promtool")
        .args(["test", "rules"])
        .arg(tests)
        .status()
        .expect("promtool is not installed; .ci/install installs it");
    assert!(status.success());
}

#[tokio::test]
#[ignore = "soak: takes 20 s, and a minute more to install the generators"]
async fn generated_clients_produce_read_poll_and_acquire() {
    let node = Node::start().await;
    let script = Path::new(ROOT).join("tests/generated_clients/run");
    let status = Command::new(script).arg(node.url()).status().unwrap();
    assert!(status.success());
}

#[test]
#[ignore = "soak: takes minutes"]
fn schemathesis_finds_no_response_that_differs_from_the_document() {
    let script = Path::new(ROOT).join("tests/schemathesis/run");
    assert!(
        Command::new(script)
            .arg(binary())
            .status()
            .unwrap()
            .success()
    );
}
