//! An election of the controller ends on slow disks, and a node that is held out does not win it.

use futures_util::future::join_all;
use pilgrimage::types::TopicName;

use super::PARTITIONS;
use super::meddler::Meddler;
use super::network::others;
use super::slow::is_held_out;
use super::strict::{Producers, Sent};
use crate::support::cluster::{Cluster, NAMES, NODES, Seat, replicated};
use crate::support::{wait_for, wait_until};

/// A cluster with the default timeouts, and a topic.
async fn start() -> (Cluster, TopicName) {
    let cluster = Cluster::adjusted(Seat::detect_failures_quickly).await;
    let topic = "kept".parse().unwrap();
    cluster.create(&topic, replicated()).await;
    (cluster, topic)
}

async fn slow_down(cluster: &Cluster, nodes: &[usize], flush_ms: u32) -> Vec<Meddler> {
    let harm = format!("delay_exit={flush_ms}ms");
    let disks = nodes
        .iter()
        .map(|node| Meddler::attach(cluster.pid(*node), None, &harm));
    join_all(disks).await
}

/// The first controller other than `former` that `witness` sees.
async fn successor(cluster: &Cluster, witness: usize, former: usize) -> String {
    wait_for("another controller", || async {
        let controller = cluster.hasty()[witness].cluster().await.ok()?.controller;
        controller.filter(|name| name != NAMES[former])
    })
    .await
}

/// Waits until every partition takes records, and adds some to `sent`.
async fn write(cluster: &Cluster, node: usize, topic: &TopicName, sent: &mut Sent) {
    for partition in 0..PARTITIONS {
        let path = format!("/v1/topics/{topic}/publish?partition={partition}");
        wait_until("a write", || async {
            let value = uuid::Uuid::new_v4().to_string();
            cluster.caller(node).post(&path, value.into()).await.status == 200
        })
        .await;
    }
    Producers::start([cluster.caller(node)], topic)
        .finish(sent)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: a further drill with slow disks; needs root"]
async fn slow_disks_elect_a_successor_when_the_controller_shuts_down() {
    let (mut cluster, topic) = start().await;
    let (former, mut sent) = (cluster.controller().await, Sent::default());
    let [witness, _] = others(former);
    write(&cluster, witness, &topic, &mut sent).await;
    let disks = slow_down(&cluster, &others(former), 500).await;
    assert!(cluster.terminate(former).await.success());
    successor(&cluster, witness, former).await;
    drop(disks);
    write(&cluster, witness, &topic, &mut sent).await;
    sent.assert_stored(&cluster.clients()[witness], &topic)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: takes minutes, and needs root"]
async fn slow_disks_elect_a_controller_after_a_cold_start_and_after_a_crash() {
    for flush_ms in [200, 500] {
        let ((mut cluster, topic), mut sent) = (start().await, Sent::default());
        write(&cluster, 0, &topic, &mut sent).await;
        let all = Vec::from_iter(0..NODES);
        cluster.kill(&all);
        all.iter().for_each(|node| cluster.spawn(*node));
        let disks = slow_down(&cluster, &all, flush_ms).await;
        // A node responds only once a controller has confirmed its registration.
        cluster.controller().await;
        drop(disks);
        cluster.settled(&topic).await;
        let former = cluster.controller().await;
        let [witness, _] = others(former);
        let disks = slow_down(&cluster, &others(former), flush_ms).await;
        cluster.kill(&[former]);
        successor(&cluster, witness, former).await;
        drop(disks);
        write(&cluster, witness, &topic, &mut sent).await;
        sent.assert_stored(&cluster.clients()[witness], &topic)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: repeats an election, and needs root"]
async fn a_node_that_is_held_out_does_not_succeed_a_controller_that_crashes_or_hangs() {
    for (slow, crashes) in [(0, true), (1, true), (0, false), (1, false)] {
        let (mut cluster, topic) = start().await;
        let former = cluster.controller().await;
        let (slow, healthy) = (others(former)[slow], others(former)[1 - slow]);
        let producers = Producers::start([cluster.caller(healthy)], &topic);
        let _disk = slow_down(&cluster, &[slow], 300).await;
        is_held_out(&cluster, &topic, slow, "a flush of its disk").await;
        producers.finish(&mut Sent::default()).await;
        match crashes {
            true => cluster.kill(&[former]),
            false => cluster.pause(former),
        }
        assert_eq!(successor(&cluster, healthy, former).await, NAMES[healthy]);
    }
}
