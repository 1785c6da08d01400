//! A redrive beside an open Kafka transaction.

use serde_json::json;

use super::Server;
use crate::support::kafka_transactional::Transactional;
use crate::support::wait_for;

#[tokio::test]
async fn an_open_transaction_stops_a_redrive_only_at_its_own_key() {
    let server = Server::start().await;
    let http = &server.http;
    for (topic, commits, last) in [("committed", true, "new"), ("aborted", false, "old")] {
        let path = format!("/v1/topics/{topic}");
        let queue = async |action: &str, body| {
            http.post(&format!("/v1/queues/{topic}/{action}"), body)
                .await
        };
        http.put(&path, json!({"cleanup": "compact"}))
            .await
            .success();
        let records = ["free", "held"].map(|key| json!({"key": key, "value": "old"}));
        http.post(&format!("{path}/records"), json!(records))
            .await
            .success();
        let tokens = queue("acquire", json!({"max": 2}))
            .await
            .each("messages", "token");
        queue("acknowledge", json!({"reject": tokens}))
            .await
            .success();

        let mut producer = Transactional::start(http, topic).await;
        producer.write(topic, "held", "new").await;
        let redrive = async |max: u32| queue("redrive", json!({"max": max})).await;
        assert_eq!(redrive(1).await.json()["redriven"], 1);
        assert!(redrive(1).await.field("detail").contains("transaction"));
        assert_eq!(producer.end(commits).await, 0);
        let count = wait_for("the marker", || async {
            redrive(9).await.json()["redriven"].as_u64()
        });
        assert_eq!(count.await, u64::from(!commits));
        assert_eq!(http.get(&format!("{path}/keys/held")).await.body, last);
    }
}
