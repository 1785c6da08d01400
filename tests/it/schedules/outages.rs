//! Each due time has one record, through crashes, failovers and changes of the schedule.

use std::future::ready;

use serde_json::json;

use super::{assert_each_once, now, path, second};
use crate::support::caller::Caller;
use crate::support::cluster::{Cluster, NAMES, rounds};
use crate::support::{Node, wait_for, wait_until};

/// Waits for the start of a later second, which is when schedules write.
async fn pass(seconds: i64) {
    let until = now() + seconds;
    wait_until("time to pass", || ready(until <= now())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_due_time_has_one_record_although_the_node_is_killed_while_it_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let names = Vec::from_iter((0..16).map(|number| format!("s{number}")));
    for name in &names {
        let caller = Caller::anonymous(&node);
        caller.topic(name, &[]).await;
        let created = caller.schedule(name, json!({"missed": "all"})).await;
        created.expect(201);
    }
    for name in &names[..4] {
        Caller::anonymous(&node).due_times(name, 1).await;
        pass(1).await;
        node.kill();
        node = Node::start_in(&dir.path().join("data"), &[]).await;
    }
    let caller = Caller::anonymous(&node);
    for name in &names {
        let times = caller.due_times(name, 0).await;
        assert_each_once(&times);
        let described = caller.get(&path(name)).await.json();
        let written = second(&described["last_time"]) - times[0] + 1;
        assert_eq!(
            json!([described["written"], described["skipped"]]),
            json!([written, 0])
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_outage_missed_times_are_written_or_counted() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let caller = Caller::anonymous(&node);
    for name in ["all", "latest", "skip"] {
        caller.topic(name, &[]).await;
        caller
            .schedule(name, json!({"missed": name}))
            .await
            .expect(201);
    }
    caller.due_times("skip", 2).await;
    node.kill();
    pass(10).await;
    let restarted = now();
    node = Node::start_in(&dir.path().join("data"), &[]).await;
    let caller = caller.at(&node);
    assert_each_once(&caller.due_times("all", 1).await);
    for (name, late) in [("latest", 6), ("skip", 5)] {
        let times = caller.due_times(name, 1).await;
        assert!(times.is_sorted_by(|a, b| a < b), "{times:?}");
        let gap = times.windows(2).find(|pair| pair[0] + 1 < pair[1]);
        assert!(restarted - late <= gap.unwrap()[1], "{times:?}");
        let absent = times[times.len() - 1] - times[0] + 1 - times.len() as i64;
        assert_eq!(caller.get(&path(name)).await.json()["skipped"], absent);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_due_time_has_one_record_across_a_failover() {
    let mut cluster = Cluster::start().await;
    let caller = Caller::anonymous(&cluster.nodes[0]);
    let settings = json!({"partitions": 1, "replication_factor": 3, "min_insync_replicas": 2});
    caller.put("/v1/topics/t", settings).await.success();
    caller
        .schedule("t", json!({"missed": "all"}))
        .await
        .expect(201);
    for _ in 0..rounds(3) {
        let caller = Caller::anonymous(&cluster.nodes[0]);
        for topic in ["t", "__groups"] {
            wait_until("three replicas in sync", || async {
                let listed = cluster.nodes[0]
                    .client()
                    .partitions(&topic.parse().unwrap())
                    .await;
                listed.is_ok_and(|list| list.partitions.iter().all(|it| it.isr.len() == 3))
            })
            .await;
        }
        caller.due_times("t", 1).await;
        let runner = wait_for("a runner", || async {
            let described = caller.get(&path("t")).await.json();
            NAMES.iter().position(|node| described["node"] == *node)
        })
        .await;
        pass(1).await;
        cluster.nodes[runner].kill();
        let survivor = caller.at(&cluster.nodes[(runner + 1) % 3]);
        assert_each_once(&survivor.due_times("t", 2).await);
        cluster.run(&[runner]).await;
    }
    let caller = Caller::anonymous(&cluster.nodes[0]);
    assert_each_once(&caller.due_times("t", 2).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_loses_no_time_and_neither_recreating_nor_resuming_repeats_one() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller.topic("t", &[]).await;
    let settings = |value: &str| json!({"missed": "all", "record": {"value": value}});
    caller.schedule("t", settings("old")).await.expect(201);
    let until = caller.due_times("t", 0).await[0] + 3;
    while now() < until {
        caller.schedule("t", settings("new")).await.expect(200);
    }
    assert_each_once(&caller.due_times("t", 1).await);
    assert_eq!(caller.read("t").await.values().last().unwrap(), "new");

    let until = now() + 3;
    while now() < until {
        caller.delete(&path("t")).await.expect(204);
        caller.schedule("t", settings("again")).await.expect(201);
    }
    caller.steer("t", "pause").await.expect(200);
    let paused = now();
    let replaced = caller.schedule("t", settings("paused")).await;
    assert_eq!(replaced.field("state"), "paused");
    pass(2).await;
    let resumed = now();
    caller.steer("t", "resume").await.expect(200);
    let times = caller.due_times("t", 1).await;
    assert!(times.is_sorted_by(|a, b| a < b), "{times:?}");
    assert!(
        times.iter().all(|time| *time <= paused || resumed < *time),
        "{times:?}"
    );
}
