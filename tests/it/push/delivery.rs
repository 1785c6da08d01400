//! What an endpoint receives, and the life cycle of a subscription.

use std::time::{Duration, Instant};

use reqwest::Method;
use serde_json::{Value, json};

use super::{bodies, numbered, path};
use crate::support::Node;
use crate::support::caller::{Caller, Reply};
use crate::support::receiver::{Receiver, status};

async fn publish_event(caller: &Caller, topic: &str) -> Value {
    let event = json!({"specversion": "1.0", "id": "7", "source": "/shop é", "type": "paid",
        "datacontenttype": "application/json", "data": {"total": 3}});
    let request = caller.request(Method::POST, &format!("/v1/topics/{topic}/publish"));
    let request = request.header("content-type", "application/cloudevents+json");
    Reply::to(request.body(event.to_string())).await.success();
    event
}

#[tokio::test]
async fn a_delivery_is_the_signed_value_with_the_record_in_its_headers() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(204)));
    let caller = Caller::anonymous(&node);
    caller.topic("orders", &["before the start"]).await;
    // A name, so that the resolver takes part.
    let url = receiver.url.replace("127.0.0.1", "ada:p%40ss@localhost") + "/orders?token=1";
    let settings =
        json!({"url": url, "start": "latest", "concurrency": 1, "headers": {"X-Team": "é"}});
    let created = caller
        .subscribe("orders", &receiver, settings)
        .await
        .expect(201);
    assert_eq!(
        created.field("url"),
        receiver.url.replace("127.0.0.1", "localhost") + "/orders"
    );
    let secret = created.field("secret");

    let split = "a\r\nx-forged: 1";
    let records = [
        json!({"key": "k 1é", "value": {"a": 1}, "headers": {"trace": "t", "webhook-id": "forged"}}),
        json!({"key": split, "value": "text", "headers": {"a b": "c", "d": split, "content-type": split, "ce-e": split}}),
        json!({"key": "gone", "value": null}),
    ];
    caller.append("orders", records).await;
    publish_event(&caller, "orders").await;
    let requests = receiver.wait("/orders", 4).await;
    assert_eq!(
        bodies(&requests),
        [r#"{"a":1}"#, "text", "", r#"{"total":3}"#]
    );
    for (index, name, value) in [
        (0, "content-type", "application/json"),
        (0, "pilgrimage-subscription", "orders"),
        (0, "pilgrimage-topic", "orders"),
        (0, "pilgrimage-partition", "0"),
        (0, "pilgrimage-offset", "1"),
        (0, "pilgrimage-key", "k%201%C3%A9"),
        (0, "pilgrimage-attempt", "1"),
        (0, "pilgrimage-header-trace", "t"),
        (0, "x-team", "é"),
        (0, "authorization", "Basic YWRhOnBAc3M="),
        (1, "content-type", "text/plain; charset=utf-8"),
        (1, "pilgrimage-key", "a%0D%0Ax-forged:%201"),
        (1, "pilgrimage-header-d", ""),
        (1, "x-forged", ""),
        (2, "pilgrimage-tombstone", "true"),
        (2, "content-length", "0"),
        (3, "ce-specversion", "1.0"),
        (3, "ce-source", "/shop%20%C3%A9"),
    ] {
        assert_eq!(
            requests[index].header(name),
            value,
            "{name} of request {index}"
        );
    }
    assert!(
        requests
            .iter()
            .all(|it| it.is_signed_with(&secret) && it.uri.query() == Some("token=1"))
    );
    let described = caller.drained("orders").await;
    assert_eq!(described["delivered"], 4);
    assert_eq!(
        described["recent_attempts"][0]["id"],
        requests[3].header("webhook-id")
    );
    assert!(0.0 < described["rate"].as_f64().unwrap());
    let metrics = caller.get("/metrics").await.body;
    assert!(
        metrics.contains("pilgrimage_subscription_delivered_total{subscription=\"orders\"} 4\n")
    );

    // Each secret signs during its overlap, and an overlap of 0 ends them all.
    let second = caller
        .act_on("orders", "rotate-secret")
        .await
        .field("secret");
    let third = caller
        .act_on("orders", "rotate-secret")
        .await
        .field("secret");
    let secrets = [secret, second, third];
    caller.publish("orders", "rotated").await.success();
    let request = &receiver.wait("/orders", 5).await[4];
    assert!(secrets[0] != secrets[1] && secrets.iter().all(|it| request.is_signed_with(it)));
    let rotated = caller
        .post(
            "/v1/subscriptions/orders/rotate-secret",
            json!({"overlap": "0s"}),
        )
        .await;
    assert_eq!(caller.act_on("orders", "test").await.json()["status"], 204);
    let test = &receiver.at("/orders")[5];
    assert_eq!(test.header("pilgrimage-test"), "true");
    assert!(
        test.is_signed_with(&rotated.field("secret"))
            && !secrets.iter().any(|it| test.is_signed_with(it))
    );
}

#[tokio::test]
async fn filters_batches_delays_and_rate_limits_shape_the_deliveries() {
    let receiver = Receiver::start(|request| match request.uri.path() {
        "/batches" if request.attempt() == 1 => status(500),
        _ => status(200),
    });
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    let records = (0..10).map(
        |n| json!({"value": {"n": n, "even": n % 2 == 0}, "headers": {"low": (n < 5).to_string()}}),
    );
    caller.append("t", records).await;
    let event = publish_event(&caller, "t").await;
    let filter = json!({"json": "/even:true", "header": ["low:true"]});
    let began = Instant::now();
    for (name, settings) in [
        (
            "filtered",
            json!({"topics": ["t"], "filter": filter, "concurrency": 1}),
        ),
        (
            "batches",
            json!({"topics": ["t"], "batch": 4, "backoff": "20ms"}),
        ),
        ("limited", json!({"topics": ["t"], "rate_limit": 20})),
        ("later", json!({})),
    ] {
        caller
            .subscribe(name, &receiver, settings)
            .await
            .expect(201);
    }
    let delayed = json!({"value": "due", "headers": {"deliver-after": "500ms"}});
    let sent = Instant::now();
    caller
        .append("later", [delayed, json!({"value": "now"})])
        .await;

    caller.drained("filtered").await;
    let numbers = Vec::from_iter(
        receiver
            .at("/filtered")
            .iter()
            .map(|it| it.json()["n"].clone()),
    );
    assert_eq!(numbers, [0, 2, 4]);

    caller.drained("batches").await;
    let (first, retries): (Vec<_>, Vec<_>) = receiver
        .at("/batches")
        .into_iter()
        .partition(|it| it.attempt() == 1);
    let mut offsets = Vec::new();
    for retry in &retries {
        assert!(
            first
                .iter()
                .any(|it| it.header("webhook-id") == retry.header("webhook-id"))
        );
        if retry.header("content-type") == "application/cloudevents-batch+json" {
            assert_eq!(retry.json(), json!([event]));
            continue;
        }
        let body = retry.json();
        let records = body["records"].as_array().unwrap();
        assert!(
            records
                .iter()
                .all(|it| it["topic"] == "t" && it["value"]["n"] == it["offset"])
        );
        offsets.push(Vec::from_iter(
            records.iter().map(|it| it["offset"].as_u64().unwrap()),
        ));
    }
    offsets.sort();
    assert_eq!(
        (retries.len(), offsets),
        (4, vec![vec![0, 1, 2, 3], vec![4, 5, 6, 7], vec![8, 9]])
    );

    let limited = receiver.wait("/limited", 11).await;
    assert!(Duration::from_millis(490) <= limited[10].at - began);
    let later = receiver.wait("/later", 2).await;
    assert!(
        later
            .iter()
            .any(|it| it.text() == "due" && Duration::from_millis(490) <= it.at - sent)
    );
}

#[tokio::test]
async fn a_subscription_is_changed_paused_listed_and_deleted_and_survives_a_restart() {
    let (dir, receiver) = (
        tempfile::tempdir().unwrap(),
        Receiver::start(|_| status(200)),
    );
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let caller = Caller::anonymous(&node);
    for (settings, says) in [
        (json!({"url": "localhost/hook"}), "http://"),
        (
            json!({"url": receiver.url.replace("http", "ftp")}),
            "http://",
        ),
        (json!({"url": "http://"}), "empty host"),
        (json!({"topics": []}), "topics"),
        (json!({"topics": ["__groups"]}), "internal"),
        (json!({"concurrency": 0}), "concurrency"),
        (json!({"timeout": "soon"}), "timeout"),
        (json!({"backoff": "2s", "max_backoff": "1s"}), "max_backoff"),
        (json!({"filter": {"json": "a"}}), "POINTER"),
        (json!({"headers": {"Host": "a"}}), "host"),
        (json!({"headers": {"a": "b\r\nc: d"}}), "control characters"),
    ] {
        let refused = caller.subscribe("a", &receiver, settings).await.expect(400);
        assert!(refused.field("detail").contains(says), "{refused:?}");
    }
    caller.get("/v1/topics/a").await.expect(404);

    let secret = caller
        .subscribe("a", &receiver, json!({}))
        .await
        .expect(201)
        .field("secret");
    caller
        .subscribe("b", &receiver, json!({"topics": ["a"]}))
        .await
        .expect(201);
    let changed = caller
        .put(&path("a"), json!({"concurrency": 3}))
        .await
        .expect(200)
        .json();
    assert_eq!(
        (&changed["concurrency"], &changed["secret"]),
        (&json!(3), &Value::Null)
    );
    caller
        .put(&path("a"), json!({"key_ordered": true}))
        .await
        .expect(409);
    let only_create = caller
        .request(Method::PUT, &path("a"))
        .header("if-none-match", "*");
    Reply::to(only_create.json(&json!({}))).await.expect(409);
    let page = caller.get("/v1/subscriptions?limit=1").await;
    assert_eq!(page.each("subscriptions", "name"), ["a"]);
    let next = format!(
        "/v1/subscriptions?page_token={}",
        page.field("next_page_token")
    );
    assert_eq!(caller.get(&next).await.each("subscriptions", "name"), ["b"]);
    assert_eq!(caller.get("/v1/queues").await.json()["queues"], json!([]));

    assert_eq!(caller.act_on("a", "pause").await.field("state"), "paused");
    caller.append("a", numbered(0..3)).await;
    caller.drained("b").await;
    node.kill();
    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    let caller = caller.at(&node);
    caller.subscription_with("a", "/backlog", json!(3)).await;
    assert!(receiver.at("/a").is_empty());
    caller.act_on("a", "resume").await.expect(200);
    assert!(
        receiver
            .wait("/a", 3)
            .await
            .iter()
            .all(|it| it.is_signed_with(&secret))
    );

    // A topic that is deleted and created again is delivered from its start, under new ids.
    caller.drained("a").await;
    caller.delete(&path("b")).await.expect(204);
    caller.get(&path("b")).await.expect(404);
    caller.delete("/v1/topics/a").await.success();
    caller.append("a", numbered(0..1)).await;
    let requests = receiver.wait("/a", 4).await;
    assert!(
        requests[..3]
            .iter()
            .all(|it| it.header("webhook-id") != requests[3].header("webhook-id"))
    );
    assert_eq!(receiver.at("/b").len(), 3);
}

#[tokio::test]
async fn the_last_of_two_trace_contexts_is_continued() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(200)));
    let caller = Caller::anonymous(&node);
    let parent = |span: u8| format!("00-{:032}-{span:016}-01", 7);
    let headers = json!({"traceparent": [parent(1), parent(2)], "tracestate": ["a=1", "a=2"]});
    caller
        .append("t", [json!({"value": 1, "headers": headers})])
        .await;
    caller
        .subscribe("t", &receiver, json!({}))
        .await
        .expect(201);
    let request = receiver.wait("/t", 1).await.remove(0);
    assert_eq!(
        (request.header("traceparent"), request.header("tracestate")),
        (&*parent(2), "a=2")
    );
}
