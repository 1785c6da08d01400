//! The health of consumers beside Kafka's groups and transactions.

use reqwest::Method;
use serde_json::json;

use super::Server;
use super::consumer_groups::{join, joined, leave};
use crate::consumers::health::{SHORT_STALL, wait_for_health};
use crate::support::kafka::{Message, batch, text};
use crate::support::kafka_transactional::Transactional;
use crate::support::receiver::{Receiver, status};
use crate::support::wait_until;

async fn start_with_short_stall() -> Server {
    Server::adjusted(tempfile::tempdir().unwrap(), |start| {
        _ = start.envs([SHORT_STALL])
    })
    .await
}

#[tokio::test]
async fn consumers_are_stuck_while_a_transaction_holds_back_the_records_of_others() {
    let (server, receiver) = (
        start_with_short_stall().await,
        Receiver::start(|_| status(200)),
    );
    let http = &server.http;
    for queue in ["alone", "t"] {
        http.put(&format!("/v1/queues/{queue}"), json!({}))
            .await
            .success();
    }
    let settings = json!({"topics": ["t"], "start": "earliest", "url": format!("{}/s", receiver.url), "filter": {"key": "k"}});
    http.put("/v1/subscriptions/s", settings).await.success();
    server.commit("g", 0, -1).await;
    let mut producer = Transactional::start(http, "a").await;
    producer.write("alone", "k", "open").await;
    producer.write("t", "k", "aborted").await;
    let behind = json!({"records": [{"key": "k", "value": "behind"}]});
    http.post("/v1/topics/t/records", behind).await.success();

    let states = [
        "group g stuck",
        "queue alone healthy",
        "queue t stuck",
        "subscription s stuck",
    ];
    wait_for_health(http, &states).await;
    let list = http
        .get("/v1/consumer-health?kind=queue&name=t")
        .await
        .json();
    assert_eq!(
        list["consumers"][0]["problems"][0]["detail"],
        "queue t is blocked by an open Kafka transaction, which hides 2 records in t/0"
    );
    let blocked = r#"pilgrimage_consumer_blocked_seconds{kind="queue",name="t"}"#;
    assert!(2 <= server.metric(blocked).await);

    assert_eq!(producer.end(false).await, 0);
    assert_eq!(receiver.wait("/s", 1).await[0].text(), "behind");
    for path in ["/v1/queues/t", "/v1/groups/g"] {
        http.delete(path).await.success();
    }
    wait_for_health(http, &["queue alone healthy", "subscription s healthy"]).await;
}

#[tokio::test]
async fn a_kafka_group_without_a_commit_is_unknown_behind_older_records_and_stuck_behind_newer() {
    let server = start_with_short_stall().await;
    server.http.topic("t", &["old"]).await;
    joined(&server.address, &join("g", "a")).await;
    let detail = "group g has a lag of 1 record in t/0, where it has never committed";
    wait_until(detail, || async {
        let list = server.http.get("/v1/consumer-health").await.json();
        list["consumers"][0]["problems"][0]["detail"] == detail
    })
    .await;
    wait_for_health(&server.http, &["group g unknown"]).await;
    let cluster = server.http.get("/v1/cluster").await.json();
    assert_eq!(cluster["findings"], json!([]));
    server.http.publish("t", "new").await.success();
    wait_for_health(&server.http, &["group g stuck"]).await;

    joined(&server.address, &leave("g", "a")).await;
    wait_for_health(&server.http, &["group g unknown"]).await;
}

#[tokio::test]
async fn health_names_the_record_whose_delay_a_queue_has_ignored() {
    let server = Server::start().await;
    let http = &server.http;
    // Only a mirror stores such a header.
    let origin = json!({"origin": {"cluster_id": "kafka"}, "settings": {"partitions": 1}});
    let id = http.put("/v1/topics/t/mirror", origin).await.field("id");
    let mistyped = Message {
        headers: vec![("deliver-after".to_owned(), Some(b"tomorow".to_vec()))],
        ..text("v")
    };
    let append = format!("/v1/topics/t/partitions/0/mirror?id={id}&from=0&to=1");
    let batches = [("content-type", "application/vnd.kafka.batches")];
    let appended = http.send(Method::POST, &append, &batches, batch(None, &[mistyped]));
    appended.await.success();
    let moved = http.post("/v1/topics/t/mirror/move", json!({}));
    moved.await.success();
    // Without a queue, the header may mean something else.
    assert_eq!(http.get("/v1/cluster").await.json()["findings"], json!([]));

    let acquired = http.post("/v1/queues/t/acquire", json!({"wait": "30s"}));
    assert_eq!(acquired.await.each("messages", "value"), ["v"]);
    let findings = http.get("/v1/cluster").await.each("findings", "text");
    let ignored = "queue t has ignored the delay of t/0:0, whose deliver-after";
    assert!(
        findings.iter().any(|it| it.contains(ignored)),
        "{findings:?}"
    );
}
