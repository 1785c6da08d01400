//! The policy and the node settings, a hot partition, and topics that grow.

use pilgrimage::api::v1::AutoscalerPolicy;
use pilgrimage::client::{ProduceOptions, Publish};
use serde_json::{Value, json};

use super::changes;
use crate::support::shell::Shell;
use crate::support::{self, Node, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_is_validated_and_survives_a_restart() {
    let mut shell = Shell::start(&[]).await;
    let status = shell.node.client().autoscaler().await.unwrap();
    assert_eq!(status.policy, AutoscalerPolicy::default());
    assert_eq!((status.nodes, status.desired, status.load), (1, 1, None));

    let url = shell.node.url() + "/v1/autoscaler";
    let put = async |changes: Value| {
        let mut policy = json!({"enabled": true, "min_nodes": 1, "max_nodes": 1});
        for (name, value) in changes.as_object().unwrap() {
            policy[name] = value.clone();
        }
        let response = support::http().put(&url).json(&policy).send().await;
        let response = response.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    };
    for (changes, why) in [
        (json!({"min_nodes": 2}), "exceeds max_nodes"),
        (json!({"min_nodes": 0}), "min_nodes must be between"),
        (json!({"max_nodes": 257}), "max_nodes must be between"),
        (json!({"max_nodes": null}), "needs min_nodes and max_nodes"),
        (json!({"target": {"cpu": 60}}), "0.6 means 60%"),
        (json!({"target": {"disk": 0}}), "target.disk"),
        (json!({"target": {"bytes_in_per_second": 0}}), "above 0"),
        (json!({"target": {"memory": 0.5}}), "memory"),
        (json!({"scale_up_after": "30"}), "scale_up_after"),
        (json!({"scale_down_after": "8d"}), "at most 7d"),
        (json!({"scaler": "command"}), "unknown field"),
    ] {
        let (status, body) = put(changes).await;
        assert!(status == 400 && body.contains(why), "{why}: {body}");
    }
    let target = json!({"target": {"cpu": 0.6, "bytes_in_per_second": "20MB"}});
    assert_eq!(put(target).await.0, 200);

    assert_eq!(shell.node.terminate().code(), Some(0));
    shell.node = Node::start_in(&shell.dir.path().join("data"), &[]).await;
    let mut expected = AutoscalerPolicy::new(1, 1);
    expected.target.cpu = Some(0.6);
    expected.target.bytes_in_per_second = Some(20_000_000);
    let status = shell.node.client().autoscaler().await.unwrap();
    assert_eq!(status.policy, expected);

    for (flags, why) in [
        ("--scaler nomad", "process, kubernetes or command"),
        ("--scaler command", "needs scaler_command"),
        ("--scaler-command true", "needs scaler = command"),
        ("--scaler command --scaler-command ./absent", "not a file"),
    ] {
        let line = format!("start --listen 0 {flags}");
        let line: Vec<_> = line.split(' ').collect();
        shell.run(&line).failed(2, why);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hot_partition_gets_no_further_node_but_its_topic_may_grow() {
    let shell = Shell::start(&[]).await;
    let (client, topic) = (shell.node.client(), "hot".parse().unwrap());
    shell.run(&["topic", "create", "hot", "-p", "2"]).ok();
    let mut policy = AutoscalerPolicy::new(1, 3);
    policy.target.bytes_in_per_second = Some(10_000);
    policy.scale_up_after = "1s".into();
    client.set_autoscaler(&policy).await.unwrap();
    let mut record = Publish::new("x".repeat(20_000));
    record.key = Some("one key".into());
    let write = async || {
        let options = ProduceOptions::default();
        client.publish(&topic, &record, &options).await.unwrap();
        client.autoscaler().await.unwrap()
    };
    wait_until("the reason", || async {
        let reason = write().await.reason;
        reason.starts_with("more nodes cannot help: partition hot/")
    })
    .await;
    let health = shell.run(&["cluster", "status"]);
    assert!(String::from_utf8_lossy(&health.out).contains("more nodes cannot help"));
    let status = write().await;
    assert_eq!((status.desired, changes(&status).len()), (1, 0));

    // The key may move, and be hot in two partitions for a moment.
    policy.max_nodes = Some(1);
    client.set_autoscaler(&policy).await.unwrap();
    let alter = |max| shell.run(&["topic", "alter", "hot", "--max-partitions", max]);
    alter("1").failed(4, "between 2");
    alter("4").ok();
    wait_until("more partitions", || async {
        changes(&write().await) == ["grow_partitions 2 4"]
    })
    .await;
    assert_eq!(client.topic(&topic).await.unwrap().partitions, 4);
    let described = shell.run(&["topic", "describe", "hot"]);
    assert!(described.text().contains("may grow it to 4 partitions"));
    wait_until("the metrics", || async {
        let metrics = support::http().get(shell.node.url() + "/metrics").send();
        let metrics = metrics.await.unwrap().text().await.unwrap();
        metrics.contains("\npilgrimage_autoscaler_desired_nodes 1\n")
            && metrics.contains("decisions_total{action=\"grow_partitions\"} 1\n")
    })
    .await;

    client.delete_topic(&topic).await.unwrap();
    shell.run(&["topic", "create", "hot"]).ok();
    assert_eq!(client.max_partitions(&topic).await.unwrap(), None);
}
