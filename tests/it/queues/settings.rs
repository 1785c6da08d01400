//! Changes of a queue's settings.

use serde_json::json;

use crate::support::Node;
use crate::support::caller::Caller;

#[tokio::test]
async fn concurrent_changes_of_different_settings_are_all_kept() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    for round in 1..6 {
        let put = async |patch| api.put("/v1/queues/jobs", patch).await.success();
        tokio::join!(
            put(json!({"lock": format!("{round}s")})),
            put(json!({"max_deliveries": round})),
            put(json!({"max_in_flight": round})),
        );
        let queue = api.get("/v1/queues/jobs").await.json();
        let found = ["lock_ms", "max_deliveries", "max_in_flight"].map(|it| queue[it].clone());
        assert_eq!(found, [round * 1000, round, round]);
    }
}
