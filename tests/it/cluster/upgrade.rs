//! A rolling upgrade from the previous release, under load.

use std::path::{Path, PathBuf};

use pilgrimage::types::{Code, TopicName};
use serde_json::json;

use super::network::others;
use super::nodes::{Cluster, NAMES, NODES, loopback};
use super::strict::{Producers, Sent};
use crate::support::{BINARY, command};
use crate::trio::replicated;

/// Restarts a node with `binary`, while the others take writes.
async fn restart(
    cluster: &mut Cluster,
    topic: &TopicName,
    node: usize,
    binary: &Path,
    sent: &mut Sent,
) {
    let producers = Producers::start(others(node).map(|other| cluster.caller(other)), topic);
    producers.progress().await;
    assert!(cluster.terminate(node).await.success());
    producers.progress().await;
    cluster.binaries[node] = binary.to_owned();
    cluster.run(&[node]).await;
    cluster.settled(topic).await;
    producers.finish(sent).await;

    // Metadata that either version writes reaches the other.
    let name = uuid::Uuid::new_v4().simple().to_string();
    let schema = json!({"schema": json!({"type": "fixed", "name": format!("n{name}"), "size": 1}).to_string()});
    cluster
        .caller(node)
        .post(&format!("/subjects/{name}/versions"), schema)
        .await
        .success();
    let user = cluster.caller(node).user(&name, &["viewer"]).await;
    for other in others(node) {
        let caller = cluster.caller(other);
        caller
            .get(&format!("/subjects/{name}/versions/1"))
            .await
            .success();
        caller.bearer(user.token()).whoami().await.success();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs a build of the previous release"]
async fn a_cluster_rolls_forward_and_back_and_is_finalized() {
    let old = std::env::var_os("PILGRIMAGE_PREVIOUS_BINARY")
        .expect("PILGRIMAGE_PREVIOUS_BINARY: run .ci/soak");
    let (old, new) = (PathBuf::from(old), PathBuf::from(BINARY));
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("master.key");
    assert!(
        command(dir.path())
            .args(["keys", "generate"])
            .arg(&key)
            .status()
            .unwrap()
            .success()
    );
    let mut seats = loopback(dir.path());
    for seat in &mut seats {
        seat.require_auth();
        seat.environment
            .push(("PILGRIMAGE_MASTER_KEY_FILE", key.display().to_string()));
    }
    let mut cluster = Cluster::running(&old, dir, seats).await;
    let (topic, mut sent) = ("kept".parse().unwrap(), Sent::default());
    cluster.create(&topic, replicated()).await;

    for binary in [&new, &old, &new] {
        for node in 0..NODES {
            restart(&mut cluster, &topic, node, binary, &mut sent).await;
            if node == 1 && *binary == new {
                let refused = cluster.clients()[0].finalize_upgrade().await.unwrap_err();
                assert_eq!(refused.code(), Some(Code::Conflict));
                assert!(refused.to_string().contains(NAMES[2]), "{refused}");
            }
        }
    }
    // The previous release fails requests when it stops.
    println!(
        "requests that failed while versions were mixed: {}",
        sent.failures.len()
    );
    sent.failures.clear();

    let producers = Producers::start((0..NODES).map(|node| cluster.caller(node)), &topic);
    assert_eq!(cluster.clients()[0].cluster_level().await.unwrap().level, 2);
    assert_eq!(
        cluster.clients()[0].finalize_upgrade().await.unwrap().level,
        3
    );
    producers.finish(&mut sent).await;
    restart(&mut cluster, &topic, 0, &new, &mut sent).await;
    assert_eq!(sent.failures, [""; 0]);

    assert!(cluster.terminate(2).await.success());
    cluster.binaries[2] = old;
    let refusal = cluster.refusal(2);
    assert!(refusal.contains("newer version"), "{refusal}");
    let storage = cluster.seats[2].storage.clone();
    cluster.seats[2].storage = cluster.dir().join("empty");
    let refusal = cluster.refusal(2);
    assert!(refusal.contains("the cluster is at level 3"), "{refusal}");

    (cluster.seats[2].storage, cluster.binaries[2]) = (storage, new);
    cluster.run(&[2]).await;
    cluster.settled(&topic).await;
    for client in cluster.clients() {
        sent.assert_stored(client, &topic).await;
    }
}
