//! Restoring copies of data directories: it is never silent, and no id is issued twice.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use pilgrimage::types::TopicName;
use rustix::process::{Pid, Signal, WaitOptions, waitpid};
use serde_json::{Value, json};

use super::PARTITIONS;
use crate::support::caller::Caller;
use crate::support::cluster::{Cluster, NODES, replicated};
use crate::support::drill_topic::read_all;
use crate::support::{Node, command, keep_deadlines, snapshot, wait_until};

fn copy(from: &Path, to: &Path) {
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

fn back_up(storage: &Path) {
    copy(storage, &storage.with_extension("backup"));
}

fn restore(storage: &Path) {
    std::fs::remove_dir_all(storage).unwrap();
    copy(&storage.with_extension("backup"), storage);
}

fn topic() -> TopicName {
    "kept".parse().unwrap()
}

/// Writes `value` to every partition.
async fn write(caller: &Caller, value: &str) {
    let records: Value = (0..PARTITIONS)
        .map(|partition| json!({"partition": partition, "value": value}))
        .collect();
    caller
        .post("/v1/topics/kept/records", json!({"records": records}))
        .await
        .expect(200);
}

async fn end_position(caller: &Caller) -> String {
    caller.read("kept").await.expect(200).field("next")
}

async fn assert_truncated(caller: &Caller, position: &str) {
    let reply = caller
        .get(&format!("/v1/topics/kept/records?from={position}"))
        .await;
    assert_eq!(reply.json()["code"], "log_truncated", "{reply:?}");
}

/// A new producer id, schema id and delivery token.
async fn issue_ids(caller: &Caller, name: &str) -> [Value; 3] {
    let schema = json!({"type": "fixed", "name": name, "size": 1}).to_string();
    let path = format!("/subjects/{name}/versions");
    caller.publish("jobs", name).await.success();
    let ids = [
        caller.post("/v1/producers", json!({})).await.json()["id"].take(),
        caller.post(&path, json!({"schema": schema})).await.json()["id"].take(),
        caller
            .post("/v1/queues/jobs/acquire", json!({}))
            .await
            .json()["messages"][0]["token"]
            .take(),
    ];
    assert!(!ids.contains(&Value::Null), "{ids:?}");
    ids
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_tells_readers_of_the_loss_and_issues_no_id_twice() {
    let dir = tempfile::tempdir().unwrap();
    let storage = dir.path().join("data");
    let mut node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    caller.topic("kept", &["kept"]).await;
    issue_ids(&caller, "first").await;
    let kept = end_position(&caller).await;
    assert!(node.terminate().success());
    back_up(&storage);

    // The original, then two restores of the same backup.
    let (mut lost_ids, mut lost_positions) = (Vec::new(), Vec::<String>::new());
    for life in ["original", "restored", "again"] {
        let mut node = Node::start_in(&storage, &[]).await;
        let caller = Caller::anonymous(&node);
        for _ in 0..2 + lost_positions.len() {
            caller.publish("kept", life).await.success();
        }
        for position in &lost_positions {
            assert_truncated(&caller, position).await;
        }
        let page = caller
            .get(&format!("/v1/topics/kept/records?from={kept}"))
            .await;
        assert_eq!(page.values(), vec![life; 2 + lost_positions.len()]);
        let ids = issue_ids(&caller, life).await;
        for lost in &lost_ids {
            assert!(
                std::iter::zip(&ids, lost).all(|(new, old)| new != old),
                "{ids:?} {lost:?}"
            );
        }
        lost_ids.push(ids);
        lost_positions.push(end_position(&caller).await);
        node.kill();
        restore(&storage);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_snapshot_of_a_running_node_issues_no_id_twice_and_keeps_its_own() {
    keep_deadlines();
    let dir = tempfile::tempdir().unwrap();
    let storage = dir.path().join("data");
    let mut node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    caller.topic("kept", &["kept"]).await;
    caller.topic("jobs", &[]).await;
    let [.., held] = issue_ids(&caller, "first").await;
    let kept = end_position(&caller).await;
    node.signal(Signal::STOP);
    // The other threads go on writing until one of them has handled the signal.
    let pid = Pid::from_raw(node.pid().try_into().unwrap());
    waitpid(pid, WaitOptions::UNTRACED).unwrap();
    snapshot::take(&storage);
    node.signal(Signal::CONT);

    // It is lost in the epoch of the snapshot.
    caller.publish("kept", "lost").await.success();
    let lost = end_position(&caller).await;
    let [lost_producer, _, lost_token] = issue_ids(&caller, "lost").await;
    node.kill();
    snapshot::put_back(&storage).await;

    let mut node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    caller.publish("kept", "new").await.success();
    let [producer, _, token] = issue_ids(&caller, "new").await;
    assert!(lost_producer.as_u64() < producer.as_u64(), "{producer}");
    assert_ne!(token, lost_token);
    let new = end_position(&caller).await;
    node.kill();

    // An ordinary restart changes none of that.
    let node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    caller.publish("kept", "newer").await.success();
    assert_truncated(&caller, &lost).await;
    for (from, values) in [(kept, &["new", "newer"][..]), (new, &["newer"][..])] {
        let page = caller
            .get(&format!("/v1/topics/kept/records?from={from}"))
            .await;
        assert_eq!(page.values(), values);
    }
    let accept = json!({"accept": [held, token]});
    let accepted = caller
        .post("/v1/queues/jobs/acknowledge", accept)
        .await
        .success();
    assert!(!accepted.body.contains("lock_lost"), "{accepted:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_returns_to_its_snapshots_tells_readers_of_the_loss() {
    keep_deadlines();
    let (mut cluster, topic) = (Cluster::start().await, topic());
    cluster.create(&topic, replicated()).await;
    write(&cluster.caller(0), "kept").await;
    let kept = end_position(&cluster.caller(0)).await;
    cluster.kill(&[0, 1, 2]);
    cluster
        .seats
        .iter()
        .for_each(|seat| snapshot::take(&seat.storage));
    cluster.run(&[0, 1, 2]).await;
    cluster.settled(&topic).await;
    write(&cluster.caller(0), "lost").await;
    let lost = end_position(&cluster.caller(0)).await;
    cluster.kill(&[0, 1, 2]);
    for seat in cluster.seats.iter() {
        snapshot::put_back(&seat.storage).await;
    }

    cluster.run(&[0, 1, 2]).await;
    cluster.settled(&topic).await;
    write(&cluster.caller(1), "new").await;
    for node in 0..NODES {
        let caller = cluster.caller(node);
        assert_truncated(&caller, &lost).await;
        let page = caller
            .get(&format!("/v1/topics/kept/records?from={kept}"))
            .await;
        assert_eq!(page.values(), ["new"; PARTITIONS as usize]);
    }
}

/// The poll that commits the page `polled`.
fn committing(polled: &Value) -> Value {
    json!({"member": polled["member"], "generation": polled["generation"], "commit": polled["next"]})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_from_before_a_restore_cannot_commit_past_new_records() {
    const POLL: &str = "/v1/groups/readers/poll";
    let dir = tempfile::tempdir().unwrap();
    let storage = dir.path().join("data");
    let join = json!({"topics": ["kept"], "session_timeout": "10m"});
    let mut node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    caller.topic("kept", &["kept"]).await;
    let polled = caller.post(POLL, join.clone()).await.expect(200).json();
    caller.post(POLL, committing(&polled)).await.expect(200);
    assert!(node.terminate().success());
    back_up(&storage);

    let mut node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    caller.publish("kept", "lost").await.success();
    let lost = caller.post(POLL, committing(&polled)).await.expect(200);
    assert_eq!(lost.values(), ["lost"]);
    node.kill();
    restore(&storage);

    let node = Node::start_in(&storage, &[]).await;
    let caller = Caller::anonymous(&node);
    caller.publish("kept", "new").await.success();
    let refused = caller.post(POLL, committing(&lost.json())).await;
    assert_eq!(refused.json()["code"], "unknown_member", "{refused:?}");
    // Members that join after the restore stay, also in a new group.
    for (path, values) in [
        (POLL, &["new"][..]),
        ("/v1/groups/later/poll", &["kept", "new"][..]),
    ] {
        let page = caller.post(path, join.clone()).await.expect(200);
        assert_eq!(page.values(), values);
        let commit = committing(&page.json());
        caller.post(path, commit).await.expect(200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_directory_is_no_restore_but_a_copied_one_is() {
    let dir = tempfile::tempdir().unwrap();
    let [before, after] = ["before", "after"].map(|name| dir.path().join(name));
    let next_schema_id = async |storage: &Path, name: &str| {
        let mut node = Node::start_in(storage, &[]).await;
        let [_, id, _] = issue_ids(&Caller::anonymous(&node), name).await;
        assert!(node.terminate().success());
        id.as_u64().unwrap()
    };
    assert_eq!(next_schema_id(&before, "a").await, 1);
    std::fs::rename(&before, &after).unwrap();
    assert_eq!(next_schema_id(&after, "b").await, 2);
    back_up(&after);
    restore(&after);
    let skipped = next_schema_id(&after, "c").await;
    assert!(100_000 < skipped);
    assert_eq!(next_schema_id(&after, "d").await, skipped + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_without_replication_does_not_delay_a_restore() {
    keep_deadlines();
    let (mut cluster, topic) = (Cluster::start().await, topic());
    cluster.create(&topic, replicated()).await;
    // The first node that goes on can elect its partition of this topic before the others have registered.
    let single = json!({"partitions": NODES, "replication_factor": 1});
    let caller = cluster.caller(0);
    caller.put("/v1/topics/single", single).await.success();
    let join = json!({"topics": ["single"]});
    caller.post("/v1/groups/readers/poll", join).await.success();
    cluster.kill(&[0, 1, 2]);
    for seat in cluster.seats.iter() {
        back_up(&seat.storage);
        restore(&seat.storage);
    }
    let began = Instant::now();
    cluster.run(&[0, 1, 2]).await;
    cluster.settled(&topic).await;
    // Ten failed attempts to reset the groups take 50 s.
    assert!(began.elapsed() < Duration::from_secs(45));
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_taken_in_turn_restore_a_cluster_from_the_newest_replicas() {
    keep_deadlines();
    let (mut cluster, topic) = (Cluster::start().await, topic());
    cluster.create(&topic, replicated()).await;
    for node in 0..NODES {
        write(&cluster.caller(node), &node.to_string()).await;
        assert!(cluster.terminate(node).await.success());
        back_up(&cluster.seats[node].storage);
        cluster.run(&[node]).await;
        cluster.settled(&topic).await;
    }
    write(&cluster.caller(0), "lost").await;
    let lost = end_position(&cluster.caller(0)).await;
    cluster.kill(&[0, 1, 2]);
    cluster.seats.iter().for_each(|seat| restore(&seat.storage));

    // The older copies do not go on without the newest.
    cluster.spawn(0);
    cluster.spawn(1);
    wait_until("the node to say what it waits for", || async {
        let health = cluster.hasty()[1].readyz().await;
        format!("{health:?}").contains("three. To go on without them")
    })
    .await;
    cluster.run(&[2]).await;
    cluster.settled(&topic).await;
    write(&cluster.caller(1), "new").await;
    write(&cluster.caller(0), "newer").await;
    for node in 0..NODES {
        for values in read_all(&cluster.clients()[node], &topic)
            .await
            .into_values()
        {
            assert_eq!(values, ["0", "1", "2", "new", "newer"]);
        }
        assert_truncated(&cluster.caller(node), &lost).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lone_survivor_of_a_recovery_serves_every_acknowledged_record() {
    keep_deadlines();
    let (mut cluster, topic) = (Cluster::start().await, topic());
    cluster.create(&topic, replicated()).await;
    let sent: Vec<_> = (0..10).map(|number| number.to_string()).collect();
    for value in &sent {
        write(&cluster.caller(0), value).await;
    }
    cluster.kill(&[0, 1, 2]);
    let mut recover = command(cluster.dir());
    recover
        .args(["cluster", "recover", "--yes", "--storage"])
        .arg(&cluster.seats[2].storage);
    assert!(recover.output().unwrap().status.success());
    cluster.joins = false;
    cluster.run(&[2]).await;
    wait_until("every record to be served", || async {
        let log = read_all(&cluster.clients()[2], &topic).await;
        log.into_values().all(|values| values == sent)
    })
    .await;
    // One replica is still too few for a write.
    let refused = cluster.caller(2).publish("kept", "late").await;
    assert_eq!(refused.json()["code"], "not_enough_replicas", "{refused:?}");
}
