//! The routes behind the console: text search, topic search, load history and topic health.

use serde_json::{Value, json};

use crate::console::{produce, put};
use crate::support::{Node, http, wait_until};
use crate::trio::{Cluster, NAMES};

async fn get(node: &Node, path: &str) -> Value {
    let response = http().get(node.url() + path).send().await.unwrap();
    response.json().await.unwrap()
}

fn each(list: &Value, field: &str) -> Value {
    let items = list.as_array().unwrap().iter();
    items.map(|item| item[field].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn text_is_found_in_keys_headers_and_values_whatever_its_case_and_escapes() {
    let node = Node::start().await;
    put(&node, "eu.Orders", json!({"partitions": 1})).await;
    put(&node, "refunds", json!({})).await;
    let records = json!([
        {"key": "Customer-7", "value": "plain"},
        {"value": {"city": "Orléans"}},
        {"value": r#"{"city": "ORL\u00c9ANS \ud83d\ude00", "url": "a\/b"}"#},
        {"value": "x", "headers": [["trace", "abc123"]]},
        {"value_base64": "/2ZpbmRtZf8="},
        {"value": "ΟΔΟΣ \\u00é \\"},
        {"key": "deleted", "value": null},
    ]);
    produce(&node, "eu.Orders", records).await;
    for (query, offsets) in [
        ("text=customer", json!([0])),
        ("text=orléans", json!([1, 2])),
        ("text=😀", json!([2])),
        ("text=a/b", json!([2])),
        ("text=TRACE", json!([3])),
        ("text=c12", json!([3])),
        ("text=findme", json!([4])),
        ("text=οδος", json!([5])),
        ("text=delete", json!([6])),
        ("text=absent", json!([])),
        ("text=plain&key=other", json!([])),
        ("text=", json!([0, 1, 2, 3, 4, 5, 6])),
    ] {
        let page = get(&node, &format!("/v1/topics/eu.Orders/records?{query}")).await;
        assert_eq!(each(&page["records"], "offset"), offsets, "{query}");
    }
    let found = get(&node, "/v1/topics?contains=order").await;
    assert_eq!(each(&found["topics"], "name"), json!(["eu.Orders"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_reports_the_history_of_all_and_the_topics_that_lost_a_replica() {
    let mut cluster = Cluster::start().await;
    let settings = json!({"partitions": 3, "replication_factor": 3});
    put(&cluster.nodes[0], "orders", settings).await;
    for partition in 0..3 {
        let record = json!([{"partition": partition, "value": "x"}]);
        produce(&cluster.nodes[0], "orders", record).await;
    }
    wait_until("every node has recorded its writes", || async {
        let history = get(&cluster.nodes[0], "/v1/cluster/history").await;
        assert_eq!(
            each(&history["nodes"], "node"),
            json!(["one", "three", "two"])
        );
        history["nodes"].as_array().unwrap().iter().all(|node| {
            node["points"].as_array().unwrap().iter().any(|point| {
                assert_eq!(point["at"].as_i64().unwrap() % 10_000, 0);
                0.0 < point["fsyncs"].as_f64().unwrap()
            })
        })
    })
    .await;
    wait_until("all topics are healthy", || async {
        get(&cluster.nodes[0], "/v1/topic-health").await == json!({"topics": []})
    })
    .await;

    cluster.nodes[2].terminate();
    let orders = json!({
        "name": "orders", "without_leader": 0, "under_replicated": 3, "under_min_in_sync": 0,
    });
    wait_until("the topic is under-replicated", || async {
        let health = get(&cluster.nodes[0], "/v1/topic-health").await;
        health["topics"].as_array().unwrap().contains(&orders)
    })
    .await;
    let history = get(&cluster.nodes[0], "/v1/cluster/history").await;
    assert_eq!(history["missing"], json!([NAMES[2]]));
}
