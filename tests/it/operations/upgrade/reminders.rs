//! A release's parked reminders still wait, and those that it has cancelled stay cancelled.

use serde_json::json;

use crate::support::caller::Caller;
use crate::support::released::{assert_logs_valid, extract, list};
use crate::support::{Node, wait_for, wait_until};

const QUEUE: &str = "/v1/queues/reminders";

#[tokio::test(flavor = "multi_thread")]
async fn the_parked_reminders_of_780262f_can_be_replaced_and_cancelled() {
    replaces_and_cancels("reminders-780262f").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn the_parked_reminders_of_a651178_can_be_replaced_and_cancelled() {
    replaces_and_cancels("reminders-a651178").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn the_parked_reminders_of_173f570_can_be_replaced_and_cancelled() {
    replaces_and_cancels("reminders-173f570").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn the_parked_reminders_of_05eac2e_can_be_replaced_and_cancelled() {
    replaces_and_cancels("reminders-05eac2e").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn the_parked_reminders_of_738ea33_can_be_replaced_and_cancelled() {
    replaces_and_cancels("reminders-738ea33").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_parked_reminders_of_79beef0_can_be_replaced_and_cancelled() {
    replaces_and_cancels("reminders-79beef0").await;
}

async fn replaces_and_cancels(archive: &str) {
    let (dir, expected) = extract(archive, "reminders");
    let ended = [list(&expected["cancelled"]), list(&expected["tombstoned"])].concat();
    let mut waiting = expected["written"].as_u64().unwrap() - ended.len() as u64;

    // A reminder's key is its offset.
    for (replaced, cancelled) in [(14_009, 14_010), (9, 10)] {
        let mut node = Node::start_in(&dir.path().join("reminders"), &["--id", "reminders"]).await;
        let http = Caller::anonymous(&node);
        let record = json!({"records": [{"key": replaced.to_string(), "value": "now"}]});
        let written = http.post("/v1/topics/reminders/records", record).await;
        written.success();
        let acquired = wait_for("the replacement", || async {
            let request = json!({"max": 10, "wait": "5s"});
            let acquired = http.post(&format!("{QUEUE}/acquire"), request).await;
            Some(acquired.success()).filter(|it| !it.each("messages", "key").is_empty())
        })
        .await;
        assert_eq!(acquired.each("messages", "key"), [replaced.to_string()]);
        let accept = json!({"accept": acquired.each("messages", "token")});
        let accepted = http.post(&format!("{QUEUE}/acknowledge"), accept).await;
        accepted.success();

        for offset in &ended {
            let path = format!("{QUEUE}/messages/reminders/0/{offset}");
            http.delete(&path).await.expect(404);
        }
        let path = format!("{QUEUE}/messages/reminders/0/{cancelled}");
        http.delete(&path).await.success();
        waiting -= 2;
        wait_until("the count of the reminders", || async {
            http.get(QUEUE).await.success().json()["counts"]["delayed"] == waiting
        })
        .await;
        assert!(node.terminate().success());
    }
    assert_logs_valid(dir.path(), "reminders");
}
