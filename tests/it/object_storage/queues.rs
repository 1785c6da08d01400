//! Queues whose messages are in a corrupt object, which can be repaired.

use serde_json::{Value, json};

use super::api::{OBJECT, value};
use super::site::Site;
use crate::support::api::{Api, list};
use crate::support::{eventually, require};

const ACKNOWLEDGE: &str = "/v1/queues/orders/acknowledge";

/// Waits for the next message of the queue `orders`, and returns its token.
async fn acquire(node: &Api) -> Value {
    eventually("a message", async || {
        let request = json!({"wait": "1s", "lock": "1h"});
        let mut taken = node.post("/v1/queues/orders/acquire", request).await;
        require(taken["messages"][0].is_object(), &taken)?;
        Ok(taken["messages"][0]["token"].take())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_message_keeps_its_place_among_the_letters_and_makes_a_polled_queue_stuck() {
    let mut site = Site::with_directory();
    // Only `offload` uploads, so the first object stays as it is.
    site.upload_interval = "1h";
    let mut node = site.start("one", "").await;
    let id = node.create_cold("orders", OBJECT).await;
    let later = json!([{"key": "k0", "value": "later"}]);
    node.post("/v1/topics/orders/records", later).await;
    node.put("/v1/queues/orders", json!({"key_ordered": true}))
        .await;
    let first = acquire(&node).await;
    node.drain("orders", OBJECT - 1).await;
    node.process.kill();
    let object = site.bucket().join(&site.data_objects(&id)[0]);
    let intact = std::fs::read(&object).unwrap();
    let mut changed = intact.clone();
    changed[1000] ^= 1;
    std::fs::write(&object, changed).unwrap();

    let node = site.start("one", "").await;
    node.post(ACKNOWLEDGE, json!({"reject": [first]})).await;
    let second = acquire(&node).await;
    node.post(ACKNOWLEDGE, json!({"reject": [second]})).await;
    let state = eventually("a problem of the polled queue", async || {
        let poll = json!({"topics": ["orders"], "wait": "1s"});
        node.caller.post("/v1/queues/polled/acquire", poll).await;
        let health = node.get("/v1/consumer-health?name=polled").await;
        let state = health["consumers"][0]["state"].clone();
        require(state == "stuck" || state == "no_consumers", &state)?;
        Ok(state)
    });
    assert_eq!(state.await, "stuck");

    std::fs::write(&object, intact).unwrap();
    node.shows("/v1/queues/orders", "/counts/dead", json!(2))
        .await;
    let letters = list(&node.get("/v1/queues/orders/dead-letters").await["records"]);
    let values = Vec::from_iter(letters.iter().map(|it| it["value"].clone()));
    assert_eq!(values, [json!(value(0)), json!("later")]);
}
