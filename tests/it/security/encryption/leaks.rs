//! Known bytes go through every path that stores records, and are then searched for in all files.

use pilgrimage::client::ProduceOptions;
use pilgrimage::record::{BatchBuilder, Codec, Producer, Record};
use pilgrimage::types::Timestamp;
use reqwest::Method;

use super::*;

const PATHS: [&str; 5] = ["publish", "batch", "large", "transaction", "queue"];
const REASON: &str = "classified-reason-for-rejecting";

fn secrets(path: &str) -> [String; 3] {
    ["key", "value", "header"].map(|part| format!("classified-{part}-of-{path}"))
}

fn record(path: &str) -> Value {
    let [key, value, header] = secrets(path);
    json!({"key": key, "value": value, "headers": {"note": header}})
}

async fn write_everywhere(nodes: &[Node]) {
    let node = nodes.last().unwrap();
    let [key, value, header] = secrets("publish");
    let publish = format!("/v1/topics/plain/publish?key={key}");
    // The first request creates the topic, and may come before its data key.
    let request = Caller::anonymous(node).request(Method::POST, &publish);
    let request = request.header("pilgrimage-header-note", header).body(value);
    assert!(request.send().await.unwrap().status().is_success());

    // A large batch is encrypted before it is queued.
    for (path, padding) in [("batch", 0), ("large", 40_000)] {
        let [key, value, header] = secrets(path);
        let record = Record::text(value + &" ".repeat(padding)).with_key(key);
        let mut builder = BatchBuilder::default();
        builder.push(&record.with_header("note", header), Timestamp(1));
        let batch = [builder.build(Codec::None, Producer::default()).unwrap()];
        let (topic, options) = ("plain".parse().unwrap(), ProduceOptions::default());
        let client = node.client();
        client
            .produce_batches(&topic, &batch, &options)
            .await
            .unwrap();
    }

    let jobs = json!({"records": [record("queue"), record("queue")]});
    send(node, "POST", "/v1/topics/jobs/records", jobs).await;
    let queue = json!({"topics": ["jobs"], "start": "earliest", "key_ordered": true, "dead_letter": "failed"});
    send(node, "PUT", "/v1/queues/ordered-work", queue).await;
    let acquire = || {
        wait_for("a message", || async {
            let path = "/v1/queues/ordered-work/acquire";
            let acquired = send(node, "POST", path, json!({"wait": "1s"})).await;
            acquired["messages"].get(0).map(|one| one["token"].clone())
        })
    };
    let transaction = json!({
        "records": {"plain": [record("transaction")], "other": [record("transaction")]},
        "queue": {"queue": "ordered-work", "reject": [{"token": acquire().await, "reason": REASON}]},
    });
    send(node, "PUT", "/v1/topics/other", json!({})).await;
    send(node, "POST", "/v1/transactions", transaction).await;
    // Stays in flight, so that the queue holds its key.
    acquire().await;
    wait_until("the dead letter", || async {
        let letters = get(node, "/v1/queues/ordered-work/dead-letters").await;
        letters["records"][0]["value"] == secrets("queue")[1]
    })
    .await;
    wait_until("the queue in consumers.db", || async {
        let holds_queue = |node: &Node| {
            let wal = std::fs::read(node.storage().join("consumers.db-wal"));
            String::from_utf8_lossy(&wal.unwrap_or_default()).contains("ordered-work")
        };
        nodes.iter().any(holds_queue)
    })
    .await;
}

async fn search(size: usize, key: Option<&str>) {
    let site = Site::new();
    let mut nodes = site.cluster(size, key).await;
    write_everywhere(&nodes).await;
    nodes.iter_mut().for_each(Node::kill);
    let stolen = Stolen::from(site.0.path());
    let all = PATHS.into_iter().flat_map(secrets);
    // The last one is the state of a queue, in `__groups` and `consumers.db`.
    for secret in all.chain([REASON.to_owned(), r#"{"queue":{"#.to_owned()]) {
        let found = stolen.holding(&secret);
        assert_eq!(found.is_empty(), key.is_some(), "{secret} is in {found:?}");
    }
    if size == 1 {
        // The coordinator starts from its encrypted table and log.
        let node = site.start("one", key, &[]).await;
        let queue = get(&node, "/v1/queues/ordered-work").await;
        assert_eq!(queue["counts"]["dead"], 1, "{queue}");
        let values = values(&node, "plain", "", 4).await;
        let values: Vec<&str> = values.iter().map(|value| value.trim_end()).collect();
        assert_eq!(
            values,
            PATHS[..4]
                .iter()
                .map(|path| secrets(path)[1].clone())
                .collect::<Vec<_>>()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_one_node_hold_the_records_only_without_a_master_key() {
    tokio::join!(search(1, Some(KEY)), search(1, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_three_nodes_hold_the_records_only_without_a_master_key() {
    tokio::join!(search(3, Some(KEY)), search(3, None));
}
