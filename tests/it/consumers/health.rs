//! The health of groups, queues, subscriptions and schedules in the API, the findings and the metrics.

use serde_json::json;

use crate::cli::subscriptions::Endpoint;
use crate::support::caller::Caller;
use crate::support::cluster::Cluster;
use crate::support::server::Server;
use crate::support::{Node, command, wait_until};

/// A consumer counts as stalled after two seconds. The tests of `crates/core/src/health/` check the real times.
pub(crate) const SHORT_STALL: (&str, &str) = ("TEST_TUNING", "interval_ms=1000,stall_ms=2000");

async fn start_with_short_stall() -> Server {
    Server::adjusted(|start| {
        start
            .args(["--push-allow", "127.0.0.1"])
            .envs([SHORT_STALL]);
    })
    .await
}

/// Waits until the whole list is `expected`, each as `KIND NAME STATE`.
pub(crate) async fn wait_for_health(caller: &Caller, expected: &[&str]) {
    wait_until(&expected.join(", "), || async {
        let list = caller.get("/v1/consumer-health").await.success().json();
        let all = list["consumers"].as_array().unwrap().iter();
        let lines = all.map(|it| {
            ["kind", "name", "state"]
                .map(|field| it[field].as_str().unwrap())
                .join(" ")
        });
        Vec::from_iter(lines) == expected
    })
    .await;
}

async fn reject_one(caller: &Caller, queue: &str) {
    let taken = caller
        .post(
            &format!("/v1/queues/{queue}/acquire"),
            json!({"wait": "30s"}),
        )
        .await
        .json();
    let reject = json!({"reject": [taken["messages"][0]["token"]]});
    caller
        .post(&format!("/v1/queues/{queue}/acknowledge"), reject)
        .await
        .success();
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_reports_a_stuck_group_until_it_commits() {
    let cluster =
        Cluster::adjusted(|seat| seat.environment.push((SHORT_STALL.0, SHORT_STALL.1.into())))
            .await;
    let caller = Caller::anonymous(&cluster.nodes[0]);
    caller.topic("orders", &["a", "b"]).await;
    let poll = json!({"topics": ["orders"], "session_timeout": "10m", "wait": "30s"});
    let polled = caller
        .post("/v1/groups/billing/poll", poll)
        .await
        .success()
        .json();
    caller.put("/v1/queues/orders", json!({})).await.success();

    let mut seconds = Vec::new();
    for node in &cluster.nodes {
        let caller = caller.at(node);
        wait_for_health(
            &caller,
            &["group billing stuck", "queue orders no_consumers"],
        )
        .await;
        let findings = caller.get("/v1/cluster").await.each("findings", "text");
        let stuck = "group billing is stuck with a backlog of 2 records in orders/0 (for at least ";
        assert!(
            findings.iter().any(|it| it.starts_with(stuck)),
            "{findings:?}"
        );
        let metrics = crate::support::http()
            .get(node.url() + "/metrics")
            .send()
            .await
            .unwrap()
            .text()
            .await
            .unwrap();
        let series =
            r#"pilgrimage_consumer_health_seconds{kind="group",name="billing",state="stuck"} "#;
        seconds.extend(
            metrics
                .lines()
                .filter_map(|line| line.strip_prefix(series)?.parse::<u64>().ok()),
        );
    }
    assert!(matches!(seconds[..], [only] if 2 <= only), "{seconds:?}");

    let commit = json!({"member": polled["member"], "generation": polled["generation"], "commit": polled["next"]});
    caller
        .post("/v1/groups/billing/commit", commit)
        .await
        .success();
    caller.delete("/v1/queues/orders").await.success();
    wait_for_health(&caller, &["group billing healthy"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_count_for_their_own_queue_until_they_are_discarded() {
    let server = Server::start().await;
    let admin = &server.admin;
    admin.topic("jobs", &["bad"]).await;
    for (queue, letters) in [("a", "shared"), ("b", "shared"), ("c", "")] {
        let settings = json!({"topics": ["jobs"], "dead_letter": letters});
        admin
            .put(&format!("/v1/queues/{queue}"), settings)
            .await
            .success();
        reject_one(admin, queue).await;
    }
    wait_for_health(
        admin,
        &[
            "queue a dead_letters",
            "queue b dead_letters",
            "queue c records_lost",
        ],
    )
    .await;
    let listed = admin.get("/v1/queues/a/dead-letters").await.json();
    let letters = json!({"letters": [{"partition": 0, "offset": listed["records"][0]["offset"]}]});
    admin
        .post("/v1/queues/a/dead-letters/discard", letters)
        .await
        .success();
    wait_for_health(
        admin,
        &[
            "queue a healthy",
            "queue b dead_letters",
            "queue c records_lost",
        ],
    )
    .await;

    let one = admin.get("/v1/consumer-health?kind=queue&name=c").await;
    assert_eq!(one.each("consumers", "name"), ["c"]);
    admin
        .get("/v1/consumer-health?kind=topic")
        .await
        .expect(400);
    let ada = admin.user("ada", &[]).await;
    admin.acl("ada allow describe group b").await;
    wait_for_health(&ada, &["queue b dead_letters"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_and_schedules_that_do_not_deliver_are_not_healthy() {
    let server = start_with_short_stall().await;
    let (admin, endpoint) = (&server.admin, Endpoint::start());
    endpoint.respond_with(500);
    admin.topic("orders", &["a"]).await;
    for (name, deliveries) in [("once", 1), ("retry", 5)] {
        let settings = json!({"topics": ["orders"], "start": "earliest", "url": endpoint.url, "max_deliveries": deliveries, "backoff": "10m"});
        admin
            .put(&format!("/v1/subscriptions/{name}"), settings)
            .await
            .success();
    }
    for name in ["a", "b", "c"] {
        let settings = json!({"topic": name, "record": {"value": 1}, "cron": "0 0 29 2 *"});
        admin
            .put(&format!("/v1/schedules/{name}"), settings)
            .await
            .success();
    }
    admin
        .post("/v1/schedules/b/pause", json!({}))
        .await
        .success();
    admin.delete("/v1/topics/c").await.success();
    wait_for_health(
        admin,
        &[
            "subscription once dead_letters",
            "subscription retry stuck",
            "schedule a healthy",
            "schedule b paused",
            "schedule c failing",
        ],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_keeps_failing_is_stuck_and_one_behind_a_delay_is_not() {
    let server = start_with_short_stall().await;
    let admin = &server.admin;
    for queue in ["ordered", "poison"] {
        admin
            .put(
                &format!("/v1/queues/{queue}"),
                json!({"lock": "1s", "key_ordered": true}),
            )
            .await
            .success();
    }
    let records = json!([{"key": "k", "value": 1, "headers": {"deliver-after": "1h"}}, {"key": "k", "value": 2}]);
    admin
        .post("/v1/topics/ordered/records", records)
        .await
        .success();
    admin
        .post("/v1/queues/ordered/acquire", json!({}))
        .await
        .success();
    admin.publish("poison", "bad").await.success();
    for delay in ["1ms", "1ms", "1h"] {
        let token = admin
            .post("/v1/queues/poison/acquire", json!({"wait": "30s"}))
            .await
            .each("messages", "token")
            .remove(0);
        admin
            .post(
                "/v1/queues/poison/acknowledge",
                json!({"release": [{"token": token, "delay": delay}]}),
            )
            .await
            .success();
    }
    wait_for_health(admin, &["queue ordered healthy", "queue poison stuck"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_job_that_holds_its_lock_is_healthy_and_shows_its_age() {
    let server = start_with_short_stall().await;
    let admin = &server.admin;
    let mut tokens = Vec::new();
    for (queue, lock) in [("long", "10m"), ("lost", "1s")] {
        let path = format!("/v1/queues/{queue}");
        let created = admin.put(&path, json!({"lock": "1s"})).await.success();
        assert_eq!(created.json().get("oldest_lock_ms"), None);
        admin.publish(queue, "job").await.success();
        let acquire = json!({"wait": "30s", "lock": lock});
        let taken = admin.post(&format!("{path}/acquire"), acquire).await;
        tokens.extend(taken.each("messages", "token"));
    }
    wait_for_health(admin, &["queue long healthy", "queue lost no_consumers"]).await;
    let renew = json!({"renew": [{"token": tokens[0], "lock": "10m"}]});
    admin
        .post("/v1/queues/long/acknowledge", renew)
        .await
        .success();
    let age = admin.get("/v1/queues/long").await.json()["oldest_lock_ms"].as_u64();
    assert!(Some(2_000) < age, "{age:?}");
    let metrics = admin.get("/metrics").await.body;
    let queues = metrics.lines().filter_map(|line| {
        line.strip_prefix("pilgrimage_queue_oldest_lock_seconds{queue=\"")?
            .split('"')
            .next()
    });
    assert_eq!(Vec::from_iter(queues), ["long"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_leaves_records_without_a_commit_is_not_healthy() {
    let server = start_with_short_stall().await;
    let caller = &server.admin;
    let mut members = Vec::new();
    for (name, values) in [("empty", &[][..]), ("poison", &["a"][..])] {
        caller.topic(name, values).await;
        let path = format!("/v1/groups/{name}");
        let poll = json!({"topics": [name], "session_timeout": "10m"});
        let polled = caller.post(&format!("{path}/poll"), poll).await.json();
        members.push((path, json!({"member": polled["member"]})));
    }
    // A group that is left before its coordinator's first tick is deleted at once.
    wait_for_health(caller, &["group empty healthy", "group poison stuck"]).await;
    for (path, leave) in members {
        caller.post(&format!("{path}/leave"), leave).await.success();
    }
    wait_for_health(caller, &["group empty healthy", "group poison unknown"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_subscription_that_is_full_says_so() {
    let (dir, endpoint) = (tempfile::tempdir().unwrap(), Endpoint::start());
    let mut start = command(dir.path());
    start
        .arg("start")
        .env("TEST_TUNING", "queue_messages=8,parked_messages=8");
    let node = Node::start_as(start, &dir.path().join("data"), "127.0.0.1:0").await;
    let (caller, path) = (Caller::anonymous(&node), "/v1/subscriptions/s");
    caller.topic("t", &[]).await;
    caller
        .put(
            path,
            json!({"topics": ["t"], "start": "earliest", "url": endpoint.url, "fair": true}),
        )
        .await
        .success();
    caller
        .post(&format!("{path}/pause"), json!({}))
        .await
        .success();
    let records = (0..300).map(|it| json!({"key": it.to_string(), "value": it}));
    caller
        .post("/v1/topics/t/records", records.collect())
        .await
        .success();
    wait_until("both problems and a warning", || async {
        // The list of keys has it read its backlog.
        caller.get(&format!("{path}/keys")).await.success();
        let health = caller.get("/v1/consumer-health").await.json();
        [0, 1].map(|it| &health["consumers"][0]["problems"][it]["state"]) == ["paused", "full"]
            && caller
                .get(path)
                .await
                .body
                .contains("subscription s is full")
    })
    .await;
}
