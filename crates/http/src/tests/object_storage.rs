//! The routes of object storage, on a node without a store.

use serde_json::json;

use super::Node;
use super::consumers::JSON;
use pilgrimage_api::v1::{HEADER_ESTIMATED_BYTES, TAR, archive};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_store_everything_is_local_and_tiering_is_refused() {
    let node = Node::start().await;
    node.post("/v1/topics/t/publish", JSON, "1").await;
    let store = node.get("/v1/object-store").await.json();
    assert_eq!(store, json!({"enabled": false}));
    let offload = node.ask("POST", "/v1/topics/t/offload", &[], b"").await;
    assert_eq!(offload.problem(), "conflict");

    let described = node.get("/v1/topics/t").await;
    let topic = described.json();
    let listed = &node.get("/v1/topics").await.json()["topics"][0];
    let partition = &node.get("/v1/topics/t/partitions").await.json()["partitions"][0];
    assert_ne!(partition["bytes"], 0);
    assert_eq!(topic.get("local_bytes"), None);
    for it in [listed, partition] {
        let bytes = (&it["local_bytes"], &it["remote_bytes"]);
        assert_eq!(bytes, (&partition["bytes"], &json!(0)), "{it}");
    }
    assert!(topic["tiered"] == false && listed["tiered"] == false);

    let kind = [("content-type", JSON)];
    let again = node.ask("PUT", "/v1/topics/t", &kind, &described.body);
    assert_eq!(again.await.status, 200);
    for body in [r#"{"tiered":true}"#, r#"{"local_retention_ms":"1h"}"#] {
        let changed = node.ask("PATCH", "/v1/topics/t", &kind, body.as_bytes());
        assert_eq!(changed.await.problem(), "invalid_settings", "{body}");
    }
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_an_uncompressed_tar_archive_that_ends_with_its_restore_point() {
    let node = Node::start().await;
    node.post("/v1/topics/t/publish", JSON, "1").await;
    let gzip = [("accept-encoding", "gzip")];
    let backup = node.ask("GET", "/v1/backup", &gzip, b"").await;
    assert_eq!(backup.header("content-type"), Some(TAR), "{backup:?}");
    assert_eq!(backup.header("content-encoding"), None);
    let estimate = backup.header(HEADER_ESTIMATED_BYTES).unwrap();
    assert_ne!(estimate.parse::<u64>().unwrap(), 0);

    let (mut rest, mut paths) = (&backup.body[..], Vec::new());
    while rest != archive::END {
        let (header, after) = rest.split_first_chunk().unwrap();
        let (path, size) = archive::parse_header(header).unwrap();
        assert!(archive::is_in_layout(&path), "{path}");
        rest = &after[size as usize + archive::padding(size as usize)..];
        paths.push(path);
    }
    assert!(paths.iter().any(|path| path.ends_with(".data")));
    assert!(archive::is_restore_point(paths.last().unwrap()));
    node.shutdown().await;
}
