//! The health of consumers beside Kafka's groups and transactions.

use serde_json::json;

use super::Server;
use super::consumer_groups::{join, joined};
use crate::consumers::health::wait_for_health;
use crate::support::kafka_transactional::Transactional;
use crate::support::receiver::{Receiver, status};

#[tokio::test]
async fn consumers_are_stuck_while_a_transaction_holds_back_the_records_of_others() {
    let (server, receiver) = (Server::start().await, Receiver::start(|_| status(200)));
    let http = &server.http;
    for queue in ["alone", "t"] {
        http.put(&format!("/v1/queues/{queue}"), json!({}))
            .await
            .success();
    }
    let settings =
        json!({"topics": ["t"], "url": format!("{}/s", receiver.url), "filter": {"key": "k"}});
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
    assert!(15 <= server.metric(blocked).await);

    assert_eq!(producer.end(false).await, 0);
    assert_eq!(receiver.wait("/s", 1).await[0].text(), "behind");
    for path in ["/v1/queues/t", "/v1/groups/g"] {
        http.delete(path).await.success();
    }
    wait_for_health(http, &["queue alone healthy", "subscription s healthy"]).await;
}

#[tokio::test]
async fn a_kafka_group_without_a_commit_is_stuck_only_on_records_that_came_after_it_joined() {
    let server = Server::start().await;
    server.http.topic("t", &["old"]).await;
    joined(&server.address, &join("g", "a")).await;
    wait_for_health(&server.http, &["group g healthy"]).await;
    server.http.publish("t", "new").await.success();
    wait_for_health(&server.http, &["group g stuck"]).await;
}
