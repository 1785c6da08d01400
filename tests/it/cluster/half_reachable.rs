//! A node that only some traffic reaches is treated as failed, and claims nothing that it cannot know.

use serde_json::json;

use super::PARTITIONS;
use super::apart::{apart, done};
use super::network::{TOOLS, cluster, cluster_with, host, others, whole};
use super::run::Run;
use crate::support::cluster::{NAMES, NODES, PEERS, Seat, replicated, rounds};
use crate::support::wait_until;

/// Drops the packets of other nodes that match `rule`.
fn drop_at(node: usize, rule: &str) {
    for other in others(node) {
        let from = host(other);
        done(&format!(
            "ip netns exec n{node} iptables-legacy -A INPUT -s {from} {rule} -j DROP"
        ));
    }
}

fn close_peer_port(node: usize) {
    drop_at(node, &format!("-p tcp --dport {PEERS}"));
}

fn drop_large_packets(node: usize) {
    drop_at(node, "-m length --length 1000:65535");
}

#[test]
#[ignore = "needs root"]
fn a_half_reachable_node_is_fenced_and_the_others_take_writes() {
    let name =
        "cluster::half_reachable::a_half_reachable_node_is_fenced_and_the_others_take_writes";
    apart(name, TOOLS, || async {
        let mut run = Run::start("half-reachable nodes", cluster().await).await;
        for round in 0..rounds(4) {
            let victim = (run.cluster.controller().await + round / 2 % 2) % NODES;
            let harm = [close_peer_port, drop_large_packets][round % 2];
            run.strike(0..PARTITIONS, |_| harm(victim));
            let witness = &run.cluster.hasty()[others(victim)[0]];
            wait_until("the node to be fenced", || async {
                let nodes = witness
                    .cluster()
                    .await
                    .map_or(Vec::new(), |seen| seen.nodes);
                nodes
                    .iter()
                    .any(|node| node.id == NAMES[victim] && node.status == "fenced")
            })
            .await;
            run.progress(20).await;
            whole();
            run.heals().await;
        }
        run.check().await;
    });
}

#[test]
#[ignore = "needs root"]
fn a_node_that_is_behind_takes_no_revoked_key_and_is_not_ready() {
    let name =
        "cluster::half_reachable::a_node_that_is_behind_takes_no_revoked_key_and_is_not_ready";
    apart(name, TOOLS, || async {
        let cluster = cluster_with(Seat::require_auth).await;
        cluster.create(&"kept".parse().unwrap(), replicated()).await;
        let controller = cluster.controller().await;
        let (admin, victim) = (cluster.caller(controller), (controller + 1) % NODES);
        let (key_path, revoked) = admin.api_key("admin").await;
        let revoked = cluster.caller(victim).bearer(revoked.token());
        wait_until("the key to work", || async {
            revoked.whoami().await.is_success()
        })
        .await;

        close_peer_port(victim);
        admin.delete(&key_path).await.success();
        wait_until("a refusal", || async {
            revoked.whoami().await.status == 503
        })
        .await;
        revoked.publish("kept", "late").await.expect(503);
        let probe = revoked.without_credential();
        wait_until("readiness to fail with the reason", || async {
            let reply = probe.get("/readyz").await;
            reply.status == 503 && reply.body.contains("peer port")
        })
        .await;

        whole();
        wait_until("readiness", || async {
            probe.get("/readyz").await.is_success()
        })
        .await;
        revoked.whoami().await.unauthorized();
    });
}

#[test]
#[ignore = "soak: a further kind of network fault; needs root"]
fn an_isolated_node_denies_nothing_and_serves_what_it_has() {
    let name = "cluster::half_reachable::an_isolated_node_denies_nothing_and_serves_what_it_has";
    apart(name, TOOLS, || async {
        let (mut cluster, topic) = (cluster().await, "kept".parse().unwrap());
        cluster.create(&topic, replicated()).await;
        let controller = cluster.controller().await;
        let victim = (controller + 1) % NODES;
        let (admin, isolated) = (cluster.caller(controller), cluster.caller(victim));
        let partition = cluster.led(&topic, victim).await[0];
        let record = json!({"records": [{"partition": partition, "value": "before"}]});
        isolated
            .post("/v1/topics/kept/records", record)
            .await
            .expect(200);

        close_peer_port(victim);
        let registered = admin
            .post("/subjects/s/versions", json!({"schema": "\"int\""}))
            .await;
        let id = registered.expect(200).json()["id"].clone();
        cluster.kill(&others(victim));
        wait_until("readiness to fail", || async {
            isolated
                .get("/readyz")
                .await
                .body
                .contains("not reached a controller")
        })
        .await;

        let records = format!("/v1/topics/kept/partitions/{partition}/records");
        let absences = [
            format!("/schemas/ids/{id}"),
            "/subjects/s/versions".into(),
            "/subjects".into(),
            format!("{records}?from=1"),
        ];
        let replies =
            futures_util::future::join_all(absences.iter().map(|path| isolated.get(path))).await;
        for (path, reply) in absences.iter().zip(replies) {
            assert_eq!(reply.status, 503, "{path}: {}", reply.body);
        }
        assert_eq!(
            isolated
                .get(&format!("{records}?from=0&limit=1"))
                .await
                .values(),
            ["before"]
        );
    });
}
