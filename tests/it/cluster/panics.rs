//! A panic in a permanent task stops its node, and the others take over. Only debug builds can inject one.
#![cfg(debug_assertions)]

use pilgrimage::types::TopicName;
use serde_json::json;

use super::network::others;
use super::strict::{Producers, Sent};
use crate::support::cluster::{Cluster, loopback, replicated};
use crate::support::wait_until;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_task_panics_exits_with_an_error_and_the_others_take_over() {
    let dir = tempfile::tempdir().unwrap();
    let mut seats = loopback(dir.path());
    let triggers = |node: usize| dir.path().join(format!("panics-{node}"));
    let triggers = [0, 1, 2].map(triggers);
    for (seat, triggers) in seats.iter_mut().zip(&triggers) {
        std::fs::create_dir(triggers).unwrap();
        let triggers = triggers.display().to_string();
        seat.environment.push(("INJECT_TASK_PANICS", triggers));
    }
    let mut cluster = Cluster::seated(dir, seats).await;
    let (topic, mut sent): (TopicName, _) = ("kept".parse().unwrap(), Sent::default());
    cluster.create(&topic, replicated()).await;
    let (queue, groups) = ("/v1/queues/kept", "__groups".parse().unwrap());
    cluster.caller(0).put(queue, json!({})).await.success();
    cluster.settled(&groups).await;

    for task in ["partition", "coordinator", "controller", "push"] {
        let node = match task {
            "coordinator" => cluster.coordinator(&"kept".parse().unwrap()).await,
            "controller" => cluster.controller().await,
            _ => cluster.leader(&topic, 0).await,
        };
        let callers = others(node).map(|other| cluster.caller(other));
        let producers = Producers::start(callers.clone(), &topic);
        producers.progress().await;
        let trigger = triggers[node].join(task);
        std::fs::write(&trigger, "").unwrap();
        assert_eq!(cluster.wait_end(node).await.code(), Some(1), "{task}");
        let log = cluster.log(node);
        let named = format!("tasks that panicked: [\"{task}\"]");
        assert!(log.lines().last().unwrap().contains(&named), "{log}");
        producers.finish(&mut sent).await;

        wait_until("a write and an acquire without the node", || async {
            let path = format!("/v1/topics/{topic}/publish?partition=0");
            let written = callers[0].post(&path, json!(uuid::Uuid::new_v4())).await;
            let acquired = callers[1]
                .post(&format!("{queue}/acquire"), json!({}))
                .await;
            written.is_success() && acquired.is_success()
        })
        .await;
        std::fs::remove_file(trigger).unwrap();
        cluster.run(&[node]).await;
        cluster.settled(&topic).await;
        cluster.settled(&groups).await;
    }
    sent.assert_stored(&cluster.clients()[0], &topic).await;
}
