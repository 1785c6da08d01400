//! Refusals and health findings say in fields what a program needs to know.

use pilgrimage::api::v1::FindingKind;
use serde_json::{Value, json};

use crate::support::api::Api;
use crate::support::receiver::{Receiver, status};
use crate::support::{Node, shell, wait_until};

/// Tries `base` with each case's field and value, and expects a refusal of that field for that cause.
async fn assert_refusals(
    api: &Api,
    (kind, name): (&str, &str),
    base: Value,
    cases: Vec<(&str, Value, &str)>,
) {
    for (field, value, cause) in cases {
        let mut settings = base.clone();
        settings[field] = value;
        let step = json!({"action": "put", "kind": kind, "name": name, "settings": settings});
        let tried = api.post("/v1/dry-run", json!({"step": step})).await;
        let found = ["field", "cause"].map(|it| tried["refusal"][it].as_str());
        assert_eq!(found, [Some(field), Some(cause)], "{step}: {tried}");
    }
}

#[tokio::test]
async fn a_mirror_is_deleted_only_by_force_unless_it_has_stopped_and_no_group_has_moved() {
    let node = Node::start().await;
    let api = Api::of(&node);
    for (topic, has_group, has_moved) in
        [("a", false, false), ("b", true, true), ("c", true, false)]
    {
        let mirror = format!("/v1/topics/{topic}/mirror");
        let origin = json!({"origin": {"cluster_id": "kafka"}});
        let id = api.caller.put(&mirror, origin).await.field("id");
        let path = format!("/v1/topics/{topic}");
        api.caller.delete(&path).await.failed(409, "--force");
        let report = json!({"topic": topic, "id": id, "partitions": [{"state": "stopped"}]});
        let reported = api
            .caller
            .post("/v1/mirror-reports", json!({"reports": [report]}));
        reported.await.success();
        if has_group {
            let group = json!({"group": "billing", "offsets": [{"partition": 0, "offset": 0}]});
            api.post(&format!("{mirror}/groups"), group).await;
        }
        if has_moved {
            api.post(&format!("{mirror}/move"), json!({})).await;
        }
    }
    api.caller.delete("/v1/topics/a").await.success();
    api.caller.delete("/v1/topics/b").await.success();
    let step = json!({"step": {"action": "delete", "kind": "topic", "name": "c"}});
    let tried = api.post("/v1/dry-run", step).await;
    assert!(tried["refusal"].is_object(), "{tried}");
    api.caller
        .delete("/v1/topics/c")
        .await
        .failed(409, "billing");
    api.caller.delete("/v1/topics/c?force=true").await.success();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_subscription_names_its_field_and_its_cause() {
    let node = Node::start().await;
    let (api, receiver) = (Api::of(&node), Receiver::start(|_| status(200)));
    let mut base = json!({"topics": ["t"], "start": "earliest", "url": receiver.url, "key_ordered": true, "max_backoff": "1s"});
    let cases = vec![
        ("topics", json!([]), "request"),
        ("topics", json!(["a b"]), "request"),
        ("url", json!("nowhere"), "request"),
        ("batch", json!(0), "request"),
        ("timeout", json!("soon"), "request"),
        ("pause_after", json!("soon"), "request"),
        ("filter", json!({"json": ["x"]}), "request"),
        ("event_types", json!(["a*"]), "request"),
        ("event_type_from", json!("type"), "request"),
        ("headers", json!({"a b": "c"}), "request"),
        ("secret", json!("!"), "request"),
        // These are valid alone, and contradict another field.
        ("backoff", json!("2s"), "request"),
        ("key_concurrency", json!(2), "request"),
    ];
    assert_refusals(&api, ("subscription", "hook"), base.clone(), cases).await;
    base["headers"] = json!({"x-token": "a"});
    api.put("/v1/subscriptions/hook", base).await;
    let cases = vec![
        ("key_ordered", json!(false), "cluster"),
        ("url", json!(format!("{}/other", receiver.url)), "cluster"),
    ];
    assert_refusals(&api, ("subscription", "hook"), json!({}), cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_refusals_name_both_too_and_the_cause_decides_the_exit_code() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.put(
        "/v1/topics/t",
        json!({"partitions": 2, "max_record_bytes": 1024}),
    )
    .await;
    let cases = vec![
        ("partitions", json!(0), "request"),
        ("partitions", json!(1), "cluster"),
        ("schema", json!({}), "request"),
        (
            "schema",
            json!({"value": {"subject": "missing"}}),
            "cluster",
        ),
    ];
    assert_refusals(&api, ("topic", "t"), json!({}), cases).await;
    let cases = vec![("lock", json!("0s"), "request")];
    assert_refusals(&api, ("queue", "q"), json!({"topics": ["t"]}), cases).await;
    let record = |bytes: usize| json!({"value": "x".repeat(bytes)});
    let base = json!({"topic": "t", "cron": "@daily", "record": record(1)});
    let cases = vec![
        ("cron", json!("61 * * * *"), "request"),
        ("every", json!("1h"), "request"),
        ("timezone", json!("Nowhere"), "request"),
        ("record", record(20_000), "request"),
        ("record", record(2_000), "cluster"),
    ];
    assert_refusals(&api, ("schedule", "s"), base.clone(), cases).await;

    let dir = tempfile::tempdir().unwrap();
    // The refusal of this zone quotes it, and so sounds like that of the record.
    let lookalike = json!("the topic's max_record_bytes");
    for (field, value, code) in [("record", record(2_000), 4), ("timezone", lookalike, 2)] {
        let mut file = json!({"schedules": {"s": base}});
        file["schedules"]["s"][field] = value;
        std::fs::write(dir.path().join("d.yaml"), file.to_string()).unwrap();
        let mut command = shell::command(dir.path());
        command
            .args(["apply", "-f", "d.yaml"])
            .env("PILGRIMAGE_URL", node.url());
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finding_names_its_kind_and_its_consumer() {
    let node = Node::start().await;
    let (api, receiver) = (Api::of(&node), Receiver::start(|_| status(410)));
    let hook = json!({"topics": ["t"], "start": "earliest", "url": receiver.url});
    api.put("/v1/subscriptions/gone", hook).await;
    api.post("/v1/topics/t/records", json!([{"value": 1}]))
        .await;
    wait_until("the finding about the endpoint", || async {
        let findings = node.client().cluster().await.unwrap().findings;
        assert!(findings.iter().all(|it| it.kind != FindingKind::Unknown));
        findings.iter().any(|it| {
            let consumer = (
                it.consumer_kind.map(|it| it.as_str()),
                it.consumer.as_deref(),
            );
            it.kind == FindingKind::Endpoint && consumer == (Some("subscription"), Some("gone"))
        })
    })
    .await;
}
