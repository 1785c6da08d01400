//! SQS queues whose topics have several partitions.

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

#[tokio::test]
async fn a_fifo_queue_with_several_partitions_and_reminders_exclude_each_other() {
    for is_fifo_first in [true, false] {
        let node = Node::start().await;
        let (http, key) = (Caller::anonymous(&node), AccessKey::default());
        let topic = json!({"partitions": 2});
        http.put("/v1/topics/q.fifo", topic).await.success();
        let mut reminders = json!({"topics": ["q.fifo"], "latest_per_key": true});
        if !is_fifo_first {
            http.put("/v1/queues/r", reminders).await.success();
            let refused = key.call(&http, "CreateQueue", fifo_queue()).await;
            assert!(refused.expect(400).body.contains("latest_per_key"));
            continue;
        }
        key.call(&http, "CreateQueue", fifo_queue())
            .await
            .expect(200);
        let queue = http.put("/v1/queues/r", reminders.clone()).await;
        reminders["url"] = format!("{}/healthz", node.url()).into();
        for refused in [queue, http.put("/v1/subscriptions/s", reminders).await] {
            assert!(refused.expect(409).field("detail").contains("FIFO"));
        }
    }
}
