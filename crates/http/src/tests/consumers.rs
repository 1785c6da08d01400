//! Consumer groups, queues and transactions, as a shell script meets them.

use serde_json::{Value, json};

use super::{Node, PATIENCE};

pub(super) const JSON: &str = "application/json";

pub(super) async fn publish(node: &Node, topic: &str, values: &[&str]) {
    for value in values {
        let path = format!("/v1/topics/{topic}/publish");
        assert_eq!(node.post(&path, "text/plain", value).await.status, 200);
    }
}

pub(super) async fn post(node: &Node, path: &str, body: Value) -> Value {
    let answer = node.post(path, JSON, body.to_string()).await;
    assert_eq!(answer.status, 200, "{path} {body}: {answer:?}");
    answer.json()
}

async fn refused(node: &Node, path: &str, body: Value) -> String {
    node.post(path, JSON, body.to_string()).await.problem()
}

fn values(records: &Value) -> Vec<&str> {
    let records = records.as_array().unwrap().iter();
    records
        .map(|record| record["value"].as_str().unwrap())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_many_who_set_the_offsets_that_they_have_seen_one_succeeds() {
    const PATH: &str = "/v1/groups/g/offsets";
    let node = std::sync::Arc::new(Node::start().await);
    publish(&node, "t", &["a", "b", "c", "d"]).await;
    let set = |tag: String, to: u64| {
        let node = node.clone();
        async move {
            let mut headers = vec![("content-type", JSON)];
            headers.extend((!tag.is_empty()).then_some(("if-match", tag.as_str())));
            let body = json!({"topic": "t", "to": to.to_string()}).to_string();
            node.ask("PUT", PATH, &headers, body.as_bytes()).await
        }
    };
    assert_eq!(set("*".into(), 1).await.problem(), "group_not_found");
    assert_eq!(set(String::new(), 1).await.status, 200);
    for round in 0..10 {
        let seen = node.get(PATH).await;
        let tag = seen.header("etag").unwrap().to_owned();
        let all: tokio::task::JoinSet<_> = (0..8)
            // Nobody sets what is there already: the next would still find what it has seen.
            .map(|n| set(tag.clone(), if round % 2 == 0 { 2 + n % 3 } else { n % 2 }))
            .collect();
        let answers = all.join_all().await;
        let (done, refused): (Vec<_>, Vec<_>) = answers.iter().partition(|a| a.status == 200);
        assert_eq!((done.len(), refused.len()), (1, 7), "{answers:?}");
        assert!(
            refused
                .iter()
                .all(|answer| answer.problem() == "offset_mismatch")
        );
        let after = node.get(PATH).await.json();
        assert_eq!(
            after["offsets"][0]["offset"],
            done[0].json()["offsets"][0]["after"]
        );
        assert_eq!(set(tag, 1).await.problem(), "offset_mismatch");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_answer_is_all_that_a_member_of_a_group_needs() {
    let node = Node::start().await;
    publish(&node, "t", &["a", "b", "c"]).await;
    let poll = "/v1/groups/g/poll";
    let first = post(&node, poll, json!({"topics": ["t"], "limit": 2})).await;
    assert_eq!(values(&first["records"]), ["a", "b"]);
    assert_eq!(
        first["assignment"],
        json!([{"topic": "t", "partitions": [0]}])
    );

    // What was not committed comes again.
    let (member, generation) = (&first["member"], &first["generation"]);
    let again = json!({"member": member, "generation": generation, "limit": 2});
    assert_eq!(post(&node, poll, again).await["records"], first["records"]);

    let on = json!({"member": member, "generation": generation, "commit": first["next"]});
    let second = post(&node, poll, on.clone()).await;
    assert_eq!(values(&second["records"]), ["c"]);
    // The same request once more, as after an answer that was lost.
    assert_eq!(post(&node, poll, on).await, second);

    let group = node.get("/v1/groups/g").await.json();
    assert_eq!(
        (&group["state"], &group["lag"]),
        (&json!("stable"), &json!(1))
    );
    assert_eq!(
        node.get("/v1/groups").await.json(),
        json!({"groups": [{"group": "g", "state": "stable", "members": 1, "lag": 1}]})
    );
    assert_eq!(
        refused(&node, poll, json!({"topics": ["t"], "member": member})).await,
        "invalid_request"
    );
    assert_eq!(
        node.ask("DELETE", "/v1/groups/g", &[], b"").await.problem(),
        "group_not_empty"
    );

    // A reset, seen before it is done, and then by the member.
    let kind = [("content-type", JSON)];
    let reset = async |body: &str| {
        let answer = node
            .ask("PUT", "/v1/groups/g/offsets", &kind, body.as_bytes())
            .await;
        answer.json()["offsets"].clone()
    };
    let moved = json!([{"topic": "t", "partition": 0, "before": 2, "after": 1}]);
    assert_eq!(reset(r#"{"shift": -1, "dry_run": true}"#).await, moved);
    assert_eq!(reset(r#"{"shift": -1}"#).await, moved);
    let late = json!({"member": member, "generation": generation, "commit": second["next"]});
    assert_eq!(refused(&node, poll, late).await, "stale_member");
    let on = json!({"member": member, "generation": generation});
    assert_eq!(values(&post(&node, poll, on).await["records"]), ["b", "c"]);

    let leave = json!({"member": member}).to_string();
    assert_eq!(
        node.post("/v1/groups/g/leave", JSON, leave).await.status,
        204
    );
    assert_eq!(
        node.ask("DELETE", "/v1/groups/g", &[], b"").await.status,
        204
    );
    assert_eq!(node.get("/v1/groups/g").await.problem(), "group_not_found");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_told_what_was_deleted_before_the_group_had_read_it() {
    let node = Node::start().await;
    publish(&node, "t", &["a", "b", "c", "d"]).await;
    let poll = "/v1/groups/g/poll";
    // Who only looks makes nothing.
    assert_eq!(node.get("/v1/groups/g").await.problem(), "group_not_found");
    assert_eq!(node.get("/v1/queues/g").await.problem(), "group_not_found");
    let internal = node.get("/v1/topics/__groups").await.problem();
    assert_eq!(internal, "topic_not_found");

    let first = post(&node, poll, json!({"topics": ["t"], "limit": 1})).await;
    let described = node.get("/v1/groups/g").await.json();
    let (lag, waits) = (
        &described["offsets"][0]["lag"],
        &described["offsets"][0]["lag_ms"],
    );
    assert!(lag == &json!(4) && waits.is_u64(), "{described}");
    let (member, generation) = (&first["member"], &first["generation"]);
    let trim = async |before: u64| {
        let path = format!("/v1/topics/t/partitions/0/records?before={before}");
        assert_eq!(node.ask("DELETE", &path, &[], b"").await.status, 200);
    };
    trim(3).await;
    let on = json!({"member": member, "generation": generation, "commit": first["next"]});
    let second = post(&node, poll, on).await;
    assert_eq!(
        second["skipped"],
        json!([{"topic": "t", "partition": 0, "from": 1, "to": 3}])
    );
    assert_eq!(values(&second["records"]), ["d"]);
    // Also when nothing is left behind it; and once it is committed, nobody is told again.
    trim(4).await;
    let on = json!({"member": member, "generation": generation});
    let third = post(&node, poll, on).await;
    assert_eq!(
        third["next"],
        json!([{"topic": "t", "partition": 0, "offset": 4}])
    );
    let on = json!({"member": member, "generation": generation, "commit": third["next"]});
    assert_eq!(post(&node, poll, on).await.get("skipped"), None);
    let described = node.get("/v1/groups/g").await.json();
    assert_eq!(described["offsets"][0].get("lag_ms"), None, "{described}");
    let offsets = node.get("/v1/groups/g/offsets").await.json();
    assert_eq!(offsets, json!({"offsets": described["offsets"]}));
    // Who begins has missed nothing.
    let other = post(&node, "/v1/groups/h/poll", json!({"topics": ["t"]})).await;
    assert_eq!(other.get("skipped"), None);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_of_a_queue_is_handed_out_until_it_is_done() {
    let node = Node::start().await;
    publish(&node, "jobs", &["a", "b", "c"]).await;
    let (acquire, acknowledge) = ("/v1/queues/jobs/acquire", "/v1/queues/jobs/acknowledge");
    let taken = post(&node, acquire, json!({"max": 2})).await;
    assert_eq!(values(&taken["messages"]), ["a", "b"]);
    let token = |n: usize| taken["messages"][n]["token"].clone();
    let done = json!({"accept": [token(0)], "release": [{"token": token(1), "delay": "0ms"}]});
    assert_eq!(
        post(&node, acknowledge, done.clone()).await,
        json!({"acknowledged": 2, "lost": []})
    );
    // The same once more, as after an answer that was lost.
    assert_eq!(post(&node, acknowledge, done).await["lost"], json!([]));
    let rest = post(&node, acquire, json!({"max": 9, "wait": "10s"})).await;
    let mut left = values(&rest["messages"]);
    left.sort_unstable();
    assert_eq!(left, ["b", "c"]);
    // Somebody else has it by now.
    assert_eq!(
        post(&node, acknowledge, json!({"accept": [token(1)]})).await,
        json!({"acknowledged": 0, "lost": [token(1)]})
    );
    let counts = node.get("/v1/queues/jobs").await.json()["counts"].clone();
    assert_eq!(
        (&counts["ready"], &counts["in_flight"]),
        (&json!(0), &json!(2))
    );
    assert_eq!(
        node.get("/v1/queues").await.json(),
        json!({"queues": [{
            "queue": "jobs", "ready": 0, "in_flight": 2, "delayed": 0, "dead": 0, "expired": 0,
            "pending_dead_letters": 0,
        }]})
    );
    assert_eq!(
        refused(&node, "/v1/groups/jobs/poll", json!({"topics": ["jobs"]})).await,
        "conflict"
    );
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduled_message_holds_up_nothing_behind_it() {
    let node = Node::start().await;
    let later = [
        ("content-type", "text/plain"),
        ("pilgrimage-header-deliver-after", "1h"),
    ];
    let path = "/v1/topics/jobs/publish";
    assert_eq!(node.ask("POST", path, &later, b"later").await.status, 200);
    publish(&node, "jobs", &["now"]).await;
    let taken = post(&node, "/v1/queues/jobs/acquire", json!({"max": 2})).await;
    assert_eq!(values(&taken["messages"]), ["now"]);
    let counts = node.get("/v1/queues/jobs").await.json()["counts"].clone();
    assert_eq!(
        (&counts["delayed"], &counts["in_flight"]),
        (&json!(1), &json!(1))
    );
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_happens_once_and_whole_or_not_at_all() {
    let node = Node::start().await;
    publish(&node, "in", &["a", "b"]).await;
    let polled = post(&node, "/v1/groups/g/poll", json!({"topics": ["in"]})).await;
    let transaction = json!({
        "records": {"out": [{"value": "A"}, {"value": "B"}], "audit": [{"value": {"n": 2}}]},
        "group": {
            "group": "g", "member": polled["member"], "generation": polled["generation"],
            "commit": polled["next"],
        },
    });
    let send = async |body: &Value, key: &str| {
        let headers = [("content-type", JSON), ("idempotency-key", key)];
        node.ask(
            "POST",
            "/v1/transactions",
            &headers,
            body.to_string().as_bytes(),
        )
        .await
    };
    let first = send(&transaction, "k").await;
    assert_eq!(
        (first.status, &first.json()["records"]["out"][1]["offset"]),
        (200, &json!(1))
    );
    let again = send(&transaction, "k").await.json();
    assert_eq!(again["records"]["out"][1]["offset"], json!(1));
    let mut other = transaction.clone();
    other["records"] = json!({"out": [{"value": "C"}]});
    assert_eq!(send(&other, "k").await.problem(), "idempotency_key_reuse");

    // Of two lists for one topic the first would be lost without a word.
    let twice = r#"{"records": {"out": [{"value": 1}], "out": [{"value": 2}]}}"#;
    // A variable that is not set would be a key that all share.
    for key in ["", "\"\"", &"k".repeat(256)] {
        let headers = [("content-type", JSON), ("idempotency-key", key)];
        let body = br#"{"records":{"clicks":[{"value":1}]}}"#;
        let refused = node.ask("POST", "/v1/transactions", &headers, body);
        assert_eq!(refused.await.problem(), "invalid_request", "{key:.9}");
    }
    let refused = node.post("/v1/transactions", JSON, twice).await;
    assert_eq!(refused.problem(), "invalid_body");

    // What it proves is what the weakest of its topics does.
    assert_eq!(again["durability"], json!("fsync"));
    let headers = [("content-type", JSON)];
    let made = node.ask(
        "PUT",
        "/v1/topics/fast",
        &headers,
        br#"{"durability": "replicated"}"#,
    );
    assert_eq!(made.await.status, 201);
    let both = json!({"records": {"other": [{"value": 1}], "fast": [{"value": 2}]}});
    let weakest = send(&both, "both").await.json();
    assert_eq!(weakest["durability"], json!("replicated"));

    // Another group's transaction may have the same key.
    let theirs = post(&node, "/v1/groups/h/poll", json!({"topics": ["in"]})).await;
    let mut others = transaction.clone();
    others["group"] = json!({
        "group": "h", "member": theirs["member"], "generation": theirs["generation"],
        "commit": theirs["next"],
    });
    others["records"] = json!({"audit": [{"value": "h"}]});
    assert_eq!(send(&others, "k").await.status, 200);
    // What is finished is not finished again by a transaction that writes.
    assert_eq!(send(&others, "l").await.problem(), "stale_member");
    let audit = node.get("/v1/topics/audit/records").await.json();
    assert_eq!(audit["records"].as_array().unwrap().len(), 2);

    // Its member has lost the partition: nothing of it happens.
    let leave = json!({"member": polled["member"]}).to_string();
    assert_eq!(
        node.post("/v1/groups/g/leave", JSON, leave).await.status,
        204
    );
    assert_eq!(
        send(&transaction, "other").await.problem(),
        "unknown_member"
    );
    let taken = post(&node, "/v1/queues/in/acquire", json!({})).await;
    let token = &taken["messages"][0]["token"];
    let accept = json!({"accept": [token]});
    post(
        &node,
        "/v1/queues/in/acknowledge",
        json!({"release": [{"token": token, "delay": "0ms"}]}),
    )
    .await;
    let next = post(
        &node,
        "/v1/queues/in/acquire",
        json!({"max": 2, "wait": "10s"}),
    )
    .await;
    assert!(!next["messages"].as_array().unwrap().is_empty());
    let mut late = json!({"records": {"out": [{"value": "C"}]}, "queue": {"queue": "in"}});
    late["queue"]["accept"] = accept["accept"].clone();
    assert_eq!(send(&late, "late").await.problem(), "lock_lost");

    // Nor is a message that was accepted.
    let accept = json!({"accept": [next["messages"][0]["token"]]});
    post(&node, "/v1/queues/in/acknowledge", accept.clone()).await;
    late["queue"]["accept"] = accept["accept"].clone();
    assert_eq!(send(&late, "again").await.problem(), "lock_lost");

    let out = node.get("/v1/topics/out/records").await.json();
    assert_eq!(values(&out["records"]), ["A", "B"]);
    assert_eq!(
        node.get("/v1/groups/g").await.json()["offsets"][0]["offset"],
        json!(2)
    );
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_consumer_says_wrong_is_refused_and_leaves_nothing_behind() {
    let node = Node::start().await;
    publish(&node, "t", &["a"]).await;
    for (path, body, code) in [
        ("/v1/groups/g/poll", json!({}), "invalid_request"),
        (
            "/v1/groups/g/poll",
            json!({"topics": ["a/b"]}),
            "invalid_name",
        ),
        (
            "/v1/groups/g/poll",
            json!({"topics": ["t"], "limit": 0}),
            "invalid_request",
        ),
        (
            "/v1/groups/g/poll",
            json!({"topics": ["t"], "wait": "61s"}),
            "invalid_request",
        ),
        (
            "/v1/groups/g/poll",
            json!({"topics": ["t"], "session_timeout": "1ms"}),
            "invalid_request",
        ),
        (
            "/v1/groups/g/poll",
            json!({"topics": ["t"], "start": "17"}),
            "invalid_request",
        ),
        (
            "/v1/groups/g/poll",
            json!({"topics": ["t"], "member": "x", "generation": 1}),
            "invalid_request",
        ),
        (
            "/v1/groups/g/poll",
            json!({"member": "1", "generation": 1}),
            "group_not_found",
        ),
        (
            "/v1/groups/g/poll",
            json!({"topics": ["t"], "offsets": []}),
            "invalid_body",
        ),
        (
            "/v1/groups/a%20b/poll",
            json!({"topics": ["t"]}),
            "invalid_name",
        ),
        (
            "/v1/groups/g/commit",
            json!({"commit": [{"topic": "no", "partition": 0, "offset": 1}]}),
            "topic_not_found",
        ),
        (
            "/v1/groups/g/commit",
            json!({"commit": [{"topic": "t", "partition": 7, "offset": 1}]}),
            "partition_not_found",
        ),
        ("/v1/queues/q/acquire", json!({"max": 0}), "invalid_request"),
        (
            "/v1/queues/q/acquire",
            json!({"lock": "13h"}),
            "invalid_request",
        ),
        ("/v1/queues/q/acknowledge", json!({}), "group_not_found"),
        (
            "/v1/queues/q/acknowledge",
            json!({"accept": ["x"]}),
            "invalid_request",
        ),
        ("/v1/queues/q/redrive", json!({}), "group_not_found"),
        (
            "/v1/transactions",
            json!({"records": {"t": [{"valu": 1}]}}),
            "invalid_body",
        ),
        (
            "/v1/transactions",
            json!({"records": {"__groups": [{"value": 1}]}}),
            "forbidden",
        ),
    ] {
        assert_eq!(
            refused(&node, path, body.clone()).await,
            code,
            "{path} {body}"
        );
    }
    for kind in ["group", "queue"] {
        let problem = node.get(&format!("/v1/{kind}s/a%20b")).await.json();
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.starts_with(&format!("{kind} name ")), "{detail}");
    }
    assert_eq!(node.get("/v1/groups").await.json(), json!({"groups": []}));
    assert_eq!(node.get("/v1/queues").await.json(), json!({"queues": []}));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_is_refused_makes_no_topic() {
    let node = Node::start().await;
    publish(&node, "t", &["a"]).await;
    let beyond = json!([{"topic": "t", "partition": 0, "offset": 99}]);
    let elsewhere = json!({"new": [{"value": 1}], "t": [{"value": 1, "partition": 7}]});
    let finished = json!({"queue": "none", "accept": ["0100000001"]});
    let done = json!([{"topic": "t", "partition": 0, "offset": 1}]);
    let commit = json!({"commit": done}).to_string();
    let committed = node.post("/v1/groups/done/commit", JSON, commit).await;
    assert_eq!(committed.status, 204);
    for (path, body, code) in [
        (
            "/v1/transactions",
            json!({"records": {"new": [{"value": 1}]}, "group": {"group": "done", "commit": done}}),
            "stale_member",
        ),
        (
            "/v1/topics/new/records",
            json!({"records": [{"value": 1, "headers": {"deliver-after": "banana"}}]}),
            "invalid_record",
        ),
        (
            "/v1/transactions",
            json!({"records": {"new": [{"value": 1}]}, "group": {"group": "g", "commit": beyond}}),
            "offset_out_of_range",
        ),
        (
            "/v1/transactions",
            json!({"records": elsewhere}),
            "partition_not_found",
        ),
        (
            "/v1/transactions",
            json!({"records": {"new": [{"value": 1}]}, "queue": finished}),
            "group_not_found",
        ),
    ] {
        assert_eq!(refused(&node, path, body).await, code);
    }
    let headers = [("content-type", JSON)];
    let queue = br#"{"topics": ["new"], "max_deliveries": 0}"#;
    let answer = node.ask("PUT", "/v1/queues/q", &headers, queue).await;
    assert_eq!(answer.problem(), "invalid_settings");
    let topics = node.get("/v1/topics").await.json();
    let names = topics["topics"].as_array().unwrap().iter();
    let names = names.map(|topic| topic["name"].as_str().unwrap());
    assert_eq!(names.collect::<Vec<_>>(), ["__groups", "t"]);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_waits_keeps_its_other_topics_when_one_is_deleted() {
    let node = Node::start().await;
    publish(&node, "goes", &["a"]).await;
    publish(&node, "stays", &["b"]).await;
    let poll = "/v1/groups/g/poll";
    let first = post(&node, poll, json!({"topics": ["goes", "stays"]})).await;
    assert_eq!(first["records"].as_array().unwrap().len(), 2);
    let on = json!({
        "member": first["member"],
        "generation": first["generation"],
        "commit": first["next"],
        "wait": "30s",
    });
    let (second, ()) = tokio::join!(post(&node, poll, on), async {
        let committed = async { while node.get("/v1/groups/g").await.json()["lag"] != 0 {} };
        tokio::time::timeout(PATIENCE, committed).await.unwrap();
        let deleted = node.ask("DELETE", "/v1/topics/goes", &[], b"").await;
        assert_eq!(deleted.status, 204);
    });
    let left = json!([{"topic": "stays", "partitions": [0]}]);
    assert_eq!(
        (&second["assignment"], &second["records"]),
        (&left, &json!([]))
    );
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_poll_names_the_topics_that_do_not_exist_and_gets_them_once_they_do() {
    let node = Node::start().await;
    publish(&node, "t", &["a"]).await;
    let poll = "/v1/groups/g/poll";
    let topics = ["t", "ordrs", "none-*"];
    let first = post(&node, poll, json!({"topics": topics})).await;
    assert_eq!(first["missing"], json!(["ordrs"]));
    publish(&node, "ordrs", &["b"]).await;
    let on = json!({
        "member": first["member"],
        "generation": first["generation"],
        "commit": first["next"],
        "wait": "10s",
    });
    let mut second = post(&node, poll, on.clone()).await;
    while second["records"] == json!([]) {
        let mut on = on.clone();
        on["generation"] = second["generation"].clone();
        second = post(&node, poll, on).await;
    }
    assert_eq!(values(&second["records"]), ["b"]);
    assert_eq!(second["missing"], Value::Null);
    node.shutdown().await;
}
