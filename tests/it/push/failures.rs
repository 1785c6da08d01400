//! Endpoints that refuse, hang or are down.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;
use tokio::net::{TcpListener, TcpStream};

use super::{bodies, numbered, path};
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status, status_with};
use crate::support::{Node, wait_for, wait_until};

#[tokio::test]
async fn a_refused_record_is_retried_dies_and_is_redriven_to_its_subscription_only() {
    let is_fixed = Arc::new(AtomicBool::new(false));
    let fixed = is_fixed.clone();
    let receiver = Receiver::start(move |request| match (request.uri.path(), request.text()) {
        ("/t", "bad") if !fixed.load(Ordering::Relaxed) => status(422),
        _ => status(200),
    });
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    let settings = json!({"max_deliveries": 3, "backoff": "50ms", "key_ordered": true});
    caller.subscribe("t", &receiver, settings).await.expect(201);
    caller
        .subscribe(
            "other",
            &receiver,
            json!({"topics": ["t"], "key_ordered": true}),
        )
        .await
        .expect(201);
    caller
        .append(
            "t",
            ["bad", "good"].map(|value| json!({"key": "k", "value": value})),
        )
        .await;

    let requests = receiver.wait("/t", 4).await;
    assert_eq!(bodies(&requests), ["bad", "bad", "bad", "good"]);
    assert_eq!(
        Vec::from_iter(requests.iter().map(|it| it.attempt())),
        [1, 2, 3, 1]
    );
    let ids = Vec::from_iter(requests.iter().map(|it| it.header("webhook-id")));
    assert!(ids[0] == ids[1] && ids[1] == ids[2] && ids[2] != ids[3]);
    assert!(Duration::from_millis(145) <= requests[2].at - requests[0].at);
    let described = caller
        .subscription_with("t", "/counts/dead", json!(1))
        .await;
    assert_eq!(described["last_error"]["status"], 422);
    let letters = caller.get("/v1/subscriptions/t/dead-letters").await;
    assert_eq!(letters.values(), ["bad"]);
    assert!(letters.body.contains("the endpoint responded 422"));

    // The letter names the queue, which is of no use to a client.
    let letters = letters.json();
    let mut headers = letters["records"][0]["headers"].as_array().unwrap().iter();
    let queue = headers.find(|it| it[0] == "dead-letter-queue").unwrap()[1]
        .as_str()
        .unwrap();
    let acquired = caller
        .post(&format!("/v1/queues/{queue}/acquire"), json!({}))
        .await;
    assert!(acquired.expect(400).field("detail").contains("reserved"));
    caller
        .post("/v1/transactions", json!({"queue": {"queue": queue}}))
        .await
        .expect(400);

    is_fixed.store(true, Ordering::Relaxed);
    assert_eq!(caller.act_on("t", "redrive").await.json()["redriven"], 1);
    assert_eq!(receiver.wait("/t", 5).await[4].text(), "bad");
    caller.drained("other").await;
    assert_eq!(bodies(&receiver.at("/other")), ["bad", "good"]);
    assert_eq!(
        caller
            .get("/v1/subscriptions/t/dead-letters")
            .await
            .values(),
        [""; 0]
    );
    assert_eq!(caller.get("/v1/groups").await.json()["groups"], json!([]));
}

#[tokio::test]
async fn retry_after_redirects_timeouts_and_410_are_handled_beside_an_endpoint_that_hangs() {
    let is_late = AtomicBool::new(true);
    let receiver = Receiver::start(
        move |request| match (request.uri.path(), request.attempt()) {
            ("/hangs", _) => None,
            ("/late", _) if is_late.swap(false, Ordering::Relaxed) => None,
            ("/busy", 1) => status_with(429, "retry-after", "1"),
            ("/moved", _) => status_with(307, "location", "/followed"),
            ("/gone", 1) => status(410),
            _ => status(200),
        },
    );
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller.append("hangs", numbered(0..100)).await;
    caller
        .subscribe("hangs", &receiver, json!({"timeout": "10m"}))
        .await
        .expect(201);
    receiver.wait("/hangs", 16).await;
    caller.topic("t", &["x"]).await;
    for (name, timeout, max) in [
        ("busy", "1m", 9),
        ("moved", "1m", 1),
        ("late", "500ms", 9),
        ("gone", "1m", 1),
    ] {
        let settings =
            json!({"topics": ["t"], "backoff": "1ms", "timeout": timeout, "max_deliveries": max});
        caller
            .subscribe(name, &receiver, settings)
            .await
            .expect(201);
    }

    let gone = caller
        .subscription_with("gone", "/state", json!("paused"))
        .await;
    assert_eq!(gone["paused_reason"], "the endpoint responded 410 Gone");
    caller.act_on("gone", "resume").await.expect(200);
    assert_eq!(caller.drained("gone").await["delivered"], 1);
    caller
        .subscription_with("moved", "/counts/dead", json!(1))
        .await;
    assert!(receiver.at("/followed").is_empty());
    assert_eq!(
        caller.drained("late").await["last_error"]["error"],
        "timed out after 500ms"
    );
    let busy = receiver.wait("/busy", 2).await;
    assert!(Duration::from_secs(1) <= busy[1].at - busy[0].at);
    assert_eq!(receiver.at("/hangs").len(), 16);

    // Pausing does not wait for the requests that hang, and frees their records.
    caller.act_on("hangs", "pause").await.expect(200);
    caller
        .subscription_with("hangs", "/counts/in_flight", json!(0))
        .await;
}

#[tokio::test]
async fn an_endpoint_that_is_down_is_probed_and_costs_no_record() {
    let is_up = Arc::new(AtomicBool::new(false));
    let up = is_up.clone();
    let gateway =
        Receiver::start(move |_| status(if up.load(Ordering::Relaxed) { 200 } else { 503 }));
    let (node, mut closed) = (Node::start().await, Receiver::down());
    let caller = Caller::anonymous(&node);
    caller.append("t", numbered(0..300)).await;
    let settings = json!({"topics": ["t"], "max_deliveries": 2, "backoff": "100ms", "max_backoff": "250ms", "concurrency": 8});
    for (name, receiver) in [("closed", &closed), ("gateway", &gateway)] {
        caller
            .subscribe(name, receiver, settings.clone())
            .await
            .expect(201);
    }
    for (name, says) in [("closed", "cannot connect"), ("gateway", "503")] {
        let described = wait_for("several probes", || async {
            let described = caller.get(&path(name)).await.json();
            (15 <= described["failed"].as_u64()?).then_some(described)
        });
        let described = described.await;
        assert_eq!(described["state"], "probing");
        assert!(
            described["last_error"]["error"]
                .as_str()
                .unwrap()
                .contains(says)
        );
        let time = |index: usize| {
            described["recent_attempts"][index]["timestamp"]
                .as_i64()
                .unwrap()
        };
        assert!(245 <= time(0) - time(1), "{described}");
    }
    closed.listen(|_| status(200));
    is_up.store(true, Ordering::Relaxed);
    for (name, receiver) in [("closed", &closed), ("gateway", &gateway)] {
        let described = caller.drained(name).await;
        assert_eq!(
            (&described["delivered"], &described["state"]),
            (&json!(300), &json!("active"))
        );
        let requests = receiver.at(&format!("/{name}"));
        assert_eq!(BTreeSet::from_iter(bodies(&requests)).len(), 300);
    }
    assert!(closed.at("/closed").iter().all(|it| it.attempt() == 1));
}

#[tokio::test]
async fn a_run_of_refused_records_does_not_block_the_records_behind_it() {
    let receiver = Receiver::start(|request| match request.text().parse::<u32>().unwrap() {
        ..200 => status(request.uri.path()[1..].parse().unwrap()),
        _ => status(200),
    });
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    caller.append("t", numbered(0..220)).await;
    let statuses = ["422", "500", "502", "503"];
    for name in statuses {
        let settings = json!({"topics": ["t"], "backoff": "10m"});
        caller
            .subscribe(name, &receiver, settings)
            .await
            .expect(201);
    }
    for name in statuses {
        caller
            .subscription_with(name, "/delivered", json!(20))
            .await;
    }
}

#[tokio::test]
async fn a_record_that_alone_gets_502_dies_and_frees_its_key() {
    let receiver =
        Receiver::start(|request| status(if request.text() == "bad" { 502 } else { 200 }));
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    let settings = json!({"max_deliveries": 3, "backoff": "10ms", "max_backoff": "250ms", "key_ordered": true});
    caller.subscribe("t", &receiver, settings).await.expect(201);
    let records = ["bad", "behind"].map(|value| json!({"key": "k", "value": value}));
    caller.append("t", records).await;
    caller
        .subscription_with("t", "/state", json!("probing"))
        .await;
    caller
        .append("t", [json!({"key": "other", "value": "good"})])
        .await;
    caller
        .subscription_with("t", "/counts/dead", json!(1))
        .await;
    let described = caller.subscription_with("t", "/delivered", json!(2)).await;
    assert_eq!(described["state"], "active");
}

/// The URL of a TCP proxy to `backend`, which closes a connection if the backend refuses it.
async fn proxy_to(backend: &Receiver) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let backend: std::net::SocketAddr = backend.url["http://".len()..].parse().unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                if let Ok(mut server) = TcpStream::connect(backend).await {
                    let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
                }
            });
        }
    });
    url
}

#[tokio::test]
async fn an_outage_behind_a_proxy_that_accepts_and_closes_uses_no_attempt() {
    let (node, mut backend) = (Node::start().await, Receiver::down());
    let (caller, proxy) = (Caller::anonymous(&node), proxy_to(&backend).await);
    let backlogs = [("one", 1), ("many", 40)];
    for (name, records) in backlogs {
        caller.append(name, numbered(0..records)).await;
        let settings =
            json!({"url": format!("{proxy}/{name}"), "max_deliveries": 1, "max_backoff": "250ms"});
        caller.subscribe(name, &backend, settings).await.expect(201);
    }
    for (name, _) in backlogs {
        caller
            .subscription_with(name, "/state", json!("probing"))
            .await;
    }
    backend.listen(|_| status(200));
    for (name, records) in backlogs {
        caller
            .subscription_with(name, "/delivered", json!(records))
            .await;
        assert_eq!(caller.drained(name).await["counts"]["dead"], 0);
        assert!(
            backend
                .at(&format!("/{name}"))
                .iter()
                .all(|it| it.attempt() == 1)
        );
    }
}

#[tokio::test]
#[ignore = "soak: waits for longer than a lock lasts, and for several rounds of retention"]
async fn a_slow_request_keeps_its_lock_and_its_record_until_the_subscription_is_deleted() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| None));
    let caller = Caller::anonymous(&node);
    let settings = json!({"partitions": 1, "segment_bytes": 1 << 20, "retention_bytes": 1 << 20});
    caller.put("/v1/topics/t", settings).await.expect(201);
    caller
        .subscribe("t", &receiver, json!({"timeout": "15s", "concurrency": 1}))
        .await
        .expect(201);
    for _ in 0..8 {
        caller
            .append("t", [json!({"value": "x".repeat(600_000)})])
            .await;
    }
    let requests = receiver.wait("/t", 2).await;
    assert!(Duration::from_secs(14) <= requests[1].at - requests[0].at);
    let first = "/v1/topics/t/partitions/0/records/0";
    caller.get(first).await.expect(200);
    caller.delete("/v1/subscriptions/t").await.success();
    wait_until("retention", || async {
        caller.get(first).await.status == 410
    })
    .await;
}
