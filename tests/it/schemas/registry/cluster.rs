//! One registry on three nodes.

use futures_util::future::join_all;
use serde_json::json;

use super::{avro, typed};
use crate::support::caller::Caller;
use crate::support::cluster::{Cluster, NAMES};
use crate::support::wait_until;

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_agree_on_schemas_through_races_and_kills() {
    let mut cluster = Cluster::start().await;
    let callers = Vec::from_iter(cluster.nodes.iter().map(Caller::anonymous));
    let types = ["int", "string", "boolean"];
    let mut schemas = Vec::new();
    for round in 0..10 {
        let subject = format!("race-{round}");
        let body = |kind| avro(&[&format!("f{round}:{kind}")]);
        let racing = callers.iter().zip(types);
        let replies =
            join_all(racing.map(|(caller, kind)| caller.register(&subject, body(kind)))).await;
        let (mut won, lost): (Vec<_>, Vec<_>) =
            replies.into_iter().partition(|reply| reply.is_success());
        assert_eq!(
            Vec::from_iter(lost.iter().map(|reply| reply.status)),
            [409, 409]
        );
        let won = won.remove(0);
        schemas.push(won.field("schema"));
        assert_eq!(won.id_and_version(), (round + 1, 1));
        for caller in &callers {
            let latest = caller
                .get(&format!("/subjects/{subject}/versions/latest"))
                .await;
            assert_eq!(latest.id_and_version(), (round + 1, 1));
        }
    }

    // A node that was down catches up on schemas of the largest size, full of characters that JSON escapes.
    cluster.nodes[2].kill();
    for n in 0..3 {
        let large = json!({"title": n.to_string(), "description": "\"".repeat(500_000)});
        let path = format!("large-{n}");
        wait_until("a registration", || async {
            callers[1]
                .register(&path, typed("JSON", &large))
                .await
                .is_success()
        })
        .await;
    }
    cluster.run(&[2]).await;
    let returned = Caller::anonymous(&cluster.nodes[2]);
    wait_until("the last large schema", || async {
        returned.get("/schemas/ids/13").await.is_success()
    })
    .await;
    callers[0].delete("/subjects/large-2").await.expect(200);
    callers[0]
        .delete("/subjects/large-2?permanent=true")
        .await
        .expect(200);

    for at in 0..NAMES.len() {
        cluster.nodes[at].kill();
        cluster.run(&[at]).await;
    }
    let caller = Caller::anonymous(&cluster.nodes[0]);
    for (id, schema) in (1..).zip(schemas) {
        assert_eq!(
            caller
                .get(&format!("/schemas/ids/{id}"))
                .await
                .field("schema"),
            schema
        );
    }
    wait_until("a registration", || async {
        caller.register("new", avro(&[])).await.is_success()
    })
    .await;
    assert_eq!(
        caller.register("new", avro(&[])).await.id_and_version(),
        (14, 1)
    );
}
