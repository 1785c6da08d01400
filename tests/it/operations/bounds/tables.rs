//! Traffic that fills the parts for what a node remembers.

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use super::site::{FLOOD, Site, keep_sending};
use crate::support::caller::Reply;
use crate::support::kafka_transactional::Transactional;
use crate::support::server::{NODE_ID, start_node};
use crate::support::{eventually, require, wait_until};

pub(super) async fn topics(site: &Site) {
    let mut names = (0..).map(|number| format!("/v1/topics/t{number}"));
    for partitions in [16, 1] {
        for path in &mut names {
            let reply = site
                .filler
                .http
                .put(&path, json!({"partitions": partitions}))
                .await;
            if !reply.is_success() {
                reply.failed(422, "limit_reached");
                break;
            }
        }
    }
    site.report_full();
}

pub(super) async fn delayed_messages(site: &Site) {
    let (http, records) = (&site.filler.http, vec![json!({"value": 1}); 5_000]);
    let request = http
        .request(Method::POST, FLOOD)
        .header("deliver-after", "1h");
    Reply::to(request.json(&records)).await.success();
    keep_sending(1, async || {
        let acquired = http
            .post("/v1/queues/flood/acquire", json!({"wait": "1s"}))
            .await;
        assert_eq!(acquired.ok()["messages"], json!([]));
    })
    .await;
}

pub(super) async fn rejected_messages(site: &Site) {
    let filler = &site.filler;
    filler.write("flood", 600, json!({"value": 1})).await;
    let tokens = filler.acquire("flood", 600).await;
    assert_eq!(
        filler.acknowledge("flood", json!({"reject": tokens})).await,
        0
    );
    wait_until("the queue to forget its first outcome", || async {
        let is_forgotten = filler
            .acknowledge("flood", json!({"reject": [tokens[0]]}))
            .await
            == 1;
        let (used, size) = site.account().await["outcomes"];
        is_forgotten && used <= size
    })
    .await;
    site.report_full();
}

/// It starts twice as many ids as fit into memory, so that each coordinator gets more than its share.
pub(super) async fn transactional_ids(site: &Site) {
    let client = async |client| {
        let mut kafka = site.filler.kafka().await;
        for number in 0..70 {
            let id = format!("{client}-{number}");
            kafka = Transactional::init(kafka, &id, 60_000).await.unwrap().kafka;
        }
    };
    join_all((0..8).map(client)).await;
    let (used, size) = site.account().await["transactional_ids"];
    assert!(used <= size, "{used} of {size}");
}

/// Writes 8,000 entries, which would take more than twice the part.
pub(super) async fn keys_in_many_partitions(site: &Site) {
    let (filler, path) = (&site.filler, "/v1/topics/wide/records");
    filler.http.create("wide", json!({"partitions": 8})).await;
    let records =
        Value::from_iter((0..8).map(|partition| json!({"partition": partition, "value": 1})));
    let client = async |first| {
        for key in (first..1_000).step_by(8) {
            filler.post_once(path, key, &records).await.success();
        }
    };
    join_all((0..8).map(client)).await;
    eventually("the keys to leave the memory", async || {
        let (used, size) = site.account().await["deduplication"];
        require(used <= size + size / 2, format!("{used} of {size}"))
    })
    .await;
    let retry = filler.post_once(path, 0, &records).await.success();
    assert!(retry.headers.contains_key("idempotent-replayed"));
    site.report_full();
}

pub(super) async fn keyed_transactions(site: &Site) {
    let transaction = json!({"records": {"flood": [{"value": 1}]}});
    for key in 0..u32::MAX {
        site.filler
            .post_once("/v1/transactions", key, &transaction)
            .await
            .success();
    }
}

pub(super) async fn keyed_writes(site: &Site) {
    for key in 0..u32::MAX {
        let records = json!([{"key": key.to_string(), "value": 1}]);
        site.filler.post_once(FLOOD, key, &records).await.success();
    }
}

pub(super) async fn keyed_writes_after_growth(site: &Site) {
    let growth = site.filler.http.request(Method::PATCH, "/v1/topics/flood");
    Reply::to(growth.json(&json!({"partitions": 4})))
        .await
        .success();
    keyed_writes(site).await;
}

/// Keeps the rebalancer from moving a topic's leaders, which the bystander's Kafka client would not follow.
async fn pin(site: &Site, topic: &str, nodes: &[&str]) {
    let path = format!("/v1/topics/{topic}/partitions");
    let partitions = async || {
        site.admin.get(&path).await.ok()["partitions"]
            .as_array()
            .unwrap()
            .clone()
    };
    for number in 0..partitions().await.len() {
        eventually("a placement by hand", async || {
            let replicas = format!("{path}/{number}/replicas");
            let reply = site.admin.put(&replicas, json!({"nodes": nodes})).await;
            require(reply.is_success(), &reply.body)
        })
        .await;
    }
    eventually("the first node to lead", async || {
        let all = partitions().await;
        require(all.iter().all(|it| it["leader"] == NODE_ID), json!(all))
    })
    .await;
}

/// A new replica of a trimmed log gets the keys of the deleted records as a snapshot.
pub(super) async fn new_replicas(site: &Site) {
    let (filler, partition) = (&site.filler, "/v1/topics/trimmed/partitions/0");
    filler
        .http
        .create(
            "trimmed",
            json!({"replication_factor": 1, "segment_bytes": 4096}),
        )
        .await;
    for key in 0..100 {
        filler
            .post_once("/v1/topics/trimmed/records", key, &json!([{"value": 1}]))
            .await
            .success();
    }
    filler
        .http
        .delete(&format!("{partition}/records?before=99"))
        .await
        .success();
    for topic in ["orders", "jobs", "events", "trimmed"] {
        pin(site, topic, &[NODE_ID]).await;
    }
    let secret = site.node.storage().join("cluster.key");
    let joining = [
        "--join",
        site.node.peers(),
        "--cluster-secret-file",
        secret.to_str().unwrap(),
    ];
    let _second = start_node(site.dir.path(), "two", &joining).await;
    pin(site, "__groups", &[NODE_ID, "two"]).await;
    eventually("a second replica", async || {
        let change = filler.http.request(Method::PATCH, "/v1/topics/trimmed");
        let reply = Reply::to(change.json(&json!({"replication_factor": 2}))).await;
        require(reply.is_success(), &reply.body)
    })
    .await;
    std::future::pending().await
}
