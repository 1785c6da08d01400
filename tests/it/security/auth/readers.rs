//! A user who may only read a topic neither changes what it accepts nor stops its owner.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::server::Server;
use crate::support::wait_until;

const RECORDS: &str = "/v1/topics/t/records";

/// Returns the reader of the topic `t`, which the admin owns.
async fn reader(admin: &Caller, settings: Value) -> Caller {
    admin.put("/v1/topics/t", settings).await.success();
    let reader = admin.user("stats", &[]).await;
    for rule in ["read topic t", "all topic stats*", "all group stats*"] {
        admin.acl(&format!("stats allow {rule}")).await;
    }
    reader
}

/// Registers the version of the key subject that has so many fields.
async fn register(admin: &Caller, count: usize) {
    let fields = ["id", "branch"].map(|name| json!({"name": name, "type": "long", "default": 0}));
    let schema = json!({"type": "record", "name": "Key", "fields": fields[..count]});
    let version = json!({"schema": schema.to_string()});
    admin.post("/subjects/k/versions", version).await.success();
}

async fn bind(admin: &Caller, query: &str) -> Reply {
    let path = format!("/v1/topics/t/schema{query}");
    let bound = admin.put(&path, json!({"key": {"subject": "k"}})).await;
    bound.success()
}

async fn write(admin: &Caller, key: Value) -> Reply {
    let records = json!([{"key": key.to_string(), "value": "order"}]);
    admin.post(&format!("{RECORDS}?encode=true"), records).await
}

fn reminders() -> Value {
    json!({"topics": ["t"], "latest_per_key": true})
}

#[tokio::test]
async fn the_reminders_of_a_reader_restrict_no_keys() {
    let server = Server::start_with(&["--push-allow", "127.0.0.1"]).await;
    let admin = &server.admin;
    let reader = reader(admin, json!({})).await;
    let mut hook = reminders();
    hook["url"] = format!("{}/healthz", server.node.url()).into();
    hook["start"] = "earliest".into();
    let consumers = [("queues", reminders()), ("subscriptions", hook)];
    let put = async |name: &str, status| {
        for (kind, body) in &consumers {
            let path = format!("/v1/{kind}/{name}");
            reader.put(&path, body.clone()).await.expect(status);
        }
    };
    put("stats-early", 201).await;
    register(admin, 1).await;
    let bound = bind(admin, "").await;
    assert!(bound.header("pilgrimage-warning").contains("one_key_form"));
    put("stats-early", 200).await;
    put("stats-late", 403).await;

    write(admin, json!({"id": 1})).await.success();
    register(admin, 2).await;
    write(admin, json!({"id": 1, "branch": 7})).await.success();
    bind(admin, "?one_key_form=true").await;
    put("stats-late", 201).await;
}

#[tokio::test]
async fn the_owner_gives_keys_one_form_and_ends_that() {
    let server = Server::start().await;
    let admin = &server.admin;
    admin.put("/v1/queues/t", reminders()).await.success();
    register(admin, 1).await;
    bind(admin, "").await;
    write(admin, json!({"id": 1})).await.success();
    register(admin, 2).await;
    let newer = json!({"id": 1, "branch": 7});
    write(admin, newer.clone()).await.expect(400);
    bind(admin, "?one_key_form=false").await;
    write(admin, newer).await.success();
}

#[tokio::test]
async fn a_topic_grows_by_force_and_its_pending_reminders_can_still_be_cancelled() {
    let server = Server::start().await;
    let admin = &server.admin;
    let reader = reader(admin, json!({"partitions": 1})).await;
    reader.put("/v1/queues/stats", reminders()).await.success();
    let records = (0..20).map(|n| json!({"key": format!("k{n}"), "value": format!("v{n}")}));
    admin.post(RECORDS, records.collect()).await.success();
    let grow = |query: &str| {
        let request = admin.request(Method::PATCH, &format!("/v1/topics/t{query}"));
        Reply::to(request.json(&json!({"partitions": 4})))
    };
    assert!(grow("").await.expect(400).body.contains("force"));
    grow("?force=true").await.success();

    let tombstones = (1..20).map(|n| json!({"key": format!("k{n}"), "value": null}));
    admin.post(RECORDS, tombstones.collect()).await.success();
    let acquired = reader.post("/v1/queues/stats/acquire", json!({"max": 100}));
    assert_eq!(acquired.await.each("messages", "value"), ["v0"]);
}

#[tokio::test]
async fn a_letter_that_cannot_be_copied_does_not_stop_a_compaction_by_force() {
    let server = Server::start().await;
    let admin = &server.admin;
    let reader = reader(admin, json!({"partitions": 1, "cleanup": "compact"})).await;
    let unwritable = json!({"replication_factor": 3, "min_insync_replicas": 2});
    let created = reader.put("/v1/topics/stats-failed", unwritable).await;
    created.success();
    let queue = json!({"topics": ["t"], "dead_letter": "stats-failed"});
    reader.put("/v1/queues/stats", queue).await.success();
    let records = ["old", "new"].map(|value| json!({"key": "k", "value": value}));
    admin.post(RECORDS, json!(records)).await.success();
    let acquired = reader.post("/v1/queues/stats/acquire", json!({})).await;
    let token = &acquired.each("messages", "token")[0];
    let reject = json!({"reject": [{"token": token, "reason": "unknown"}]});
    let rejected = reader.post("/v1/queues/stats/acknowledge", reject).await;
    rejected.success();

    for (query, left) in [("", &["old", "new"][..]), ("?force=true", &["new"])] {
        let path = format!("/v1/topics/t/compact{query}");
        admin.post(&path, json!({})).await.success();
        wait_until(&path, || async { admin.read("t").await.values() == left }).await;
    }
}
