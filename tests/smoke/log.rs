//! Writing and reading records over HTTP.

use serde_json::json;

use crate::support::Node;
use crate::support::caller::Caller;

#[tokio::test]
async fn a_first_record_creates_its_topic_and_a_stream_gets_the_next() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let written = api.publish("greetings", "hello").await.ok();
    assert_eq!(written["offset"], 0);
    assert_eq!(written["durability"], "fsync");
    assert_eq!(api.read("greetings").await.values(), ["hello"]);

    let mut stream = api
        .events("/v1/topics/greetings/records?from=earliest")
        .await;
    stream.receive("hello").await;
    api.publish("greetings", "goodbye").await.success();
    stream.receive("goodbye").await;
}

#[tokio::test]
async fn a_retry_with_an_idempotency_key_is_stored_once_also_after_kill_9() {
    let mut node = Node::start().await;
    let api = Caller::anonymous(&node).with_header("idempotency-key", "order-17");
    let first = api.publish("orders", "tea").await.ok();
    node.kill();
    let restarted = Node::start_in(node.storage(), &[]).await;
    assert_eq!(
        api.at(&restarted).publish("orders", "tea").await.ok(),
        first
    );
    let stored = Caller::anonymous(&restarted).read("orders").await;
    assert_eq!(stored.values(), ["tea"]);
}

#[tokio::test]
async fn a_trim_deletes_only_the_records_before_its_offset() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("t", &["a", "b", "c"]).await;
    api.delete("/v1/topics/t/partitions/0/records?before=2")
        .await
        .success();
    assert_eq!(api.read("t").await.values(), ["c"]);
}

#[tokio::test]
async fn a_schedule_writes_its_record_when_it_is_due() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let schedule =
        json!({"topic": "pulses", "record": {"value": "tick"}, "every": "1s", "missed": "all"});
    api.put("/v1/schedules/pulse", schedule).await.expect(201);
    let read = api.get("/v1/topics/pulses/records?from=earliest&limit=1&wait=50s");
    assert_eq!(read.await.values(), ["tick"]);
}
