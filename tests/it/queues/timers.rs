//! Delayed messages as timers: replacing and cancelling by key, many that are due at once, and the reasons of releases.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::cluster::{Cluster, NAMES, all_in_sync, replicated};
use crate::support::shell::Shell;
use crate::support::{Node, wait_for, wait_until};

const QUEUE: &str = "/v1/queues/t";
const RECORDS: &str = "/v1/topics/t/records";

async fn write(api: &Caller, key: &str, value: Option<&str>, delay: &str) -> Reply {
    api.post(
        RECORDS,
        json!([{"key": key, "value": value, "headers": {"deliver-after": delay}}]),
    )
    .await
}

async fn acquire(api: &Caller) -> Reply {
    api.post("/v1/queues/t/acquire", json!({"max": 1000, "lock": "1h"}))
        .await
}

async fn acknowledge(api: &Caller, actions: Value) {
    assert_eq!(
        api.post("/v1/queues/t/acknowledge", actions).await.json()["lost"],
        json!([])
    );
}

#[tokio::test]
async fn a_key_is_replaced_and_cancelled_across_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = Caller::anonymous(&node);
    api.topic("t", &[]).await;
    let created = api
        .put(QUEUE, json!({"latest_per_key": true}))
        .await
        .expect(201);
    api.put(QUEUE, created.json()).await.expect(200);
    api.put(QUEUE, json!({"latest_per_key": false}))
        .await
        .expect(409);
    for key in ["accepted", "released"] {
        write(&api, key, Some("in flight"), "0").await.success();
    }
    let tokens = acquire(&api).await.each("messages", "token");
    for (key, value, delay) in [
        ("accepted", None, "0"),
        ("released", None, "0"),
        ("sooner", Some("old"), "1h"),
        ("later", Some("old"), "0"),
        ("paid", Some("old"), "0"),
    ] {
        write(&api, key, value, delay).await.success();
    }
    let counts = |ready, in_flight| json!({"ready": ready, "in_flight": in_flight, "delayed": 1, "dead": 0, "expired": 0});
    assert_eq!(api.get(QUEUE).await.json()["counts"], counts(2, 2));
    for (key, value, delay) in [
        ("sooner", Some("new"), "0"),
        ("later", Some("postponed"), "1h"),
        ("paid", None, "0"),
    ] {
        write(&api, key, value, delay).await.success();
    }

    node.kill();
    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = api.at(&node);
    acknowledge(
        &api,
        json!({"accept": [tokens[0]], "release": [{"token": tokens[1], "delay": "0s"}]}),
    )
    .await;
    assert_eq!(acquire(&api).await.each("messages", "value"), ["new"]);
    assert_eq!(api.get(QUEUE).await.json()["counts"], counts(0, 1));
}

#[tokio::test]
async fn cancelling_a_message_does_not_bring_back_the_one_that_it_replaced() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("t", &[]).await;
    api.put(QUEUE, json!({"latest_per_key": true}))
        .await
        .success();
    write(&api, "a", Some("old"), "0").await.success();
    write(&api, "a", Some("new"), "1h").await.success();
    api.delete("/v1/queues/t/messages/t/0/1").await.expect(204);
    assert_eq!(acquire(&api).await.json()["messages"], json!([]));
}

/// Waits until any one node may fail.
pub(crate) async fn fully_replicated(node: &Node) {
    all_in_sync(&node.client(), &"t".parse().unwrap()).await;
    let api = Caller::anonymous(node);
    wait_until("three replicas of the queue", || async {
        let groups = api.get("/v1/topics/__groups/partitions").await.json();
        groups["partitions"]
            .as_array()
            .is_some_and(|all| all.iter().all(|it| !it["isr"][2].is_null()))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_holds_whichever_node_fails() {
    let mut cluster = Cluster::start().await;
    let api = Caller::anonymous(&cluster.nodes[0]);
    api.put("/v1/topics/t", json!(replicated())).await.success();
    api.put(QUEUE, json!({"latest_per_key": true}))
        .await
        .success();
    for (lost, name) in NAMES.into_iter().enumerate() {
        let api = api.at(&cluster.nodes[(lost + 1) % 3]);
        fully_replicated(&cluster.nodes[(lost + 1) % 3]).await;
        for (key, value) in [
            ("paid", Some("cancelled")),
            (name, Some(name)),
            ("paid", None),
        ] {
            // The queue learns of all but the last write.
            api.get(QUEUE).await;
            wait_until("a write", || async {
                write(&api, key, value, "0").await.is_success()
            })
            .await;
        }
        cluster.nodes[lost].kill();
        wait_until("the other message", || async {
            let acquired = api
                .post("/v1/queues/t/acquire?max=9&lock=5s", json!({}))
                .await;
            assert!(!acquired.body.contains("cancelled"), "{}", acquired.body);
            acquired.is_success()
                && acquired
                    .each("messages", "value")
                    .contains(&name.to_owned())
        })
        .await;
        cluster.run(&[lost]).await;
    }
}

#[tokio::test]
async fn scattered_due_messages_come_in_one_acquire() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("t", &[]).await;
    for batch in 0..10 {
        let records = (0..90).map(|n| json!({"value": format!("{batch} {n:200}")}));
        api.post(RECORDS, records.collect()).await.success();
    }
    let all = acquire(&api).await;
    let third = |field| all.each("messages", field).into_iter().step_by(3);
    let release: Value = third("token")
        .map(|token| json!({"token": token, "delay": "0s"}))
        .collect();
    acknowledge(&api, json!({"release": release})).await;
    let again = BTreeSet::from_iter(acquire(&api).await.each("messages", "value"));
    assert_eq!((again.len(), again), (300, third("value").collect()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_allows_a_long_delay_and_releases_with_a_reason() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    let run = |line: &str| shell.run(&line.split(' ').collect::<Vec<_>>());
    assert!(
        run("queue set t --latest-per-key --max-deliveries 2")
            .text()
            .contains("latest only")
    );
    run("topic alter t --retention 1M").failed(2, "M may mean months");
    let refusal = write(&api, "a", Some("x"), "30d")
        .await
        .expect(400)
        .field("detail");
    run(refusal
        .split('`')
        .nth(1)
        .unwrap()
        .strip_prefix("pilgrimage ")
        .unwrap())
    .ok();
    write(&api, "a", Some("x"), "30d").await.success();

    write(&api, "b", Some("x"), "0").await.success();
    for reason in ["first", "second"] {
        let token = acquire(&api).await.each("messages", "token").remove(0);
        run(&format!(
            "queue release t {token} --delay 0s --reason {reason}"
        ))
        .ok();
    }
    assert!(run("queue dead-letters t").text().contains("second"));
}

#[tokio::test]
#[ignore = "soak: fills a queue with a million messages"]
async fn a_full_queue_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--memory-limit", "192MiB"]).await;
    let api = Caller::anonymous(&node);
    api.put(QUEUE, json!({"key_ordered": true})).await.success();
    for batch in 0..105 {
        let records = (0..10_000).map(|n| json!({"key": format!("{batch}/{n}"), "value": 0, "headers": {"deliver-after": "1d"}}));
        api.post(RECORDS, records.collect()).await.success();
        acquire(&api).await;
    }
    let warning = wait_for("the finding", || async {
        acquire(&api).await;
        let warning = api.get(QUEUE).await.json()["warning"].as_str()?.to_owned();
        api.get("/v1/cluster")
            .await
            .body
            .contains(&warning)
            .then_some(warning)
    });
    assert!(warning.await.starts_with("queue t is full"));
}
