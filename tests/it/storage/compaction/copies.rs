//! Records that are copied into a compacted topic with more partitions meet their keys.

use pilgrimage::api::v1::{BATCHES, NDJSON};
use reqwest::Method;
use serde_json::json;

use super::JSON;
use crate::support::caller::Caller;
use crate::support::shell::Shell;

#[tokio::test]
async fn a_copy_into_a_wider_topic_keeps_every_key() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    let keys: Vec<_> = (0..20).map(|n| format!("k{n}")).collect();
    let records: Vec<_> = keys.iter().map(|key| (key.as_str(), Some("v"))).collect();
    api.create_compacted("narrow", json!({})).await;
    api.write("narrow", &records).await;
    for topic in ["cli", "list", "object", "lines", "transaction", "batches"] {
        api.create_compacted(topic, json!({"partitions": 5})).await;
    }

    let lines = shell.run(&["consume", "--topic", "narrow", "--format", "ndjson"]);
    shell
        .feed(&["produce", "cli", "--format", "ndjson"], lines.ok())
        .ok();
    let read = api.get("/v1/topics/narrow/records").await.ok()["records"].clone();
    for (topic, kind, body) in [
        ("list", JSON, read.to_string()),
        ("object", JSON, json!({"records": read}).to_string()),
        ("lines", NDJSON, lines.text().to_owned()),
    ] {
        let path = format!("/v1/topics/{topic}/records");
        api.send(Method::POST, &path, &[("content-type", kind)], body)
            .await
            .ok();
    }
    let transaction = json!({"records": {"transaction": read}}).to_string();
    let headers = [("content-type", JSON), ("idempotency-key", "copy")];
    api.send(Method::POST, "/v1/transactions", &headers, transaction)
        .await
        .ok();
    for topic in ["cli", "list", "object", "lines", "transaction"] {
        for key in &keys {
            let found = api.get(&format!("/v1/topics/{topic}/keys/{key}")).await;
            assert_eq!(found.body, "v", "{topic} {key}");
        }
    }

    let url = "/v1/topics/narrow/partitions/0/records";
    let batches = api
        .request(reqwest::Method::GET, url)
        .header("accept", BATCHES)
        .send()
        .await
        .unwrap();
    let batches = batches.bytes().await.unwrap();
    for query in ["", "?partition=0"] {
        let (path, headers) = (
            format!("/v1/topics/batches/records{query}"),
            [("content-type", BATCHES)],
        );
        let reply = api
            .send(Method::POST, &path, &headers, batches.clone())
            .await;
        reply.failed(400, "the key belongs in partition");
    }
}
