//! DeleteRecords beside dead letters that cannot be copied.

use serde_json::json;

use super::alter::delete_records;
use super::consumer_groups::as_user;
use super::kafka_address;
use crate::support::server::Server;

#[tokio::test]
async fn only_a_queue_that_the_caller_may_delete_prevents_a_trim() {
    let server = Server::start_with(&["--kafka-listen", "0"]).await;
    let http = &server.admin;
    http.topic("t", &["a"]).await;
    let unwritable = json!({"replication_factor": 3, "min_insync_replicas": 2});
    http.put("/v1/topics/failed", unwritable).await.success();
    let queue = json!({"topics": ["t"], "dead_letter": "failed"});
    http.put("/v1/queues/q", queue).await.success();
    let acquired = http.post("/v1/queues/q/acquire", json!({"wait": "10s"}));
    let token = acquired.await.each("messages", "token").remove(0);
    let reject = json!({"reject": [{"token": token}]});
    http.post("/v1/queues/q/acknowledge", reject)
        .await
        .success();

    let (ada, address) = (http.user("ada", &[]).await, kafka_address(http).await);
    http.acl("ada allow all topic t").await;
    let right = http.acl("ada allow delete group q").await;
    let mut ada = as_user(&address, "ada", ada.token()).await;
    assert_eq!(delete_records(&mut ada, 0, 1).await.1, -1);
    http.delete(&right).await.success();
    assert_eq!(delete_records(&mut ada, 0, 1).await, (0, 1));
}
