//! An upgrade deletes no record that the previous release would have kept.

use std::collections::BTreeSet;

use reqwest::Method;
use serde_json::json;

use super::unfinalized::Unfinalized;
use crate::support::api::{Api, list};
use crate::support::eventually;

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_of_size_spares_the_newest_segment_until_its_topic_is_changed() {
    let cluster = Unfinalized::start("unfinalized-738ea33").await;
    let api = Api::of(&cluster.nodes[0]);
    let lower = json!({"retention_bytes": "100KiB"});
    api.call(Method::PATCH, "/v1/topics/changed", lower).await;

    let leaders = async |topic: &str, has_lost_records: bool| {
        let described = api.get(&format!("/v1/topics/{topic}/partitions")).await;
        let partitions = list(&described["partitions"]).into_iter();
        let chosen = partitions.filter(|it| (it["log_start"] != 0) == has_lost_records);
        Vec::from_iter(chosen.map(|it| it["leader"].to_string()))
    };
    eventually("every node to apply retention", async || {
        let nodes = BTreeSet::from_iter(leaders("changed", true).await);
        (nodes.len() == 3).then_some(()).ok_or(format!("{nodes:?}"))
    })
    .await;
    assert_eq!(leaders("spared", false).await.len(), 3);
}
