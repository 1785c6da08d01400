//! Backlog figures count only messages that exist and are due, wherever they are shown.

use std::time::Duration;

use pilgrimage::api::v1::{AcquireRequest, QueueCounts};
use pilgrimage::types::{GroupName, Offset, Partition};

use crate::support::cluster::Cluster;
use crate::support::shell::{self, Ran};
use crate::support::wait_until;

/// The command line, against one node.
fn run(cluster: &Cluster, line: &str) -> Ran {
    let (dir, url) = (tempfile::tempdir().unwrap(), cluster.nodes[1].url());
    let line: Vec<_> = line.split(' ').chain(["--url", &url]).collect();
    shell::run(dir.path(), &line)
}

/// Waits until every node, the command line and the metrics show these figures.
async fn shown(cluster: &Cluster, counts: QueueCounts, lag: u64) {
    let (queue, group) = ("jobs".parse().unwrap(), "g".parse().unwrap());
    let lines = [
        format!(
            r#"pilgrimage_queue_messages{{queue="jobs",state="ready"}} {}"#,
            counts.ready
        ),
        format!(
            r#"pilgrimage_queue_messages{{queue="jobs",state="delayed"}} {}"#,
            counts.delayed
        ),
        format!(r#"pilgrimage_group_lag{{group="g",topic="jobs"}} {lag}"#),
    ];
    wait_until(&format!("{counts:?} and lag {lag}"), || async {
        let (mut agree, mut metrics) = (true, String::new());
        for node in &cluster.nodes {
            let client = node.client();
            agree &= client
                .queue(&queue)
                .await
                .is_ok_and(|it| it.counts == counts);
            agree &= client.group(&group).await.is_ok_and(|it| it.lag == lag);
            let (queues, groups) = (client.queues().await, client.groups().await);
            agree &= queues.is_ok_and(|it| it.queues.iter().map(|it| it.counts).eq([counts]));
            agree &= groups.is_ok_and(|it| it.groups.iter().map(|it| it.lag).eq([lag]));
            metrics += &client.metrics().await.unwrap();
        }
        let is_there = |line: &String| metrics.lines().any(|other| other == line);
        agree
            && lines.iter().all(is_there)
            && run(cluster, "queue describe jobs -o json").json()["counts"]["ready"] == counts.ready
            && run(cluster, "group describe g -o json").json()["lag"] == lag
    })
    .await;
}

fn counts(ready: u64, in_flight: u64, delayed: u64, expired: u64) -> QueueCounts {
    QueueCounts {
        ready,
        in_flight,
        delayed,
        dead: 0,
        expired,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_and_scheduled_messages_are_not_ready_although_no_consumer_has_reached_them() {
    let cluster = Cluster::start().await;
    let client = cluster.nodes[0].client();
    let (topic, queue): (_, GroupName) = ("jobs".parse().unwrap(), "jobs".parse().unwrap());
    run(&cluster, "topic create jobs --partitions 1").ok();
    run(&cluster, "produce jobs 0 1 2").ok();
    run(&cluster, "produce jobs -H deliver-after=1h 3 4").ok();
    // Due already.
    run(
        &cluster,
        "produce jobs -H deliver-at=2020-01-01T00:00:00Z 5 6 7",
    )
    .ok();
    run(&cluster, "consume --topic jobs --group g -n 1").ok();
    client.put_queue(&queue, &Default::default()).await.unwrap();
    shown(&cluster, counts(6, 0, 2, 0), 7).await;

    let acquire = |max| AcquireRequest {
        max: Some(max),
        lock: Some("1h".into()),
        ..Default::default()
    };
    let first = client.acquire(&queue, &acquire(1), Duration::ZERO).await;
    assert_eq!(first.unwrap().messages.len(), 1);
    client.trim(&topic, Partition(0), Offset(4)).await.unwrap();
    shown(&cluster, counts(3, 1, 1, 3), 4).await;

    // What a consumer then finds is what was counted.
    let rest = client.acquire(&queue, &acquire(10), Duration::ZERO).await;
    assert_eq!(rest.unwrap().messages.len(), 3);
    shown(&cluster, counts(0, 4, 1, 3), 4).await;

    client.trim(&topic, Partition(0), Offset(8)).await.unwrap();
    shown(&cluster, counts(0, 4, 0, 4), 0).await;
}
