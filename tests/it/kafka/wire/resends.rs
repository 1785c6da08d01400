//! A transaction's batch is never acknowledged as the duplicate of an aborted one.

use pilgrimage_kafka_wire::messages::FindCoordinatorRequest;
use serde_json::json;

use super::{Server, kafka_address};
use crate::support::caller::Caller;
use crate::support::cluster::{Cluster, NAMES, all_in_sync, replicated};
use crate::support::kafka::Connection;
use crate::support::kafka_transactional::Transactional;
use crate::support::wait_for;

/// `UNKNOWN_PRODUCER_ID`, from which librdkafka recovers.
const MUST_ABORT: i16 = 59;

#[tokio::test]
async fn only_a_retry_within_its_transaction_is_a_duplicate_also_after_a_kill() {
    let mut server = Server::start().await;
    server.http.topic("t", &[]).await;
    let mut producer = Transactional::start(&server.http, "a").await;
    // More batches than a partition remembers.
    for _ in 0..20 {
        producer.write("t", "k", "a").await;
    }
    assert_eq!(producer.produce_at("t", 20, "k", &["a", "b"]).await, 0);
    assert_eq!((producer.end(false).await, producer.add("t").await), (0, 0));
    let resends: [(i32, &[&str]); 7] = [
        (20, &["a", "b"]),
        (20, &["a"]),
        (20, &["a", "b", "c"]),
        (20, &["a", "c"]),
        (21, &["b"]),
        (19, &["a"]),
        (0, &["a"]),
    ];
    for restarts in [false, false, true] {
        if restarts {
            server.node.kill();
            server = Server::start_in(server.dir, &[]).await;
            producer.kafka = server.connect().await;
        }
        for (sequence, values) in resends {
            let code = producer.produce_at("t", sequence, "k", values).await;
            assert_eq!(code, MUST_ABORT, "{sequence} {values:?}");
        }
        assert_eq!(producer.produce_at("t", 22, "k", &["once"]).await, 0);
    }
    assert_eq!(producer.end(true).await, 0);
    assert_eq!(server.http.read("t").await.values(), ["once"]);
}

/// The index of the node that leads partition 0 of `t`, once that is not `former`, and its address.
async fn leader(cluster: &Cluster, former: Option<usize>) -> (usize, String) {
    let http = Caller::anonymous(&cluster.nodes[former.map_or(0, |it| (it + 1) % 3)]);
    let index = wait_for("a leader", || async {
        let listed = http.get("/v1/topics/t/partitions").await.json();
        let index = NAMES
            .iter()
            .position(|name| listed["partitions"][0]["leader"] == *name);
        index.filter(|_| index != former)
    })
    .await;
    (index, kafka_address(&http.at(&cluster.nodes[index])).await)
}

#[tokio::test]
async fn a_new_leader_tells_a_retry_from_the_resend_of_an_aborted_batch() {
    let mut cluster = Cluster::start_with(&["--kafka-listen", "0"]).await;
    let http = Caller::anonymous(&cluster.nodes[0]);
    http.put("/v1/topics/t", json!(replicated()))
        .await
        .success();
    all_in_sync(&cluster.nodes[0].client(), &"t".parse().unwrap()).await;
    let (first, address) = leader(&cluster, None).await;
    let id = wait_for("an id that the leader coordinates", || async {
        let mut kafka = Connection::open(&address).await;
        for key in (0..32).map(|number| number.to_string()) {
            let find = FindCoordinatorRequest {
                key,
                key_type: 1,
                ..Default::default()
            };
            let found = kafka.call_in(3, &find).await;
            if format!("{}:{}", found.host, found.port) == address {
                return Some(find.key);
            }
        }
        None
    })
    .await;
    let mut producer = Transactional::start(&http.at(&cluster.nodes[first]), &id).await;
    producer.write("t", "k", "aborted").await;
    assert_eq!(producer.end(false).await, 0);
    producer.write("t", "k", "open").await;

    cluster.nodes[first].kill();
    producer.kafka = Connection::open(&leader(&cluster, Some(first)).await.1).await;
    assert_eq!(
        producer.produce_at("t", 0, "k", &["aborted"]).await,
        MUST_ABORT
    );
    assert_eq!(producer.produce_at("t", 1, "k", &["open"]).await, 0);
    assert_eq!(producer.kafka.offset("t", -1).await.offset, 3);
}
