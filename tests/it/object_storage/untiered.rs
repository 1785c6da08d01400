//! The records of an untiered topic reach the bucket in no way.

use reqwest::Method;
use serde_json::{Value, json};

use super::site::Site;
use crate::support::api::{Api, list};
use crate::support::jobs::id_of;
use crate::support::{eventually, require};

/// A value, and what its base64 contains at any alignment.
type Marker = (&'static str, &'static str);
const PRIVATE: Marker = ("ZZZZZZZZZZZZZZZZZZZZZZZZ", "WlpaWlpaWlpaWlpa");
const PUBLIC: Marker = ("YYYYYYYYYYYYYYYYYYYYYYYY", "WVlZWVlZWVlZWVlZ");

fn has(text: &str, (plain, encoded): Marker) -> bool {
    text.contains(plain) || text.contains(encoded)
}

/// Uploads everything, and expects the records of the tiered topic `public` in the bucket, but no private ones.
async fn assert_kept_out(site: &Site, node: &Api) {
    node.caller.publish("public", PUBLIC.0).await.success();
    node.offload("public").await;
    let objects = site.objects("topics/").into_iter();
    // An object may be replaced meanwhile.
    let objects =
        objects.flat_map(|name| std::fs::read(site.bucket().join(name)).unwrap_or_default());
    let bucket = String::from_utf8_lossy(&objects.collect::<Vec<_>>()).into_owned();
    assert_eq!((has(&bucket, PUBLIC), has(&bucket, PRIVATE)), (true, false));
}

async fn append_private(node: &Api, topic: &str) {
    let record = json!({"key": PRIVATE.0, "value": PRIVATE.0, "headers": [["note", PRIVATE.0]]});
    let path = format!("/v1/topics/{topic}/records");
    node.post(&path, json!({"records": [record]})).await;
}

/// Rejects the queue's next message, and returns its letter, which must be the first record of `to`.
async fn reject(node: &Api, queue: &str, to: &str) -> Value {
    let path = format!("/v1/queues/{queue}");
    let acquire = json!({"max": 1, "wait": "30s"});
    let acquired = node.post(&format!("{path}/acquire"), acquire).await;
    let reject = json!({"reject": [{"token": acquired["messages"][0]["token"], "reason": "bad"}]});
    node.post(&format!("{path}/acknowledge"), reject).await;
    eventually("the dead letter", async || {
        let reply = node.caller.read(to).await;
        require(reply.is_success(), &reply.body)?;
        let letter = list(&reply.json()["records"]).first().cloned();
        letter.ok_or(reply.body)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_was_untiered_without_a_store_stays_out_of_a_later_one() {
    let mut site = Site::without_store();
    let mut node = site.start("one", "").await;
    site.run_at(&node, "topic create created --tiered false")
        .await
        .ok();
    for topic in ["created", "repeated", "altered"] {
        append_private(&node, topic).await;
    }
    let untiered = json!({"tiered": false});
    node.create("repeated", untiered.clone()).await;
    node.call(Method::PATCH, "/v1/topics/altered", untiered)
        .await;
    assert!(node.process.terminate().success());

    site.store = Some(site.directory_url("bucket"));
    let node = site.start("one", "").await;
    node.create("public", json!({})).await;
    node.shows("/v1/topics/public", "/tiered", json!(true))
        .await;
    assert_kept_out(&site, &node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_of_an_untiered_topic_stay_out() {
    let site = Site::with_directory();
    let node = site.start("one", "").await;
    node.create("public", json!({})).await;
    node.create("private", json!({"tiered": false})).await;
    node.create("older.dead-letters", json!({})).await;
    append_private(&node, "private").await;
    for (queue, to, is_tiered) in [
        ("new", "new.dead-letters", false),
        ("named", "failures", false),
        ("older", "older.dead-letters", false),
        ("shared", "public", true),
    ] {
        let settings = json!({"topics": ["private"], "dead_letter": to});
        node.put(&format!("/v1/queues/{queue}"), settings).await;
        let letter = reject(&node, queue, to).await;
        assert_eq!(letter["value"] == PRIVATE.0, !is_tiered, "{letter}");
        let topic = node.get(&format!("/v1/topics/{to}")).await;
        assert_eq!(topic["tiered"], is_tiered, "{to}");
    }
    assert_kept_out(&site, &node).await;

    // A letter without contents is redriven from its source.
    node.post("/v1/queues/shared/redrive", json!({})).await;
    let message = node.drain("shared", 1).await.remove(0);
    assert_eq!([&message["key"], &message["value"]], [PRIVATE.0; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_results_of_untiered_jobs_stay_out_or_lack_their_keys() {
    let site = Site::with_directory();
    let node = site.start("one", "").await;
    node.create("public", json!({})).await;
    node.create("private", json!({"tiered": false})).await;
    node.create("chosen.results", json!({})).await;
    append_private(&node, "private").await;
    for (queue, first, value, is_tiered) in [
        ("new", "result", PRIVATE.0, false),
        ("reporting", "progress", PRIVATE.0, false),
        ("chosen", "result", "3 files", true),
    ] {
        let path = format!("/v1/queues/{queue}");
        node.put(&path, json!({"topics": ["private"]})).await;
        let acquired = node
            .post(&format!("{path}/acquire"), json!({"wait": "30s"}))
            .await;
        let message = &acquired["messages"][0];
        let (job, token) = (format!("{path}/jobs/{}", id_of(message)), &message["token"]);
        if first == "progress" {
            node.post(
                &format!("{job}/progress"),
                json!({"token": token, "values": [value]}),
            )
            .await;
        }
        node.post(
            &format!("{job}/result"),
            json!({"token": token, "value": value}),
        )
        .await;
        assert_eq!(node.get(&job).await["key"], PRIVATE.0);
        let topic = node.get(&format!("/v1/topics/{queue}.results")).await;
        assert_eq!(topic["tiered"], is_tiered, "{queue}");
    }
    node.offload("chosen.results").await;
    assert_kept_out(&site, &node).await;
}

/// The restored `__groups` shows what the bucket has of it, also if that is encrypted.
async fn transactions_stay_out(site: Site) {
    let node = site.start("one", "").await;
    node.create("input", json!({})).await;
    node.append("input", 0..3).await;
    node.create("public", json!({})).await;
    for (topic, offset) in [("private", 1), ("deleted", 2)] {
        node.create(topic, json!({"tiered": false})).await;
        let commit = json!([{"topic": "input", "partition": 0, "offset": offset}]);
        let transaction = json!({
            "records": {topic: [{"value": PRIVATE.0}], "public": [{"value": PUBLIC.0}]},
            "group": {"group": "billing", "commit": commit},
        });
        node.post("/v1/transactions", transaction).await;
    }
    node.delete("/v1/topics/deleted").await;
    assert_eq!(node.read("private").await[0]["value"], PRIVATE.0);
    node.offload("public").await;
    node.destroy();

    let mut node = site.start("one", "--restore").await;
    let mut log = String::new();
    for partition in 0..u64::from(pilgrimage_core::types::limits::GROUPS_PARTITIONS) {
        log += &json!(node.read_from("__groups", partition, "earliest").await.0).to_string();
    }
    assert_eq!((has(&log, PUBLIC), has(&log, PRIVATE)), (true, false));
    assert_eq!(node.read("public").await.len(), 2);
    node.shows("/v1/groups/billing/offsets", "/offsets/0/offset", json!(2))
        .await;

    // The log with the rewritten decisions takes appends, and is replicated.
    node.commit("billing", "input", 3).await;
    assert!(node.process.terminate().success());
    site.run("log verify one").ok();
    let mut nodes = vec![site.start("one", "").await];
    if site.key.is_none() {
        site.grow(&mut nodes, 3, "").await;
        nodes[0].in_sync("__groups", 3).await;
    }
    nodes[0]
        .shows("/v1/groups/billing/offsets", "/offsets/0/offset", json!(3))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_uploaded_decision_of_a_transaction_lacks_its_untiered_records() {
    transactions_stay_out(Site::with_directory()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_decision_lacks_its_untiered_records_too() {
    let mut site = Site::with_directory();
    site.encrypt();
    transactions_stay_out(site).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_nothing_of_a_deleted_topic_and_the_rest_of_its_transactions() {
    let site = Site::without_store();
    let nodes = site.cluster(3, "").await;
    let records = json!({"private": [{"value": PRIVATE.0}], "public": [{"value": PUBLIC.0}]});
    for topic in ["private", "public"] {
        nodes[0].create(topic, json!({})).await;
    }
    nodes[0]
        .post("/v1/transactions", json!({"records": records}))
        .await;
    nodes[0].delete("/v1/topics/private").await;
    site.run_at(&nodes[1], "backup backup").await.ok();
    drop(nodes);

    let finds = |text: &str| {
        let mut grep = std::process::Command::new("grep");
        grep.args(["-rq", text])
            .arg(site.path("backup"))
            .status()
            .unwrap()
            .success()
    };
    assert_eq!(
        [PUBLIC.1, PRIVATE.0, PRIVATE.1].map(finds),
        [true, false, false]
    );
    site.run("restore backup --storage new").ok();
    let node = site.start("new", "").await;
    assert_eq!(node.caller.read("public").await.values(), [PUBLIC.0]);
}
