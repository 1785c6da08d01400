//! A release's Kafka transactions keep their outcomes, and its SQS queue and reminders continue where they were.

use std::path::Path;

use pilgrimage_kafka_wire::{Batches, ErrorCode};
use serde_json::{Value, json};

use crate::kafka::wire::kafka_address;
use crate::sqs::AccessKey;
use crate::support::Node;
use crate::support::api::Api;
use crate::support::caller::Caller;
use crate::support::kafka::Connection;
use crate::support::kafka_transactional::Transactional;
use crate::support::released::{
    assert_fields, assert_logs_valid, assert_partitions, assert_topics, extract, list, text,
};

#[tokio::test(flavor = "multi_thread")]
async fn kafka_transactions_and_sqs_queues_of_0a894cf_continue() {
    continues("protocols-0a894cf").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn kafka_transactions_and_sqs_queues_of_780262f_continue() {
    continues("protocols-780262f").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn kafka_transactions_and_sqs_queues_of_a651178_continue() {
    continues("protocols-a651178").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn kafka_transactions_and_sqs_queues_of_173f570_continue() {
    continues("protocols-173f570").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn kafka_transactions_and_sqs_queues_of_05eac2e_continue() {
    continues("protocols-05eac2e").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn kafka_transactions_and_sqs_queues_of_738ea33_continue() {
    continues("protocols-738ea33").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_transactions_and_sqs_queues_of_79beef0_continue() {
    continues("protocols-79beef0").await;
}

async fn continues(archive: &str) {
    let (dir, expected) = extract(archive, "protocols");
    let committed = (0..12).step_by(2);
    let committed = committed.flat_map(|it| (0..20).map(move |record| format!("{it}-{record}")));
    let mut ledger: Vec<_> = committed.collect();

    let (mut node, api, http) = start(dir.path(), &expected).await;
    // These come first, because the open transaction times out a minute after the start.
    let open = json!([{"id": "billing", "state": "open", "partitions": {"ledger": [0]}}]);
    assert_fields(&transactions(&api).await, &open);
    assert_partitions(&api, &expected).await;
    assert_ledger(&api, &http, &ledger).await;

    // The producer's successor aborts the open transaction, which uncovers the record behind it.
    let mut producer = Transactional::start(&http, "billing").await;
    for (value, commits) in [("aborted", false), ("committed", true)] {
        producer.write("ledger", "key", value).await;
        assert_eq!(producer.end(commits).await, 0);
    }
    ledger.extend(["behind", "committed"].map(String::from));
    assert_ledger(&api, &http, &ledger).await;

    finish_job(&http, 1).await;
    send_job(&http, 3).await;
    assert_eq!(finish_reminders(&api).await, [json!(["b", "2"])]);
    let records = [("b", "3"), ("a", "2"), ("b", "4")];
    let records = records.map(|(key, value)| json!({"key": key, "value": value}));
    let path = "/v1/topics/reminders/records";
    api.post(path, json!({"records": records})).await;
    assert!(node.terminate().success());

    let (mut node, api, http) = start(dir.path(), &expected).await;
    assert_eq!(transactions(&api).await, json!([]));
    assert_ledger(&api, &http, &ledger).await;
    // The id of this message is remembered, so it is stored once.
    send_job(&http, 3).await;
    assert_eq!(api.records("jobs.fifo", 0).await.len(), 4);
    finish_job(&http, 2).await;
    finish_job(&http, 3).await;
    let reminders = finish_reminders(&api).await;
    assert_eq!(reminders, [json!(["a", "2"]), json!(["b", "4"])]);
    assert!(node.terminate().success());
    assert_logs_valid(dir.path(), "protocols");
}

/// Starts the node, and compares the settings of its topics and queues.
async fn start(dir: &Path, expected: &Value) -> (Node, Api, Caller) {
    let arguments = ["--id", "protocols", "--kafka-listen", "0"];
    let node = Node::start_in(&dir.join("protocols"), &arguments).await;
    let (api, http) = (Api::of(&node), Caller::anonymous(&node));
    api.wait_in_sync(1).await;
    assert_topics(&api, expected).await;
    for (queue, settings) in expected["queues"].as_object().unwrap() {
        assert_fields(&api.get(&format!("/v1/queues/{queue}")).await, settings);
    }
    let found = sqs(
        &http,
        "GetQueueAttributes",
        json!({"AttributeNames": ["All"]}),
    )
    .await;
    assert_fields(&found["Attributes"], &expected["sqs_attributes"]);
    let tags = sqs(&http, "ListQueueTags", json!({})).await;
    assert_eq!(tags["Tags"], json!({"team": "shop"}));
    (node, api, http)
}

async fn transactions(api: &Api) -> Value {
    let mut listed = api.get("/v1/kafka/transactions").await;
    assert_eq!(listed["incomplete"], false);
    listed["transactions"].take()
}

/// HTTP and Kafka readers get exactly these values.
async fn assert_ledger(api: &Api, http: &Caller, values: &[String]) {
    let records = api.records("ledger", 0).await;
    let found: Vec<_> = records.iter().map(|it| text(&it["value"])).collect();
    assert_eq!(found, values);
    assert_eq!(kafka_values(http).await, values);
}

/// The values of `ledger` as a Kafka consumer gets them, which skips transaction markers.
async fn kafka_values(http: &Caller) -> Vec<String> {
    let mut kafka = Connection::open(&kafka_address(http).await).await;
    let (mut values, mut next) = (Vec::new(), 0);
    loop {
        let fetched = kafka.fetch("ledger", next).await;
        assert_eq!(fetched.error_code, ErrorCode::NONE);
        let batches = fetched.records.unwrap();
        if batches.is_empty() {
            return values;
        }
        for batch in Batches::new(batches.into()).map(Result::unwrap) {
            next = batch.last_offset() + 1;
            if batch.is_control {
                continue;
            }
            for record in batch.records(usize::MAX).unwrap().iter() {
                let value = record.unwrap().value.unwrap();
                values.push(String::from_utf8(value.into()).unwrap());
            }
        }
    }
}

async fn sqs(http: &Caller, call: &str, mut body: Value) -> Value {
    body["QueueUrl"] = json!("jobs.fifo");
    let reply = AccessKey::default().call(http, call, body).await;
    reply.expect(200).json()
}

fn job_attributes(number: u32) -> Value {
    json!({"n": {"DataType": "Number", "StringValue": number.to_string()}})
}

async fn send_job(http: &Caller, number: u32) {
    let message = json!({
        "MessageBody": format!("job {number}"),
        "MessageGroupId": "g",
        "MessageDeduplicationId": number.to_string(),
        "MessageAttributes": job_attributes(number),
    });
    sqs(http, "SendMessage", message).await;
}

/// Receives and deletes the next message, which must be this job.
async fn finish_job(http: &Caller, number: u32) {
    let request = json!({
        "MaxNumberOfMessages": 1,
        "MessageAttributeNames": ["All"],
        "MessageSystemAttributeNames": ["All"],
        "WaitTimeSeconds": 10,
    });
    let received = sqs(http, "ReceiveMessage", request).await;
    let job = json!([{
        "Body": format!("job {number}"),
        "Attributes": {
            "ApproximateReceiveCount": "1",
            "MessageGroupId": "g",
            "MessageDeduplicationId": number.to_string(),
        },
        "MessageAttributes": job_attributes(number),
    }]);
    assert_fields(&received["Messages"], &job);
    let receipt = json!({"ReceiptHandle": received["Messages"][0]["ReceiptHandle"]});
    sqs(http, "DeleteMessage", receipt).await;
}

/// Accepts the waiting reminders, and returns the key and value of each.
async fn finish_reminders(api: &Api) -> Vec<Value> {
    let request = json!({"max": 10, "wait": "30s"});
    let acquired = api.post("/v1/queues/reminders/acquire", request).await;
    let messages = list(&acquired["messages"]).iter();
    let tokens: Vec<_> = messages.clone().map(|it| &it["token"]).collect();
    let path = "/v1/queues/reminders/acknowledge";
    api.post(path, json!({"accept": tokens})).await;
    messages.map(|it| json!([it["key"], it["value"]])).collect()
}
