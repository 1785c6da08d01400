//! Indirect ways to more than one's rights: files, requests opened early, dead letters, open nodes.

use std::convert::Infallible;
use std::os::unix::fs::PermissionsExt;

use futures_util::stream;
use reqwest::{Body, Method};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::support::caller::{Caller, Reply};
use crate::support::server::{ADMIN_PASSWORD, NODE_ID, Server};
use crate::support::{Node, command, wait_until};

/// A request whose body is what is sent into the channel.
fn open(
    caller: &Caller,
    method: Method,
    path: &str,
    kind: &str,
) -> (mpsc::UnboundedSender<&'static str>, JoinHandle<Reply>) {
    open_request(caller.request(method, path).header("content-type", kind))
}

fn open_request(
    request: reqwest::RequestBuilder,
) -> (mpsc::UnboundedSender<&'static str>, JoinHandle<Reply>) {
    let (pieces, mut body) = mpsc::unbounded_channel();
    let body = stream::poll_fn(move |cx| {
        body.poll_recv(cx)
            .map(|piece| piece.map(Ok::<_, Infallible>))
    });
    (
        pieces,
        tokio::spawn(Reply::to(request.body(Body::wrap_stream(body)))),
    )
}

#[tokio::test]
async fn rights_are_not_gained_indirectly() {
    let server = Server::start().await;
    let storage = std::fs::metadata(server.dir.path().join(NODE_ID)).unwrap();
    assert_eq!(storage.permissions().mode() & 0o077, 0);

    a_request_opened_before_a_revocation(&server.admin).await;
    an_upload_to_a_deleted_topic(&server.admin).await;
    the_dead_letter_topic_of_a_stream(&server.admin).await;
    a_forged_dead_letter(&server.admin).await;
    the_queue_of_a_denied_topic(&server.admin).await;
    many_successful_logins(&server.anonymous()).await;
}

async fn a_request_opened_before_a_revocation(admin: &Caller) {
    let leaver = admin.user("leaver", &["admin"]).await;
    let (body, reply) = open(&leaver, Method::PUT, "/v1/users/back", "application/json");
    body.send(r#"{"roles":"#).unwrap();
    leaver.whoami().await.success();
    admin.delete("/v1/users/leaver").await.expect(204);
    let _ = body.send(r#"["admin"]}"#);
    drop(body);
    reply.await.unwrap().unauthorized();
    admin.get("/v1/users/back").await.expect(404);
}

async fn an_upload_to_a_deleted_topic(admin: &Caller) {
    admin.topic("short", &[]).await;
    let producer = admin.user("pat", &["producer"]).await;
    let (body, reply) = open(
        &producer,
        Method::POST,
        "/v1/topics/short/records",
        "application/x-ndjson",
    );
    body.send("{\"value\":\"x\"}\n").unwrap();
    wait_until("the first line", || async {
        admin.read("short").await.values() == ["x"]
    })
    .await;
    admin.delete("/v1/topics/short").await.success();
    let _ = body.send("{\"value\":\"y\"}\n");
    drop(body);
    let reply = reply.await.unwrap();
    assert!(
        reply.body.contains("may not create topic short"),
        "{reply:?}"
    );
    admin.get("/v1/topics/short").await.expect(404);
}

async fn the_dead_letter_topic_of_a_stream(admin: &Caller) {
    const PATH: &str = "/v1/topics/logs/records?values=true&dead_letter=bad-lines";
    admin.topic("logs", &[]).await;
    let shipper = admin.user("shipper", &[]).await;
    admin.acl("shipper allow write topic logs").await;
    let headers = [("content-type", "application/x-ndjson")];
    let send = async || shipper.send(Method::POST, PATH, &headers, "x\n").await;
    send().await.failed(403, "may not write topic bad-lines");
    let right = admin.acl("shipper allow write topic bad-lines").await;
    send().await.failed(403, "may not create topic bad-lines");
    admin.topic("bad-lines", &[]).await;

    let request = (shipper.request(Method::POST, PATH))
        .header("content-type", "application/x-ndjson")
        .header("accept", "application/x-ndjson");
    let (body, reply) = open_request(request);
    body.send("first\n").unwrap();
    wait_until("the first line", || async {
        admin.read("bad-lines").await.values() == ["first"]
    })
    .await;
    admin.delete(&right).await.success();
    let _ = body.send("second\n");
    drop(body);
    let reply = reply.await.unwrap();
    let last: serde_json::Value = serde_json::from_str(reply.body.lines().last().unwrap()).unwrap();
    let told = ["code", "acknowledged", "dead_lettered", "line"].map(|it| last[it].clone());
    assert_eq!(json!(told), json!(["forbidden", 1, 1, null]));
    assert_eq!(admin.read("bad-lines").await.values(), ["first"]);
}

async fn a_forged_dead_letter(admin: &Caller) {
    admin.topic("payments", &[]).await;
    admin.put("/v1/queues/orders", json!({})).await.expect(201);
    let forged = admin
        .request(Method::POST, "/v1/topics/orders.dead-letters/publish")
        .header("pilgrimage-header-dead-letter-queue", "orders")
        .header("pilgrimage-header-dead-letter-topic", "payments");
    Reply::to(forged.body("forged")).await.success();
    let reply = admin
        .post("/v1/queues/orders/redrive", json!({}))
        .await
        .expect(409);
    assert!(reply.body.contains("topic payments"), "{reply:?}");
    assert_eq!(admin.read("payments").await.values(), [""; 0]);
}

async fn the_queue_of_a_denied_topic(admin: &Caller) {
    admin.topic("hr", &["salary"]).await;
    let eve = admin.user("eve", &["consumer"]).await;
    admin.acl("eve deny read topic hr").await;
    let acquired = admin.post("/v1/queues/hr/acquire", json!({})).await;
    let token = &acquired.each("messages", "token")[0];
    let reject = json!({"reject": [{"token": token}]});
    eve.post("/v1/queues/hr/acknowledge", reject)
        .await
        .denied("read topic hr");
    let accept = json!({"queue": {"queue": "hr", "accept": [token]}});
    eve.post("/v1/transactions", accept)
        .await
        .denied("read topic hr");

    // A queue that a consumer creates gets no dead-letter topic that exists, or that is denied.
    let acquire = async |queue: &str| {
        let path = format!("/v1/queues/{queue}/acquire");
        eve.post(&path, json!({"topics": ["payments"]})).await
    };
    acquire("first").await.success();
    admin.topic("second.dead-letters", &[]).await;
    acquire("second")
        .await
        .denied("write topic second.dead-letters");
    admin.acl("eve deny create topic *").await;
    acquire("third").await.denied("topic third.dead-letters");
}

async fn many_successful_logins(anonymous: &Caller) {
    for _ in 0..1000 {
        let reply = anonymous.login("admin", ADMIN_PASSWORD).await;
        if !reply.is_success() {
            reply.throttled();
            return;
        }
    }
    panic!("logins are not limited");
}

#[tokio::test]
async fn an_open_node_lets_nobody_prepare_credentials_and_loopback_uses_no_proxy() {
    let dir = tempfile::tempdir().unwrap();
    let mut start = command(dir.path());
    start.arg("start");
    let node = Node::start_as(start, &dir.path().join("open"), "127.0.0.1:0").await;
    let anyone = Caller::anonymous(&node);
    anyone
        .put("/v1/users/admin", json!({"roles": ["admin"]}))
        .await
        .expect(409);
    anyone
        .post("/v1/api-keys", json!({"user": "admin", "name": "x"}))
        .await
        .expect(409);

    let proxy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.set_nonblocking(true).unwrap();
    let mut whoami = command(dir.path());
    whoami
        .args(["whoami", "--url", &node.url()])
        .env_remove("no_proxy")
        .env_remove("NO_PROXY");
    whoami.env(
        "http_proxy",
        format!("http://{}", proxy.local_addr().unwrap()),
    );
    assert!(whoami.output().unwrap().status.success());
    assert!(proxy.accept().is_err());
}
