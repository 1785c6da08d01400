//! A reader's position holds on every node, also on one that has not heard of the topic's growth yet.

use reqwest::Method;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::trims::{cluster, ok};
use crate::support::http;
use crate::support::keep_deadlines;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_paused_while_a_topic_grew_denies_no_partition() {
    keep_deadlines();
    let dir = tempfile::tempdir().unwrap();
    let [first, _a, late] = cluster(dir.path(), 1).await;
    for new in 1..=3 {
        late.signal(Signal::STOP);
        let grown = json!({"partitions": new + 1});
        ok(&first, Method::PATCH, "/v1/topics/t", grown).await;
        let url = format!("{}/v1/topics/t/records?from={new}:0", late.url());
        let resume = async {
            ok(&first, Method::GET, "/v1/topics/t", Value::Null).await;
            late.signal(Signal::CONT);
        };
        let (response, ()) = tokio::join!(http().get(url).send(), resume);
        assert_ne!(response.unwrap().status(), 404);
    }
}
