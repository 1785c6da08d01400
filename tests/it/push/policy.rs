//! The settings of a node that end deliveries: `push`, `push_hosts` and `oidc_issuer`.

use serde_json::json;

use super::access::admin_of;
use super::{bodies, path};
use crate::security::auth::oidc::{AUDIENCE, Provider};
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::server::{NODE_ID, start_node};

/// The subscription `t` pauses with a reason that `says` so, and cannot be resumed.
async fn assert_pauses(caller: &Caller, says: &str) {
    let paused = caller
        .subscription_with("t", "/state", json!("paused"))
        .await;
    assert!(
        paused["paused_reason"].as_str().unwrap().contains(says),
        "{paused}"
    );
    let refused = caller.act_on("t", "resume").await.expect(409);
    assert!(refused.field("detail").contains(says), "{refused:?}");
}

#[tokio::test]
async fn an_operator_restricts_the_hosts_or_turns_subscriptions_off() {
    for (flag, says) in [
        ("--push-hosts=localhost", "push_hosts"),
        ("--push=false", "turned off"),
    ] {
        let (dir, receiver) = (
            tempfile::tempdir().unwrap(),
            Receiver::start(|_| status(200)),
        );
        let storage = dir.path().join("data");
        let mut node = Node::start_in(&storage, &[]).await;
        let caller = Caller::anonymous(&node);
        caller
            .subscribe("t", &receiver, json!({}))
            .await
            .expect(201);
        node.kill();

        node = Node::start_in(&storage, &[flag]).await;
        let caller = caller.at(&node);
        caller.publish("t", "waiting").await.success();
        assert_pauses(&caller, says).await;
        assert!(
            caller
                .act_on("t", "test")
                .await
                .field("error")
                .contains(says)
        );
        let refused = caller
            .subscribe("new", &receiver, json!({}))
            .await
            .expect(400);
        assert!(refused.field("detail").contains(says), "{refused:?}");
        assert!(receiver.at("/t").is_empty());
        node.kill();

        node = Node::start_in(&storage, &["--push-hosts=localhost,127.0.0.0/8"]).await;
        caller.at(&node).act_on("t", "resume").await.expect(200);
        assert_eq!(receiver.wait("/t", 1).await[0].text(), "waiting");
    }
}

#[tokio::test]
async fn a_subscription_pauses_when_its_owners_provider_is_removed_or_replaced() {
    let (mut provider, receiver) = (Provider::start(), Receiver::start(|_| status(200)));
    provider.call("generate", json!({"kid": "ec", "alg": "ES256"}));
    provider.call("publish", json!(["ec"]));
    let token = provider.token("ec", json!({"roles": ["consumer"]}));
    let dir = tempfile::tempdir().unwrap();
    let start = async |issuer: Option<&str>| {
        let mut arguments = vec!["--push-allow", "127.0.0.1"];
        if let Some(issuer) = issuer {
            arguments.extend(["--oidc-issuer", issuer, "--oidc-audience", AUDIENCE]);
        }
        start_node(dir.path(), NODE_ID, &arguments).await
    };
    let mut node = start(Some(&provider.issuer)).await;
    let admin = admin_of(&node).await;
    admin.topic("t", &[]).await;
    admin
        .bearer(&token)
        .subscribe("t", &receiver, json!({}))
        .await
        .expect(201);

    let other = format!("{}/other", provider.issuer);
    for issuer in [Some(other.as_str()), None] {
        node.kill();
        node = start(issuer).await;
        let admin = admin.at(&node);
        admin.publish("t", "waiting").await.success();
        assert_pauses(&admin, "no longer trusted").await;
    }
    assert!(receiver.at("/t").is_empty());

    node.kill();
    node = start(Some(&provider.issuer)).await;
    let admin = admin.at(&node);
    assert_eq!(admin.get(&path("t")).await.field("owner"), "oidc:ada");
    admin.act_on("t", "resume").await.expect(200);
    assert_eq!(bodies(&receiver.wait("/t", 2).await), ["waiting"; 2]);
}
