//! An encrypted store with users, schemas, a compacted topic and a push subscription opens whole and takes writes.

use std::path::Path;

use serde_json::{Value, json};

use crate::support::api::Api;
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::released::{
    assert_fields, assert_logs_valid, assert_partitions, assert_records, assert_topics,
    expect_appended, extract, is_younger, list, text,
};
use crate::support::{Node, wait_for, wait_until};

const SUBSCRIPTION: &str = "/v1/subscriptions/billing";

#[tokio::test(flavor = "multi_thread")]
async fn a_secured_node_opens_what_6db1ad5_stored() {
    secured_node_opens("secured-6db1ad5").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_secured_node_opens_what_a253101_stored() {
    secured_node_opens("secured-a253101").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_secured_node_opens_what_0a894cf_stored() {
    secured_node_opens("secured-0a894cf").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_secured_node_opens_what_780262f_stored() {
    secured_node_opens("secured-780262f").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_secured_node_opens_what_a651178_stored() {
    secured_node_opens("secured-a651178").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_secured_node_opens_what_173f570_stored() {
    secured_node_opens("secured-173f570").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_secured_node_opens_what_05eac2e_stored() {
    secured_node_opens("secured-05eac2e").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a release between the oldest and the newest"]
async fn a_secured_node_opens_what_738ea33_stored() {
    secured_node_opens("secured-738ea33").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secured_node_opens_what_79beef0_stored() {
    secured_node_opens("secured-79beef0").await;
}

async fn secured_node_opens(archive: &str) {
    let (dir, mut expected) = extract(archive, "secured");
    let dir = &dir.path().join("secured");
    // Compaction may remove records of the deleted key at any time, so this topic is compared by itself.
    let table = expected["records"].as_object_mut().unwrap().remove("table");
    let mut table = live_rows(list(&table.unwrap()[0]));

    // Without `--push-allow` the node cannot reach the subscription's stored URL, even if it has lost the pause.
    let (mut node, admin, api) = start(dir, &[], &expected).await;
    assert_stored(&admin, &api, &expected, &table).await;
    append_records(&api, &mut expected).await;
    compact_table(&api, &mut table).await;
    let auditor = extend_catalog(&admin, &api, &mut expected).await;
    assert!(node.terminate().success());

    let (mut node, admin, api) = start(dir, &["--push-allow", "127.0.0.1/32"], &expected).await;
    assert_stored(&admin, &api, &expected, &table).await;
    auditor.at(&node).read("small0").await.success();
    resume_subscription(&admin, &api, &expected).await;
    assert!(node.terminate().success());
    assert_logs_valid(dir, "data");
}

/// Starts the node and logs in as `admin`.
async fn start(dir: &Path, arguments: &[&str], expected: &Value) -> (Node, Caller, Api) {
    let key = dir.join("master.key");
    let key = key.to_str().unwrap();
    let secured = ["--id", "secured", "--auth", "--master-key-file", key];
    let node = Node::start_in(&dir.join("data"), &[&secured, arguments].concat()).await;
    let password = text(&expected["passwords"]["admin"]);
    let admin = Caller::anonymous(&node).session("admin", password).await;
    let api = Api {
        caller: admin.clone(),
    };
    api.wait_in_sync(1).await;
    (node, admin, api)
}

async fn assert_stored(admin: &Caller, api: &Api, expected: &Value, table: &[Value]) {
    assert_topics(api, expected).await;
    assert_partitions(api, expected).await;
    for (path, stored) in expected["responses"].as_object().unwrap() {
        assert_fields(&api.get(path).await, stored);
    }
    assert_access(admin, expected).await;

    assert_records(&live_rows(&api.records("table", 0).await), table, "table");
    admin.get("/v1/topics/table/keys/k0").await.expect(404);
    assert_eq!(api.get("/v1/topics/table/keys/k9").await, 299);

    let invalid = json!({"records": [{"value": {"id": "x"}}]});
    let refused = admin.post("/v1/topics/orders/records", invalid).await;
    refused.expect(400);

    // The audit log has a retention of 90 days.
    if is_younger(expected, 89 * 24) {
        let (mut found, stored) = (api.records("__audit", 0).await, list(&expected["audit"]));
        found.truncate(stored.len());
        assert_records(&found, stored, "__audit");
    }

    let subscription = wait_for("the subscription's backlog", || async {
        Some(api.get(SUBSCRIPTION).await).filter(|it| it["backlog"].is_u64())
    });
    assert_fields(&subscription.await, &expected["subscription"]);
}

/// The password and the API key of `reader` have the rights of its ACL, and its revoked key has none.
async fn assert_access(admin: &Caller, expected: &Value) {
    let key = |name: &str| admin.bearer(text(&expected["api_keys"][name]));
    let password = text(&expected["passwords"]["reader"]);
    for reader in [key("kept"), admin.session("reader", password).await] {
        reader.read("orders").await.success();
        reader.read("table").await.denied("topic table");
        let written = reader.publish("orders", "new").await;
        written.denied("write topic orders");
    }
    key("revoked").read("orders").await.unauthorized();
}

/// The records of `table` without those of its deleted key.
fn live_rows(records: &[Value]) -> Vec<Value> {
    let rows = records.iter().filter(|it| it["key"] != "k0");
    rows.cloned().collect()
}

/// Topics take records under their stored data keys and under new ones, and `orders` encodes with its schema.
async fn append_records(api: &Api, expected: &mut Value) {
    let order = json!({"records": [{"value": {"id": 5}}]});
    let path = "/v1/topics/orders/records?encode=true";
    let written = api.post(path, order).await;
    let timestamp = &written["records"][0]["timestamp"];
    // Schema id 1 in the registry's wire format, then 5 as an Avro long.
    let encoded = json!({"offset": 5, "timestamp": timestamp, "value_base64": "AAAAAAEK"});
    let orders = expected["records"]["orders"][0].as_array_mut().unwrap();
    orders.push(encoded);

    for topic in (0..8).map(|number| format!("small{number}")) {
        let path = format!("/v1/topics/{topic}");
        for value in ["stored key", "new key"] {
            if value == "new key" {
                let rotate = format!("{path}/encryption/rotate");
                api.post(&rotate, json!({})).await;
                expected["responses"][format!("{path}/encryption")]["data_key"] = json!(3);
            }
            let records = json!({"records": [{"value": value}]});
            let written = api.post(&format!("{path}/records"), records).await;
            expect_appended(expected, &topic, value, &written["records"][0]);
        }
    }
}

/// A new value of `k1` replaces the one in the segment that the release compacted.
async fn compact_table(api: &Api, table: &mut Vec<Value>) {
    let records = json!({"records": [{"key": "k1", "value": "new"}]});
    let written = api.post("/v1/topics/table/records", records).await;
    let timestamp = &written["records"][0]["timestamp"];
    table.retain(|row| row["key"] != "k1");
    table.push(json!({"offset": 301, "timestamp": timestamp, "key": "k1", "value": "new"}));
    api.post("/v1/topics/table/compact", json!({})).await;
    wait_until("the compaction of table", || async {
        live_rows(&api.records("table", 0).await).len() == table.len()
    })
    .await;
}

/// Adds a schema, and a user with an API key and an ACL. Returns that user.
async fn extend_catalog(admin: &Caller, api: &Api, expected: &mut Value) -> Caller {
    let schema = json!({"schema": r#""string""#});
    let registered = admin.post("/subjects/new-value/versions", schema).await;
    // A start after a long downtime skips ids.
    assert!(Some(3) < registered.success().json()["id"].as_u64());
    let user = admin.user("auditor", &[]).await;
    admin.acl("auditor allow read topic small0").await;

    for (path, items) in [
        ("/subjects", ""),
        ("/schemas", ""),
        ("/v1/users", "/users"),
        ("/v1/api-keys", "/api_keys"),
        ("/v1/acls", "/acls"),
    ] {
        let (found, stored) = (api.get(path).await, &mut expected["responses"][path]);
        let [after, before] = [&found, &*stored].map(|it| list(it.pointer(items).unwrap()));
        assert_eq!(after.len(), before.len() + 1, "{found}");
        *stored = found;
    }
    user
}

/// The subscription delivers only the record that was waiting, signed with its stored secret.
async fn resume_subscription(admin: &Caller, api: &Api, expected: &Value) {
    let receiver = Receiver::start(|_| status(204));
    let url = json!({"url": format!("{}/hook", receiver.url)});
    admin.put(SUBSCRIPTION, url).await.success();
    api.post(&format!("{SUBSCRIPTION}/resume"), json!({})).await;
    wait_until("an empty backlog", || async {
        api.get(SUBSCRIPTION).await["backlog"] == 0
    })
    .await;
    let [delivery] = &receiver.at("/hook")[..] else {
        panic!("delivered {:?}", receiver.at("/hook"));
    };
    assert_eq!(delivery.text(), "waiting");
    assert!(delivery.is_signed_with(text(&expected["signing_secret"])));
}
