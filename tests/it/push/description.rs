//! A subscription takes its own description as an update.

use serde_json::json;

use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::{Node, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn an_edited_description_changes_settings_and_keeps_the_secrets() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(422)));
    let (api, hook) = (Caller::anonymous(&node), "/v1/subscriptions/hook");
    let settings = json!({
        "topics": ["jobs"], "start": "earliest", "url": format!("{}/hook?token=t", receiver.url), "headers": {"x-key": "k"},
        "filter": {"text": "job"}, "give_up_after": "30d", "max_deliveries": 1,
    });
    let created = api.put(hook, settings).await.expect(201).json();
    api.put(hook, created).await.expect(200);
    api.publish("jobs", "job 1").await.success();
    let mut described = wait_for("a failed delivery", || async {
        Some(api.get(hook).await.json()).filter(|it| it["counts"]["dead"] == 1)
    })
    .await;

    described["timeout_ms"] = json!(5000);
    let changed = api.put(hook, described.clone()).await.expect(200).json();
    for setting in [
        "timeout_ms",
        "give_up_after_ms",
        "filter",
        "url",
        "header_count",
    ] {
        assert_eq!(changed[setting], described[setting], "{setting}");
    }
    api.publish("jobs", "job 2").await.success();
    let request = receiver.wait("/hook", 2).await.remove(1);
    assert_eq!(
        (request.uri.query(), request.header("x-key")),
        (Some("token=t"), "k")
    );

    let mut copy = described.clone();
    copy["start"] = json!("latest");
    let copy = api.put("/v1/subscriptions/copy", copy).await;
    assert_eq!(copy.expect(201).json()["timeout_ms"], 5000);
    for (field, value) in [
        ("redacted", json!(true)),
        ("timeout", json!("1s")),
        ("bach", json!(2)),
    ] {
        let mut refused = described.clone();
        refused[field] = value;
        let detail = api.put(hook, refused).await.expect(400).field("detail");
        assert!(detail.contains(field), "{detail}");
    }
    api.put(hook, json!({"secret": "whsec_a"}))
        .await
        .expect(400);
}
