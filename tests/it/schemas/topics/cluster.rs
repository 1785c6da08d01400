//! Three nodes: a change through one holds on the others at once.

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{RECORDS, base64, each, framed, order};
use crate::records::long_bodies::{Begun, MIB};
use crate::support::caller::Caller;
use crate::support::cluster::Cluster;
use crate::support::keep_deadlines;

#[tokio::test(flavor = "multi_thread")]
async fn every_node_enforces_a_binding_and_knows_a_new_schema_at_once() {
    keep_deadlines();
    let cluster = Cluster::start().await;
    cluster.topic("orders", 3).await;
    cluster.topic("unbound", 1).await;
    let apis: Vec<_> = cluster.nodes.iter().map(Caller::anonymous).collect();
    let invalid = json!([{"value": {"id": "x"}}]);
    let mut fields = Vec::new();
    for round in 0..6 {
        let (changer, others) = (&apis[round % 3], [1, 2].map(|n| &apis[(round + n) % 3]));
        fields.push(json!({"name": format!("f{round}"), "type": "int", "default": 0}));
        let id = changer.registered("orders", order(&fields)).await;
        let wire = json!([{"value_base64": base64(&framed(id, &vec![2; round + 2]))}]);
        let unbound = "/v1/topics/unbound/records";
        others[0].post(unbound, wire.clone()).await.ok();
        let read = format!("{unbound}?decode=true&from={round}");
        let page = others[1].get(&read).await.ok();
        assert_eq!(each(&page["records"], "schema_id"), [id]);

        changer.bind("orders", "orders").await;
        for other in others {
            let reply = other.post(RECORDS, invalid.clone()).await;
            reply.refused(&["field /id"]);
        }
        let mut newer = fields.clone();
        newer[round]["default"] = 1.into();
        let id = changer.registered("orders", order(&newer)).await;
        let wire = json!([{"value_base64": base64(&framed(id, &vec![2; round + 2]))}]);
        others[0].post(RECORDS, wire).await.ok();
        changer.delete("/v1/topics/orders/schema").await.ok();
        others[1].post(RECORDS, invalid.clone()).await.ok();
    }

    // A node that does not respond delays a binding until it is declared offline.
    cluster.nodes[2].signal(Signal::STOP);
    let binding = json!({"value": {"subject": "orders"}});
    crate::support::wait_until("the binding", || async {
        let reply = apis[0].put("/v1/topics/orders/schema", binding.clone());
        reply.await.status == 200
    })
    .await;
    apis[1].post(RECORDS, invalid).await.refused(&["field /id"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_bodies_are_checked_whichever_node_receives_them() {
    let cluster = Cluster::start().await;
    cluster.topic("orders", 3).await;
    let apis: Vec<_> = cluster.nodes.iter().map(Caller::anonymous).collect();
    let schema = order(&[super::note_field()]);
    let id = apis[0].registered("orders", schema).await;
    let list = |last: Value| {
        let value = json!({"id": 1, "note": "n".repeat(MIB / 8)});
        let record = |n: u32| json!({"key": n.to_string(), "value": value});
        let records = (0..20).map(record).chain([json!({"value": last})]);
        records.collect::<Value>()
    };
    let (valid, invalid) = (list(json!({"id": 2})), list(json!({"id": "x"})));

    // This list starts on its way to the leaders before the topic has a schema.
    let headers = "content-type: application/json\r\n";
    let body = invalid.to_string();
    let begun = Begun::of(&cluster.nodes[1], RECORDS, headers, body.as_bytes()).await;
    apis[0].bind("orders", "orders").await;
    let (status, problem) = begun.end().await;
    assert!([400, 409].contains(&status), "{problem}");

    for api in &apis {
        // With a partition, a node that does not lead it forwards the whole request.
        for query in ["", "?partition=0"] {
            let path = format!("{RECORDS}{query}");
            let reply = api.post(&path, invalid.clone()).await;
            reply.refused(&["record 20: ", "field /id"]);
        }
    }
    assert_eq!(apis[0].count("orders").await, 0);
    for (n, api) in apis.iter().enumerate() {
        let path = format!("{RECORDS}?partition=0&encode=true");
        api.post(&path, valid.clone()).await.ok();
        let last = 21 * n + 20;
        let read = format!("/v1/topics/orders/partitions/0/records?decode=true&from={last}");
        let page = api.get(&read).await.ok();
        assert_eq!(each(&page["records"], "schema_id"), [id]);
    }
}
