//! Bits that change by themselves on the disks: what one copy has lost, the others still have.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use pilgrimage::client::{Client, ProduceOptions, Publish, Read, Start};
use pilgrimage::types::{Acks, Code, Offset, Partition, TopicName, TopicPatch, UncleanElection};
use pilgrimage_storage::{StdDisk, inspect};

use super::PARTITIONS;
use super::run::Run;
use crate::support::Rng;
use crate::support::cluster::{Cluster, NODES, loopback, rounds};
use crate::support::drill_topic::read_all;
use crate::support::keep_deadlines;
use crate::support::wait_until;

/// Nodes that read everything again all the time.
async fn careful() -> Cluster {
    let dir = tempfile::tempdir().unwrap();
    let mut seats = loopback(dir.path());
    for seat in &mut seats {
        seat.environment.extend([
            ("PILGRIMAGE_SCRUB_INTERVAL_MS", "1".to_owned()),
            ("PILGRIMAGE_SCRUB_BYTES_PER_SECOND", "1GB".to_owned()),
        ]);
    }
    Cluster::seated(dir, seats).await
}

fn partition_dir(cluster: &Cluster, node: usize, topic: &str, partition: u32) -> PathBuf {
    let topic = cluster.seats[node].storage.join("topics").join(topic);
    topic.join(partition.to_string())
}

/// Where a bit was changed: node, partition, offset of the batch.
type Changed = Vec<(usize, u32, Offset)>;

/// Changes a bit of one in eight batches, each on one node at most, and only on those in `nodes`. In a long log it
/// changes fewer, so that the repairs of a round do not grow with the rounds before it.
fn rot(cluster: &Cluster, topic: &str, nodes: &[usize], rng: &mut Rng) -> Changed {
    let mut changed = Vec::new();
    for partition in 0..PARTITIONS {
        let mut victims: BTreeMap<u64, usize> = BTreeMap::new();
        for node in 0..NODES {
            let dir = partition_dir(cluster, node, topic, partition);
            let mut found = Vec::new();
            inspect::scan(&StdDisk, &dir, |seen| {
                let base = seen.batch.header.base_offset.0;
                found.push((
                    seen.path.to_owned(),
                    seen.position,
                    base,
                    seen.batch.bytes().len(),
                ));
                true
            })
            .unwrap();
            let last = found.len().saturating_sub(3);
            let one_in = (found.len() / 25).max(8);
            for (n, (path, position, base, len)) in found.into_iter().enumerate() {
                let victim = *victims.entry(base).or_insert_with(|| rng.index(one_in));
                if victim != node || !nodes.contains(&node) {
                    continue;
                }
                // Without its header, nobody knows what the last batch of a log was.
                let spared = if n < last { 0 } else { 128 };
                flip(
                    &path,
                    position + spared + rng.index(len - spared as usize) as u64,
                );
                changed.push((node, partition, Offset(base)));
            }
        }
    }
    changed
}

/// Waits until sound records stand where bits were changed: what is damaged on all copies before any is
/// mended is lost.
async fn mended(cluster: &Cluster, topic: &str, changed: &Changed) {
    wait_until("sound records in the place of damaged ones", || async {
        let mut left = changed.clone();
        for (node, partition) in (0..NODES).flat_map(|n| (0..PARTITIONS).map(move |p| (n, p))) {
            if !left.iter().any(|(n, p, _)| (*n, *p) == (node, partition)) {
                continue;
            }
            let dir = partition_dir(cluster, node, topic, partition);
            let scanned = inspect::scan(&StdDisk, &dir, |seen| {
                let header = &seen.batch.header;
                let there = header.base_offset..header.end_offset();
                left.retain(|(n, p, at)| (*n, *p) != (node, partition) || !there.contains(at));
                true
            });
            // A file may go while it is looked at.
            if scanned.is_err() {
                return false;
            }
        }
        left.is_empty()
    })
    .await;
}

fn flip(path: &Path, at: u64) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1 << (at % 8)], at).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn bits_that_change_on_disks_at_work_are_put_right_by_the_other_copies() {
    let mut run = Run::start("bits that change under load", careful().await).await;
    let id = run.cluster.clients()[0].topic(&run.topic).await.unwrap().id;
    let mut rng = Rng(1);
    for round in 0..rounds(2) {
        // One node's, then all of them.
        let nodes: Vec<usize> = match round % 2 {
            1 => (0..NODES).collect(),
            _ => vec![round / 2 % NODES],
        };
        let mut changed = Changed::new();
        run.strike([], |cluster| changed = rot(cluster, &id, &nodes, &mut rng));
        assert_ne!(changed, []);
        run.progress(20).await;
        mended(&run.cluster, &id, &changed).await;
        run.heals().await;
    }
    run.check().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further drill with corrupt files"]
async fn bits_that_changed_after_a_kill_are_put_right_at_the_next_start() {
    let mut run = Run::start("kill -9 of all, then bits that change", careful().await).await;
    let id = run.cluster.clients()[0].topic(&run.topic).await.unwrap().id;
    let (all, mut rng) = ([0, 1, 2], Rng(2));
    for _ in 0..rounds(2) {
        let mut changed = Changed::new();
        run.strike([], |cluster| {
            cluster.kill(&all);
            changed = rot(cluster, &id, &all, &mut rng);
        });
        assert_ne!(changed, []);
        run.cluster.run(&all).await;
        run.heals().await;
        run.progress(20).await;
        mended(&run.cluster, &id, &changed).await;
    }
    run.check().await;
}

/// Every segment file of every node.
fn segments(cluster: &Cluster, topic: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for (node, partition) in (0..NODES).flat_map(|node| (0..PARTITIONS).map(move |p| (node, p))) {
        for entry in std::fs::read_dir(partition_dir(cluster, node, topic, partition)).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_some_and(|end| end == "log") {
                let bytes = std::fs::read(&path).unwrap();
                files.insert(path, bytes);
            }
        }
    }
    files
}

async fn fill(client: &Client, topic: &TopicName, records: u32) {
    for n in 0..records {
        let options = ProduceOptions {
            partition: Some(Partition(n % PARTITIONS)),
            ..ProduceOptions::default()
        };
        let message = Publish::new(format!("{n} {}", "x".repeat(n as usize % 90)));
        client.publish(topic, &message, &options).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further drill with corrupt files"]
async fn damage_of_nodes_at_rest_is_undone_to_the_last_byte_and_what_is_lost_is_named() {
    let mut cluster = careful().await;
    let client = cluster.clients()[0].clone();
    let mut ids = Vec::new();
    for name in ["kept", "unlucky"] {
        let topic: TopicName = name.parse().unwrap();
        let patch = TopicPatch {
            partitions: Some(PARTITIONS),
            segment_bytes: Some(4096),
            ..TopicPatch::default()
        };
        cluster.create(&topic, patch).await;
        fill(&client, &topic, 120).await;
        ids.push(client.topic(&topic).await.unwrap().id);
    }
    let [kept, unlucky] = ["kept", "unlucky"].map(|name| name.parse::<TopicName>().unwrap());
    let before = read_all(&client, &kept).await;
    for node in 0..NODES {
        assert!(cluster.terminate(node).await.success());
    }
    let whole = segments(&cluster, &ids[0]);
    let (all, mut rng) = ([0, 1, 2], Rng(3));
    let changed = rot(&cluster, &ids[0], &all, &mut rng);
    for path in whole.keys().step_by(5) {
        // The segment's own header.
        flip(path, 40);
    }
    assert_ne!(segments(&cluster, &ids[0]), whole);
    // The same record on every disk.
    for node in 0..NODES {
        let dir = partition_dir(&cluster, node, &ids[1], 1);
        let mut found = None;
        inspect::scan(&StdDisk, &dir, |seen| {
            found = Some((seen.path.to_owned(), seen.position));
            seen.batch.header.base_offset != Offset(7)
        })
        .unwrap();
        let (path, position) = found.unwrap();
        flip(&path, position + 130);
    }

    cluster.run(&all).await;
    cluster.settled(&kept).await;
    wait_until("the files that there were", || async {
        segments(&cluster, &ids[0]) == whole
    })
    .await;
    for reader in cluster.clients() {
        assert_eq!(read_all(reader, &kept).await, before);
    }

    let read = |from| {
        let read = Read {
            from: Start::Offset(Offset(from)),
            ..Read::default()
        };
        let (client, unlucky) = (client.clone(), unlucky.clone());
        async move { client.read(&unlucky, Some(Partition(1)), &read).await }
    };
    wait_until("word that no copy has the record", || async {
        let lost = read(7).await;
        lost.is_err_and(|error| error.code() == Some(Code::RecordCorrupt))
    })
    .await;
    assert_eq!(read(0).await.unwrap().records.len(), 7);
    assert_eq!(read(8).await.unwrap().records.len(), 32);

    // A node that is slow to report is left out of an answer.
    wait_until("all damage to be told", || async {
        let Ok(seen) = client.cluster().await else {
            return false;
        };
        let texts = seen.findings.iter().map(|finding| &finding.text);
        let said = |text: &str| texts.clone().any(|found| found.contains(text));
        let told = said("corrupt on every replica: unlucky/1 at offset 7")
            && (said("was fetched again") || said("were fetched again"));
        let reports = seen.nodes.iter().flat_map(|node| &node.report);
        let ranges = reports.flat_map(|report| &report.damage);
        let repaired = ranges.filter(|range| range.state == "repaired");
        let repaired: u64 = repaired.map(|range| range.to - range.from).sum();
        told && changed.len() as u64 <= repaired
    })
    .await;

    // What is deleted is nobody's worry any more.
    client
        .trim(&unlucky, Partition(1), Offset(30))
        .await
        .unwrap();
    wait_until("the lost record to be forgotten", || async {
        let seen = client.cluster().await;
        seen.is_ok_and(|seen| {
            let mut findings = seen.findings.iter();
            !findings.any(|finding| finding.text.contains("corrupt on every replica"))
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn when_every_copy_has_lost_its_end_the_longest_leads_and_the_others_follow() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    let topic: TopicName = "ends".parse().unwrap();
    let patch = TopicPatch {
        unclean_election: Some(UncleanElection::Balanced),
        ..TopicPatch::default()
    };
    cluster.create(&topic, patch).await;
    let all = TopicPatch {
        min_insync_replicas: Some(3),
        ..TopicPatch::default()
    };
    let altered = cluster.clients()[0].alter_topic(&topic, &all).await;
    assert_eq!(altered.unwrap().min_insync_replicas, 3);
    let leader = cluster.leader(&topic, 0).await;
    let client = cluster.clients()[leader].clone();
    let id = client.topic(&topic).await.unwrap().id;
    let write = async |values: &[&'static str], acks| {
        let options = ProduceOptions {
            acks,
            ..ProduceOptions::default()
        };
        for value in values {
            let message = Publish::new(*value);
            client.publish(&topic, &message, &options).await.unwrap();
        }
    };
    write(&["a", "b", "c"], Acks::All).await;
    for follower in (0..NODES).filter(|node| *node != leader) {
        assert!(cluster.terminate(follower).await.success());
    }
    // Beyond the high watermark, which cannot move before both followers have come past them.
    write(&["d", "e", "lost"], Acks::Leader).await;
    assert!(cluster.terminate(leader).await.success());
    for node in 0..NODES {
        let mut last = None;
        inspect::scan(&StdDisk, &partition_dir(&cluster, node, &id, 0), |seen| {
            last = Some((seen.path.to_owned(), seen.position));
            true
        })
        .unwrap();
        let (path, position) = last.unwrap();
        let file = File::options().write(true).open(path).unwrap();
        file.set_len(position + 50).unwrap();
    }

    cluster.run(&[0, 1, 2]).await;
    cluster.settled(&topic).await;
    write(&["f"], Acks::All).await;
    let values = async |from| {
        let read = Read {
            from: Start::Offset(Offset(from)),
            ..Read::default()
        };
        let page = client.read(&topic, Some(Partition(0)), &read).await.ok()?;
        let values = page.records.iter().flat_map(|record| &record.value);
        Some(values.map(|value| value.get()).collect::<String>())
    };
    wait_until("all that any copy had kept", || async {
        values(0).await.as_deref() == Some(r#""a""b""c""d""e""#)
    })
    .await;
    assert_eq!(values(6).await.as_deref(), Some(r#""f""#));
}
