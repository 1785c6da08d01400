//! What the isolation level `read_uncommitted` gets, with and without `--kafka-read-uncommitted`.

use serde_json::json;

use super::Server;
use crate::support::kafka::{fetch, fetched, values};
use crate::support::kafka_transactional::Transactional;
use crate::support::wait_until;

/// Offsets 0 to 4 are a plain record, an aborted one, its marker, an open one and a plain one.
async fn fill(server: &Server) -> Transactional {
    server.http.topic("t", &["before"]).await;
    let mut producer = Transactional::start(&server.http, "till").await;
    producer.write("t", "k", "aborted").await;
    assert_eq!(producer.end(false).await, 0);
    producer.write("t", "k", "open").await;
    server.http.publish("t", "behind").await.success();
    producer
}

/// The values from `offset` on, the last stable offset and the high watermark.
async fn read(server: &Server, isolation_level: i8, offset: i64) -> (String, i64, i64) {
    let mut request = fetch("t", offset, 0);
    request.isolation_level = isolation_level;
    let found = fetched(server.connect().await.call(&request).await);
    let mut values = values(&found);
    // A trailing marker is a control record, whose value is zeros.
    values.retain(|it| !it.starts_with('\0'));
    (
        values.join(" "),
        found.last_stable_offset,
        found.high_watermark,
    )
}

#[tokio::test]
async fn by_default_a_fetch_reports_no_lag_that_it_withholds() {
    let server = Server::start().await;
    let _open = fill(&server).await;
    assert_eq!(read(&server, 0, 0).await, ("before".into(), 3, 3));
    assert_eq!(read(&server, 0, 3).await, (String::new(), 3, 3));
    assert_eq!(read(&server, 0, 5).await, (String::new(), 3, 5));
    assert_eq!(read(&server, 1, 0).await, ("before".into(), 3, 5));
}

#[tokio::test]
async fn with_the_setting_only_that_level_gets_open_and_aborted_records() {
    let server =
        Server::start_in(tempfile::tempdir().unwrap(), &["--kafka-read-uncommitted"]).await;
    let mut producer = fill(&server).await;
    assert_eq!(
        read(&server, 0, 0).await,
        ("before aborted open behind".into(), 3, 5)
    );
    assert_eq!(read(&server, 1, 0).await, ("before".into(), 3, 5));
    assert_eq!(server.http.read("t").await.values(), ["before"]);

    let mut waiting = server.connect().await;
    waiting.send(&fetch("t", 5, 30_000)).await;
    producer.write("t", "k", "later").await;
    assert_eq!(values(&fetched(waiting.receive().await)), ["later"]);

    // A marker behind another open transaction takes the consumer to the end offset too.
    let mut other = Transactional::start(&server.http, "other").await;
    other.write("t", "k", "committed").await;
    assert_eq!(other.end(true).await, 0);
    assert_eq!(waiting.offset("t", -1).await.offset, 8);
    let batches =
        pilgrimage_kafka_wire::Batches::new(waiting.fetch("t", 7).await.records.unwrap().into());
    assert_eq!(batches.last().unwrap().unwrap().last_offset(), 7);
}

#[tokio::test]
async fn aborted_records_are_also_read_from_the_object_store() {
    let dir = tempfile::tempdir().unwrap();
    let store = format!("file://{}", dir.path().join("bucket").display());
    let flags = [
        "--kafka-read-uncommitted",
        "--object-store",
        &store,
        "--upload-interval",
        "1s",
    ];
    let server = Server::start_in(dir, &flags).await;
    assert_eq!(fill(&server).await.end(true).await, 0);
    let limit = json!({"local_retention_bytes": 0, "segment_ms": 100});
    wait_until("the claim of the store", || async {
        let request = server.http.request(reqwest::Method::PATCH, "/v1/topics/t");
        request
            .json(&limit)
            .send()
            .await
            .unwrap()
            .status()
            .is_success()
    })
    .await;
    wait_until("the records to leave the disk", || async {
        server.http.publish("t", "more").await.success();
        4 < server.connect().await.offset("t", -4).await.offset
    })
    .await;
    assert!(read(&server, 0, 1).await.0.starts_with("aborted"));
    assert!(read(&server, 1, 1).await.0.starts_with("open"));
}
