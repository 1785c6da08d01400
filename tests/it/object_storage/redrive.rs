//! A redrive finds the records of its key in the bucket.

use serde_json::json;

use super::site::Site;
use crate::support::api::list;

#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_that_is_only_in_the_store_keeps_its_reminder_cancelled() {
    let site = Site::with_directory();
    let node = site.start("one", "").await;
    node.create("dues", json!({"local_retention_bytes": 0}))
        .await;
    node.put("/v1/queues/dues", json!({"latest_per_key": true}))
        .await;
    let records = ["cancelled", "open"].map(|key| json!({"key": key, "value": key}));
    node.post("/v1/topics/dues/records", json!(records)).await;
    let acquire = async |field: &str| {
        let acquired = node
            .post("/v1/queues/dues/acquire", json!({"max": 9, "wait": "30s"}))
            .await;
        Vec::from_iter(
            list(&acquired["messages"])
                .iter()
                .map(|it| it[field].clone()),
        )
    };
    node.post(
        "/v1/queues/dues/acknowledge",
        json!({"reject": acquire("token").await}),
    )
    .await;
    node.post(
        "/v1/topics/dues/records",
        json!([{"key": "cancelled", "value": null}]),
    )
    .await;
    node.evict("dues", 3).await;
    node.post("/v1/queues/dues/redrive", json!({})).await;
    assert_eq!(acquire("value").await, ["open"]);
}
