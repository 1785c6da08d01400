//! Rotating an API key: what keeps working, and what ends with the old secret.

use pilgrimage_kafka_wire::ErrorCode;
use pilgrimage_kafka_wire::messages::{
    ApiVersionsRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use serde_json::json;

use crate::support::caller::Caller;
use crate::support::kafka::{Connection, kafka_address};
use crate::support::server::{NODE_ID, Server, start_node};
use crate::support::shell::{self, Ran};
use crate::support::wait_until;

async fn rotate(caller: &Caller, key: &str, overlap: &str) -> Caller {
    let rotated = caller
        .post(&format!("{key}/rotate"), json!({"overlap": overlap}))
        .await;
    caller.bearer(&rotated.expect(200).field("key"))
}

/// A web page with a browser token for the topic `t`.
async fn page_of(issuer: &Caller) -> Caller {
    let issued = issuer.post("/v1/tokens", json!({"topic": "t"})).await;
    issuer.bearer(&issued.success().field("token"))
}

#[tokio::test]
async fn every_use_of_an_old_secret_ends_with_its_overlap() {
    let server = Server::start_with(&["--kafka-listen", "0"]).await;
    let admin = &server.admin;
    admin.topic("t", &[]).await;
    let (key, old) = admin.api_key("admin").await;
    let page = page_of(&old).await;
    let mut stream = old.events("/v1/topics/t/records?from=earliest").await;
    let mut kafka = Connection::open(&kafka_address(admin).await).await;
    let (mechanism, auth_bytes) = ("PLAIN".into(), format!("\0admin\0{}", old.token()).into());
    kafka.call(&SaslHandshakeRequest { mechanism }).await;
    kafka.call(&SaslAuthenticateRequest { auth_bytes }).await;

    // The response to the first rotation is lost.
    rotate(admin, &key, "1h").await;
    let second = rotate(admin, &key, "1h").await;
    old.publish("t", "overlap").await.success();
    stream.receive("overlap").await;
    assert_eq!(page.read("t").await.values(), ["overlap"]);
    assert_eq!(kafka.fetch("t", 0).await.error_code, ErrorCode::NONE);
    let long = json!({"topic": "t", "expires_in": "2h"});
    let issued = old.post("/v1/tokens", long).await;
    assert_eq!(
        issued.field("expires_at"),
        old.whoami().await.field("expires_at")
    );

    let new = rotate(admin, &key, "50ms").await;
    wait_until("the end of the overlap", || async {
        old.whoami().await.is_unauthorized()
    })
    .await;
    for ended in [&old, &second, &page] {
        ended.read("t").await.failed(401, "was rotated");
    }
    new.publish("t", "afterwards").await.success();
    stream.ends().await;
    assert!(!stream.received.contains("afterwards"));
    kafka.send(&ApiVersionsRequest::default()).await;
    assert_eq!(kafka.frame().await, None);
    page_of(&new).await.read("t").await.success();
}

#[tokio::test]
async fn what_a_key_owns_outlasts_rotations_and_a_crash_but_not_its_deletion() {
    let flags = ["--push-allow", "127.0.0.1/32"];
    let mut server = Server::start_with(&flags).await;
    let (key, first) = server.admin.api_key("admin").await;
    let url = format!("{}/healthz", server.node.url());
    let hook = json!({"topics": ["t"], "start": "earliest", "url": url});
    first.put("/v1/subscriptions/hook", hook).await.success();
    let job = json!({"topic": "jobs", "every": "1s", "record": {"value": "tick"}});
    first.put("/v1/schedules/job", job).await.success();
    for (query, body, cause) in [
        ("", json!({"overlap": "soon"}), "overlap is a duration"),
        ("", json!({"expires_in": "0s"}), "expires_in is a duration"),
        ("?overlap=0s", json!({}), "in the body"),
    ] {
        let path = format!("{key}/rotate{query}");
        first.post(&path, body).await.failed(400, cause);
    }

    let second = rotate(&first, &key, "0s").await;
    first.whoami().await.unauthorized();
    let line = ["api-key", "rotate", key.rsplit('/').next().unwrap()];
    let mut command = shell::command(server.dir.path());
    command.args(line).env("PILGRIMAGE_URL", server.node.url());
    command.env("PILGRIMAGE_TOKEN", second.token());
    let third = second.bearer(Ran::new(&line, command.output().unwrap()).text());
    wait_until("the audit event", || async {
        third
            .read("__audit")
            .await
            .body
            .contains("for admin, with an overlap until")
    })
    .await;

    server.node.kill();
    server.node = start_node(server.dir.path(), NODE_ID, &flags).await;
    let [admin, first, second, third] =
        [&server.admin, &first, &second, &third].map(|it| it.at(&server.node));
    first.whoami().await.unauthorized();
    wait_until("a read", || async {
        second.read("jobs").await.is_success()
    })
    .await;
    let ticks = third.read("jobs").await.values().len();
    wait_until("the schedule", || async {
        ticks < third.read("jobs").await.values().len()
    })
    .await;
    assert_eq!(
        admin.get("/v1/subscriptions/hook").await.field("state"),
        "active"
    );
    let listed = admin.get("/v1/api-keys").await.json();
    assert!(listed["api_keys"][0]["previous_key_expires_at"].is_i64());

    admin.delete(&key).await.expect(204);
    for ended in [&second, &third] {
        ended.whoami().await.unauthorized();
    }
    wait_until("the pause", || async {
        admin.get("/v1/subscriptions/hook").await.field("state") == "paused"
    })
    .await;
}
