//! The message groups of SQS, in FIFO queues and in fair ones, and its queues beside other users' topics, queues and groups.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::HeartbeatRequest;
use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::kafka_transactional::Transactional;
use crate::support::sqs::{sqs, try_sqs};
use crate::support::{Node, command, wait_until};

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

#[tokio::test]
async fn sqs_shortens_the_retention_only_of_the_topics_that_it_has_created() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create("forever", json!({"retention_ms": null})).await;
    api.create("hour", json!({"retention_ms": 3_600_000})).await;
    api.create("native", json!({"retention_ms": null})).await;
    api.put("/v1/queues/native", json!({})).await.success();
    for (action, name, seconds, retention_ms) in [
        ("CreateQueue", "forever", "600", json!(null)),
        ("CreateQueue", "forever", "600", json!(null)),
        ("SetQueueAttributes", "forever", "1209600", json!(null)),
        ("SetQueueAttributes", "native", "60", json!(null)),
        ("CreateQueue", "hour", "60", json!(3_600_000)),
        ("SetQueueAttributes", "hour", "7200", json!(7_200_000)),
        ("SetQueueAttributes", "hour", "600", json!(7_200_000)),
        ("CreateQueue", "own", "600", json!(600_000)),
        ("SetQueueAttributes", "own", "60", json!(60_000)),
    ] {
        let attributes = json!({"MessageRetentionPeriod": seconds});
        let field = match action {
            "CreateQueue" => "QueueName",
            _ => "QueueUrl",
        };
        sqs(&api, action, json!({field: name, "Attributes": attributes})).await;
        let get = json!({"QueueUrl": name, "AttributeNames": ["MessageRetentionPeriod"]});
        let read = sqs(&api, "GetQueueAttributes", get).await.json();
        let topic = api.get(&format!("/v1/topics/{name}")).await.ok();
        let settings = topic.get("settings").unwrap_or(&topic);
        assert_eq!(
            (&read["Attributes"], settings.get("retention_ms")),
            (&attributes, Some(&retention_ms)),
            "{action} {name} {seconds}"
        );
    }
}

#[tokio::test]
async fn sqs_does_not_own_the_dead_letter_topic_of_another_queue_on_its_topic() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    sqs(&api, "CreateQueue", json!({"QueueName": "mails"})).await;
    let audit =
        json!({"topics": ["mails"], "max_deliveries": 1, "lock": "100ms", "dead_letter": "failed"});
    api.put("/v1/queues/audit", audit).await.success();
    api.publish("mails", "welcome").await.success();
    wait_until("the dead letter", || async {
        api.post("/v1/queues/audit/acquire", json!({})).await;
        let letters = api.read("failed").await;
        letters.is_success() && letters.values() == ["welcome"]
    })
    .await;
    sqs(&api, "CreateQueue", json!({"QueueName": "failed"})).await;
    sqs(&api, "DeleteQueue", json!({"QueueUrl": "failed"})).await;
    assert_eq!(api.read("failed").await.success().values(), ["welcome"]);
}

#[tokio::test]
async fn a_message_keeps_its_time_of_first_receive_until_it_is_a_dead_letter() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    sqs(&api, "CreateQueue", json!({"QueueName": "dead"})).await;
    let policy = json!({"deadLetterTargetArn": "arn:aws:sqs:here:0:dead", "maxReceiveCount": 2});
    let create = json!({"QueueName": "mails", "Attributes": {"RedrivePolicy": policy.to_string()}});
    sqs(&api, "CreateQueue", create).await;
    let send = json!({"QueueUrl": "mails", "MessageBody": "welcome", "DelaySeconds": 1});
    sqs(&api, "SendMessage", send).await;
    let receive = async |queue, wait: u32| {
        let body = json!({"QueueUrl": queue, "VisibilityTimeout": 0, "WaitTimeSeconds": wait, "AttributeNames": ["All"]});
        let attributes =
            &sqs(&api, "ReceiveMessage", body).await.json()["Messages"][0]["Attributes"];
        ["SentTimestamp", "ApproximateFirstReceiveTimestamp"]
            .map(|it| attributes[it].as_str()?.parse::<i64>().ok())
    };
    let first = receive("mails", 20).await;
    assert!(first[0] < first[1], "{first:?}");
    assert_eq!(receive("mails", 20).await, first);
    assert_eq!(receive("mails", 1).await, [None; 2]);
    for _ in 0..2 {
        assert_eq!(receive("dead", 20).await, first);
    }
}

#[tokio::test]
async fn the_second_user_of_a_name_learns_whether_a_group_or_a_queue_has_it() {
    let dir = tempfile::tempdir().unwrap();
    let (log, mut start) = (dir.path().join("log"), command(dir.path()));
    start.args(["start", "--kafka-listen", "0"]);
    start.stderr(std::fs::File::create(&log).unwrap());
    let node = Node::start_as(start, &dir.path().join("data"), "127.0.0.1:0").await;
    let api = Caller::anonymous(&node);
    sqs(&api, "CreateQueue", json!({"QueueName": "shipping"})).await;
    let mut client = Transactional::start(&api, "id").await;
    client.send_offset("billing", "shipping", 0).await;
    assert_eq!(client.end(true).await, 0);

    let refused = try_sqs(&api, "CreateQueue", json!({"QueueName": "billing"})).await;
    refused.refused(&["InvalidParameterValue", "billing is a consumer group"]);
    api.get("/v1/topics/billing").await.expect(404);

    let heartbeat = HeartbeatRequest {
        group_id: "shipping".into(),
        ..Default::default()
    };
    let code = client.kafka.call(&heartbeat).await.error_code;
    assert_eq!(code, ErrorCode::INVALID_GROUP_ID);
    wait_until("the reason in the log", || async {
        let log = std::fs::read_to_string(&log).unwrap();
        log.contains("shipping is a queue, not a consumer group")
    })
    .await;
}
