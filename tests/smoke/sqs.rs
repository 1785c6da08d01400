//! A receive from a FIFO queue of SQS returns a run of one group, and a native acquire does not.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::Node;
use crate::support::caller::{Caller, Reply};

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
