//! More partitions for the topic of an SQS queue.

use reqwest::Method;
use serde_json::json;

use super::{AccessKey, fifo_queue};
use crate::support::Node;
use crate::support::caller::{Caller, Reply};

#[tokio::test]
async fn only_the_topic_of_a_fifo_queue_refuses_to_grow() {
    let node = Node::start().await;
    let (http, key) = (Caller::anonymous(&node), AccessKey::default());
    for queue in [fifo_queue(), json!({"QueueName": "standard"})] {
        key.call(&http, "CreateQueue", queue).await.expect(200);
    }
    http.topic("plain.fifo", &[]).await;
    let grow = |topic: &str| {
        let request = http.request(Method::PATCH, &format!("/v1/topics/{topic}"));
        Reply::to(request.json(&json!({"partitions": 2})))
    };

    let refused = grow("q.fifo").await.expect(400);
    assert!(refused.field("detail").contains("FIFO"), "{refused:?}");
    grow("standard").await.success();
    grow("plain.fifo").await.success();
}
