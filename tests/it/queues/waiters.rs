//! Workers on any node are woken, and acknowledge with their next acquire.

use futures_util::future::join_all;
use serde_json::json;

use crate::support::api::Api;
use crate::support::cluster::Cluster;

const WORKERS: usize = 12;
const ACQUIRE: &str = "/v1/queues/jobs/acquire";

/// Takes two messages of one key in a row. Without wake-ups, the last workers' waits would end before their turn.
async fn work_twice(api: &Api) {
    let first = api.post(ACQUIRE, json!({"wait": "25s"})).await;
    let accept = json!({"accept": [first["messages"][0]["token"]]});
    let second = api
        .post(ACQUIRE, json!({"wait": "25s", "acknowledge": accept}))
        .await;
    assert_eq!(second["acknowledged"], 1, "{second}");
    let accept = json!({"accept": [second["messages"][0]["token"]]});
    let last = api.post("/v1/queues/jobs/acknowledge", accept).await;
    assert_eq!(last, json!({"acknowledged": 1, "lost": []}));
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_on_any_node_pass_a_key_on_to_each_other() {
    let cluster = Cluster::start().await;
    cluster.topic("jobs", 1).await;
    for node in &cluster.nodes {
        let api = Api::of(node);
        api.put("/v1/queues/jobs", json!({"key_ordered": true}))
            .await;
        let jobs = vec![json!({"key": "k", "value": "job"}); 2 * WORKERS];
        api.post("/v1/topics/jobs/records", json!(jobs)).await;
        join_all((0..WORKERS).map(|_| work_twice(&api))).await;
    }
}
