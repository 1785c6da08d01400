//! Looking up the latest value of a key.

use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pilgrimage::record::partition_for_key;
use pilgrimage::types::{Offset, Partition};
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::shell::{self, Shell};
use crate::support::{Node, http, wait_until};

/// The value of a key of the topic `t`; none after a 404.
async fn value(api: &Caller, key: &str) -> Option<String> {
    let reply = api.get(&format!("/v1/topics/t/keys/{key}")).await;
    if reply.status == 200 {
        return Some(reply.body);
    }
    reply.failed(404, "record_not_found");
    None
}

#[tokio::test]
async fn a_lookup_follows_writes_tombstones_compaction_and_trims() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create_compacted("t", json!({"tombstone_retention_ms": 0}))
        .await;
    assert_eq!(value(&api, "a").await, None);
    api.write(
        "t",
        &[("old", Some("0")), ("a", Some("1")), ("a", Some("2"))],
    )
    .await;
    assert_eq!(value(&api, "a").await.unwrap(), "2");

    // More than the index covers in its first step.
    let filler = (0..6000).map(|n| json!({"key": format!("k{n}"), "value": n}));
    let filler: Value = filler.collect();
    api.post("/v1/topics/t/records", filler).await.ok();
    api.write("t", &[("k7", None), ("k8", Some("eight"))]).await;
    for _ in 0..2 {
        for (key, expected) in [
            ("a", Some("2")),
            ("k5999", Some("5999")),
            ("k7", None),
            ("k8", Some("eight")),
            ("missing", None),
        ] {
            assert_eq!(value(&api, key).await.as_deref(), expected, "{key}");
        }
        api.compact("t").await;
    }

    let trim = "/v1/topics/t/partitions/0/records?before=1";
    api.send(Method::DELETE, trim, &[], "").await.ok();
    assert_eq!(value(&api, "old").await, None);
    assert_eq!(value(&api, "a").await.unwrap(), "2");

    api.create("plain", json!({"cleanup": "delete"})).await;
    for (path, status, part) in [
        ("plain/keys/a", 400, "is not compacted"),
        ("none/keys/a", 404, "topic_not_found"),
        ("t/keys/a?partition=1", 404, "partition_not_found"),
        ("t/keys/a?from=0", 400, "from"),
        ("t/keys", 400, "key"),
    ] {
        let reply = api.get(&format!("/v1/topics/{path}")).await;
        reply.failed(status, part);
    }
}

#[tokio::test]
async fn any_key_works_over_http_in_the_client_and_on_the_command_line() {
    let shell = Shell::start(&[]).await;
    let (api, client) = (Caller::anonymous(&shell.node), shell.node.client());
    api.create_compacted("t", json!({"partitions": 3})).await;
    let topic = "t".parse().unwrap();
    for (key, path) in [
        (&b"app/db//url/"[..], "keys/app/db//url/"),
        (b"a/b", "keys/a%2Fb"),
        (b"\xff\x00/+ &?#%", "keys/%FF%00/+%20&%3F%23%25"),
        ("größe".as_bytes(), "keys/größe"),
        (b"..", "keys?key=.."),
        (b"", "keys?key="),
    ] {
        let record = json!([{"key_base64": STANDARD.encode(key), "value": path}]);
        api.post("/v1/topics/t/records", record).await.ok();
        assert_eq!(api.get(&format!("/v1/topics/t/{path}")).await.body, path);
        let latest = client.latest_value(&topic, key, None).await.unwrap();
        assert_eq!(latest.unwrap().record.value, path);
        let got = shell.run(&["get", "t", "--base64", &STANDARD.encode(key)]);
        assert_eq!(got.ok(), path.as_bytes());
    }

    // Sent to another partition than its key's.
    let other = (partition_for_key(b"k", 3) + 1) % 3;
    let record =
        json!([{"key": "k", "value": {"n": 1}, "partition": other, "headers": [["by", "ada"]]}]);
    api.post("/v1/topics/t/records", record).await.ok();
    let home = partition_for_key(b"k", 3).to_string();
    let missing = shell.run(&["get", "t", "k", "-p", &home]);
    missing.failed(3, "no value");
    let found = client.latest_value(&topic, "k", Some(Partition(other)));
    let Offset(offset) = found.await.unwrap().unwrap().offset;
    let shown = shell.run(&["get", "t", "k", "-p", &other.to_string(), "-o", "json"]);
    let shown = shown.json();
    assert_eq!(
        (&shown["offset"], &shown["value"]["n"]),
        (&json!(offset), &json!(1))
    );

    let mut responses = Vec::new();
    for path in [
        format!("keys/k?partition={other}"),
        format!("partitions/{other}/records/{offset}"),
    ] {
        let url = format!("{}/v1/topics/t/{path}", shell.node.url());
        let response = http().get(url).send().await.unwrap();
        let headers = [
            "content-type",
            "content-security-policy",
            "pilgrimage-partition",
            "pilgrimage-offset",
            "pilgrimage-timestamp",
            "pilgrimage-key",
            "pilgrimage-header-by",
        ];
        let headers = headers.map(|name| response.headers()[name].clone());
        responses.push((headers, response.text().await.unwrap()));
    }
    assert_eq!(responses[0], responses[1]);
}

#[tokio::test]
async fn the_last_write_of_a_key_wins_whichever_partition_its_producer_chose() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    // In partition 0, and after the growth in 1.
    api.create("t", json!({"cleanup": "delete"})).await;
    api.alter("t", json!({"partitions": 4})).await.ok();
    api.alter("t", json!({"cleanup": "compact"})).await.ok();
    let mut keys = (0..).map(|n| format!("k{n}"));
    let key = keys.find(|it| partition_for_key(it.as_bytes(), 4) == 1);
    let (key, mut timestamp) = (key.unwrap(), 1_700_000_000_000_u64);
    for (partition, written) in [
        (2, Some("misplaced")),
        (1, Some("at home")),
        (3, Some("misplaced again")),
        (2, None),
        (0, Some("at its former home")),
        (1, None),
    ] {
        // Append times are milliseconds, and the order of growth decides for 25 of them.
        let later = Instant::now() + Duration::from_millis(10);
        wait_until("some time has passed", || async { later < Instant::now() }).await;
        timestamp -= 1;
        let record =
            json!([{"key": key, "value": written, "partition": partition, "timestamp": timestamp}]);
        api.post("/v1/topics/t/records", record).await.ok();
        assert_eq!(value(&api, &key).await.as_deref(), written);
    }
}

async fn write_to(api: &Caller, partition: u32, key: &str, value: Option<&str>) {
    let record = json!([{"key": key, "value": value, "partition": partition}]);
    api.post("/v1/topics/t/records", record).await.ok();
}

#[tokio::test]
async fn the_last_write_of_a_key_still_wins_after_compaction_although_its_timestamp_is_older() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create_compacted("t", json!({"partitions": 2})).await;
    write_to(&api, 0, "k", Some("old")).await;
    let later = Instant::now() + Duration::from_millis(10);
    wait_until("some time has passed", || async { later < Instant::now() }).await;
    let record =
        json!([{"key": "k", "value": "new", "partition": 1, "timestamp": 1_700_000_000_000_u64}]);
    api.post("/v1/topics/t/records", record).await.ok();
    // The second round rewrites what the first has left.
    for _ in 0..2 {
        for partition in [0, 0, 1, 1] {
            write_to(&api, partition, "replaced", Some("x")).await;
        }
        api.compact("t").await;
        assert_eq!(value(&api, "k").await.unwrap(), "new");
    }
}

#[tokio::test]
async fn keys_from_before_a_topic_grew_are_found_and_stay_deleted() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create("t", json!({"cleanup": "delete"})).await;
    // In partition 0, then 1, and then 0 again.
    let keys = (0..).map(|n| format!("k{n}"));
    let moves = |key: &String| [2, 3].map(|count| partition_for_key(key.as_bytes(), count));
    let keys: Vec<_> = keys.filter(|key| moves(key) == [1, 0]).take(3).collect();
    let write = async |keys: &[String], value: Option<&str>, timestamp: u64| {
        let record = |key| json!({"key": key, "value": value, "timestamp": timestamp});
        let records = keys.iter().map(record).collect();
        api.post("/v1/topics/t/records", records).await.ok();
    };
    let start = 1_700_000_000_000;
    write(&keys, Some("first"), start).await;
    api.alter("t", json!({"partitions": 2})).await.ok();
    write(&keys[1..], Some("second"), start + 1).await;
    api.alter("t", json!({"partitions": 3})).await.ok();
    let compact = json!({"cleanup": "compact", "tombstone_retention_ms": 0});
    api.alter("t", compact).await.ok();
    write(&keys[2..], None, start + 2).await;
    api.compact("t").await;
    for (key, expected) in keys.iter().zip([Some("first"), Some("second"), None]) {
        assert_eq!(value(&api, key).await.as_deref(), expected, "{key}");
    }
}

#[tokio::test]
async fn lookups_in_an_encrypted_topic_leave_no_key_on_disk() {
    const KEY: &str = "patient-4711-diagnosis";
    let dir = tempfile::tempdir().unwrap();
    shell::run(dir.path(), &["keys", "generate", "master.key"]).ok();
    let master = format!("--master-key-file={}/master.key", dir.path().display());
    let mut node = Node::start_in(&dir.path().join("data"), &[&master]).await;
    let api = Caller::anonymous(&node);
    api.create_compacted("t", json!({})).await;
    for version in ["1", "2"] {
        api.write("t", &[(KEY, Some(version))]).await;
        api.compact("t").await;
        assert_eq!(value(&api, KEY).await.unwrap(), version);
    }
    assert!(node.terminate().success());
    let mut paths = vec![node.storage().to_owned()];
    while let Some(path) = paths.pop() {
        match path.read_dir() {
            Ok(entries) => paths.extend(entries.map(|entry| entry.unwrap().path())),
            // Preallocated, and all zeros.
            Err(_) if path.ends_with("ballast") => {}
            Err(_) => {
                let bytes = std::fs::read(&path).unwrap();
                assert!(!String::from_utf8_lossy(&bytes).contains(KEY), "{path:?}");
            }
        }
    }
}
