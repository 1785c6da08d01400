//! One node: switching encryption on, refused starts, tampering, key changes and the tools.

use std::os::unix::fs::PermissionsExt;

use pilgrimage::client::{ProduceOptions, ReadBatches};
use pilgrimage::record::{BatchBuilder, Codec, Producer, Record};
use pilgrimage::types::{Offset, Partition, Timestamp};
use reqwest::Method;

use super::*;
use crate::security::auth::browser_tokens::browser_token;
use crate::support::webdriver::Browser;

/// Publishes to `t` under an idempotency key; returns the status, and whether it was a replay.
async fn publish_once(node: &Node, key: &str, value: &str) -> (u16, bool) {
    let request = Caller::anonymous(node).request(Method::POST, "/v1/topics/t/publish");
    let request = request
        .header("idempotency-key", key)
        .body(value.to_owned());
    let response = request.send().await.unwrap();
    let is_replay = response.headers().contains_key("idempotent-replayed");
    (response.status().as_u16(), is_replay)
}

/// Sends a batch of an idempotent producer to `t`; false if it is refused.
async fn send_sequenced(node: &Node, id: u64, base_sequence: u32, value: &str) -> bool {
    let mut builder = BatchBuilder::default();
    let time = Timestamp(4_000_000_000_000 + i64::from(base_sequence));
    builder.push(&Record::text(value), time);
    let producer = Producer {
        id,
        epoch: 0,
        base_sequence,
    };
    let batch = [builder.build(Codec::None, producer).unwrap()];
    let options = ProduceOptions {
        partition: Some(Partition(0)),
        ..ProduceOptions::default()
    };
    let (client, topic) = (node.client(), "t".parse().unwrap());
    client
        .produce_batches(&topic, &batch, &options)
        .await
        .is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_directory_switches_it_on_and_clients_notice_nothing() {
    let site = Site::new();
    let mut node = site.start("one", None, &[]).await;
    let producer = send(&node, "POST", "/v1/producers", Value::Null).await;
    let id = producer["id"].as_u64().unwrap();
    assert!(!publish_once(&node, "a", "old keyed").await.1);
    assert!(send_sequenced(&node, id, 0, "old sequenced").await);
    site.run_at(&node, &["keys", "rotate"])
        .failed(4, "encryption is off");
    node.kill();

    node = site.start("one", Some(KEY), &[]).await;
    assert!(!publish_once(&node, "b", "new keyed").await.1);
    assert!(send_sequenced(&node, id, 1, "new sequenced").await);
    site.run_at(&node, &["keys", "rotate", "--topic", "t"]).ok();
    produce(&node, "t", "new rotated").await;
    node.kill();

    // Retries are recognised across the switch, the rotation and restarts; other contents are not.
    node = site.start("one", Some(KEY), &[]).await;
    for (key, sequence, age) in [("a", 0, "old"), ("b", 1, "new")] {
        assert!(publish_once(&node, key, &format!("{age} keyed")).await.1);
        assert_eq!(publish_once(&node, key, "other").await.0, 422);
        assert!(send_sequenced(&node, id, sequence, &format!("{age} sequenced")).await);
        assert!(!send_sequenced(&node, id, sequence, "other").await);
    }
    let all = [
        "old keyed",
        "old sequenced",
        "new keyed",
        "new sequenced",
        "new rotated",
    ];
    assert_eq!(values(&node, "t", "", 5).await, all);
    let log = log_of(&node, "t").await;
    assert_eq!(key_ids(&log), [0, 0, 1, 1, 2]);

    let by_time = "/v1/topics/t/partitions/0/records?from=timestamp:4000000000001";
    assert_eq!(get(&node, by_time).await["records"][0]["offset"], 3);
    // This client verifies both checksums of every batch.
    let topic = "t".parse().unwrap();
    let mut binary = node.client().batches(
        &topic,
        Partition(0),
        ReadBatches::range(Offset::ZERO, Offset(5)),
    );
    for value in all {
        let batch = binary.next().await.unwrap().unwrap();
        let unpacked = batch.unpack().unwrap();
        let record = unpacked.records().next().unwrap().unwrap();
        assert_eq!(record.value, Some(value.as_bytes()));
    }

    let described = site.run_at(&node, &["topic", "describe", "t", "-o", "json"]);
    let partitions = json!([{"partition": 0, "encrypted_from": 2, "has_plaintext": true}]);
    let expected = json!({"enabled": true, "data_key": 2, "partitions": partitions});
    assert_eq!(described.json()["encryption"], expected);
    let described = site.run_at(&node, &["topic", "describe", "t"]);
    let row = described.text().lines().last().unwrap().split_whitespace();
    assert!(row.eq(["0", "2", "plaintext"]), "{}", described.text());

    let log = log.to_str().unwrap();
    site.run(&["log", "verify", "one"]).ok();
    site.run(&["log", "dump", "--headers", log]).ok();
    let without = site.run(&["log", "dump", log]);
    without.failed(1, "--master-key-file");
    let shown = String::from_utf8(without.out).unwrap();
    assert!(shown.contains("old keyed") && !shown.contains("new keyed"));
    let with = site.run(&["log", "dump", log, "--master-key-file", KEY]);
    assert!(all.iter().all(|value| with.text().contains(value)));

    let browser = Browser::start().await;
    browser
        .open(&format!("{}/#/topics/t/partitions", node.url()))
        .await;
    browser.find(".figures dd", Some("New records")).await;
    browser.find("td", Some("from 2")).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_wrong_master_key_refuses_the_start_and_changes_nothing() {
    let site = Site::new();
    let key = std::fs::read_to_string(site.path(KEY)).unwrap();
    assert_eq!(
        STANDARD_NO_PAD
            .decode(key.trim_end_matches(['=', '\n']))
            .unwrap()
            .len(),
        32
    );
    let mode = site.path(KEY).metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    site.run(&["keys", "generate", KEY])
        .failed(1, "exists already");
    site.run(&["keys", "generate", "other.key"]).ok();
    std::fs::write(site.path("text.key"), "a passphrase\n").unwrap();

    std::fs::write(site.path("full.key"), key.repeat(8)).unwrap();
    site.run(&["keys", "generate", "--append", "full.key"])
        .failed(1, "8 keys already");

    let mut nodes = site.cluster(1, Some(KEY)).await;
    produce(&nodes[0], "t", "kept").await;
    for (key, says) in [
        (None, "no master key"),
        (Some("other.key"), "wrong master key"),
    ] {
        site.try_start("two", key, &nodes).failed(1, says);
    }
    assert_eq!(nodes[0].client().nodes().await.unwrap().nodes.len(), 1);
    assert!(nodes[0].terminate().success());

    std::fs::write(site.path("one/inside.key"), &key).unwrap();
    let before = files(&site.path("one"));
    for (key, code, says) in [
        (None, 1, "no master key"),
        (Some("other.key"), 1, "wrong master key"),
        (Some("text.key"), 2, "line 1 is not 32 bytes"),
        (Some("absent.key"), 2, "absent.key"),
        (Some("one/inside.key"), 2, "inside the storage"),
    ] {
        site.try_start("one", key, &[]).failed(code, says);
        let after = files(&site.path("one"));
        let changed = after
            .iter()
            .filter(|(path, now)| before.get(*path) != Some(now));
        let changed: Vec<_> = changed.map(|(path, _)| path).collect();
        assert!(
            changed.is_empty() && after.len() == before.len(),
            "{says}: {changed:?}"
        );
    }
    let dump = ["log", "dump", "one", "--master-key-file", "other.key"];
    site.run(&dump).failed(1, "wrong master key");

    // As an editor on Windows saves it.
    std::fs::write(site.path(KEY), format!("\u{feff}{}\r\n", key.trim())).unwrap();
    let node = site.start("one", Some(KEY), &[]).await;
    assert_eq!(values(&node, "t", "", 1).await, ["kept"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn ciphertext_that_is_changed_with_valid_checksums_is_never_served() {
    let site = Site::new();
    let mut node = site.start("one", Some(KEY), &[]).await;
    for value in ["before", "pay 100 to Ada", "after"] {
        produce(&node, "t", value).await;
    }
    // The generator polynomial of CRC-32C: adding it changes no checksum.
    change_payload(
        &log_of(&node, "t").await,
        1,
        &[0xf1, 0x76, 0xec, 0x05, 0x01],
    );
    let record = |offset| format!("/v1/topics/t/partitions/0/records/{offset}");
    let read = async |path: String| {
        let request = Caller::anonymous(&node).request(Method::GET, &path);
        request.send().await.unwrap().text().await.unwrap()
    };
    assert_eq!(read(record(0)).await, "before");
    let refused: Value = serde_json::from_str(&read(record(1)).await).unwrap();
    assert_eq!(refused["code"], "corrupt", "{refused}");
    assert_eq!(read(record(2)).await, "after");
    // Until the node stops, the tools may find the intact copy in its journal.
    assert!(node.terminate().success());
    site.run(&["log", "verify", "one"]).ok();
    let dump = ["log", "dump", "one", "--master-key-file", KEY];
    site.run(&dump).failed(1, "offset 1 is corrupt");
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_during_rotation_and_replacement_of_keys_lose_nothing() {
    let site = Site::new();
    let mut expected = Vec::new();
    for round in 0..5 {
        let mut node = site.start("one", Some(KEY), &[]).await;
        expected.push(format!("round {round}"));
        produce(&node, "t", &expected[round]).await;
        site.run(&["keys", "generate", "--append", KEY]).ok();
        let (client, topic) = (node.client(), "t".parse().unwrap());
        let changing = [false, true].map(|rewraps| {
            let client = client.clone();
            tokio::spawn(async move {
                while match rewraps {
                    true => client.rewrap_data_keys().await.is_ok(),
                    false => client.rotate_data_keys(None).await.is_ok(),
                } {}
            })
        });
        let newest = async || {
            client
                .topic_encryption(&topic)
                .await
                .unwrap()
                .data_key
                .unwrap()
        };
        let enough = newest().await + round as u32;
        wait_until("rotations", || async { enough <= newest().await }).await;
        node.kill();
        changing.iter().for_each(tokio::task::JoinHandle::abort);
    }
    let mut node = site.start("one", Some(KEY), &[]).await;
    site.run_at(&node, &["keys", "rewrap"]).ok();
    node.kill();
    let keys = std::fs::read_to_string(site.path(KEY)).unwrap();
    std::fs::write(site.path("old.key"), keys.lines().next().unwrap()).unwrap();
    std::fs::write(site.path("new.key"), keys.lines().last().unwrap()).unwrap();
    site.try_start("one", Some("old.key"), &[])
        .failed(1, "wrong master key");
    let mut node = site.start("one", Some("new.key"), &[]).await;
    assert_eq!(values(&node, "t", "", 5).await, expected);

    // With the topic go its keys: a copy of its segments is of no use.
    let log = log_of(&node, "t").await;
    std::fs::create_dir(site.path("one/copy")).unwrap();
    let segment = "00000000000000000000.log";
    std::fs::copy(log.join(segment), site.path("one/copy").join(segment)).unwrap();
    let dump = ["log", "dump", "one/copy", "--master-key-file", "new.key"];
    assert!(site.run(&dump).text().contains("round 4"));
    site.run_at(&node, &["topic", "delete", "t", "--yes"]).ok();
    assert!(node.terminate().success());
    site.run(&dump).failed(1, "is not in this node's metadata");
    let database = std::fs::read(site.path("one/metadata.db")).unwrap();
    assert!(!String::from_utf8_lossy(&database).contains("data-key/"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_that_signs_sessions_is_replaced_by_one_that_no_file_shows() {
    let site = Site::new();
    let (storage, key) = (site.path("one"), site.path(KEY));
    let mut node = Node::start_in(&storage, &["--auth"]).await;
    let password = std::fs::read_to_string(storage.join("admin-password")).unwrap();
    let log_in = async |node: &Node| {
        let session = node.client().login("admin", password.trim()).await.unwrap();
        Caller::anonymous(node).bearer(session.token.expose())
    };
    let has_plain_key = || {
        let database = std::fs::read(storage.join("metadata.db")).unwrap();
        String::from_utf8_lossy(&database).contains("auth/signing-key")
    };
    let before = log_in(&node).await;
    before.topic("t", &[]).await;
    // Its issuer's credential outlasts the change.
    let issuer = before.api_key("admin").await.1;
    let page = browser_token(&issuer, json!({"topic": "t"})).await;
    page.read("t").await.success();
    assert!(node.terminate().success() && has_plain_key());

    let arguments = ["--auth", "--master-key-file", key.to_str().unwrap()];
    node = Node::start_in(&storage, &arguments).await;
    before.at(&node).whoami().await.expect(401);
    issuer.at(&node).read("t").await.success();
    page.at(&node).read("t").await.unauthorized();
    let admin = log_in(&node).await;
    site.run(&["keys", "generate", "--append", KEY]).ok();
    admin
        .post("/v1/encryption/rewrap", json!({}))
        .await
        .expect(200);
    assert!(node.terminate().success() && !has_plain_key());
    node = Node::start_in(&storage, &arguments).await;
    admin.at(&node).whoami().await.expect(200);
}
