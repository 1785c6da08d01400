//! What a Kafka producer from before a restore is told when it commits.

use serde_json::json;

use super::site::{Member, Site};
use crate::kafka::wire::kafka_address;
use crate::support::kafka::Connection;
use crate::support::kafka_transactional::Transactional;

const KAFKA: &str = "--kafka-listen 0";
/// Flink continues after the first of these codes, and stops at the second.
const FENCED: i16 = 90;
const UNKNOWN_PRODUCER: i16 = 49;

async fn commit(node: &Member, producer: &mut Transactional) -> i16 {
    producer.kafka = Connection::open(&kafka_address(&node.caller).await).await;
    producer.end(true).await
}

async fn committed(node: &Member, id: &str) -> Transactional {
    let mut producer = Transactional::start(&node.caller, id).await;
    producer.write("t", "k", id).await;
    assert_eq!(producer.end(true).await, 0);
    producer
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_commit_lets_flink_resume_and_a_lost_one_never_succeeds() {
    let mut site = Site::with_directory();
    let mut node = site.start("one", KAFKA).await;
    node.create("t", json!({})).await;
    let mut done = committed(&node, "done").await;
    let mut ahead = committed(&node, "ahead").await;
    let mut replaced = committed(&node, "pooled").await;
    let mut open = Transactional::start(&node.caller, "pooled").await;
    open.write("t", "k", "open").await;
    site.run_at(&node, "backup backup").await.ok();
    ahead.write("t", "k", "later").await;
    assert_eq!(ahead.end(true).await, 0);
    let mut late = committed(&node, "late").await;
    assert!(node.process.terminate().success());

    let mut check = async |node: Member, values: &[&str], of_late| {
        assert_eq!(commit(&node, &mut open).await, UNKNOWN_PRODUCER);
        assert_eq!(commit(&node, &mut late).await, of_late);
        for producer in [&mut done, &mut ahead, &mut replaced] {
            assert_eq!(commit(&node, producer).await, FENCED);
        }
        assert_eq!(node.caller.read("t").await.values(), values);
        // Flink may resume from one savepoint twice.
        let mut successor = Transactional::start(&node.caller, "done").await;
        successor.write("t", "k", "next").await;
        assert_eq!(
            (commit(&node, &mut done).await, successor.end(false).await),
            (FENCED, 0)
        );
        node.destroy();
    };
    let values = ["done", "ahead", "pooled", "later", "late"];
    let node = site.start("new", &format!("{KAFKA} --restore")).await;
    check(node, &values, FENCED).await;
    site.store = None;
    site.run("restore backup --storage newer").ok();
    check(
        site.start("newer", KAFKA).await,
        &values[..3],
        UNKNOWN_PRODUCER,
    )
    .await;
}
