//! The limits and the pause of a queue, when its coordinator fails.

use serde_json::json;

use super::timers::fully_replicated;
use crate::support::api::Api;
use crate::support::cluster::{Cluster, NODES};

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_and_a_keys_concurrency_outlast_their_coordinator() {
    let mut cluster = Cluster::start().await;
    cluster.topic("t", 3).await;
    let api = Api::of(&cluster.nodes[0]);
    api.put("/v1/queues/t", json!({"key_concurrency": 2, "lock": "1h"}))
        .await;
    fully_replicated(&cluster.nodes[0]).await;
    let records = (0..6).map(|n| json!({"key": "a", "value": n, "partition": n % 2}));
    api.post("/v1/topics/t/records", records.collect()).await;
    let acquire = "/v1/queues/t/acquire";
    let first = api.post(acquire, json!({"wait": "50s"})).await;
    api.post(acquire, json!({"wait": "50s"})).await;
    api.post("/v1/queues/t/pause", json!({})).await;

    let coordinator = cluster.coordinator(&"t".parse().unwrap()).await;
    let api = Api::of(&cluster.nodes[(coordinator + 1) % NODES]);
    cluster.kill(&[coordinator]);
    let keys = |waiting: u64| json!([{"key": "a", "waiting": waiting, "in_flight": 2, "limit": "key_concurrency"}]);
    api.shows("/v1/queues/t/keys", "/keys", keys(4)).await;
    let accept = json!({"accept": [first["messages"][0]["token"]]});
    api.post("/v1/queues/t/acknowledge", accept).await;
    assert_eq!(api.post(acquire, json!({})).await["messages"], json!([]));
    api.shows("/v1/consumer-health", "/consumers/0/state", json!("paused"))
        .await;

    api.post("/v1/queues/t/resume", json!({})).await;
    api.post(acquire, json!({"max": 9, "wait": "50s"})).await;
    api.shows("/v1/queues/t/keys", "/keys", keys(3)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_that_is_set_in_an_incident_holds_for_retries_and_outlasts_its_coordinator() {
    let mut cluster = Cluster::start().await;
    cluster.topic("t", 3).await;
    let api = Api::of(&cluster.nodes[0]);
    api.put("/v1/queues/t", json!({"backoff": "1ms", "lock": "1h"}))
        .await;
    fully_replicated(&cluster.nodes[0]).await;
    api.post(
        "/v1/topics/t/records",
        json!(vec![json!({"key": "a", "value": 1}); 5]),
    )
    .await;
    let acquire = async |api: &Api| {
        let response = api
            .post("/v1/queues/t/acquire", json!({"max": 9, "wait": "50s"}))
            .await;
        response["messages"].as_array().unwrap().clone()
    };
    let failed = Vec::from_iter(
        acquire(&api)
            .await
            .iter()
            .map(|it| json!({"token": it["token"]})),
    );
    api.post("/v1/queues/t/acknowledge", json!({"release": failed}))
        .await;
    api.put("/v1/queues/t", json!({"key_rate": "1/1h"})).await;
    assert_eq!(acquire(&api).await.len(), 1);

    let coordinator = cluster.coordinator(&"t".parse().unwrap()).await;
    let api = Api::of(&cluster.nodes[(coordinator + 1) % NODES]);
    cluster.kill(&[coordinator]);
    let keys = json!([{"key": "a", "waiting": 4, "in_flight": 1, "limit": "key_rate"}]);
    api.shows("/v1/queues/t/keys", "/keys", keys).await;
}
