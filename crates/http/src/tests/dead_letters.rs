//! NDJSON bodies whose refused lines go to a dead-letter topic.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::Node;
use super::stream::{create, stored};
use pilgrimage_api::v1::NDJSON;
use pilgrimage_core::types::limits;

const PATH: &str = "/v1/topics/t/records?dead_letter=bad";

fn header<'a>(record: &'a Value, name: &str) -> Option<&'a str> {
    let mut headers = record["headers"].as_array().unwrap().iter();
    headers.find(|it| it[0] == name)?[1].as_str()
}

/// The dead letters as their line, code and text, with the parts of a line joined.
async fn letters(node: &Node) -> Vec<(u64, String, Vec<u8>)> {
    let (mut letters, mut continues) = (Vec::<(u64, String, Vec<u8>)>::new(), false);
    for record in stored(node, "bad").await {
        assert_eq!(record["key"], "t");
        if !continues {
            assert!(header(&record, "refused-reason").is_some_and(|it| !it.is_empty()));
            let line = header(&record, "refused-line").unwrap().parse().unwrap();
            letters.push((
                line,
                header(&record, "refused-code").unwrap().into(),
                Vec::new(),
            ));
        }
        let text = &mut letters.last_mut().unwrap().2;
        assert_eq!(
            header(&record, "refused-from").unwrap_or("0"),
            text.len().to_string()
        );
        match record["value_base64"].as_str() {
            Some(base64) => text.extend(STANDARD.decode(base64).unwrap()),
            None => text.extend(record["value"].as_str().unwrap().bytes()),
        }
        continues = header(&record, "refused-more").is_some();
    }
    assert!(!continues);
    letters
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_line_is_stored_once_in_its_topic_or_with_its_reason_also_after_a_retry() {
    let large = json!({"key": "k", "value": "é".repeat(3000)}).to_string();
    let bad: [(&[u8], &str); 6] = [
        (b"{\"cut", "invalid_body"),
        (b"\xff\xfe", "invalid_body"),
        (large.as_bytes(), "too_large"),
        (
            br#"{"key":"k","value":1,"partition":9}"#,
            "partition_not_found",
        ),
        (br#"{"key":"k","value":1,"timestamp":-5}"#, "invalid_record"),
        (br#"{"value":"no key"}"#, "invalid_record"),
    ];
    let (mut lines, mut wanted) = (Vec::new(), Vec::new());
    for n in 0..2500 {
        lines.push(
            json!({"key": n.to_string(), "value": n})
                .to_string()
                .into_bytes(),
        );
        if n % 100 == 0 {
            let (text, code) = bad[n / 100 % bad.len()];
            lines.push(text.to_vec());
            wanted.push((lines.len() as u64, code.to_owned(), text.to_vec()));
        }
    }
    let body = lines.join(&b'\n');
    for key in [None, Some(("idempotency-key", "upload"))] {
        let node = Node::start().await;
        let settings = json!({"partitions": 3, "max_record_bytes": 4096, "cleanup": "compact"});
        create(&node, "t", settings).await;
        create(
            &node,
            "bad",
            json!({"partitions": 2, "max_record_bytes": 1024}),
        )
        .await;
        let headers = Vec::from_iter([("content-type", NDJSON)].into_iter().chain(key));
        for attempt in 0..=usize::from(key.is_some()) {
            let sent = node.ask("POST", PATH, &headers, &body).await;
            let counts = (&sent.json()["acknowledged"], &sent.json()["dead_lettered"]);
            assert_eq!(counts, (&json!(2525), &json!(25)), "{sent:?}");
            assert_eq!(sent.header("idempotent-replayed").is_some(), attempt == 1);
            let warning = "refused lines are stored in topic bad: 25 of 2525";
            assert_eq!(sent.header("pilgrimage-warning"), Some(warning));
        }
        let records = stored(&node, "t").await;
        let mut values = Vec::from_iter(records.iter().map(|it| it["value"].as_u64().unwrap()));
        values.sort_unstable();
        assert_eq!(values, Vec::from_iter(0..2500));
        assert_eq!(letters(&node).await, wanted);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_line_that_no_node_holds_at_once_is_kept_in_parts() {
    let node = Node::start().await;
    let long = "x".repeat(limits::JSON_BODY_BYTES + 1_500_000);
    let body = format!("1\n{long}\n2\n");
    let sent = node
        .post(&format!("{PATH}&values=true&partition=0"), NDJSON, body)
        .await;
    let counts = (&sent.json()["acknowledged"], &sent.json()["dead_lettered"]);
    assert_eq!(counts, (&json!(3), &json!(1)), "{sent:?}");
    let records = stored(&node, "t").await;
    assert_eq!(
        Vec::from_iter(records.iter().map(|it| &it["value"])),
        [1, 2]
    );
    assert!(letters(&node).await == [(2, "too_large".into(), long.into_bytes())]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_topic_that_gets_a_line_is_created() {
    let node = Node::start().await;
    let sent = node
        .post(PATH, NDJSON, "nonsense\n{\"value\":1,\"timestamp\":-5}")
        .await;
    assert_eq!(sent.json()["dead_lettered"], 2, "{sent:?}");
    assert_eq!(node.get("/v1/topics/t").await.status, 404);
    let path = "/v1/topics/t/records?dead_letter=unused";
    let sent = node.post(path, NDJSON, "{\"value\":1}").await;
    assert_eq!(sent.json()["dead_lettered"], 0, "{sent:?}");
    assert_eq!(node.get("/v1/topics/unused").await.status, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mistake_in_the_request_is_not_taken_for_one_in_its_lines() {
    let node = Node::start().await;
    create(&node, "t", json!({})).await;
    create(&node, "compacted", json!({"cleanup": "compact"})).await;
    create(&node, "small", json!({"max_record_bytes": 100})).await;
    for (query, kind, code) in [
        ("t", NDJSON, "invalid_request"),
        ("compacted", NDJSON, "invalid_request"),
        ("small", NDJSON, "invalid_request"),
        ("bad", "application/json", "invalid_request"),
        ("bad&expected_offset=0", NDJSON, "invalid_request"),
        ("bad&partition=99", NDJSON, "partition_not_found"),
        ("bad&encode=true", NDJSON, "invalid_record"),
    ] {
        let path = format!("/v1/topics/t/records?dead_letter={query}");
        let refused = node.post(&path, kind, "{\"value\":1}\n").await;
        assert_eq!(refused.problem(), code, "{query}");
    }
    let internal = "/v1/topics/t/records?dead_letter=__groups";
    assert_eq!(
        node.post(internal, NDJSON, "x").await.json()["outcome"],
        "refused"
    );
    assert_eq!(node.get("/v1/topics/bad").await.status, 404);
    assert!(stored(&node, "t").await.is_empty());
}
