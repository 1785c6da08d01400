//! ACLs on the subjects of the schema registry.

use serde_json::json;

use crate::schemas::registry::avro;
use crate::support::server::Server;

#[tokio::test]
async fn a_subject_is_hidden_from_every_route_without_the_right_to_it() {
    let server = Server::start().await;
    let admin = &server.admin;
    let guid = admin
        .register("secret", avro(&["pin:int"]))
        .await
        .field("guid");
    admin
        .register(":.dev:team-x", avro(&["pin:int"]))
        .await
        .success();
    let ada = admin.user("ada", &[]).await;
    admin.acl("ada allow all subject team-*").await;

    ada.register("team-a", avro(&[])).await.success();
    assert_eq!(ada.get("/subjects").await.json(), json!(["team-a"]));
    assert_eq!(ada.get("/contexts").await.json(), json!(["."]));
    assert!(!ada.get("/schemas").await.expect(200).body.contains("pin"));
    for path in [
        "/subjects/secret/versions/1",
        "/subjects/:.:secret/versions/1",
        "/schemas/ids/1",
        "/schemas/ids/1?subject=team-a",
        &format!("/schemas/guids/{guid}"),
        "/contexts/.dev/subjects/team-x/versions/1",
    ] {
        ada.get(path).await.error(403);
    }
    let referring = json!({"schema": "\"Order\"", "references": [{"name": "Order", "subject": "secret", "version": 1}]});
    assert!(
        ada.register("team-b", referring)
            .await
            .error(403)
            .contains("read subject secret")
    );
    ada.put("/config/:.dev:", json!({"compatibility": "NONE"}))
        .await
        .error(403);
    ada.put("/mode/team-c", json!({"mode": "IMPORT"}))
        .await
        .error(403);
    ada.put("/mode/team-c", json!({"mode": "READONLY"}))
        .await
        .success();
}

#[tokio::test]
async fn a_resolved_schema_needs_the_right_to_read_its_references() {
    let server = Server::start().await;
    let admin = &server.admin;
    admin.register("secret", avro(&["pin:int"])).await.success();
    let referring = json!({"schema": "\"Order\"", "references": [{"name": "Order", "subject": "secret", "version": 1}]});
    admin.register("team-a", referring).await.success();
    let ada = admin.user("ada", &[]).await;
    admin.acl("ada allow all subject team-*").await;
    ada.get("/schemas/ids/2").await.expect(200);
    let resolved = "/schemas/ids/2?format=resolved";
    let refusal = ada.get(resolved).await.error(403);
    assert!(refusal.contains("read subject secret"), "{refusal}");
    assert!(admin.get(resolved).await.field("schema").contains("pin"));
}
