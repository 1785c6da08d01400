//! The warnings of successful requests, in the response and in the command's output.

use serde_json::json;

use crate::support::caller::Caller;
use crate::support::shell::{self, Ran, Shell};
use crate::support::{Node, wait_until};

const HEADER: &str = "pilgrimage-warning";

fn run(shell: &Shell, line: &str) -> Ran {
    shell.run(&line.split(' ').collect::<Vec<_>>())
}

/// Asserts that the command succeeds with this warning, or with none if it is empty.
#[track_caller]
fn warns(shell: &Shell, line: &str, warning: &str) {
    let ran = run(shell, line);
    ran.ok();
    let is_expected = ran.err.contains(warning) && ran.err.is_empty() == warning.is_empty();
    assert!(is_expected, "{line}: {}", ran.err);
}

#[tokio::test(flavor = "multi_thread")]
async fn changing_cleanup_warns_of_the_retention_that_it_changes() {
    let shell = Shell::start(&[]).await;
    for (line, warning) in [
        ("topic create t", ""),
        ("queue set t", ""),
        (
            "topic alter t --cleanup compact",
            "retention limits are removed",
        ),
        ("topic alter t --cleanup compact", ""),
        ("queue set other --topic t", ""),
        ("topic alter t --cleanup delete", "has no retention limits"),
        (
            "topic alter t --cleanup compact",
            "retention limits are removed",
        ),
        ("topic alter t --cleanup delete --retention 1d", ""),
    ] {
        warns(&shell, line, warning);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_that_remain_after_a_redrive_are_reported() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    api.topic("jobs", &["a", "b", "c", "d"]).await;
    api.topic("jobs.dead-letters", &[]).await;
    let acquired = api.post("/v1/queues/jobs/acquire", json!({"max": 4})).await;
    let reject = json!({"reject": acquired.each("messages", "token")});
    api.post("/v1/queues/jobs/acknowledge", reject)
        .await
        .success();

    warns(&shell, "queue dead-letters jobs", "");
    warns(&shell, "queue redrive jobs -n 1", "dead letters remain");
    let second = run(&shell, "queue redrive jobs -n 1 -o json");
    assert_eq!(second.json(), json!({"redriven": 1, "more": true}));
    warns(&shell, "queue discard jobs 0:3", "");
    let last = run(&shell, "queue redrive jobs -n 1 -o json");
    assert_eq!((last.json(), &*last.err), (json!({"redriven": 1}), ""));
    warns(&shell, "queue dead-letters jobs", "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_schema_that_moves_keys_is_reported() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    let register = async |subject: &str, kind: &str| {
        let schema = json!({"schema": format!("\"{kind}\"")});
        let path = format!("/subjects/{subject}/versions");
        let reply = api.post(&path, schema).await;
        reply.success().header(HEADER).to_owned()
    };
    for (topic, cleanup) in [("moves", "delete"), ("stays", "compact")] {
        assert_eq!(register(topic, "int").await, "");
        warns(
            &shell,
            &format!("topic create {topic} --cleanup {cleanup}"),
            "",
        );
    }
    warns(&shell, "schema bind moves --key moves", "moves keys");
    warns(&shell, "schema bind stays --key stays", "");
    assert!(register("moves", "long").await.contains("keys now move"));
    assert_eq!(register("stays", "long").await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn consuming_without_a_receipt_warns_that_a_message_can_be_lost() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("messages", &["a"]).await;
    let id = api.get("/v1/node").await.json()["brokers"][0].take();
    let consumed = api.post("/consume", json!({"id": id})).await.success();
    assert_eq!(consumed.json(), "a");
    assert!(consumed.header(HEADER).contains("at most once"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_of_encryption_names_the_topics_with_plaintext() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, key) = (dir.path().join("data"), dir.path().join("master.key"));
    let key = key.to_str().unwrap();
    shell::run(dir.path(), &["keys", "generate", key]).ok();
    let mut node = Node::start_in(&storage, &[]).await;
    Caller::anonymous(&node).topic("old", &["a"]).await;
    assert!(node.terminate().success());
    let node = Node::start_in(&storage, &["--master-key-file", key]).await;
    let api = Caller::anonymous(&node);
    wait_until("encryption is on", || async {
        api.get("/v1/encryption").await.json()["enabled"] == true
    })
    .await;
    api.topic("new", &["b"]).await;
    let status = shell::run(dir.path(), &["keys", "status", "--url", &node.url()]);
    status.ok();
    assert!(
        status.err.ends_with(" old\n") && !status.err.contains("new"),
        "{}",
        status.err
    );
}
