//! Metrics are true while nodes die and replicas move, and stay bounded.

use std::collections::BTreeMap;

use reqwest::Method;
use serde_json::{Value, json};

use crate::ROOT;
use crate::support::api::{Api, list};
use crate::support::cluster::Cluster;
use crate::support::receiver::{Receiver, status};
use crate::support::{Node, eventually, keep_deadlines, require};

/// The sum of each series over the nodes, without the prefix of its name and the quotes of its labels.
async fn scrape(nodes: &[Api]) -> BTreeMap<String, f64> {
    let mut all = BTreeMap::new();
    for node in nodes {
        // This hastens the next health sample.
        node.get("/v1/consumer-health").await;
        let text = node.get("/metrics").await;
        for line in text.as_str().unwrap().lines() {
            if let Some(line) = line.strip_prefix("pilgrimage_") {
                let (series, value) = line.rsplit_once(' ').unwrap();
                *all.entry(series.replace('"', "")).or_default() += value.parse::<f64>().unwrap();
            }
        }
    }
    all
}

/// Waits for a scrape that has these values.
async fn shows(nodes: &[Api], expected: &[(&str, u32)]) -> BTreeMap<String, f64> {
    eventually("the metrics", async || {
        let all = scrape(nodes).await;
        for (series, value) in expected {
            let found = all.get(*series);
            require(
                found == Some(&f64::from(*value)),
                format!("{series} is {found:?}, not {value}"),
            )?;
        }
        Ok(all)
    })
    .await
}

async fn produce(api: &Api, topic: &str, partition: u32, count: u32) {
    let records = (0..count).map(|it| json!({"partition": partition, "key": "k", "value": it}));
    api.post(&format!("/v1/topics/{topic}/records"), records.collect())
        .await;
}

/// Acquires one message, and returns its token.
async fn acquire(api: &Api, queue: &str) -> Value {
    let path = format!("/v1/queues/{queue}/acquire");
    eventually("a message", async || {
        let acquired = api.post(&path, json!({"max": 1, "wait": "1s"})).await;
        let message = list(&acquired["messages"]).pop().ok_or("none")?;
        Ok(message["token"].clone())
    })
    .await
}

async fn finish(api: &Api, queue: &str, outcome: &str) {
    let body = json!({outcome: [acquire(api, queue).await]});
    api.post(&format!("/v1/queues/{queue}/acknowledge"), body)
        .await;
}

/// Moves the only replica of a partition of `t` to the node of `api`.
async fn move_to(api: &Api, partition: u32) {
    let nodes = json!([api.get("/v1/node").await["id"]]);
    api.put(
        &format!("/v1/topics/t/partitions/{partition}/replicas"),
        json!({"nodes": nodes}),
    )
    .await;
    api.shows(
        "/v1/topics/t/partitions",
        &format!("/partitions/{partition}/replicas"),
        nodes,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_reports_its_outcomes_workers_and_times_with_the_labels_of_the_manual() {
    let node = Node::start().await;
    let nodes @ [api] = &[Api::of(&node)];
    api.put("/v1/queues/q", json!({"lock": "10m", "backoff": "1ms"}))
        .await;
    for outcomes in [&["accept"][..], &["release", "accept"], &["reject"]] {
        produce(api, "q", 0, 1).await;
        for outcome in outcomes {
            finish(api, "q", outcome).await;
        }
    }
    produce(api, "q", 0, 3).await;
    acquire(api, "q").await;
    api.call(Method::POST, "/v1/queues/q/pause", Value::Null)
        .await;
    let expected = [
        ("queue_finished_total{queue=q,outcome=done}", 2),
        ("queue_finished_total{queue=q,outcome=dead}", 1),
        ("queue_finished_total{queue=q,outcome=cancelled}", 0),
        ("queue_finished_total{queue=q,outcome=expired}", 0),
        ("queue_retries_total{queue=q}", 1),
        ("queue_pending_dead_letters{queue=q}", 1),
        ("queue_workers{queue=q,state=busy}", 1),
        ("queue_workers{queue=q,state=idle}", 0),
        ("queue_runnable_messages{queue=q}", 1),
        ("queue_held_back{queue=q,cause=paused}", 1),
        ("queue_wait_seconds_bucket{queue=q,le=3600}", 4),
        ("queue_wait_seconds_count{queue=q}", 4),
        ("queue_run_seconds_bucket{queue=q,le=+Inf}", 4),
        ("metrics_omitted{kind=queues}", 0),
    ];
    let all = shows(nodes, &expected).await;
    eventually("the age of the oldest", async || {
        let age = scrape(nodes)
            .await
            .remove("queue_oldest_due_seconds{queue=q}");
        require(
            age.is_some_and(|it| 0.0 < it && it < 600.0),
            format!("{age:?}"),
        )
    })
    .await;

    // The recorder takes its labels from the code that counts, and not from the declarations.
    let manual = std::fs::read_to_string(format!("{ROOT}/src/docs/metrics.md")).unwrap();
    for series in all.keys().filter(|it| !it.contains("_bucket{")) {
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let name = name.trim_end_matches("_sum").trim_end_matches("_count");
        let labels = Vec::from_iter(
            labels
                .split(',')
                .filter_map(|it| Some(it.split_once('=')?.0)),
        );
        let row = format!("| `pilgrimage_{name}{{{}}}`", labels.join(",")).replace("{}", "");
        assert!(manual.contains(&row), "{row}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dead_of_a_topic_stay_counted_when_it_is_deleted() {
    let node = Node::start().await;
    let nodes @ [api] = &[Api::of(&node)];
    produce(api, "a", 0, 1).await;
    produce(api, "b", 0, 1).await;
    api.put("/v1/queues/q", json!({"topics": ["a", "b"], "lock": "10m"}))
        .await;
    finish(api, "q", "reject").await;
    finish(api, "q", "reject").await;
    shows(nodes, &[("queue_died_total{queue=q}", 2)]).await;
    api.delete("/v1/topics/a").await;
    produce(api, "b", 0, 1).await;
    finish(api, "q", "reject").await;
    shows(nodes, &[("queue_died_total{queue=q}", 3)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_histogram_keeps_the_busy_queue_and_counts_those_that_it_omits() {
    let node = Node::start().await;
    let nodes @ [api] = &[Api::of(&node)];
    api.put("/v1/topics/quiet", json!({"partitions": 1})).await;
    for number in 0..101 {
        let settings = json!({"topics": ["quiet"], "dead_letter": ""});
        api.put(&format!("/v1/queues/q{number}"), settings).await;
    }
    api.put("/v1/queues/zoo", json!({"lock": "10m"})).await;
    produce(api, "zoo", 0, 1).await;
    finish(api, "zoo", "accept").await;
    let expected = [
        ("queue_run_seconds_count{queue=zoo}", 1),
        ("metrics_omitted{kind=queue_run_times}", 2),
    ];
    let all = shows(nodes, &expected).await;
    let count = |name| all.keys().filter(|it| it.starts_with(name)).count();
    assert_eq!(
        ["queue_run_seconds_count", "queue_retries_total"].map(count),
        [100, 102]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_has_no_series_while_one_of_its_partitions_is_offline() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    let nodes = Vec::from_iter(cluster.nodes.iter().map(Api::of));
    let api = &nodes[0];
    api.put(
        "/v1/topics/t",
        json!({"partitions": 2, "replication_factor": 1}),
    )
    .await;
    move_to(api, 0).await;
    move_to(&nodes[2], 1).await;
    cluster.topic("whole", 1).await;
    api.put("/v1/queues/t", json!({})).await;
    let receiver = Receiver::start(|_| status(200));
    let subscription = json!({"topics": ["t"], "start": "earliest", "url": receiver.url});
    api.put("/v1/subscriptions/s", subscription).await;
    api.call(Method::POST, "/v1/subscriptions/s/pause", Value::Null)
        .await;
    for (topic, partition) in [("t", 0), ("t", 1), ("whole", 0)] {
        produce(api, topic, partition, 5).await;
        let commit = json!([{"topic": topic, "partition": partition, "offset": 0}]);
        api.post("/v1/groups/g/commit", json!({"commit": commit}))
            .await;
    }
    let backlogs = [
        ("queue_messages{queue=t,state=ready}", 10),
        ("queue_runnable_messages{queue=t}", 10),
        ("group_lag{group=g,topic=t}", 10),
        ("subscription_backlog{subscription=s}", 10),
    ];
    shows(&nodes, &backlogs).await;
    api.in_sync("__groups", 3).await;
    cluster.kill(&[2]);
    let known = [
        ("queue_messages{queue=t,state=in_flight}", 0),
        ("group_lag{group=g,topic=whole}", 5),
        ("subscription_dead_letters_total{subscription=s}", 0),
    ];
    let all = shows(&nodes[..2], &known).await;
    assert_eq!(backlogs.map(|(series, _)| all.get(series)), [None; 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_moves_changes_no_counter() {
    const RECORDS: &str = "topic_records_total{topic=t}";
    const REMOVED: &str = "compaction_removed_records_total{topic=t}";
    let cluster = Cluster::start().await;
    let nodes = Vec::from_iter(cluster.nodes.iter().map(Api::of));
    let (api, from, to) = (&nodes[0], &nodes[..1], &nodes[1..2]);
    let settings = json!({"partitions": 3, "replication_factor": 1, "cleanup": "compact"});
    api.put("/v1/topics/t", settings).await;
    for (partition, node) in [(0, 0), (1, 0), (2, 1)] {
        move_to(&nodes[node], partition).await;
        // Once its leader has acknowledged a write, a replica has arrived.
        produce(api, "t", partition, 1).await;
    }
    let at_source = shows(from, &[(REMOVED, 0)]).await[RECORDS] as u32;
    let at_target = shows(to, &[(REMOVED, 0)]).await[RECORDS] as u32;
    produce(api, "t", 0, 50).await;
    api.call(Method::POST, "/v1/topics/t/compact", Value::Null)
        .await;
    shows(from, &[(RECORDS, at_source + 50), (REMOVED, 50)]).await;

    move_to(&nodes[1], 0).await;
    produce(api, "t", 1, 1).await;
    produce(api, "t", 2, 1).await;
    shows(from, &[(RECORDS, at_source + 51), (REMOVED, 50)]).await;
    shows(to, &[(RECORDS, at_target + 1), (REMOVED, 0)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_of_a_topic_that_never_moved_stay_counted_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    for total in [3, 6] {
        let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
        let nodes @ [api] = &[Api::of(&node)];
        produce(api, "t", 0, 3).await;
        shows(nodes, &[("topic_records_total{topic=t}", total)]).await;
        node.kill();
    }
}
