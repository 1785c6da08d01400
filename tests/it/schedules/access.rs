//! Rights, schemas and encryption, and how a schedule reports that it cannot write.

use serde_json::json;

use super::{assert_each_once, path};
use crate::security::encryption::Stolen;
use crate::support::caller::Caller;
use crate::support::server::Server;
use crate::support::shell;
use crate::support::{Node, wait_until};

/// Waits until the metric and the health findings agree on whether the schedule `t` fails.
async fn reported(admin: &Caller, is_failing: bool) {
    let gauge = format!("pilgrimage_schedules_failing {}\n", u8::from(is_failing));
    wait_until(&gauge, || async {
        let findings = admin.get("/v1/cluster").await.json()["findings"].to_string();
        admin.get("/metrics").await.body.contains(&gauge)
            && findings.contains("schedule t cannot write") == is_failing
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_writes_only_while_its_owner_may_and_then_catches_up() {
    let server = Server::start().await;
    let admin = &server.admin;
    admin.topic("t", &[]).await;
    let ada = admin.user("ada", &["consumer"]).await;
    let eve = admin.user("eve", &["consumer", "producer"]).await;
    let settings = json!({"missed": "all"});
    ada.schedule("t", settings.clone())
        .await
        .denied("write topic t");
    let acl = admin.acl("ada allow write topic t").await;
    ada.schedule("t", settings.clone()).await.expect(201);
    eve.schedule("t", settings).await.denied("alter group t");
    for action in ["pause", "resume", "run"] {
        eve.steer("t", action).await.denied("alter group t");
    }
    eve.delete(&path("t")).await.denied("delete group t");
    admin.due_times("t", 0).await;

    admin.delete(&acl).await.expect(204);
    let own = ada.schedule_in("t", "failing").await;
    assert!(
        own["error"]
            .to_string()
            .contains("ada may not write topic t"),
        "{own}"
    );
    let rights = |it: &serde_json::Value| {
        json!([
            it["record"],
            it["may_change"],
            it["may_run"],
            it["may_delete"]
        ])
    };
    assert_eq!(rights(&own), json!([{"value": "tick"}, true, false, true]));
    let other = eve.schedule_in("t", "failing").await;
    assert_eq!(rights(&other), json!([null, false, false, false]));
    assert!(!other["error"].to_string().contains("ada"), "{other}");
    admin.steer("t", "run").await.denied("its owner lacks");
    reported(admin, true).await;
    wait_until("the last permitted write", || async {
        ada.get(&path("t")).await.json()["written"] == admin.read("t").await.values().len()
    })
    .await;

    admin.acl("ada allow write topic t").await;
    assert_each_once(&admin.due_times("t", 1).await);
    ada.schedule_in("t", "active").await;
    reported(admin, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_obeys_the_schema_and_does_not_recreate_a_deleted_topic() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    caller.schedule("t", json!({})).await.expect(201);
    let schema = json!({"schemaType": "JSON", "schema": r#"{"type":"object"}"#});
    caller
        .post("/subjects/t-value/versions", schema)
        .await
        .success();
    let binding = json!({"value": {"subject": "t-value"}});
    caller.put("/v1/topics/t/schema", binding).await.success();
    let failing = caller.schedule_in("t", "failing").await;
    assert!(
        failing["error"].to_string().contains("t-value"),
        "{failing}"
    );
    for refused in [
        caller.schedule("t", json!({})).await,
        caller.steer("t", "run").await,
    ] {
        assert!(refused.expect(400).field("detail").contains("t-value"));
    }
    let valid = json!({"record": {"value": {"id": 1}}});
    assert_eq!(caller.schedule("t", valid).await.field("state"), "active");
    caller.due_times("t", 1).await;
    reported(&caller, false).await;

    caller.delete("/v1/topics/t").await.success();
    let failing = caller.schedule_in("t", "failing").await;
    assert_eq!(failing["error"]["code"], "topic_not_found");
    reported(&caller, true).await;
    caller.get("/v1/topics/t").await.expect(404);
    caller.delete(&path("t")).await.expect(204);
    reported(&caller, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_record_is_encrypted_at_rest_and_survives_a_new_master_key() {
    let dir = tempfile::tempdir().unwrap();
    let (storage, key) = (dir.path().join("data"), dir.path().join("master.key"));
    let with_key = ["--master-key-file", key.to_str().unwrap()];
    let is_stored = |text: &str| !Stolen::from(&storage).holding(text).is_empty();
    let mut node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    let old = json!({"every": "366d", "record": {"value": "planted-before"}});
    caller.schedule("old", old).await.expect(201);
    node.kill();
    assert!(is_stored("planted-before"));

    shell::run(dir.path(), &["keys", "generate", "master.key"]).ok();
    node = Node::start_in(&storage, &with_key).await;
    // Files come and go while a node runs, so only the metadata is searched.
    wait_until("the encryption of the old record", || {
        let paths = std::fs::read_dir(&storage)
            .unwrap()
            .flatten()
            .map(|entry| entry.path());
        let paths = paths.filter(|path| !path.ends_with("ballast"));
        let mut files = paths.filter_map(|path| std::fs::read(path).ok());
        let has =
            |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(r#""record":{"encrypted""#);
        std::future::ready(files.any(has))
    })
    .await;
    let caller = caller.at(&node);
    caller.topic("new", &[]).await;
    let record = json!({"key": "planted-secret", "value": "planted-secret", "headers": {"h": "planted-secret"}});
    caller
        .schedule("new", json!({"record": record}))
        .await
        .expect(201);
    caller.due_times("new", 2).await;
    shell::run(dir.path(), &["keys", "generate", "--append", "master.key"]).ok();
    caller
        .post("/v1/encryption/rewrap", json!({}))
        .await
        .expect(200);
    node.kill();
    assert!(!is_stored("planted-secret"));

    let keys = std::fs::read_to_string(&key).unwrap();
    std::fs::write(&key, keys.lines().last().unwrap()).unwrap();
    node = Node::start_in(&storage, &with_key).await;
    let caller = caller.at(&node);
    caller.due_times("new", 1).await;
    assert_eq!(
        caller.read("new").await.values().last().unwrap(),
        "planted-secret"
    );
    caller.steer("old", "run").await.expect(200);
    assert_eq!(caller.read("old").await.values(), ["planted-before"]);
}

#[tokio::test]
async fn a_schedule_that_cannot_write_says_so_before_it_is_due() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller
        .schedule("t", json!({"every": "366d"}))
        .await
        .expect(201);
    caller.delete("/v1/topics/t").await.success();
    assert_eq!(
        caller.schedule_in("t", "failing").await["error"]["code"],
        "topic_not_found"
    );
    reported(&caller, true).await;
    caller.topic("t", &[]).await;
    caller.schedule_in("t", "active").await;
    reported(&caller, false).await;
}
