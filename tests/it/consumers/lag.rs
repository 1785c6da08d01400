//! The routes that KEDA polls: a group's lag and a queue's backlog.

use std::time::Duration;

use pilgrimage::api::v1::AcquireRequest;
use serde_json::{Value, json};

use crate::support::cluster::{Cluster, NAMES};
use crate::support::shell::{self, Shell};
use crate::support::{Node, http, keep_deadlines, wait_until};

async fn get(node: &Node, path: &str) -> (u16, Value) {
    let response = http().get(node.url() + path).send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap())
}

fn run(shell: &Shell, line: &str) {
    shell.run(&line.split(' ').collect::<Vec<_>>()).ok();
}

#[tokio::test(flavor = "multi_thread")]
async fn lag_is_a_number_before_a_group_exists_and_after_it_has_caught_up() {
    let shell = Shell::start(&[]).await;
    let lag = async |query: &str, expected: u64| {
        let found = get(&shell.node, &format!("/v1/groups/billing/lag{query}")).await;
        assert_eq!(found, (200, json!({"lag": expected})), "{query}");
    };
    lag("", 0).await;
    lag("?topics=orders", 0).await;

    run(&shell, "produce orders a b c");
    run(&shell, "produce refunds d e");
    lag("", 0).await;
    lag("?topics=orders", 3).await;

    run(&shell, "consume --topic orders --group billing -n 1");
    lag("", 2).await;
    lag("?topics=refunds", 2).await;
    lag("?topics=orders,%20refunds,orders,absent", 4).await;

    run(&shell, "consume --topic orders --group billing -n 2");
    lag("", 0).await;
    lag("?topics=orders", 0).await;

    for query in ["topics=", "topics=orders*", "topic=orders"] {
        let path = format!("/v1/groups/billing/lag?{query}");
        assert_eq!(get(&shell.node, &path).await.0, 400, "{query}");
    }
    assert_eq!(get(&shell.node, "/v1/queues/billing/backlog").await.0, 409);
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_counts_ready_and_in_flight_messages_but_not_delayed_ones() {
    let shell = Shell::start(&[]).await;
    let backlog = async |expected: u64| {
        let found = get(&shell.node, "/v1/queues/jobs/backlog").await;
        assert_eq!(
            found,
            (200, json!({"backlog": expected, "runnable": expected}))
        );
    };
    backlog(0).await;

    run(&shell, "queue set jobs --topic jobs");
    run(&shell, "produce jobs a b c");
    run(&shell, "produce jobs -H deliver-after=1h later");
    backlog(3).await;

    let one = AcquireRequest {
        max: Some(1),
        lock: Some("1h".into()),
        ..AcquireRequest::default()
    };
    let (client, queue) = (shell.node.client(), "jobs".parse().unwrap());
    let acquired = client.acquire(&queue, &one, Duration::ZERO).await;
    assert_eq!(acquired.unwrap().messages.len(), 1);
    backlog(3).await;

    run(&shell, "consume --group jobs --queue -n 2");
    backlog(1).await;
    assert_eq!(get(&shell.node, "/v1/groups/jobs/lag").await.0, 409);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offline_partition_is_an_error_and_not_a_lower_number() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    let (dir, url) = (tempfile::tempdir().unwrap(), cluster.nodes[0].url());
    for line in [
        "topic create orders --partitions 1 --replication 1",
        "cluster reassign orders 0 three --wait",
        "produce orders a b c",
        "consume --topic orders --group billing -n 1",
        "queue set jobs --topic orders",
    ] {
        let line: Vec<_> = line.split(' ').chain(["--url", &url]).collect();
        shell::run(dir.path(), &line).ok();
    }
    assert_eq!(NAMES[2], "three");
    cluster.nodes[2].terminate();

    let is_refused = &async |path: &str| {
        let (status, problem) = get(&cluster.nodes[0], path).await;
        assert_ne!(status, 200, "{path}: {problem}");
        let detail = problem["detail"].as_str().unwrap();
        status == 503 && detail.contains("topic orders")
    };
    let paths = [
        "/v1/groups/billing/lag",
        "/v1/groups/new/lag?topics=orders",
        "/v1/queues/jobs/backlog",
    ];
    let refusals = paths.map(|path| wait_until(path, move || is_refused(path)));
    futures_util::future::join_all(refusals).await;
}
