//! Wall clocks that are wrong, or jump while the nodes of a cluster run.

use std::path::Path;
use std::time::Duration;

use pilgrimage::types::TopicPatch;
use reqwest::Method;
use serde_json::json;

use super::run::Run;
use crate::sqs::AccessKey;
use crate::support::caller::Reply;
use crate::support::cluster::{Cluster, NAMES, NODES, Seat, loopback, rounds};
use crate::support::fake_clock::{FakeClock, clock_findings, retention_runs, stamp_error_s};
use crate::support::{INTERVAL, PATIENCE, eventually, keep_deadlines, require, wait_until};

/// On loopback, each with a clock that its file sets.
pub(super) fn seats(dir: &Path, monotonic: bool) -> Vec<Seat> {
    let seats = loopback(dir).into_iter().enumerate();
    let seats = seats.map(|(node, mut seat)| {
        seat.environment = FakeClock::of(dir, NAMES[node]).environment(monotonic);
        set(dir, node, "+0");
        seat
    });
    seats.collect()
}

pub(super) fn set(dir: &Path, node: usize, offset: &str) {
    FakeClock::of(dir, NAMES[node]).set(offset);
}

/// Long enough for the node to have looked at its clock, and for retention to have come by.
const LOOKED_AT: Duration = INTERVAL.saturating_mul(3);

async fn jumps(what: &'static str, monotonic: bool, offset: impl Fn(usize) -> String) {
    let dir = tempfile::tempdir().unwrap();
    let seats = seats(dir.path(), monotonic);
    let mut run = Run::start(what, Cluster::seated(dir, seats).await).await;
    for round in 0..rounds(2) {
        let node = match round % 2 {
            0 => run.cluster.leader(&run.topic, 0).await,
            _ => run.cluster.controller().await,
        };
        run.strike([], |cluster| set(cluster.dir(), node, &offset(round)));
        run.lasting(LOOKED_AT).await;
        run.progress(20).await;
        // A monotonic clock that goes back is none.
        if !monotonic {
            set(run.cluster.dir(), node, "+0");
        }
        run.heals().await;
        run.progress(20).await;
    }
    run.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wall_clocks_that_jump_by_years_lose_nothing_and_delete_nothing_early() {
    let offsets = ["+10y", "-10y", "+1h", "-1h", "+1", "-1"];
    let offset = |round: usize| offsets[round % offsets.len()].to_owned();
    jumps("wall clocks that jump", false, offset).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further kind of clock jump"]
async fn machines_that_stood_still_for_hours_lose_nothing() {
    let offset = |round: usize| format!("+{}h", round + 1);
    jumps("all clocks of a node jump forward", true, offset).await;
}

/// Three nodes with the topic `t`, of which each leads a partition.
async fn with_topic(offset: &str) -> Cluster {
    let dir = tempfile::tempdir().unwrap();
    let seats = seats(dir.path(), false);
    (0..NODES).for_each(|node| set(dir.path(), node, offset));
    let cluster = Cluster::seated(dir, seats).await;
    let patch = TopicPatch {
        partitions: Some(3),
        ..TopicPatch::default()
    };
    cluster.create(&"t".parse().unwrap(), patch).await;
    cluster
}

/// Writes to every partition through a node, and checks that it stamps the present.
async fn write_through(cluster: &Cluster, node: usize) {
    for partition in 0..3 {
        let record = json!({"partition": partition, "value": "r"});
        let error = stamp_error_s(&cluster.caller(node), "t", record).await;
        assert!(error.abs() < 120, "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_wrong_clock_is_named_and_changes_nothing_even_with_another_node_down() {
    keep_deadlines();
    let mut cluster = with_topic("+0").await;
    let topic = "t".parse().unwrap();
    cluster.terminate(2).await;
    set(cluster.dir(), 2, "-30d");
    cluster.run(&[2]).await;
    write_through(&cluster, 2).await;
    let findings = clock_findings(&cluster.caller(0)).await;
    assert!(
        matches!(&findings[..], [only] if only.starts_with("node three: its clock is") && only.contains("d behind")),
        "{findings:?}"
    );
    let metrics = cluster.caller(2).get("/metrics").await.body;
    assert!(metrics.contains("\npilgrimage_clock_offset_seconds -259"));

    // A cold start in which no majority of clocks agrees.
    cluster.kill(&[0, 1, 2]);
    set(cluster.dir(), 2, "+30d");
    cluster.run(&[1, 2]).await;
    let time = cluster.clients()[2].cluster_time().await.unwrap();
    assert!(
        !time.agreed && 29 * 86_400_000 < time.clock_offset_ms,
        "{time:?}"
    );
    cluster.run(&[0]).await;
    wait_until("an agreed time", || async {
        cluster.clients()[2].cluster_time().await.unwrap().agreed
    })
    .await;
    set(cluster.dir(), 2, "+0");
    cluster.settled(&topic).await;
    write_through(&cluster, 2).await;

    let caller = cluster.caller(0);
    retention_runs(&caller, "canary").await;
    assert_eq!(caller.read("t").await.values(), ["r"; 6]);
    eventually("the node to notice that its clock is right", async || {
        let findings = clock_findings(&caller).await;
        require(findings.is_empty(), findings.join("\n"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_covers_the_whole_cluster_and_ends_through_any_node() {
    let mut cluster = with_topic("-30d").await;
    for partition in 0..3 {
        let record = json!({"partition": partition, "value": "old"});
        stamp_error_s(&cluster.caller(0), "t", record).await;
    }
    (0..NODES).for_each(|node| set(cluster.dir(), node, "+0"));
    let holds = async |cluster: &Cluster, node: usize| {
        let time = cluster.clients()[node].cluster_time().await.unwrap();
        time.hold
            .is_some_and(|hold| hold.expiring.iter().any(|it| it.topic == "t"))
    };
    for node in 0..NODES {
        wait_until("a hold", || holds(&cluster, node)).await;
    }
    let controller = cluster.controller().await;
    cluster.terminate(controller).await;
    cluster.run(&[controller]).await;
    assert!(holds(&cluster, controller).await);
    retention_runs(&cluster.caller(0), "canary").await;
    assert_eq!(cluster.caller(0).read("t").await.values(), ["old"; 3]);

    let other = (cluster.controller().await + 1) % NODES;
    let time = cluster.clients()[other].resume_retention().await.unwrap();
    assert_eq!(time.hold, None);
    wait_until("the expiry of the records", || async {
        cluster.caller(0).read("t").await.values().is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_is_recognised_after_all_clocks_jump_ahead_and_the_leader_fails() {
    let (mut cluster, key) = (with_topic("+0").await, AccessKey::default());
    let create = json!({"QueueName": "q.fifo", "Attributes": {"FifoQueue": "true"}});
    let created = key.call(&cluster.caller(0), "CreateQueue", create).await;
    created.expect(200);
    let topic = "q.fifo".parse().unwrap();
    let leader = cluster.leader(&topic, 0).await;
    let http = cluster.caller((leader + 1) % NODES);
    let send = async |id: &str| {
        let body = json!({"QueueUrl": "q.fifo", "MessageBody": id, "MessageGroupId": "g", "MessageDeduplicationId": id});
        wait_until("a send", || async {
            let sent = key.call(&http, "SendMessage", body.clone()).await;
            sent.is_success()
        })
        .await;
    };
    send("charge").await;
    (0..NODES).for_each(|node| set(cluster.dir(), node, "+2h"));
    for partition in 0..3 {
        wait_until("cluster time to follow", || async {
            let record = json!({"partition": partition, "value": "r"});
            7_000 < stamp_error_s(&http, "t", record).await
        })
        .await;
    }
    Reply::to(http.request(Method::POST, "/v1/cluster/resume-retention")).await;
    send("other").await;
    send("charge").await;
    cluster.kill(&[leader]);
    send("charge").await;
    send("last").await;
    wait_until("the last message", || async {
        let read = http.read("q.fifo").await;
        read.is_success() && read.values().last().is_some_and(|it| it == "last")
    })
    .await;
    let stored = http.read("q.fifo").await.values();
    assert_eq!(stored, ["charge", "other", "last"]);
}

/// The controller leads the queue, and dies before its responses to heartbeats have spread the new time.
async fn leader_fails_amid_a_jump(offset: &str) {
    let (mut cluster, key) = (with_topic("+0").await, AccessKey::default());
    let leader = cluster.controller().await;
    let http = cluster.caller((leader + 1) % NODES);
    let mut queues = (0..20).map(|number| format!("q{number}.fifo"));
    let queue = loop {
        let queue = queues.next().expect("the controller leads no queue");
        let create = json!({"QueueName": queue, "Attributes": {"FifoQueue": "true"}});
        key.call(&http, "CreateQueue", create).await.expect(200);
        if cluster.leader(&queue.parse().unwrap(), 0).await == leader {
            break queue;
        }
    };
    let send = async |ids: &[&str]| {
        for id in ids {
            let body = json!({"QueueUrl": queue, "MessageBody": id, "MessageGroupId": "g", "MessageDeduplicationId": id});
            wait_until("a send", || async {
                let sent = key.call(&http, "SendMessage", body.clone()).await;
                sent.is_success()
            })
            .await;
        }
    };
    let has_jumped = async |cluster: &Cluster, node: usize| {
        let time = cluster.clients()[node].cluster_time().await.unwrap();
        time.hold.is_some()
    };
    send(&["before"]).await;
    (0..NODES).for_each(|node| set(cluster.dir(), node, offset));
    // Without pauses, because the other nodes hear of the jump within a heartbeat.
    let jump = async { while !has_jumped(&cluster, leader).await {} };
    tokio::time::timeout(PATIENCE, jump).await.unwrap();
    send(&["after"]).await;
    cluster.kill(&[leader]);
    send(&["before", "after", "meanwhile"]).await;
    for node in (0..NODES).filter(|node| *node != leader) {
        wait_until("the jump", || has_jumped(&cluster, node)).await;
    }
    send(&["later", "before", "after", "meanwhile", "last"]).await;
    wait_until("the last message", || async {
        let read = http.read(&queue).await;
        read.is_success() && read.values().last().is_some_and(|it| it == "last")
    })
    .await;
    let stored = http.read(&queue).await.values();
    assert_eq!(stored, ["before", "after", "meanwhile", "later", "last"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_is_recognised_by_a_new_leader_that_has_yet_to_jump_ahead() {
    leader_fails_amid_a_jump("+2h").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_is_recognised_by_a_new_leader_that_has_yet_to_jump_back() {
    leader_fails_amid_a_jump("-2h").await;
}
