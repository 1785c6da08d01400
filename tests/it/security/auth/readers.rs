//! A user who may only read a topic neither changes what it accepts nor stops its owner.

use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::server::Server;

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
