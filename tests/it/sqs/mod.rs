//! SQS beside encryption, the passing of time and our own API. `clients` has the real SDKs.

mod clients;
mod growth;
mod longer_retention;

use std::time::SystemTime;

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{SignableBody, SignableRequest, sign};
use aws_sigv4::sign::v4::SigningParams;
use reqwest::Method;
use serde_json::{Value, json};

use crate::push::access::metadata_has;
use crate::support::caller::{Caller, Reply};
use crate::support::fake_clock::FakeClock;
use crate::support::server::{ADMIN_PASSWORD, NODE_ID, Server, start_node};
use crate::support::shell;
use crate::support::{Node, command, wait_until};

#[derive(Default)]
pub struct AccessKey {
    pub id: String,
    secret: String,
}

impl AccessKey {
    pub async fn create(admin: &Caller, user: &str) -> Self {
        let key = admin
            .post(
                "/v1/api-keys",
                json!({"user": user, "name": "sqs", "access_key": true}),
            )
            .await
            .expect(201);
        Self {
            id: key.field("id"),
            secret: key.field("key"),
        }
    }

    pub async fn call(&self, node: &Caller, name: &str, body: Value) -> Reply {
        let (target, body) = (format!("AmazonSQS.{name}"), body.to_string());
        let headers = [("host", "localhost"), ("x-amz-target", &target)];
        let identity = Credentials::new(&self.id, &self.secret, None, None, "test").into();
        let signer = SigningParams::builder()
            .identity(&identity)
            .region("here")
            .name("sqs")
            .time(SystemTime::now());
        let signable = SignableRequest::new(
            "POST",
            "/",
            headers.into_iter(),
            SignableBody::Bytes(body.as_bytes()),
        )
        .unwrap();
        let signed = sign(
            signable,
            &signer.settings(Default::default()).build().unwrap().into(),
        )
        .unwrap();
        let mut request = node.without_credential().request(Method::POST, "/");
        for (name, value) in signed.output().headers().chain(headers) {
            request = request.header(name, value);
        }
        Reply::to(request.body(body)).await
    }
}

#[tokio::test]
async fn the_secrets_of_access_keys_are_encrypted_and_open_nothing_else() {
    let Server {
        mut node,
        admin,
        dir,
    } = Server::start().await;
    let (storage, master) = (dir.path().join(NODE_ID), dir.path().join("master.key"));
    let old = AccessKey::create(&admin, "admin").await;
    admin.bearer(&old.secret).whoami().await.expect(401);
    node.kill();

    shell::run(dir.path(), &["keys", "generate", "master.key"]).ok();
    let node = start_node(
        dir.path(),
        NODE_ID,
        &["--master-key-file", master.to_str().unwrap()],
    )
    .await;
    wait_until("the encryption of the old secret", || async {
        metadata_has(&storage, r#""signing":{"encrypted""#)
    })
    .await;
    let admin = admin.at(&node).session("admin", ADMIN_PASSWORD).await;
    let new = AccessKey::create(&admin, "admin").await;
    shell::run(dir.path(), &["keys", "generate", "--append", "master.key"]).ok();
    admin
        .post("/v1/encryption/rewrap", json!({}))
        .await
        .expect(200);
    assert!(!metadata_has(&storage, &new.secret));

    old.call(&admin, "CreateQueue", fifo_queue())
        .await
        .expect(200);
    for key in [old, new] {
        key.call(&admin, "SendMessage", duplicate(&key.id))
            .await
            .expect(200);
    }
    assert_eq!(admin.read("q.fifo").await.values().len(), 1);
}

fn fifo_queue() -> Value {
    json!({"QueueName": "q.fifo", "Attributes": {"FifoQueue": "true", "MessageRetentionPeriod": "360"}})
}

fn duplicate(body: &str) -> Value {
    json!({"QueueUrl": "q.fifo", "MessageBody": body, "MessageGroupId": "g", "MessageDeduplicationId": "same"})
}

#[tokio::test]
async fn deduplication_and_retention_end_on_time_across_restarts() {
    let (dir, key) = (tempfile::tempdir().unwrap(), AccessKey::default());
    let clock = FakeClock::of(dir.path(), "node");
    for (offset, stored, received) in [
        ("+0", &["+0"][..], "+0"),
        ("+2m", &["+0"], "+0"),
        ("+7m", &["+0", "+7m"], "+7m"),
    ] {
        clock.set(offset);
        let mut start = command(dir.path());
        start.envs(clock.environment(false)).arg("start");
        let mut node = Node::start_as(start, &dir.path().join("data"), "127.0.0.1:0").await;
        let http = Caller::anonymous(&node);
        key.call(&http, "CreateQueue", fifo_queue())
            .await
            .expect(200);
        // The segment stays, so only the receive can skip the expired message.
        Reply::to(
            http.request(Method::PATCH, "/v1/topics/q.fifo")
                .json(&json!({"segment_ms": 3_600_000})),
        )
        .await
        .expect(200);
        key.call(&http, "SendMessage", duplicate(offset))
            .await
            .expect(200);
        assert_eq!(http.read("q.fifo").await.values(), stored);
        wait_until(&format!("{received} at {offset}"), || async {
            // After a late start, deletion by age is on hold.
            Reply::to(http.request(Method::POST, "/v1/cluster/resume-retention")).await;
            let reply = key
                .call(
                    &http,
                    "ReceiveMessage",
                    json!({"QueueUrl": "q.fifo", "VisibilityTimeout": 0}),
                )
                .await;
            reply.json()["Messages"][0]["Body"] == received
        })
        .await;
        let queue = http.get("/v1/queues/q.fifo").await.json();
        assert_eq!(queue["counts"]["expired"], stored.len() - 1);
        node.kill();
    }
}

#[tokio::test]
async fn concurrent_changes_of_attributes_are_all_kept() {
    let server = Server::start().await;
    let key = AccessKey::create(&server.admin, "admin").await;
    let call = async |name, body| key.call(&server.admin, name, body).await.expect(200);
    for name in ["q", "dead"] {
        call("CreateQueue", json!({"QueueName": name})).await;
    }
    for round in 1..6 {
        let policy =
            json!({"deadLetterTargetArn": "arn:aws:sqs:here:0:dead", "maxReceiveCount": round});
        let set = |name: &str, value: String| {
            call(
                "SetQueueAttributes",
                json!({"QueueUrl": "q", "Attributes": {name: value}}),
            )
        };
        tokio::join!(
            set("VisibilityTimeout", round.to_string()),
            set("RedrivePolicy", policy.to_string())
        );
        let queue = server.admin.get("/v1/queues/q").await.json();
        assert_eq!(
            [&queue["lock_ms"], &queue["max_deliveries"]],
            [round * 1000, round]
        );
    }
}

#[tokio::test]
async fn messages_that_would_not_be_received_are_refused() {
    let server = Server::start().await;
    let (admin, key) = (
        &server.admin,
        AccessKey::create(&server.admin, "admin").await,
    );
    admin
        .put("/v1/topics/q.fifo", json!({"cleanup": "compact"}))
        .await
        .success();
    assert!(
        key.call(admin, "CreateQueue", fifo_queue())
            .await
            .expect(400)
            .body
            .contains("compacted")
    );

    key.call(admin, "CreateQueue", json!({"QueueName": "q"}))
        .await
        .expect(200);
    admin
        .put("/v1/queues/q", json!({"topics": ["other"]}))
        .await
        .success();
    let sent = key
        .call(
            admin,
            "SendMessage",
            json!({"QueueUrl": "q", "MessageBody": "x"}),
        )
        .await;
    assert!(sent.expect(400).body.contains("QueueDoesNotExist"));
}
