//! Bytes that have changed on the disk of a node that has the only copy.

use std::fs::File;
use std::os::unix::fs::FileExt;

use serde_json::{Value, json};

use super::{Node, PATIENCE};
use pilgrimage_core::types::Offset;
use pilgrimage_storage::{StdDisk, inspect};

const JSON: &str = "application/json";

/// Changes one bit of the record at `offset` of the only partition of the topic with this id.
fn damage(node: &Node, id: &str, offset: u64) {
    let dir = node._dir.path().join("data/topics").join(id).join("0");
    let mut found = None;
    inspect::scan(&StdDisk, &dir, |seen| {
        found = Some((seen.path.to_owned(), seen.position));
        seen.batch.header.base_offset != Offset(offset)
    })
    .unwrap();
    let (path, position) = found.unwrap();
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    let at = position + pilgrimage_core::record::HEADER_LEN as u64 + 2;
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_that_no_copy_has_any_more_is_named_and_stops_no_consumer() {
    let node = Node::start().await;
    for value in ["a", "b", "c", "d"] {
        let sent = node.post("/v1/topics/t/publish", "text/plain", value).await;
        assert_eq!(sent.status, 200);
    }
    let topic = node.get("/v1/topics/t").await.json();
    damage(&node, topic["id"].as_str().unwrap(), 2);

    let read = async |from: u64| {
        let path = format!("/v1/topics/t/partitions/0/records?from={from}");
        node.get(&path).await
    };
    let known = async { while read(2).await.problem() == "corrupt" {} };
    tokio::time::timeout(PATIENCE, known).await.unwrap();
    let gone = read(2).await;
    assert_eq!(gone.problem(), "record_corrupt");
    assert_eq!(gone.json()["start_offset"], json!(3));
    let values = |records: &Value| -> Vec<String> {
        let records = records.as_array().unwrap().iter();
        let value = |record: &Value| record["value"].as_str().unwrap().to_owned();
        records.map(value).collect()
    };
    let before = read(0).await.json();
    assert_eq!(
        (values(&before["records"]), &before["next"]),
        (vec!["a".to_owned(), "b".to_owned()], &json!("2@1"))
    );
    assert_eq!(values(&read(3).await.json()["records"]), ["d"]);

    let post = async |path: &str, body: Value| {
        let answer = node.post(path, JSON, body.to_string()).await;
        assert_eq!(answer.status, 200, "{path} {body}: {answer:?}");
        answer.json()
    };
    let first = post("/v1/groups/g/poll", json!({"topics": ["t"]})).await;
    assert_eq!(values(&first["records"]), ["a", "b"]);
    let on = json!({"member": first["member"], "generation": first["generation"],
        "commit": first["next"]});
    let second = post("/v1/groups/g/poll", on).await;
    assert_eq!(
        (&second["skipped"], values(&second["records"])),
        (
            &json!([{"topic": "t", "partition": 0, "from": 2, "to": 3}]),
            vec!["d".to_owned()]
        )
    );

    let queue = json!({"topics": ["t"], "max": 10});
    let taken = post("/v1/queues/q/acquire", queue).await;
    assert_eq!(values(&taken["messages"]), ["a", "b", "d"]);

    for message in ["a", "b", "d", "No messages available"] {
        let next = json!({"id": "broker1", "topic": "t"});
        assert_eq!(post("/consume", next).await, json!(message));
    }
    node.shutdown().await;
}
