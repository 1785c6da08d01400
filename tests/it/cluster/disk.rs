//! Disks that are full or fail: each node has a small file system of its own, and strace
//! makes its system calls fail.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pilgrimage::client::{ProduceOptions, Publish};
use pilgrimage::types::{Offset, Partition, TopicName, TopicPatch};
use serde_json::json;

use super::PARTITIONS;
use super::apart::{apart, done};
use super::meddler::Meddler;
use super::run::Run;
use super::slow::{has_metric, reports};
use crate::queues::results::full_disk::finish_in_each_way;
use crate::support::api::Api;
use crate::support::cluster::{Cluster, NAMES, NODES, loopback, replicated, rounds};
use crate::support::jobs::{QUEUE, RESULTS, running};
use crate::support::keep_deadlines;
use crate::support::wait_until;

/// What the file system of a node holds.
const SIZE: &str = "96m";

async fn on_small_disks() -> Cluster {
    let dir = tempfile::tempdir().unwrap();
    let seats = loopback(dir.path());
    for seat in &seats {
        let storage = seat.storage.display();
        done(&format!("mkdir {storage}"));
        done(&format!("mount -t tmpfs -o size={SIZE} tmpfs {storage}"));
    }
    Cluster::seated(dir, seats).await
}

/// Takes room until only `left` bytes are free, and never more for a moment: a node that finds no room gives up the
/// ballast of its metadata, which would add to what is left.
fn fill(storage: &Path, left: u64) {
    let path = storage.join("filler");
    let mut filler = File::options()
        .create(true)
        .append(true)
        .open(path)
        .unwrap();
    let free = || {
        let disk = rustix::fs::statvfs(storage).unwrap();
        disk.f_bavail * disk.f_frsize
    };
    while left < free() && filler.write_all(&[0; 4096]).is_ok() {}
}

#[test]
#[ignore = "needs root"]
fn full_disks_refuse_and_recover_by_themselves_and_lose_nothing() {
    keep_deadlines();
    let name = "cluster::disk::full_disks_refuse_and_recover_by_themselves_and_lose_nothing";
    apart(name, &["mount", "unshare"], || async {
        let mut run = Run::start("full disks", on_small_disks().await).await;
        for round in 0..rounds(4) {
            let leader = run
                .cluster
                .leader(&run.topic, round as u32 % PARTITIONS)
                .await;
            let controller = run.cluster.controller().await;
            let victim = [leader, controller, (leader + 1) % NODES][round % 3];
            let storage = run.cluster.seats[victim].storage.clone();
            // Room for the metadata in one round, for nothing in the next.
            let left = (round as u64 % 2) * (3 << 20);
            run.strike([], |_| fill(&storage, left));
            run.lasting(Duration::from_secs(2)).await;
            std::fs::remove_file(storage.join("filler")).unwrap();
            run.heals().await;
            run.progress(20).await;
        }
        run.check().await;
    });
}

#[test]
#[ignore = "needs root"]
fn a_lower_limit_frees_the_full_disk_of_a_follower() {
    let name = "cluster::disk::a_lower_limit_frees_the_full_disk_of_a_follower";
    apart(name, &["mount", "unshare"], || async {
        let cluster = on_small_disks().await;
        let (topic, mut patch): (TopicName, _) = ("logs".parse().unwrap(), replicated());
        patch.partitions = Some(1);
        let client = &cluster.clients()[0];
        client.create_topic(&topic, &patch).await.unwrap();
        let (record, options) = (Publish::new(vec![1; 1 << 19]), ProduceOptions::default());
        for _ in 0..40 {
            client.publish(&topic, &record, &options).await.unwrap();
        }
        let leader = cluster.leader(&topic, 0).await;
        let follower = (leader + 1) % NODES;
        fill(&cluster.seats[follower].storage, 0);
        has_metric(&cluster.caller(follower), "full", 1).await;
        let client = &cluster.clients()[leader];
        let lower = TopicPatch {
            retention_bytes: Some(Some(2 << 20)),
            ..TopicPatch::default()
        };
        client.alter_topic(&topic, &lower).await.unwrap();
        has_metric(&cluster.caller(follower), "full", 0).await;
        let path = "/v1/topics/logs/partitions/0/records/36";
        cluster.caller(follower).get(path).await.expect(200);
    });
}

#[test]
#[ignore = "needs root"]
fn jobs_are_finished_through_a_full_node_and_on_nearly_full_ones() {
    let name = "cluster::disk::jobs_are_finished_through_a_full_node_and_on_nearly_full_ones";
    apart(name, &["mount", "unshare"], || async {
        let cluster = on_small_disks().await;
        let apis = [0, 1, 2].map(|node| Api {
            caller: cluster.caller(node),
        });
        apis[0].put(QUEUE, json!({"dead_letter": "failed"})).await;
        for topic in [RESULTS, "failed", "receipts"] {
            apis[0].put(&format!("/v1/topics/{topic}"), json!({})).await;
            apis[0].in_sync(topic, NODES).await;
        }
        apis[0].in_sync("__groups", NODES).await;
        let jobs = running(&apis[0], 3 * (NODES + 1)).await;
        let mut jobs = jobs.chunks(3);
        let storage = |node: usize| cluster.seats[node].storage.clone();

        fill(&storage(2), 2 << 20);
        has_metric(&apis[2].caller, "full", 1).await;
        finish_in_each_way(&apis[2], jobs.next().unwrap()).await;
        std::fs::remove_file(storage(2).join("filler")).unwrap();

        for (api, jobs) in apis.iter().zip(jobs) {
            let unrelated = json!({"records": {"receipts": [{"value": 1}]}});
            wait_until("new work to be refused", || async {
                // This is just below the reserve, so take again whatever a node has freed.
                (0..NODES).for_each(|node| fill(&storage(node), 7 << 20));
                api.caller
                    .post("/v1/transactions", unrelated.clone())
                    .await
                    .status
                    == 507
            })
            .await;
            finish_in_each_way(api, jobs).await;
        }
    });
}

#[test]
#[ignore = "soak: a further drill with a full disk; needs root"]
fn a_full_disk_is_held_out_and_new_partitions_start_without_it() {
    let name = "cluster::disk::a_full_disk_is_held_out_and_new_partitions_start_without_it";
    apart(name, &["mount", "unshare"], || async {
        let cluster = on_small_disks().await;
        let full = cluster.controller().await;
        let (name, other) = (NAMES[full], (full + 1) % NODES);
        fill(&cluster.seats[full].storage, 2 << 20);
        let finding = format!("the disk of node {name} is full");
        reports(&cluster.caller(other), &finding).await;
        has_metric(&cluster.caller(full), "full", 1).await;
        let client = &cluster.clients()[other];
        for (topic, factor) in [("pair", 2), ("triple", 3)] {
            let (topic, mut patch) = (topic.parse().unwrap(), replicated());
            patch.replication_factor = Some(factor);
            client.create_topic(&topic, &patch).await.unwrap();
            for partition in client.partitions(&topic).await.unwrap().partitions {
                assert!(partition.isr.iter().all(|it| it != name), "{partition:?}");
                assert_eq!(partition.replicas.iter().any(|it| it == name), factor == 3);
            }
        }
    });
}

#[test]
#[ignore = "soak: a further drill with a full disk; needs root"]
fn a_copy_leaves_room_on_its_disk_and_goes_on_when_there_is_more() {
    let name = "cluster::disk::a_copy_leaves_room_on_its_disk_and_goes_on_when_there_is_more";
    apart(name, &["mount", "unshare"], || async {
        let dir = tempfile::tempdir().unwrap();
        let seats = loopback(dir.path());
        let small = seats[2].storage.clone();
        done(&format!("mkdir {}", small.display()));
        done(&format!(
            "mount -t tmpfs -o size={SIZE} tmpfs {}",
            small.display()
        ));
        let cluster = Cluster::seated(dir, seats).await;
        let client = &cluster.clients()[0];
        let topic: TopicName = "large".parse().unwrap();
        let patch = TopicPatch {
            segment_bytes: Some(4 << 20),
            ..TopicPatch::default()
        };
        cluster.create(&topic, patch).await;
        client
            .elect(&topic, Partition(0), &NAMES[0].parse().unwrap(), false)
            .await
            .unwrap();
        let value = Publish::new("x".repeat(512 * 1024));
        let options = ProduceOptions::default();
        for sent in 0.. {
            assert!(sent < 1_000, "500 MiB fit on a disk of {SIZE}");
            client.publish(&topic, &value, &options).await.unwrap();
            let list = client.partitions(&topic).await.unwrap();
            if list.partitions[0].isr.len() == 2 {
                break;
            }
        }
        let nodes = client.cluster().await.unwrap().nodes;
        let left = nodes.iter().find(|node| node.name == NAMES[2]).unwrap();
        let left = left.report.as_ref().unwrap().disk_free;
        assert!((1 << 20) < left && left < 8 << 20, "{left} bytes");
        client
            .trim(&topic, Partition(0), Offset(150))
            .await
            .unwrap();
        cluster.settled(&topic).await;
    });
}

/// The file that a node appends to.
fn newest_segment(storage: &Path, topic: &str, partition: u32) -> PathBuf {
    let dir = storage
        .join("topics")
        .join(topic)
        .join(partition.to_string());
    let names = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let segments = names.filter(|path| path.extension().is_some_and(|end| end == "log"));
    segments.max().unwrap()
}

/// So large that no second one is begun.
const SEGMENT: u64 = 64 << 20;

#[test]
#[ignore = "needs root"]
fn a_disk_that_fails_to_flush_loses_nothing_that_was_acknowledged() {
    keep_deadlines();
    let name = "cluster::disk::a_disk_that_fails_to_flush_loses_nothing_that_was_acknowledged";
    apart(name, &["strace", "unshare"], || async {
        let cluster = Cluster::start().await;
        let mut run = Run::with_segments("flushes that fail", cluster, SEGMENT).await;
        let described = run.cluster.clients()[0].topic(&run.topic).await;
        let id = described.unwrap().id;
        for round in 0..rounds(2) {
            let partition = round as u32 % PARTITIONS;
            let leader = run.cluster.leader(&run.topic, partition).await;
            let victim = [(leader + 1) % NODES, leader][round % 2];
            let storage = run.cluster.seats[victim].storage.clone();
            let file = newest_segment(&storage, &id, partition);
            let meddler = Meddler::attach(run.cluster.pid(victim), Some(&file), "error=EIO").await;
            meddler.harms().await;
            // D1: who cannot write any more does not go on leading, and nothing waits for it.
            let client = &run.cluster.clients()[(victim + 1) % NODES];
            wait_until("the others to go on without it", || async {
                let list = client.partitions(&run.topic).await;
                list.is_ok_and(|list| {
                    let at = &list.partitions[partition as usize];
                    let gone = !at.isr.iter().any(|name| name == NAMES[victim]);
                    gone && at
                        .leader
                        .as_deref()
                        .is_some_and(|name| name != NAMES[victim])
                })
            })
            .await;
            // What was not flushed is gone with the power, as far as anybody knows.
            run.strike([], |cluster| cluster.kill(&[victim]));
            drop(meddler);
            run.cluster.run(&[victim]).await;
            run.heals().await;
            run.progress(20).await;
        }
        run.check().await;
    });
}
