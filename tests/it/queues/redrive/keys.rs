//! A redrive overwrites no newer record of its key, revives nothing, and costs other queues no message.

use reqwest::Method;

use super::*;
use crate::support::caller::Reply;
use crate::support::cluster::Cluster;

async fn create(api: &Caller, settings: Value, queues: &[&str]) {
    api.put("/v1/topics/orders", settings).await.success();
    for queue in queues {
        let settings = json!({"topics": [TOPIC], "latest_per_key": true});
        api.put(&format!("/v1/queues/{queue}"), settings)
            .await
            .success();
    }
}

async fn set(api: &Caller, keys: &[impl AsRef<str>], value: Option<&str>) {
    let records = keys
        .iter()
        .map(|key| json!({"key": key.as_ref(), "value": value}));
    api.post("/v1/topics/orders/records", records.collect())
        .await
        .success();
}

async fn compact(api: &Caller) {
    api.post("/v1/topics/orders/compact?force=true", json!({}))
        .await
        .success();
}

#[tokio::test]
async fn cancelled_and_replaced_reminders_stay_so_also_in_a_grown_topic() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    create(&api, json!({}), &["mails"]).await;
    set(&api, &["a", "b", "c", "d", "e", "f", "open"], Some("old")).await;
    for queue in ["mails", "plain"] {
        drain(&api, queue, "reject").await;
    }
    set(&api, &["a"], None).await;
    set(&api, &["b"], Some("new")).await;
    drain(&api, "mails", "accept").await;
    let grow = api.request(Method::PATCH, "/v1/topics/orders");
    Reply::to(grow.json(&json!({"partitions": 5})))
        .await
        .success();
    set(&api, &["c", "d", "e", "f"], None).await;
    // Another queue's copies neither replace a reminder nor hide a tombstone.
    assert_eq!(redrive(&api, "queues/plain").await, 7);
    for action in ["reject", "accept"] {
        assert_eq!(redrive(&api, "queues/mails").await, 1);
        assert_eq!(drain(&api, "mails", action).await, ["old"]);
    }
}

#[tokio::test]
async fn a_reminder_stays_pending_if_its_tombstone_may_have_been_deleted() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    create(&api, json!({}), &["mails"]).await;
    write(&api, "a").await;
    drain(&api, "mails", "reject").await;
    api.get("/v1/queues/mails/dead-letters").await.success();
    set(&api, &["a"], None).await;
    api.delete("/v1/topics/orders/partitions/0/records?before=2")
        .await
        .success();
    for _ in 0..2 {
        let refused = api.post("/v1/queues/mails/redrive", json!({})).await;
        assert!(
            refused.field("detail").contains("0:0 stays pending"),
            "{refused:?}"
        );
    }
}

#[tokio::test]
async fn a_copy_takes_the_place_of_its_original_in_another_queue() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    create(
        &api,
        json!({"cleanup": "compact"}),
        &["mails", "early", "late"],
    )
    .await;
    for key in ["snoozed", "cancelled", "waiting"] {
        write(&api, key).await;
    }
    for queue in ["early", "late"] {
        let path = format!("/v1/queues/{queue}");
        let tokens = api
            .post(&format!("{path}/acquire"), json!({"max": 1}))
            .await
            .each("messages", "token");
        let release = json!({"release": [{"token": tokens[0], "delay": "1h"}]});
        api.post(&format!("{path}/acknowledge"), release)
            .await
            .success();
        api.delete(&format!("{path}/messages/orders/0/1"))
            .await
            .success();
    }
    drain(&api, "mails", "reject").await;
    assert_eq!(redrive(&api, "queues/mails").await, 3);
    assert_eq!(drain(&api, "early", "accept").await, ["waiting"]);
    api.get("/v1/queues/late").await.success();
    compact(&api).await;
    assert_eq!(drain(&api, "late", "accept").await, ["waiting"]);
    let delayed = api.get("/v1/queues/late/delayed").await.json();
    assert_eq!(delayed["messages"][0]["record"]["value"], "snoozed");
}

#[tokio::test]
async fn every_queue_can_redrive_the_same_message_of_a_compacted_topic() {
    let node = Node::start().await;
    let (api, queues) = (Caller::anonymous(&node), ["one", "two", "three"]);
    create(&api, json!({"cleanup": "compact"}), &queues).await;
    write(&api, "a").await;
    for _ in 0..2 {
        for queue in queues {
            assert_eq!(drain(&api, queue, "reject").await, ["a"]);
            api.get(&format!("/v1/queues/{queue}/dead-letters"))
                .await
                .success();
        }
        for queue in queues {
            assert_eq!(redrive(&api, &format!("queues/{queue}")).await, 1);
            compact(&api).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn at_every_node_concurrent_writes_survive_and_block_no_other_key() {
    let cluster = Cluster::start().await;
    let api = Caller::anonymous(&cluster.nodes[0]);
    create(
        &api,
        json!({"cleanup": "compact", "partitions": 1}),
        &["mails"],
    )
    .await;
    for (round, node) in cluster.nodes.iter().enumerate() {
        let api = api.at(node);
        let [raced, quiet] = ["raced", "quiet"]
            .map(|kind| Vec::from_iter((0..15).map(|n| format!("{kind}-{round}-{n}"))));
        set(&api, &quiet, Some("quiet")).await;
        drain(&api, "mails", "reject").await;
        let noise = async {
            loop {
                set(&api, &["noise"], None).await;
            }
        };
        tokio::select! {
            count = redrive(&api, "queues/mails") => assert_eq!(count, 15),
            () = noise => {}
        }
        assert_eq!(drain(&api, "mails", "accept").await, ["quiet"; 15]);

        set(&api, &raced, Some("old")).await;
        drain(&api, "mails", "reject").await;
        let mut copies = api
            .events("/v1/topics/orders/records?from=latest&follow=true&redriven=true")
            .await;
        let overwrite = async {
            copies.receive("old").await;
            set(&api, &raced, Some("new")).await;
        };
        tokio::join!(redrive(&api, "queues/mails"), overwrite);
        assert_eq!(drain(&api, "mails", "accept").await, ["new"; 15]);
    }
}

#[tokio::test]
async fn the_letter_of_a_tombstone_becomes_no_reminder() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    set(&api, &["a"], None).await;
    let request = json!({"topics": [TOPIC]});
    let acquired = api.post("/v1/queues/mails/acquire", request).await;
    let reject = json!({"reject": acquired.each("messages", "token")});
    let rejected = api.post("/v1/queues/mails/acknowledge", reject).await;
    assert_eq!(rejected.json()["acknowledged"], 1);
    api.delete("/v1/queues/mails").await.success();

    create(&api, json!({}), &["mails"]).await;
    assert_eq!(redrive(&api, "queues/mails").await, 0);
    assert_eq!(drain(&api, "mails", "accept").await, [""; 0]);
}
