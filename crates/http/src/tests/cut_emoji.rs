//! Half of a surrogate pair, which remains when JavaScript cuts a string inside an emoji.

use serde_json::{Value, json};

use super::stream::{create, stored};
use super::{Answer, Node};
use pilgrimage_api::v1::{CLOUDEVENT, CLOUDEVENT_BATCH, NDJSON};

const JSON: &str = "application/json";
/// What `a~` is stored as.
const REPLACED: &str = "a\u{fffd}";

/// The body with half of a pair in place of each `~`.
fn cut(body: &Value) -> String {
    body.to_string().replace('~', r"\ud83d")
}

async fn post(node: &Node, path: &str, kind: &str, body: &Value) -> Answer {
    let answer = node.post(path, kind, cut(body)).await;
    assert!(answer.status < 300, "{path}: {answer:?}");
    answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_route_stores_the_replacement_character() {
    let node = Node::start().await;
    create(&node, "t", json!({"partitions": 1})).await;
    let value = json!({"a~": ["a~"]});
    let record = json!({"key": "a~", "value": value, "headers": {"h": "a~"}});
    let event =
        json!({"specversion": "1.0", "id": "a~", "source": "s", "type": "t", "data": value});
    let (records, publish) = ("/v1/topics/t/records", "/v1/topics/t/publish");
    let writes = [
        (records, JSON, json!([record])),
        (records, NDJSON, record.clone()),
        (
            "/v1/transactions",
            JSON,
            json!({"records": {"t": [record]}}),
        ),
        ("/v1/topics/t/records?values=true", NDJSON, value.clone()),
        (publish, JSON, value.clone()),
        (publish, CLOUDEVENT, event.clone()),
        (publish, CLOUDEVENT_BATCH, json!([event])),
        (records, CLOUDEVENT, event.clone()),
        (records, CLOUDEVENT_BATCH, json!([event])),
    ];
    for (path, kind, body) in &writes {
        post(&node, path, kind, body).await;
    }
    let found = stored(&node, "t").await;
    let values = Vec::from_iter(found.iter().map(|it| it["value"].clone()));
    assert_eq!(values, vec![json!({REPLACED: [REPLACED]}); writes.len()]);
    for record in &found[..3] {
        let wanted = (&json!(REPLACED), &json!([["h", REPLACED]]));
        assert_eq!((&record["key"], &record["headers"]), wanted);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_its_progress_and_its_result_get_the_replacement_character() {
    let node = Node::start().await;
    create(&node, "q", json!({"partitions": 1})).await;
    let queue = node.ask("PUT", "/v1/queues/q", &[("content-type", JSON)], b"{}");
    assert_eq!(queue.await.status, 201);
    post(
        &node,
        "/v1/queues/q/jobs",
        JSON,
        &json!({"jobs": [{"value": "a~"}]}),
    )
    .await;
    let acquired = post(&node, "/v1/queues/q/acquire", JSON, &json!({"wait": "20s"})).await;
    let message = &acquired.json()["messages"][0];
    assert_eq!(message["value"], REPLACED);
    let (token, id) = (&message["token"], format!("q:0:0:{}", message["timestamp"]));
    let job = format!("/v1/queues/q/jobs/{id}");
    let progress = json!({"token": token, "values": ["a~"]});
    post(&node, &format!("{job}/progress"), JSON, &progress).await;
    let complete = json!({"complete": [{"token": token, "id": id, "value": ["a~"]}]});
    post(&node, "/v1/queues/q/acknowledge", JSON, &complete).await;
    let job = node.get(&format!("{job}?wait=20s")).await.json();
    assert_eq!(
        (&job["progress"], &job["result"]),
        (&json!(REPLACED), &json!([REPLACED]))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_batch_for_sqs_only_the_entry_fails() {
    let node = Node::start().await;
    let call = async |name: &str, body: Value| {
        let (target, body) = (format!("AmazonSQS.{name}"), cut(&body));
        let headers = [
            ("content-type", "application/x-amz-json-1.0"),
            ("x-amz-target", &target),
        ];
        node.ask("POST", "/", &headers, body.as_bytes())
            .await
            .json()
    };
    let queue = call("CreateQueue", json!({"QueueName": "q"})).await;
    let entries = json!([{"Id": "cut", "MessageBody": "a~"}, {"Id": "whole", "MessageBody": "a"}]);
    let batch = json!({"QueueUrl": queue["QueueUrl"], "Entries": entries});
    let sent = call("SendMessageBatch", batch).await;
    assert_eq!(sent["Successful"][0]["Id"], "whole", "{sent}");
    let failed = &sent["Failed"][0];
    assert_eq!(
        [&failed["Id"], &failed["Code"]],
        ["cut", "InvalidMessageContents"]
    );
}
