//! A queue whose coordinators, and the leaders of whose messages, are killed and sleep.

use pilgrimage::types::{TopicName, TopicPatch};

use super::PARTITIONS;
use crate::consumers::pipeline::RECORDS;
use crate::queues::faults::Work;
use crate::support::cluster::{Cluster, rounds};
use crate::support::keep_deadlines;

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_whose_nodes_die_and_sleep_hands_out_everything_until_it_is_done() {
    keep_deadlines();
    let mut cluster = Cluster::start().await;
    let topic: TopicName = "work".parse().unwrap();
    let patch = TopicPatch {
        partitions: Some(PARTITIONS),
        ..TopicPatch::default()
    };
    cluster.create(&topic, patch).await;
    let client = cluster.clients()[0].clone();
    let urls = cluster
        .clients()
        .iter()
        .map(|client| client.url().to_owned());
    let mut work = Work::start(&client, urls).await;
    for round in 0..rounds(2) {
        work.send(&client).await;
        work.progress(RECORDS / 4).await;
        work.replace_one();
        let progress = work.progress(RECORDS / 4);
        cluster.suffer(round, &topic, &work.queue, progress).await;
        cluster.settled(&topic).await;
    }
    work.check(&client).await;
}
