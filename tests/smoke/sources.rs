//! Sources: storing an event once, refusals, owners, encrypted secrets, and a cluster.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::cluster::Cluster;
use crate::support::server::Server;
use crate::support::shell::Shell;
use crate::support::{Node, eventually, require};

const SOURCE: &str = "/v1/sources/git";
const SECRET: &str = "whsec_c291cmNlcyBhcmUgdGVzdGVkIQ==";
const BODY: &str = r#"{"name": "Zoë"}"#;
/// Made by GitHub's library.
const SIGNATURE: &str = "sha256=af7cee1bec1a16a14ef72f074731814b313b28c27df826145435173b3cc60b85";
/// That of 3,000 times `x`.
const LONG_SIGNATURE: &str =
    "sha256=a4ecbd642f5f4f66f8b869b58759c3423f9ce255bf381a80ccf25d10e06c20db";

fn settings() -> Value {
    json!({"topic": "pushes", "verify": "github", "secrets": [SECRET]})
}

/// Sends an event as it comes out of a tunnel.
async fn send(node: &Node, id: &str, body: &str) -> Reply {
    send_to("tunnel.example", node, id, body).await
}

async fn send_to(host: &str, node: &Node, id: &str, body: &str) -> Reply {
    let request = Caller::anonymous(node)
        .request(Method::POST, "/v1/hooks/git?attempt=1")
        .header("host", host)
        .header("x-hub-signature-256", SIGNATURE)
        .header("x-github-delivery", id);
    Reply::to(request.body(body.to_owned())).await
}

/// Sends one of the two signed bodies as a hook of GitHub does.
async fn send_from(hook: &str, node: &Node, id: &str, body: &str) -> Reply {
    let signature = if body == BODY {
        SIGNATURE
    } else {
        LONG_SIGNATURE
    };
    let request = Caller::anonymous(node)
        .request(Method::POST, "/v1/hooks/git")
        .header("x-hub-signature-256", signature)
        .header("x-github-hook-id", hook)
        .header("x-github-delivery", id);
    Reply::to(request.body(body.to_owned())).await
}

async fn counts(api: &Caller) -> [u64; 3] {
    let source = api.get(SOURCE).await.ok();
    ["accepted", "duplicates", "refused"].map(|name| source[name].as_u64().unwrap())
}

async fn await_health(api: &Caller, state: &str) {
    eventually("the health of the source", async || {
        let all = api.get("/v1/consumer-health?kind=source").await.json();
        require(all["consumers"][0]["state"] == state, all)
    })
    .await;
}

#[tokio::test]
async fn the_owner_sees_why_requests_were_refused() {
    let shell = Shell::start(&[]).await;
    let (node, api) = (&shell.node, Caller::anonymous(&shell.node));
    api.create("pushes", json!({"max_record_bytes": 2048}))
        .await;
    let unknown = send(node, "1", BODY).await.expect(401);
    let line =
        Vec::from_iter("source set git --topic pushes --verify github --secret-stdin".split(' '));
    shell
        .feed(&line, format!("new\r\n{SECRET}\n").as_bytes())
        .ok();
    assert_eq!(send(node, "1", BODY).await.expect(200).body, "");
    assert_eq!(
        send(node, "2", "forged").await.expect(401).body,
        unknown.body
    );
    send(node, "forged", &"x".repeat(3000)).await.expect(413);
    assert_eq!(api.get(SOURCE).await.ok().get("warning"), None);
    send_from("1", node, "3", &"x".repeat(3000))
        .await
        .expect(413);
    await_health(&api, "failing").await;
    // Version 0.5.0 cannot parse the kind of a source.
    let unfiltered = api.get("/v1/consumer-health").await.ok();
    assert_eq!(unfiltered["consumers"], json!([]));
    let described = shell.line("source describe git");
    for reason in ["matches none", "larger than 2048 bytes", "must send again"] {
        assert!(described.text().contains(reason), "{}", described.text());
    }

    // A description can be sent back, and saving ends the warning.
    let description = api.get(SOURCE).await;
    assert!(!description.body.contains(SECRET));
    api.put(SOURCE, description.json()).await.expect(200);
    await_health(&api, "healthy").await;
    assert_eq!(counts(&api).await, [1, 0, 3]);
    assert_eq!(api.read("pushes").await.values(), [BODY]);

    api.delete("/v1/topics/pushes").await.success();
    send(node, "4", BODY).await.expect(404);
    api.put(SOURCE, json!({"secrets": ["new"]}))
        .await
        .expect(200);
    send(node, "4", BODY).await.expect(401);
    shell.line("source delete git").ok();
    api.put(SOURCE, settings()).await.expect(201);
    assert_eq!(counts(&api).await, [0, 0, 0]);
}

#[tokio::test]
async fn an_event_is_stored_once_when_its_key_changes() {
    let shell = Shell::start(&[]).await;
    let (node, api) = (&shell.node, Caller::anonymous(&shell.node));
    api.create("pushes", json!({"partitions": 4})).await;
    api.put(SOURCE, settings()).await.expect(201);
    for from in ["/name", "header:host", "header:x-github-delivery", ""] {
        api.put(SOURCE, json!({"key_from": from})).await.expect(200);
        for id in ["1", "2", "3"] {
            send(node, id, BODY).await.expect(200);
        }
    }
    assert_eq!(counts(&api).await, [3, 9, 0]);
    assert_eq!(api.read("pushes").await.values(), [BODY; 3]);
}

#[tokio::test]
async fn a_source_writes_only_while_its_owner_may() {
    let server = Server::start().await;
    let (node, admin) = (&server.node, &server.admin);
    admin.topic("pushes", &[]).await;
    let reader = admin.user("reader", &["consumer"]).await;
    let other = admin.user("other", &["consumer", "producer"]).await;
    let ada = admin.user("ada", &["consumer", "producer"]).await;
    let (key, with_key) = admin.api_key("ada").await;
    reader.put(SOURCE, settings()).await.expect(403);
    with_key.put(SOURCE, settings()).await.expect(201);
    other.put(SOURCE, json!({})).await.expect(403);
    other.delete(SOURCE).await.expect(403);
    let guess =
        json!({"action": "compare", "kind": "source", "name": "git", "settings": settings()});
    other
        .post("/v1/dry-run", json!({"step": guess}))
        .await
        .expect(403);
    let rotate = format!("{key}/rotate");
    admin
        .post(&rotate, json!({"overlap": "0s"}))
        .await
        .success();
    send(node, "1", BODY).await.expect(200);

    let deleted = admin.delete(&key).await.expect(204);
    assert!(deleted.header("pilgrimage-warning").contains("source git"));
    send(node, "2", BODY).await.expect(403);
    assert!(
        ada.get(SOURCE)
            .await
            .field("warning")
            .contains("was revoked")
    );
    assert!(
        !other
            .get(SOURCE)
            .await
            .expect(200)
            .body
            .contains("was revoked")
    );
    ada.put(SOURCE, json!({})).await.expect(200);
    send(node, "2", BODY).await.expect(200);
    admin.delete("/v1/users/ada").await.success();
    send(node, "3", BODY).await.expect(403);
    assert_eq!(admin.read("pushes").await.values(), [BODY; 2]);
}

#[tokio::test]
async fn secrets_are_encrypted_and_an_event_is_recognised_after_a_kill() {
    let mut shell = Shell::start(&[]).await;
    let (storage, key) = (
        shell.dir.path().join("data"),
        shell.dir.path().join("master.key"),
    );
    let with_key = ["--master-key-file", key.to_str().unwrap()];
    let metadata_has = |text: &str| {
        let files = ["metadata.db", "metadata.db-wal"]
            .map(|it| std::fs::read(storage.join(it)).unwrap_or_default());
        String::from_utf8_lossy(&files.concat()).contains(text)
    };
    let api = Caller::anonymous(&shell.node);
    api.put(SOURCE, settings()).await.expect(201);
    send(&shell.node, "1", BODY).await.expect(200);
    shell.node.kill();

    shell.line("keys generate master.key").ok();
    shell.node = Node::start_in(&storage, &with_key).await;
    eventually("the encryption of the old secret", async || {
        require(metadata_has(r#""secrets":{"encrypted""#), "plain")
    })
    .await;
    let api = api.at(&shell.node);
    api.put(SOURCE, json!({"secrets": ["planted", SECRET]}))
        .await
        .expect(200);
    shell.line("keys generate --append master.key").ok();
    api.post("/v1/encryption/rewrap", json!({}))
        .await
        .expect(200);
    shell.node.kill();
    assert!(!metadata_has("planted"));

    let keys = std::fs::read_to_string(&key).unwrap();
    std::fs::write(&key, keys.lines().last().unwrap()).unwrap();
    shell.node = Node::start_in(&storage, &with_key).await;
    for id in ["1", "2"] {
        send(&shell.node, id, BODY).await.expect(200);
    }
    assert_eq!(api.at(&shell.node).read("pushes").await.values(), [BODY; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_receives_and_their_counts_are_summed() {
    let cluster = Cluster::start().await;
    cluster.topic("pushes", 3).await;
    let api = Caller::anonymous(&cluster.nodes[0]);
    api.put(SOURCE, settings()).await.expect(201);
    for node in &cluster.nodes {
        // These nodes have `allowed_hosts`.
        send(node, "1", BODY).await.expect(403);
        send_to("localhost", node, "1", BODY).await.expect(200);
        send_to("localhost", node, "2", "forged").await.expect(401);
    }
    assert_eq!(counts(&api).await, [1, 2, 3]);
    assert_eq!(
        api.get(SOURCE).await.each("recent_refusals", "code"),
        ["forbidden"; 3]
    );
    assert_eq!(api.read("pushes").await.values(), [BODY]);
}

#[tokio::test]
async fn a_refused_event_is_listed_after_a_kill_until_it_is_stored() {
    let mut shell = Shell::start(&[]).await;
    let (api, long) = (Caller::anonymous(&shell.node), "x".repeat(3000));
    api.create("pushes", json!({"max_record_bytes": 2048}))
        .await;
    api.put(SOURCE, settings()).await.expect(201);
    send_from("1", &shell.node, "large", &long)
        .await
        .expect(413);
    api.delete("/v1/topics/pushes").await.success();
    send(&shell.node, "homeless", BODY).await.expect(404);
    api.topic("pushes", &[]).await;
    shell.node.kill();

    shell.node = Node::start_in(&shell.dir.path().join("data"), &[]).await;
    let api = api.at(&shell.node);
    let source = api.get(SOURCE).await;
    assert_eq!(
        source.each("refused_events", "event_id"),
        ["homeless", "large"]
    );
    assert_eq!(
        source.each("refused_events", "code"),
        ["topic_not_found", "too_large"]
    );
    assert!(
        shell
            .line("source describe git")
            .text()
            .contains("homeless")
    );
    await_health(&api, "failing").await;
    send(&shell.node, "homeless", BODY).await.expect(200);
    send_from("1", &shell.node, "large", &long)
        .await
        .expect(200);
    eventually("an empty list", async || {
        let source = api.get(SOURCE).await.ok();
        require(source["refused_events"].is_null(), source)
    })
    .await;
}

#[tokio::test]
async fn each_payload_of_one_delivery_is_stored_once() {
    let node = Node::start().await;
    let (api, long) = (Caller::anonymous(&node), "x".repeat(3000));
    api.topic("pushes", &[]).await;
    api.put(SOURCE, settings()).await.expect(201);
    for (hook, body) in [("1", BODY), ("2", long.as_str())].repeat(2) {
        send_from(hook, &node, "1", body).await.expect(200);
    }
    assert_eq!(api.read("pushes").await.values(), [BODY, long.as_str()]);
}

#[tokio::test]
async fn wrong_signatures_put_only_an_unproven_secret_in_doubt() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.put(SOURCE, settings()).await.expect(201);
    send(&node, "1", BODY).await.expect(200);
    for (secret, body, state) in [(SECRET, "forged", "healthy"), ("mistyped", BODY, "unknown")] {
        api.put(SOURCE, json!({"secrets": [secret]}))
            .await
            .expect(200);
        for _ in 0..5 {
            send(&node, "2", body).await.expect(401);
        }
        assert_eq!(
            api.get(SOURCE).await.ok()["notice"].is_string(),
            state == "unknown"
        );
        await_health(&api, state).await;
    }
    assert!(!api.get("/v1/cluster").await.body.contains("source git"));
}

#[tokio::test]
async fn a_user_who_may_not_read_the_topic_cannot_divert_its_source() {
    let server = Server::start().await;
    let (admin, elsewhere) = (&server.admin, json!({"topic": "scratch"}));
    admin.put(SOURCE, settings()).await.expect(201);
    admin.topic("scratch", &[]).await;
    let denied = admin.user("denied", &["operator"]).await;
    admin.acl("denied deny read topic pushes").await;
    for change in [&elsewhere, &json!({"secrets": ["known"]})] {
        denied.put(SOURCE, change.clone()).await.expect(403);
    }
    denied.delete(SOURCE).await.expect(403);
    let writer = admin.user("writer", &["producer"]).await;
    admin.acl("writer allow all group git").await;
    writer.put(SOURCE, json!({})).await.expect(200);
    writer.put(SOURCE, elsewhere.clone()).await.expect(403);
    admin.put(SOURCE, elsewhere).await.expect(200);
}

/// Sends an order's event to the source `git`, which has a token.
async fn send_order(api: &Caller, order: u32, kind: &str, header: &str) {
    let headers = [("x-token", "s"), ("x-kind", header)];
    let event =
        json!({"order": order, "id": format!("{order}-{kind}"), "type": kind, "object": "order"});
    api.send(Method::POST, "/v1/hooks/git", &headers, event.to_string())
        .await
        .expect(200);
}

fn by_order() -> Value {
    json!({"topic": "orders", "verify": "token", "header": "x-token", "secrets": ["s"], "id_from": "/order"})
}

#[tokio::test]
async fn a_retry_is_recognised_after_any_change_of_the_settings_and_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = Caller::anonymous(&node);
    api.put(SOURCE, by_order()).await.expect(201);
    send_order(&api, 0, "paid", "paid").await;
    let changes = [
        json!({"event_type_from": "/object"}),
        json!({"event_type_from": "/type", "key_from": "/id"}),
        json!({"event_type_from": "header:x-kind"}),
        json!({"id_from": "/id"}),
        json!({"id_from": "body"}),
        json!({"id_from": "/order", "event_type_from": ""}),
    ];
    for (last, change) in (1..).zip(changes) {
        api.put(SOURCE, change.clone()).await.expect(200);
        for order in 0..=last {
            send_order(&api, order, "paid", "paid").await;
        }
        assert_eq!(counts(&api).await[0], u64::from(last) + 1, "{change}");
    }
    api.put(SOURCE, json!({"id_from": "/id"})).await.expect(200);
    node.kill();
    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = Caller::anonymous(&node);
    for order in 0..7 {
        send_order(&api, order, "paid", "paid").await;
    }
    // Another topic gets the events that are sent again.
    api.put(SOURCE, json!({"topic": "moved"})).await.expect(200);
    for order in [0, 6, 0] {
        send_order(&api, order, "paid", "paid").await;
    }
    for (topic, count) in [("orders", 7), ("moved", 2)] {
        let read = api.read(topic).await.ok();
        assert_eq!(read["records"].as_array().unwrap().len(), count);
    }
}

#[tokio::test]
async fn an_event_that_only_the_former_settings_took_for_a_retry_is_stored() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let changes = [
        (json!({"event_type_from": "/type"}), "refunded"),
        (json!({"id_from": "/id"}), "refunded"),
        // Only their headers differ.
        (json!({"event_type_from": "header:x-kind"}), "paid"),
    ];
    for (order, (change, kind)) in (0..).zip(changes) {
        api.put(SOURCE, by_order()).await.expect(201);
        send_order(&api, order, "paid", "paid").await;
        api.put(SOURCE, change.clone()).await.expect(200);
        for _ in 0..2 {
            send_order(&api, order, "paid", "paid").await;
            send_order(&api, order, kind, "refunded").await;
        }
        assert_eq!(counts(&api).await, [2, 3, 0], "{change}");
        api.delete(SOURCE).await.success();
    }
}
