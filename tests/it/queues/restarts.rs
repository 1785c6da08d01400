//! A restart gives a lock no more than what was left of it.

use std::time::Instant;

use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::{Node, PATIENCE, wait_until};

const QUEUE: &str = "/v1/queues/t";
const ACQUIRE: &str = "/v1/queues/t/acquire";

/// Locks a message for three seconds. Then it kills the node after each `prepare`, until this `acquire` gets the message.
async fn restart_until_delivered(prepare: impl AsyncFn(&Caller), acquire: Value) {
    let dir = tempfile::tempdir().unwrap();
    let storage = dir.path().join("data");
    let mut node = Node::start_in(&storage, &[]).await;
    let mut api = Caller::anonymous(&node);
    api.topic("t", &["first"]).await;
    let settings = json!({"lock": "3s", "backoff": "0s"});
    api.put(QUEUE, settings).await.success();
    let locked = api.post(ACQUIRE, json!({"wait": "30s"})).await;
    assert_eq!(locked.each("messages", "value"), ["first"]);
    let began = Instant::now();
    loop {
        prepare(&api).await;
        node.kill();
        node = Node::start_in(&storage, &[]).await;
        api = api.at(&node);
        if api.post(ACQUIRE, acquire.clone()).await.ok()["messages"][0]["attempt"] == 2 {
            return;
        }
        assert!(began.elapsed() < PATIENCE, "each restart renews the lock");
    }
}

#[tokio::test]
async fn a_message_whose_lock_has_ended_is_delivered_at_once_after_a_kill() {
    let await_end = async |api: &Caller| {
        wait_until("the end of the lock", || async {
            api.get(QUEUE).await.ok()["counts"]["ready"] == 1
        })
        .await;
    };
    restart_until_delivered(await_end, json!({})).await;
}

#[tokio::test]
async fn a_lock_ends_although_the_node_never_runs_for_its_length() {
    restart_until_delivered(async |_| {}, json!({"wait": "1500ms"})).await;
}
