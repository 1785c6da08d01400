//! The errors about a record can quote it, and must reach neither the storage directory nor the node's log.

use std::fs::File;

use serde_json::json;

use crate::push::access::metadata_has;
use crate::sqs::AccessKey;
use crate::support::caller::Caller;
use crate::support::kafka::{Connection, batch, produce, text};
use crate::support::{Node, command, shell, wait_until};

const SECRET: &str = "classified-name";

#[tokio::test]
async fn a_record_that_a_schema_refuses_is_quoted_only_to_its_producer() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, log) = (dir.path().join("data"), dir.path().join("log"));
    shell::run(dir.path(), &["keys", "generate", "master.key"]).ok();
    let mut start = command(dir.path());
    start.args(["start", "--kafka-listen", "0", "--master-key-file"]);
    start.arg(dir.path().join("master.key"));
    start.stderr(File::create(&log).unwrap());
    let node = Node::start_as(start, &storage, "127.0.0.1:0").await;
    let (api, key) = (&Caller::anonymous(&node), AccessKey::default());
    let sqs = async |name, body| key.call(api, name, body).await.success();
    let arn = |name| format!("arn:aws:sqs:here:0:{name}");
    let policy = json!({"deadLetterTargetArn": arn("failed"), "maxReceiveCount": 1}).to_string();
    sqs("CreateQueue", json!({"QueueName": "failed"})).await;
    let queue = json!({"QueueName": "t", "Attributes": {"RedrivePolicy": policy}});
    sqs("CreateQueue", queue).await;
    let schema = json!({"schema": r#"{"type":"map","values":"long"}"#});
    api.post("/subjects/v/versions", schema).await.success();
    let binding = json!({"value": {"subject": "v"}});
    api.put("/v1/topics/t/schema", binding).await.success();

    let value = json!({SECRET: "high"}).to_string();
    let message = json!({"QueueUrl": "failed", "MessageBody": value});
    sqs("SendMessage", message).await;
    let task = json!({"SourceArn": arn("failed"), "DestinationArn": arn("t")});
    sqs("StartMessageMoveTask", task).await;

    let address = crate::kafka::wire::kafka_address(api).await;
    let mut kafka = Connection::open(&address).await;
    let records = || batch(None, &[text(&value)]);
    let refused = kafka.produce("t", records()).await;
    assert!(refused.error_message.unwrap().contains(SECRET));
    kafka.send(&produce("t", 0, records())).await;

    let logged = || std::fs::read_to_string(&log).unwrap();
    wait_until("the three failures", || async {
        logged().matches("does not match subject").count() == 2
            && metadata_has(&storage, "the destination refuses a message")
    })
    .await;
    assert!(!logged().contains(SECRET) && !metadata_has(&storage, SECRET));
}
