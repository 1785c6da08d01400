//! Ids, versions, deletion, configuration, modes and contexts on one node.

use reqwest::Method;
use serde_json::json;

use super::{avro, typed};
use crate::support::Node;
use crate::support::caller::{Caller, Reply};

#[tokio::test]
async fn a_subject_is_registered_read_and_deleted() {
    let node = Node::start().await;
    let http = Caller::anonymous(&node);
    let (first, second) = (avro(&["id:int"]), avro(&["id:long"]));
    let guid = http.register("a%2Fb", first.clone()).await.field("guid");
    assert_eq!(
        http.register("a%2Fb", first.clone()).await.id_and_version(),
        (1, 1)
    );
    assert_eq!(
        http.register("a%2Fb", second.clone())
            .await
            .id_and_version(),
        (2, 2)
    );
    assert_eq!(
        http.register("other", second.clone())
            .await
            .id_and_version(),
        (2, 1)
    );
    let message = http
        .register("a%2Fb", avro(&["id:string"]))
        .await
        .error(409);
    assert!(
        message.contains("BACKWARD") && message.contains("/id"),
        "{message}"
    );
    http.register("a%2Fb", typed("JSON", "{}")).await.error(409);

    assert_eq!(http.read_json("/subjects").await, json!(["a/b", "other"]));
    assert_eq!(
        http.read_json("/subjects/?offset=1&limit=-1").await,
        json!(["other"])
    );
    assert_eq!(
        http.read_json("/subjects?subjectPrefix=a").await,
        json!(["a/b"])
    );
    let by_guid = http.read_json(&format!("/schemas/guids/{guid}")).await;
    assert_eq!(by_guid["schema"], first["schema"]);
    assert_eq!(
        http.get("/subjects/a%2Fb/versions/-1/schema").await.body,
        second["schema"]
    );
    assert_eq!(
        http.read_json("/schemas/ids/2/subjects").await,
        json!(["a/b", "other"])
    );
    assert_eq!(
        http.read_json("/schemas?latestOnly=True")
            .await
            .as_array()
            .unwrap()
            .len(),
        2
    );
    assert_eq!(
        http.post("/subjects/a%2Fb", first.clone())
            .await
            .id_and_version(),
        (1, 1)
    );
    http.post("/subjects/other", first.clone())
        .await
        .error(40403);
    http.get("/subjects/missing/versions").await.error(40401);
    http.get("/subjects/other/versions/2").await.error(40402);
    http.get("/subjects/other/versions/0").await.error(42202);

    http.delete("/subjects/a%2Fb/versions/1?permanent=true")
        .await
        .error(40407);
    assert_eq!(http.delete("/subjects/a%2Fb/versions/1").await.json(), 1);
    http.delete("/subjects/a%2Fb/versions/1").await.error(40406);
    assert_eq!(http.read_json("/subjects/a%2Fb/versions").await, json!([2]));
    assert_eq!(
        http.read_json("/schemas/ids/1").await["schema"],
        first["schema"]
    );
    http.delete("/subjects/a%2Fb?permanent=true")
        .await
        .error(40405);
    assert_eq!(http.delete("/subjects/a%2Fb").await.json(), json!([2]));
    http.delete("/subjects/a%2Fb").await.error(40404);
    assert_eq!(
        http.read_json("/subjects?deletedOnly=true").await,
        json!(["a/b"])
    );
    assert_eq!(
        http.read_json("/subjects?deleted_only=True").await,
        json!(["a/b"])
    );
    assert_eq!(http.register("a%2Fb", first).await.id_and_version(), (1, 3));
    http.delete("/subjects/a%2Fb").await.expect(200);
    assert_eq!(
        http.delete("/subjects/a%2Fb?permanent=true").await.json(),
        json!([1, 2, 3])
    );
    http.get("/schemas/ids/1").await.error(40403);
    http.get("/schemas/ids/2").await.expect(200);
}

#[tokio::test]
async fn configuration_modes_and_contexts_apply_where_they_are_set() {
    let node = Node::start().await;
    let http = Caller::anonymous(&node);
    assert_eq!(
        http.read_json("/config").await,
        json!({"compatibilityLevel": "BACKWARD"})
    );
    http.get("/config/s").await.error(40408);
    http.put("/config", json!({"compatibility": "sideways"}))
        .await
        .error(42203);
    let set = http
        .put("/contexts/.dev/config", json!({"compatibility": "none"}))
        .await;
    assert_eq!(set.json(), json!({"compatibility": "NONE"}));
    for subject in ["s", ":.dev:s"] {
        assert_eq!(
            http.register(subject, avro(&["n:int"]))
                .await
                .id_and_version(),
            (1, 1)
        );
    }
    http.register("s", avro(&["n:string"])).await.error(409);
    let in_context = http
        .post("/contexts/.dev/subjects/s/versions", avro(&["n:string"]))
        .await;
    assert_eq!(in_context.field("subject"), ":.dev:s");
    http.get("/schemas/ids/2").await.error(40403);
    http.get("/schemas/ids/2?subject=:.dev:s").await.expect(200);
    assert_eq!(http.read_json("/contexts").await, json!([".", ".dev"]));
    assert_eq!(
        http.read_json("/contexts/dev/subjects").await,
        json!([":.dev:s"])
    );

    let check = http
        .post(
            "/compatibility/subjects/s/versions/latest?verbose=true",
            avro(&["n:int", "m:int"]),
        )
        .await;
    assert_eq!(check.json()["is_compatible"], false);
    assert!(check.json()["messages"][0].as_str().unwrap().contains("/m"));

    let (one, other) = (
        r#"{"type":"object","title":"t"}"#,
        r#"{"title":"t","type":"object"}"#,
    );
    http.put("/config/j", json!({"normalize": true}))
        .await
        .expect(200);
    let registered = http
        .register("j", typed("JSON", one))
        .await
        .id_and_version();
    assert_eq!(
        http.register("j", typed("JSON", other))
            .await
            .id_and_version(),
        registered
    );

    let mut tagged = typed("JSON", one);
    tagged["metadata"] = json!({"properties": {"major": "2"}});
    let registered = http.register("j", tagged).await.id_and_version();
    assert_eq!(
        http.get("/subjects/j/metadata?key=major&value=2")
            .await
            .id_and_version(),
        registered
    );

    http.put("/mode", json!({"mode": "READONLY"}))
        .await
        .expect(200);
    http.register("t", avro(&[])).await.error(42205);
    http.delete("/subjects/s").await.error(42205);
    http.put("/mode", json!({"mode": "IMPORT"}))
        .await
        .error(42205);
    http.put("/mode/t", json!({"mode": "IMPORT"}))
        .await
        .expect(200);
    let mut imported = avro(&[]);
    (imported["id"], imported["version"]) = (json!(40), json!(7));
    assert_eq!(http.register("t", imported).await.id_and_version(), (40, 7));
    http.delete("/mode/t").await.expect(200);
    http.delete("/mode/t").await.error(40409);
    http.delete("/mode").await.expect(200);
    assert_eq!(
        http.register("u", avro(&["u:int"])).await.id_and_version(),
        (41, 1)
    );
}

#[tokio::test]
async fn media_types_are_negotiated_and_every_error_has_the_registrys_form() {
    let node = Node::start().await;
    let http = Caller::anonymous(&node);
    let accepting = |kind| http.with_header("accept", kind);
    let listed = accepting("application/json").get("/subjects").await;
    assert_eq!(listed.header("content-type"), "application/json");
    accepting("text/html, *; q=.2")
        .get("/subjects")
        .await
        .expect(200);
    accepting("text/html").get("/subjects").await.error(406);
    let send = |kind: Option<&str>| {
        let request = http
            .request(Method::POST, "/subjects/s/versions")
            .body(avro(&[]).to_string());
        Reply::to(kind.into_iter().fold(request, |request, kind| {
            request.header("content-type", kind)
        }))
    };
    send(None).await.expect(200);
    send(Some("application/x-www-form-urlencoded"))
        .await
        .expect(200);
    send(Some("text/html")).await.error(415);
    assert!(
        http.register("s", json!({}))
            .await
            .error(422)
            .contains("schema")
    );
    http.register("a%09b", avro(&[])).await.error(42208);
    http.get("/subjects/s/nothing").await.error(404);
    http.put("/subjects", json!({})).await.error(405);
}
