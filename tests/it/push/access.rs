//! The address policy, permissions, and where secrets must not appear.

use std::fs::File;
use std::path::Path;

use serde_json::{Value, json};

use super::{bodies, path};
use crate::security::auth::audit::records_through;
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::server::{ADMIN_PASSWORD, NODE_ID, start_command, start_node};
use crate::support::shell;
use crate::support::{Node, wait_until};

pub(super) async fn admin_of(node: &Node) -> Caller {
    Caller::anonymous(node)
        .session("admin", ADMIN_PASSWORD)
        .await
}

#[tokio::test]
async fn with_authentication_loopback_needs_push_allow_and_a_subscription_needs_an_owner() {
    let (dir, receiver) = (
        tempfile::tempdir().unwrap(),
        Receiver::start(|_| status(200)),
    );
    let by_name = json!({"topics": ["literal"], "url": receiver.url.replace("127.0.0.1", "localhost") + "/named"});
    let mut node = Node::start_in(&dir.path().join(NODE_ID), &["--id", NODE_ID]).await;
    let anonymous = Caller::anonymous(&node);
    anonymous
        .subscribe("literal", &receiver, json!({}))
        .await
        .expect(201);
    node.kill();

    node = start_node(
        dir.path(),
        NODE_ID,
        &["--push-allow", "10.0.0.0/8,127.0.0.1"],
    )
    .await;
    let admin = admin_of(&node).await;
    let paused = admin
        .subscription_with("literal", "/state", json!("paused"))
        .await;
    assert!(
        paused["paused_reason"]
            .as_str()
            .unwrap()
            .contains("no owner")
    );
    admin.act_on("literal", "resume").await.expect(409);
    admin
        .subscribe("literal", &receiver, json!({}))
        .await
        .expect(200);
    admin.act_on("literal", "resume").await.expect(200);
    admin
        .subscribe("named", &receiver, by_name.clone())
        .await
        .expect(201);
    node.kill();

    // The policy holds for each connection, not only when the URL is given.
    node = start_node(dir.path(), NODE_ID, &[]).await;
    let admin = admin.at(&node);
    admin.publish("literal", "x").await.success();
    for (name, settings) in [("literal", json!({})), ("named", by_name)] {
        let described = admin
            .subscription_with(name, "/state", json!("probing"))
            .await;
        let tested = admin.act_on(name, "test").await.field("error");
        let refused = admin
            .subscribe("new", &receiver, settings)
            .await
            .expect(400);
        for why in [
            described["last_error"].to_string(),
            tested,
            refused.field("detail"),
        ] {
            assert!(
                why.contains("loopback address") && why.contains("push_allow"),
                "{why}"
            );
        }
        assert!(receiver.at(&format!("/{name}")).is_empty());
    }
}

#[tokio::test]
async fn permissions_hold_at_creation_and_while_it_runs_and_secrets_stay_hidden() {
    let (dir, receiver) = (
        tempfile::tempdir().unwrap(),
        Receiver::start(|_| status(200)),
    );
    let mut start = start_command(dir.path(), NODE_ID);
    start.args(["--push-allow", "127.0.0.1", "--log-level", "debug"]);
    start.stderr(File::create(dir.path().join("log")).unwrap());
    let node = Node::start_as(start, &dir.path().join(NODE_ID), "127.0.0.1:0").await;
    let admin = admin_of(&node).await;
    admin.topic("t", &["first"]).await;
    admin.user("ada", &[]).await;
    let (key, ada) = admin.api_key("ada").await;
    let eve = admin.user("eve", &["consumer"]).await;
    admin.acl("ada allow read group t").await;
    let planted_url = |receiver: &Receiver| {
        receiver.url.replace("//", "//u:planted-password@") + "/t?planted-query"
    };
    let settings = json!({"url": planted_url(&receiver), "headers": {"x-token": "planted-header"}});
    ada.subscribe("t", &receiver, settings.clone())
        .await
        .denied("read topic t");
    let acl = admin.acl("ada allow read topic t").await;
    let secret = ada
        .subscribe("t", &receiver, settings.clone())
        .await
        .expect(201)
        .field("secret");
    assert_eq!(ada.drained("t").await["owner"], "ada");

    // Another reader of the topic may look, and nothing else.
    eve.get(&path("t")).await.expect(200);
    eve.subscribe("t", &receiver, json!({}))
        .await
        .denied("alter group t");
    eve.delete(&path("t")).await.denied("delete group t");
    eve.attempts("t", "", 1).await;
    let replay = format!("{}/replay", path("t"));
    let replayed = eve.post(&replay, json!({"since": "earliest"})).await;
    replayed.denied("alter group t");
    for action in [
        "pause",
        "resume",
        "rotate-secret",
        "test",
        "redrive",
        "retry",
        "messages/t/0/0/resend",
    ] {
        eve.act_on("t", action).await.denied("alter group t");
    }
    ada.act_on("t", "redrive").await.denied("write topic t");
    let stranger = admin.user("stranger", &[]).await;
    assert_eq!(
        stranger.get("/v1/subscriptions").await.json()["subscriptions"],
        json!([])
    );
    assert!(
        !stranger
            .get("/metrics")
            .await
            .body
            .contains("subscription=\"t\"")
    );
    // Not even an admin has the stored headers sent elsewhere.
    let elsewhere = json!({"url": format!("{}/elsewhere", receiver.url)});
    assert!(
        admin
            .put(&path("t"), elsewhere)
            .await
            .expect(400)
            .field("detail")
            .contains("headers")
    );

    let reason = |described: Value| described["paused_reason"].as_str().unwrap().to_owned();
    admin.delete(&acl).await.expect(204);
    admin.publish("t", "second").await.success();
    let paused = admin
        .subscription_with("t", "/state", json!("paused"))
        .await;
    assert!(reason(paused).contains("ada may not read topic t"));
    admin.act_on("t", "resume").await.expect(409);
    assert_eq!(bodies(&receiver.at("/t")), ["first"]);
    admin.acl("ada allow read topic t").await;
    ada.act_on("t", "resume").await.expect(200);
    assert_eq!(
        receiver.wait("/t", 2).await[1].header("x-token"),
        "planted-header"
    );
    admin.delete(&key).await.expect(204);
    let paused = admin
        .subscription_with("t", "/state", json!("paused"))
        .await;
    assert!(reason(paused).contains("API key"));

    let down = Receiver::down();
    let failing =
        json!({"topics": ["t"], "url": planted_url(&down), "headers": settings["headers"]});
    admin.subscribe("down", &down, failing).await.expect(201);
    let mut shown = vec![
        admin
            .subscription_with("down", "/state", json!("probing"))
            .await
            .to_string(),
    ];
    shown.push(admin.act_on("down", "test").await.body);
    for bad in [
        json!({"url": "http://u:planted-password@/?planted-query"}),
        json!({"headers": "x-token: planted-header"}),
        json!({"headers": {"x-token: planted-header": ""}}),
    ] {
        shown.push(admin.put(&path("t"), bad).await.expect(400).body);
    }
    for path in ["/v1/subscriptions", "/v1/subscriptions/t", "/metrics"] {
        shown.push(admin.get(path).await.expect(200).body);
    }
    admin.delete(&path("t")).await.expect(204);
    let audit = records_through(&admin, "DELETE /v1/subscriptions/t").await;
    let is_creation =
        |it: &Value| it["action"] == "PUT /v1/subscriptions/t" && it["result"] == "success";
    assert!(
        audit
            .iter()
            .any(|it| is_creation(it) && it["principal"] == "ada")
    );
    shown.push(json!(audit).to_string());
    let log = std::fs::read_to_string(dir.path().join("log")).unwrap();
    assert!(log.contains("an endpoint is down"));
    for text in shown.iter().chain([&log]) {
        assert!(
            !text.contains("planted-") && !text.contains(&secret),
            "{text}"
        );
    }
}

pub fn metadata_has(storage: &Path, text: &str) -> bool {
    let files = std::fs::read_dir(storage)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut contents = files
        .filter(|path| !path.ends_with("ballast"))
        .filter_map(|path| std::fs::read(path).ok());
    contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
}

#[tokio::test]
async fn secrets_are_encrypted_under_the_master_key_and_survive_its_replacement() {
    let (dir, receiver) = (
        tempfile::tempdir().unwrap(),
        Receiver::start(|_| status(200)),
    );
    let (storage, key) = (dir.path().join("data"), dir.path().join("master.key"));
    let with_key = ["--master-key-file", key.to_str().unwrap()];
    let settings = |name: &str| {
        let planted = format!("planted-{name}");
        let url = format!("{}/{planted}", receiver.url);
        json!({"topics": ["t"], "url": url, "filter": {"text": planted}, "headers": {"x-token": planted}})
    };
    let mut node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    let old = caller
        .subscribe("old", &receiver, settings("old"))
        .await
        .field("secret");
    node.kill();
    assert!(metadata_has(&storage, "planted-old"));

    shell::run(dir.path(), &["keys", "generate", "master.key"]).ok();
    node = Node::start_in(&storage, &with_key).await;
    wait_until("the encryption of the old secrets", || {
        std::future::ready(metadata_has(&storage, r#""secrets":{"encrypted""#))
    })
    .await;
    let caller = caller.at(&node);
    let new = caller
        .subscribe("new", &receiver, settings("new"))
        .await
        .field("secret");
    shell::run(dir.path(), &["keys", "generate", "--append", "master.key"]).ok();
    caller
        .post("/v1/encryption/rewrap", json!({}))
        .await
        .expect(200);
    node.kill();
    assert!(!metadata_has(&storage, "planted-new") && !metadata_has(&storage, &new));

    let keys = std::fs::read_to_string(&key).unwrap();
    std::fs::write(&key, keys.lines().last().unwrap()).unwrap();
    node = Node::start_in(&storage, &with_key).await;
    for value in ["filtered out", "planted-old planted-new"] {
        caller.at(&node).publish("t", value).await.success();
    }
    for (name, secret) in [("old", old), ("new", new)] {
        caller.at(&node).drained(name).await;
        let requests = receiver.wait(&format!("/planted-{name}"), 1).await;
        assert_eq!(bodies(&requests), ["planted-old planted-new"]);
        let request = &requests[0];
        assert!(request.is_signed_with(&secret));
        assert_eq!(request.header("x-token"), format!("planted-{name}"));
    }
}
