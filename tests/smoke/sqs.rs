//! The message groups of SQS, in FIFO queues and in fair ones.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::{Node, wait_until};

pub async fn sqs(api: &Caller, action: &str, body: Value) -> Reply {
    let request = api
        .request(Method::POST, "/")
        .header("x-amz-target", format!("AmazonSQS.{action}"))
        .header("content-type", "application/x-amz-json-1.0");
    Reply::to(request.body(body.to_string())).await.success()
}

#[tokio::test]
async fn a_fifo_receive_returns_a_run_of_one_group_and_then_holds_the_group() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let attributes = json!({"FifoQueue": "true", "ContentBasedDeduplication": "true"});
    let create = json!({"QueueName": "steps.fifo", "Attributes": attributes});
    let url = sqs(&api, "CreateQueue", create).await.field("QueueUrl");
    let steps = Vec::from_iter((0..12).map(|n| format!("step {n}")));
    for step in &steps {
        let send = json!({"QueueUrl": url, "MessageBody": step, "MessageGroupId": "parcel"});
        sqs(&api, "SendMessage", send).await;
    }
    let receive = json!({"QueueUrl": url, "MaxNumberOfMessages": 10, "VisibilityTimeout": 600});
    let run = sqs(&api, "ReceiveMessage", receive.clone()).await;
    assert_eq!(run.each("Messages", "Body"), steps[..10]);
    for handle in run.each("Messages", "ReceiptHandle") {
        let held = sqs(&api, "ReceiveMessage", receive.clone()).await;
        assert_eq!(held.json()["Messages"][0], Value::Null);
        sqs(
            &api,
            "DeleteMessage",
            json!({"QueueUrl": url, "ReceiptHandle": handle}),
        )
        .await;
    }
    let native = api.post("/v1/queues/steps.fifo/acquire", json!({"max": 10}));
    assert_eq!(native.await.each("messages", "value"), ["step 10"]);
}

#[tokio::test]
async fn a_move_task_waits_for_a_pause_and_for_the_rate_of_a_group() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let url = sqs(&api, "CreateQueue", json!({"QueueName": "dead"}))
        .await
        .field("QueueUrl");
    let get = json!({"QueueUrl": url, "AttributeNames": ["QueueArn"]});
    let attributes = sqs(&api, "GetQueueAttributes", get).await.json();
    let arn = attributes["Attributes"]["QueueArn"].as_str().unwrap();
    let policy = json!({"deadLetterTargetArn": arn, "maxReceiveCount": 1}).to_string();
    let create = json!({"QueueName": "jobs", "Attributes": {"RedrivePolicy": policy}});
    sqs(&api, "CreateQueue", create).await;
    for group in ["a", "a", "a", "b"] {
        let send = json!({"QueueUrl": url, "MessageBody": "job", "MessageGroupId": group});
        sqs(&api, "SendMessage", send).await;
    }
    let queue = "/v1/queues/dead";
    api.put(queue, json!({"key_rate": "1/h"})).await.success();
    api.post("/v1/queues/dead/pause", json!({})).await.success();
    let start = json!({"SourceArn": arn, "DestinationArn": arn.replace(":dead", ":jobs")});
    sqs(&api, "StartMessageMoveTask", start).await;
    let receive = json!({"QueueUrl": url, "WaitTimeSeconds": 1});
    let received = sqs(&api, "ReceiveMessage", receive).await;
    assert_eq!(received.json()["Messages"][0], Value::Null);

    let task_is = async |status: &'static str, moved: u64| {
        let listed = sqs(&api, "ListMessageMoveTasks", json!({"SourceArn": arn}))
            .await
            .json();
        let task = &listed["Results"][0];
        task["Status"] == status && task["ApproximateNumberOfMessagesMoved"] == moved
    };
    assert!(task_is("RUNNING", 0).await);
    api.post("/v1/queues/dead/resume", json!({}))
        .await
        .success();
    wait_until("one message of each group", || task_is("RUNNING", 2)).await;
    api.put(queue, json!({"key_rate": "none"})).await.success();
    wait_until("the other messages", || task_is("COMPLETED", 4)).await;
}
