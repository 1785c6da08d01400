//! Credentials, revocations and forwarded requests on three nodes.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use reqwest::{Body, Method};
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::browser_tokens::browser_token;
use super::idempotency::{Format, new_producer};
use crate::support::caller::{Caller, Reply, STREAM_REVOCATION, Stream};
use crate::support::cluster::{Cluster, NAMES, Seat};
use crate::support::server::{ADMIN_PASSWORD, NODE_ID};
use crate::support::{Node, keep_deadlines, wait_for, wait_until};

/// How long another node may accept a revoked credential.
const REVOCATION: Duration = Duration::from_secs(1);

const PASSWORD: &str = "correct horse battery";

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_share_credentials_and_revocations() {
    keep_deadlines();
    let mut cluster = Cluster::adjusted(Seat::require_auth).await;
    let admin = cluster.caller(0).session("admin", ADMIN_PASSWORD).await;
    let nodes = &mut cluster.nodes;
    admin.topic("orders", &["first"]).await;
    admin.topic("idle", &[]).await;
    new_credentials_work_everywhere_at_once(nodes, &admin).await;
    revocations_reach_every_node(nodes, &admin).await;
    revocations_end_streams_and_long_polls(nodes, &admin).await;
    a_revocation_ends_an_upload(nodes, &admin).await;
    forwarded_requests_keep_their_principal(nodes, &admin).await;
    without_a_quorum(nodes, &admin).await;
}

async fn new_credentials_work_everywhere_at_once(nodes: &[Node], admin: &Caller) {
    let everywhere = async |caller: Caller| {
        let callers: Vec<Caller> = nodes.iter().map(|node| caller.at(node)).collect();
        for reply in join_all(callers.iter().map(Caller::whoami)).await {
            reply.expect(200);
        }
    };
    for (node, name) in nodes.iter().zip(NAMES) {
        let admin = admin.at(node);
        let user = json!({"password": PASSWORD, "roles": ["consumer"]});
        let path = format!("/v1/users/{name}");
        admin.put(&path, user).await.expect(201);
        everywhere(admin.basic(name, PASSWORD)).await;
        everywhere(admin.session(name, PASSWORD).await).await;
        everywhere(admin.api_key(name).await.1).await;

        let (_, issuer) = admin.api_key(name).await;
        admin.topic(name, &["first"]).await;
        let page = browser_token(&issuer, json!({"topic": name})).await;
        for node in nodes {
            assert_eq!(page.at(node).read(name).await.values(), ["first"]);
        }
    }
}

/// Expects every node to refuse `caller` with `status` from one second after now.
async fn refused_everywhere(nodes: &[Node], caller: &Caller, status: u16) {
    let revoked = Instant::now();
    for node in nodes {
        let caller = caller.at(node);
        wait_until("the revocation", || async {
            // Measured before the request, so that a slow response does not count.
            let elapsed = revoked.elapsed();
            let reply = caller.get("/v1/topics/orders").await;
            let refused = reply.status == status;
            assert!(
                refused || elapsed < REVOCATION,
                "after {elapsed:?}: {reply:?}"
            );
            refused
        })
        .await;
    }
}

async fn revocations_reach_every_node(nodes: &[Node], admin: &Caller) {
    let session = admin.session("one", PASSWORD).await;
    let (key_path, key) = admin.api_key("one").await;
    let other_session = admin.session("two", PASSWORD).await;
    let (_, other_key) = admin.api_key("two").await;
    let basic = admin.basic("three", PASSWORD);
    // Fills whatever the nodes cache.
    for caller in [&session, &key, &other_session, &other_key, &basic] {
        for node in nodes {
            caller.at(node).get("/v1/topics/orders").await.expect(200);
        }
    }

    session.at(&nodes[1]).logout().await.expect(204);
    refused_everywhere(nodes, &session, 401).await;
    admin.at(&nodes[2]).delete(&key_path).await.expect(204);
    refused_everywhere(nodes, &key, 401).await;
    let password = json!({"password": "another long password"});
    admin.put("/v1/users/two", password).await.expect(200);
    refused_everywhere(nodes, &other_session, 401).await;
    admin.at(&nodes[1]).acl("two deny all topic orders").await;
    refused_everywhere(nodes, &other_key, 403).await;
    admin.delete("/v1/users/three").await.expect(204);
    refused_everywhere(nodes, &basic, 401).await;
}

/// Every kind of request that stays open, from one user.
struct OpenRequests {
    streams: Vec<Stream>,
    polls: Vec<(String, JoinHandle<Reply>)>,
}

impl OpenRequests {
    async fn open(caller: &Caller, name: &str) -> Self {
        let long_poll = |path: String, body: Value| {
            let (caller, target) = (caller.clone(), path.clone());
            let task = tokio::spawn(async move {
                match body {
                    Value::Null => caller.get(&target).await,
                    body => caller.post(&target, body).await,
                }
            });
            (path, task)
        };
        let idle = json!({"topics": ["idle"], "wait": "30s"});
        let consume = json!({"id": NODE_ID, "topic": "idle", "group": name, "timeout_ms": 30_000});
        let polls = vec![
            long_poll("/v1/topics/idle/records?wait=30s".into(), Value::Null),
            long_poll("/consume".into(), consume),
            long_poll(format!("/v1/groups/{name}-poll/poll"), idle.clone()),
            long_poll(format!("/v1/queues/{name}-queue/acquire"), idle),
        ];
        let topic = "/v1/topics/orders/records?from=earliest&follow=true";
        let partition = "/v1/topics/orders/partitions/0/records?from=earliest&follow=true";
        let group = format!("/v1/groups/{name}-events/events?topics=orders");
        let mut streams = vec![
            caller.events(topic).await,
            caller.stream(partition, "application/x-ndjson").await,
            caller.events(&group).await,
        ];
        for stream in &mut streams {
            stream.receive("first").await;
        }
        Self { streams, polls }
    }

    async fn end_with(mut self, status: u16) {
        let polls = self.polls.into_iter().map(async |(path, task)| {
            let reply = timeout(STREAM_REVOCATION, task).await;
            let reply = reply
                .unwrap_or_else(|_| panic!("{path} stays open"))
                .unwrap();
            assert_eq!(reply.status, status, "{path}: {reply:?}");
        });
        let streams = self.streams.iter_mut().map(Stream::ends);
        tokio::join!(join_all(polls), join_all(streams));
    }
}

async fn revocations_end_streams_and_long_polls(nodes: &[Node], admin: &Caller) {
    let mut unaffected = admin.events("/v1/topics/orders/records?follow=true").await;
    let mut open = Vec::new();
    for (node, name) in nodes[1..].iter().zip(["ada", "bob"]) {
        let queue = format!("/v1/queues/{name}-queue");
        admin
            .put(&queue, json!({"topics": ["idle"]}))
            .await
            .success();
        let caller = admin.user(name, &["consumer"]).await.at(node);
        let requests = OpenRequests::open(&caller, name).await;
        let group = format!("/v1/groups/{name}-poll");
        wait_until("the long poll", || async {
            admin.get(&group).await.is_success()
        })
        .await;
        assert!(requests.polls.iter().all(|(_, task)| !task.is_finished()));
        open.push(requests);
    }
    admin.delete("/v1/users/ada").await.expect(204);
    open.remove(0).end_with(401).await;
    // Bob keeps his credential and his groups.
    admin.acl("bob deny read topic *").await;
    open.remove(0).end_with(403).await;

    admin.publish("orders", "afterwards").await.success();
    unaffected.receive("afterwards").await;
}

async fn a_revocation_ends_an_upload(nodes: &[Node], admin: &Caller) {
    admin.topic("uploads", &[]).await;
    let fay = admin.user("fay", &["producer"]).await.at(&nodes[1]);
    let first_line = stream::iter([Ok::<_, Infallible>("{\"value\":\"x\"}\n")]);
    let endless = Body::wrap_stream(first_line.chain(stream::pending()));
    let request = fay.request(Method::POST, "/v1/topics/uploads/records");
    let request = request.header("content-type", "application/x-ndjson");
    let upload = tokio::spawn(Reply::to(request.body(endless)));
    wait_until("the first line", || async {
        admin.read("uploads").await.values() == ["x"]
    })
    .await;

    admin.acl("fay deny write topic uploads").await;
    let reply = timeout(STREAM_REVOCATION, upload).await;
    let reply = reply.expect("the upload stays open").unwrap();
    assert!(
        reply.body.contains("may not write topic uploads"),
        "{reply:?}"
    );
}

async fn forwarded_requests_keep_their_principal(nodes: &[Node], admin: &Caller) {
    let settings = json!({"partitions": 1, "replication_factor": 1, "max_record_bytes": "4MiB"});
    admin.put("/v1/topics/large", settings).await.expect(201);
    let partitions = "/v1/topics/large/partitions";
    let leader = admin.get(partitions).await.each("partitions", "leader");
    let leader = NAMES.iter().position(|name| *name == leader[0]).unwrap();
    let (leader, other) = (&nodes[leader], &nodes[(leader + 1) % 3]);
    let end = async || admin.get(partitions).await.json()["partitions"][0]["log_end"].clone();

    let cyd = admin.user("cyd", &["producer"]).await.at(other);
    let dan = admin.user("dan", &["producer"]).await.at(other);
    let reader = admin.user("eve", &["consumer"]).await.at(other);
    // A body of more than 1 MiB is streamed to the leader as a whole request.
    let large = "x".repeat(1100 * 1024);
    let denied = Format::Publish.with_key(&reader, "large", &large).await;
    denied.denied("write topic large");
    let anonymous = reader.without_credential();
    let refused = Format::Publish.with_key(&anonymous, "large", &large).await;
    refused.unauthorized();
    assert_eq!(end().await, 0);

    // Cyd's retry at the leader is a duplicate of her forwarded request. Dan's request is not.
    for caller in [&cyd, &cyd.at(leader), &dan] {
        Format::Publish
            .with_key(caller, "large", &large)
            .await
            .success();
    }
    assert_eq!(end().await, 2);
    let stamp = (new_producer(&cyd).await, 0, 0);
    for caller in [&cyd, &cyd.at(leader), &dan] {
        let sent = Format::Batches
            .in_sequence(caller, "large", &large, stamp)
            .await;
        sent.success();
    }
    assert_eq!(end().await, 4);
    // A small request travels as a batch instead.
    let stamp = (new_producer(&cyd).await, 0, 0);
    for caller in [&cyd, &cyd.at(leader), &dan] {
        Format::Json
            .in_sequence(caller, "large", "x", stamp)
            .await
            .success();
    }
    assert_eq!(end().await, 6);
}

async fn without_a_quorum(nodes: &mut [Node], admin: &Caller) {
    nodes[1].kill();
    nodes[2].kill();
    let detailed = wait_for("a problem in /readyz", || async {
        let health = admin.get("/readyz").await;
        health.json()["problems"][0].is_string().then_some(health)
    })
    .await;
    let public = admin.without_credential().get("/readyz").await;
    assert_eq!(public.json(), json!({"status": detailed.field("status")}));

    // The node goes on with the users that it knows.
    admin.whoami().await.expect(200);
    admin
        .session("one", PASSWORD)
        .await
        .whoami()
        .await
        .expect(200);
}
