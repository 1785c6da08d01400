//! Dead letters outlive their subscription.

use reqwest::Method;

use super::*;
use crate::support::receiver::status;
use crate::support::{Node, wait_until};

#[tokio::test]
async fn a_deleted_subscription_still_copies_its_letters() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(422)));
    let api = Caller::anonymous(&node);
    let settings = json!({"max_deliveries": 1, "key_ordered": true});
    let letters = api
        .subscribe("s", &receiver, settings)
        .await
        .success()
        .field("dead_letter");
    let topic = format!("/v1/topics/{letters}");
    api.put(
        &topic,
        json!({"replication_factor": 2, "min_insync_replicas": 2}),
    )
    .await
    .success();
    // The second is delivered only when the first is dead.
    api.append(
        "s",
        ["a", "b"].map(|value| json!({"key": "k", "value": value})),
    )
    .await;
    receiver.wait("/s", 2).await;
    api.delete(&path("s")).await.expect(204);

    let repair = api
        .request(Method::PATCH, &topic)
        .json(&json!({"min_insync_replicas": 1}));
    Reply::to(repair).await.success();
    wait_until("the letter", || async {
        api.read(&letters).await.json()["records"][0]["value"] == "a"
    })
    .await;
}
