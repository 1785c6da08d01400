//! Kafka's protocol, spoken frame by frame.

use serde_json::json;

use crate::support::api::Api;
use crate::support::caller::Caller;
use crate::support::kafka::{Connection, batch, kafka_address, text, values};
use crate::support::kafka_transactional::Transactional;
use crate::support::shell::Shell;

#[tokio::test]
async fn kafka_and_http_read_each_others_records() {
    let shell = Shell::start(&["--kafka-listen", "0"]).await;
    let http = Caller::anonymous(&shell.node);
    http.topic("t", &["from http"]).await;
    let mut kafka = Connection::open(&kafka_address(&http).await).await;
    kafka.produce("t", batch(None, &[text("from kafka")])).await;
    let both = ["from http", "from kafka"];
    assert_eq!(values(&kafka.fetch("t", 0).await), both);
    assert_eq!(http.read("t").await.values(), both);
}

#[tokio::test]
async fn only_a_committed_kafka_transaction_is_read_and_moves_its_group() {
    let shell = Shell::start(&["--kafka-listen", "0"]).await;
    let api = Api::of(&shell.node);
    api.caller.topic("in", &["a", "b"]).await;
    api.caller.topic("out", &[]).await;
    let mut producer = Transactional::start(&api.caller, "billing").await;
    for (value, offset, commits) in [("aborted", 2, false), ("committed", 1, true)] {
        producer.write("out", "k", value).await;
        producer.send_offset("g", "in", offset).await;
        assert_eq!(api.caller.read("out").await.values(), [""; 0]);
        assert_eq!(producer.end(commits).await, 0);
    }
    api.shows(
        "/v1/topics/out/records?from=earliest",
        "/records/0/value",
        json!("committed"),
    )
    .await;
    api.shows("/v1/groups/g/offsets", "/offsets/0/offset", json!(1))
        .await;
}
