//! Traffic that fills the parts for fair queues.

use serde_json::json;

use super::site::{FLOOD, Site};
use crate::support::wait_until;

async fn work_until_full(site: &Site) {
    let (filler, queue) = (&site.filler, "/v1/queues/flood");
    filler
        .http
        .put(queue, json!({"key_rate": "1/1h"}))
        .await
        .success();
    wait_until("health to name the queue", || async {
        let acquired = filler
            .http
            .post(&format!("{queue}/acquire"), json!({"max": 200}))
            .await;
        let tokens = acquired.each("messages", "token");
        if !tokens.is_empty() {
            assert_eq!(
                filler.acknowledge("flood", json!({"accept": tokens})).await,
                0
            );
        }
        site.admin
            .get("/v1/cluster")
            .await
            .body
            .contains("queue flood is full")
    })
    .await;
    site.report_full();
}

pub(super) async fn backlog_of_one_key(site: &Site) {
    site.filler
        .write("flood", 3_000, json!({"key": "k", "value": 1}))
        .await;
    work_until_full(site).await;
}

pub(super) async fn one_job_for_each_key(site: &Site) {
    let records = (0..1_000).map(|it| json!({"key": it.to_string(), "value": 1}));
    site.filler
        .http
        .post(FLOOD, records.collect())
        .await
        .success();
    work_until_full(site).await;
}
