//! Compacting on request and what it reports: REST on three nodes, the command line and the embedded broker.

use pilgrimage::Broker;
use pilgrimage::broker::Options;
use pilgrimage::record::Record;
use pilgrimage::types::{CleanupPolicy, Code, TopicName, TopicPatch};
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::cluster::Cluster;
use crate::support::shell::Shell;

#[tokio::test(flavor = "multi_thread")]
async fn any_node_compacts_every_partition_and_reports_the_saving() {
    let cluster = Cluster::start().await;
    cluster.topic("t", 3).await;
    let apis: Vec<_> = cluster.nodes.iter().map(Caller::anonymous).collect();
    for (topic, status, cause) in [("t", 400, "set it to"), ("absent", 404, "topic_not_found")] {
        let path = format!("/v1/topics/{topic}/compact");
        apis[0]
            .send(Method::POST, &path, &[], "")
            .await
            .failed(status, cause);
    }
    // Records from before the topic was compacted need no key, and stay.
    let keyless = json!([{"partition": 0, "value": "first"}]);
    apis[0].post("/v1/topics/t/records", keyless).await.ok();
    apis[0].alter("t", json!({"cleanup": "compact"})).await.ok();
    let old = "o".repeat(500);
    for value in [old.as_str(), "new"] {
        let record = |partition| json!({"partition": partition, "key": "k", "value": value});
        apis[1]
            .post("/v1/topics/t/records", (0..3).map(record).collect())
            .await
            .ok();
    }

    let result = apis[2].compact("t").await;
    let partitions = result["partitions"].as_array().unwrap().iter();
    let removed: Value = partitions
        .map(|it| json!([it["partition"], it["removed_records"]]))
        .collect();
    assert_eq!(removed, json!([[0, 1], [1, 1], [2, 1]]));
    assert!(1500 <= result["saved_bytes"].as_u64().unwrap(), "{result}");
    assert_eq!(
        apis[0].records("t", 0).await,
        json!([[0, null, "first"], [2, "k", "new"]])
    );
    assert_eq!(apis[0].records("t", 2).await, json!([[1, "k", "new"]]));

    for api in &apis {
        let status = &api.get("/v1/topics/t").await.ok()["compaction"];
        assert_eq!(status["saved_bytes"], result["saved_bytes"]);
        assert_eq!(
            [&status["removed_records"], &status["unknown_partitions"]],
            [3, 0]
        );
        assert!(status["last_run"].is_string(), "{status}");
        let metrics = api.get("/metrics").await.body;
        let line = "pilgrimage_compaction_removed_records_total{topic=\"t\"} 3\n";
        assert!(metrics.contains(line), "{metrics}");
    }
    assert_eq!(apis[1].compact("t").await["removed_records"], 0);
}

#[tokio::test]
async fn the_command_line_sets_cleanup_writes_a_tombstone_and_compacts() {
    let shell = Shell::start(&[]).await;
    let run = |line: &str| shell.run(&line.split(' ').collect::<Vec<_>>());
    run("topic create t --cleanup shrink").failed(2, "compact,delete");
    run("topic create t --cleanup compact --max-partitions 4").failed(2, "cannot grow");
    let created = run("topic create t --cleanup compact --min-compaction-lag 1h -o json").json();
    assert_eq!(created["min_compaction_lag_ms"], 3_600_000);
    assert!(run("topic describe t").text().contains("has not run yet"));

    run("produce t --key-separator = a=1 b=1 a=2").ok();
    run("produce t --key b --tombstone").ok();
    run("produce t --tombstone").failed(2, "--key");
    assert!(run("produce t keyless").err.contains("needs a key"));
    assert_eq!(run("topic compact t -o json").json()["removed_records"], 0);

    run("topic alter t --min-compaction-lag 0").ok();
    let report = run("topic compact t");
    assert!(report.text().contains("COMPACTED TO"), "{}", report.text());
    let expected = json!([[2, "a", "2"], [3, "b", null]]);
    assert_eq!(
        Caller::anonymous(&shell.node).records("t", 0).await,
        expected
    );
    let described = run("topic describe t");
    assert!(
        described.text().contains("removed 2 records; last run at"),
        "{}",
        described.text()
    );
}

#[tokio::test]
async fn an_embedded_broker_requires_keys_and_compacts() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options::new("embedded".parse().unwrap(), dir.path());
    let broker = Broker::open(options).await.unwrap();
    let topic: TopicName = "t".parse().unwrap();
    let patch = TopicPatch {
        tombstone_retention_ms: Some(0),
        ..CleanupPolicy::Compact.into()
    };
    let created = broker.put_topic_with(&topic, &patch);
    let (_, description) = created.await.unwrap();
    assert!(broker.cleanup_settings(&description).compacts());

    let internal = "__audit".parse().unwrap();
    let altered = broker.alter_topic_with(&internal, &patch);
    assert_eq!(altered.await.unwrap_err().code(), Code::InvalidSettings);

    let refused = broker.send_message("t", "keyless").await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidRecord);
    for record in [
        Record::text("1").with_key("a"),
        Record::text("2").with_key("b"),
        Record::tombstone("a"),
    ] {
        broker.send_message("t", record).await.unwrap();
    }
    assert_eq!(
        broker.compact_topic(&topic).await.unwrap().removed_records,
        2
    );
    let status = broker.compaction_status(&topic).await.unwrap().unwrap();
    assert_eq!(status.removed_records, 2);
    let left = broker.receive_message("t").await.unwrap().unwrap();
    assert_eq!((left.offset.0, left.record.key), (1, Some("b".into())));
    assert_eq!(broker.receive_message("t").await.unwrap(), None);
    broker.close().await;
}
