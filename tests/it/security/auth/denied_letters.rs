//! A deny on a topic also covers the dead letters from that topic.

use serde_json::json;

use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::server::{NODE_ID, Server, start_node};
use crate::support::wait_until;

const WHY: &str = "dead letters from a topic that an ACL denies";

/// Rejects the next message of a queue on `topic`, and waits for its letter in `letters`.
async fn reject(admin: &Caller, queue: &str, topic: &str, letters: &str) {
    let path = format!("/v1/queues/{queue}");
    let settings = json!({"topics": [topic], "dead_letter": letters});
    admin.put(&path, settings).await.success();
    let wait = json!({"wait": "20s"});
    let acquired = admin.post(&format!("{path}/acquire"), wait).await.ok();
    let rejection = json!({"reject": [{"token": acquired["messages"][0]["token"]}]});
    let path = format!("{path}/acknowledge");
    admin.post(&path, rejection).await.success();
    has_letter(admin, letters).await;
}

async fn has_letter(admin: &Caller, letters: &str) {
    wait_until(letters, || async {
        admin.read(letters).await.body.contains("dead-letter-queue")
    })
    .await;
}

#[tokio::test]
async fn no_way_of_reading_shows_the_letters_of_a_denied_topic() {
    let server = Server::start_with(&["--push-allow", "127.0.0.1"]).await;
    let (admin, receiver) = (&server.admin, Receiver::start(|_| status(400)));
    let analyst = admin.user("analyst", &["consumer"]).await;
    admin.topic("payroll", &["salary"]).await;
    admin.topic("orders", &["order"]).await;
    // The deny comes after some letters, and before others.
    reject(admin, "payroll", "payroll", "payroll.dead-letters").await;
    reject(admin, "mailer", "payroll", "failed").await;
    let deny = admin.acl("analyst deny read topic payroll").await;
    reject(admin, "triage", "failed", "failed-twice").await;
    reject(admin, "orders", "orders", "orders.dead-letters").await;
    let hook = json!({"topics": ["payroll"], "url": receiver.url, "start": "earliest", "max_deliveries": 1});
    admin.put("/v1/subscriptions/bank", hook).await.success();
    has_letter(admin, "bank.push-dead-letters").await;

    for topic in [
        "payroll.dead-letters",
        "failed",
        "failed-twice",
        "bank.push-dead-letters",
    ] {
        analyst.read(topic).await.denied(WHY);
        let topics = json!({"topics": [topic]});
        for path in ["/v1/groups/mine/poll", "/v1/queues/own/acquire"] {
            analyst.post(path, topics.clone()).await.denied(WHY);
        }
        let token = analyst.post("/v1/tokens", json!({"topic": topic})).await;
        token.denied(WHY);
        let hook = json!({"topics": [topic], "url": receiver.url, "start": "earliest"});
        analyst.put("/v1/subscriptions/out", hook).await.denied(WHY);
    }
    for consumer in [
        "queues/payroll",
        "queues/mailer",
        "queues/triage",
        "subscriptions/bank",
    ] {
        let listed = analyst.get(&format!("/v1/{consumer}/dead-letters")).await;
        assert!(listed.is_forbidden(), "{consumer}: {listed:?}");
    }
    analyst.read("orders.dead-letters").await.success();
    let everything = json!({"topics": ["*"], "wait": "20s"});
    let polled = analyst.post("/v1/groups/all/poll", everything).await;
    let body = polled.success().body;
    assert!(body.contains("order") && !body.contains("salary"), "{body}");

    // Shortly after its start, a node covers whichever topic a queue names for its letters.
    admin.delete("/v1/queues/mailer").await.success();
    admin.delete("/v1/topics/failed?force=true").await.success();
    admin.topic("failed", &["harmless"]).await;
    assert_eq!(analyst.read("failed").await.values(), ["harmless"]);
    admin.delete(&deny).await.success();
    assert_eq!(analyst.read("failed-twice").await.values(), ["salary"]);
}

#[tokio::test]
async fn the_letters_of_an_earlier_release_are_covered_after_a_start() {
    let mut server = Server::start().await;
    let admin = &server.admin;
    let analyst = admin.user("analyst", &["consumer"]).await;
    admin.acl("analyst deny read topic payroll").await;
    admin.topic("payroll", &[]).await;
    // Like such a letter, this record has no stored source.
    admin.topic("failed", &["salary"]).await;
    let settings = json!({"topics": ["payroll"], "dead_letter": "failed"});
    admin.put("/v1/queues/mailer", settings).await.success();

    assert!(server.node.terminate().success());
    let node = start_node(server.dir.path(), NODE_ID, &[]).await;
    let analyst = analyst.at(&node);
    wait_until("the deny", || async {
        analyst.read("failed").await.body.contains(WHY)
    })
    .await;
}
