//! With `key_ordered`, no letter overtakes an earlier one of its key that cannot be redriven.

use serde_json::{Value, json};

use super::drain;
use crate::support::Node;
use crate::support::caller::Caller;

fn letter(key: &str, value: Option<&str>) -> Value {
    let mut headers = json!({"dead-letter-queue": "steps", "dead-letter-topic": "orders"});
    if value.is_none() {
        headers["dead-letter-cut"] = json!("headers, value");
    }
    json!({"key": key, "value": value, "headers": headers})
}

#[tokio::test]
async fn a_pending_letter_holds_back_its_key_and_no_other() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let settings = json!({"topics": ["orders"], "key_ordered": true});
    api.put("/v1/queues/steps", settings).await.success();
    let letters = [
        letter("ada", Some("a1")),
        letter("ada", None),
        letter("ada", Some("a3")),
        letter("bob", Some("b1")),
        letter("ada", Some("a4")),
        letter("bob", Some("b2")),
    ];
    let write = api.post("/v1/topics/steps.dead-letters/records", json!(letters));
    write.await.success();
    let redrive = async |max: usize| {
        api.post("/v1/queues/steps/redrive", json!({"max": max}))
            .await
    };
    for (max, sent) in [(2, &["a1", "b1"][..]), (9, &["b2"])] {
        let outcome = json!({"redriven": sent.len(), "more": true});
        assert_eq!(redrive(max).await.ok(), outcome);
        assert_eq!(drain(&api, "steps", "accept").await, sent);
    }
    let refused = redrive(9).await.field("detail");
    assert!(refused.contains("0:1 stays pending"), "{refused}");

    let pending = json!({"letters": [{"partition": 0, "offset": 1}]});
    let discard = api.post("/v1/queues/steps/dead-letters/discard", pending);
    discard.await.success();
    let outcome = redrive(9).await.ok();
    assert_eq!(outcome["redriven"], 2);
    assert_ne!(outcome["more"], true);
    assert_eq!(drain(&api, "steps", "accept").await, ["a3", "a4"]);
}
