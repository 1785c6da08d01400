//! The heartbeats of group members.

use std::time::{Duration, Instant};

use pilgrimage::types::GroupName;
use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::{Node, wait_until};

#[tokio::test]
async fn heartbeats_keep_a_member_and_its_partitions_beyond_its_session_timeout() {
    const SESSION: Duration = Duration::from_secs(4);
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let settings = json!({"partitions": 2});
    api.put("/v1/topics/t", settings).await.success();
    let records = [0, 1].map(|partition| json!({"value": "x", "partition": partition}));
    let written = api.post("/v1/topics/t/records", json!(records));
    written.await.success();
    let group: GroupName = "g".parse().unwrap();
    let mut slow = node.client().consumer(group, vec!["t".to_owned()]);
    slow.request().session_timeout = Some(format!("{}s", SESSION.as_secs()));
    assert_eq!(slow.poll(Duration::ZERO).await.unwrap().len(), 2);

    let poll = async |request: Value| api.post("/v1/groups/g/poll", request).await.success();
    let joined = poll(json!({"topics": ["t"]})).await.json();
    let other = json!({"member": joined["member"], "generation": joined["generation"]});
    let began = Instant::now();
    wait_until("the session would have expired", || async {
        slow.heartbeat().await.unwrap();
        let heartbeat = api.post("/v1/groups/g/commit", other.clone());
        heartbeat.await.expect(204);
        assert_eq!(poll(other.clone()).await.values(), [""; 0]);
        SESSION * 3 / 2 < began.elapsed()
    })
    .await;

    // The first poll learns of the revocation, and the second gives the partition up.
    for _ in 0..2 {
        assert!(slow.poll(Duration::ZERO).await.unwrap().is_empty());
    }
    let polled = poll(other).await.json();
    assert_eq!(polled["assignment"][0]["topic"], "t");
    assert_eq!(polled["records"], json!([]));
}
