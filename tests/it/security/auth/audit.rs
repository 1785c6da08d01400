//! The records of the topic `__audit`.

use std::net::SocketAddr;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::server::{NODE_ID, Server};
use crate::support::wait_for;

/// The audit records, once one with this `action` has been written.
pub async fn records_through(admin: &Caller, action: &str) -> Vec<Value> {
    wait_for(&format!("the audit record of {action}"), || async {
        let page = admin.read("__audit").await.json();
        let records = page["records"].as_array()?.iter();
        let records: Vec<Value> = records.map(|record| record["value"].clone()).collect();
        let written = records.iter().any(|record| record["action"] == action);
        written.then_some(records)
    })
    .await
}

#[tokio::test]
async fn logins_denials_and_changes_are_recorded() {
    let began = Timestamp::now().as_second();
    let server = Server::start().await;
    let admin = &server.admin;
    let password = "correct horse battery";
    let user = json!({"password": password, "roles": ["consumer"]});
    admin.put("/v1/users/ada", user).await.expect(201);
    admin.topic("orders", &["records are not audited"]).await;
    let ada = admin.session("ada", password).await;
    admin.login("ada", "wrong password").await.unauthorized();
    ada.read("orders").await.expect(200);
    ada.publish("orders", "x").await.expect(403);
    let send = json!({"id": NODE_ID, "topic": "orders", "message": "x"});
    ada.post("/send", send).await.expect(403);
    ada.delete("/v1/users/admin").await.expect(403);
    ada.logout().await.expect(204);
    ada.whoami().await.unauthorized();
    admin.api_key("ada").await;
    admin.acl("ada allow write topic orders").await;
    admin.delete("/v1/users/admin").await.expect(409);
    admin.delete("/v1/topics/orders").await.success();

    let records = records_through(admin, "DELETE /v1/topics/orders").await;
    let text = |record: &Value, name: &str| record[name].as_str().unwrap_or("unknown").to_owned();
    let summary = |record: &Value| {
        let fields = ["event", "principal", "result", "action"];
        fields.map(|name| text(record, name)).join(" ")
    };
    let summaries: Vec<String> = records.iter().map(summary).collect();
    assert_eq!(
        summaries,
        [
            "change unknown success set the password of admin at startup",
            "login admin success login",
            "change admin success PUT /v1/users/ada",
            "change admin success PUT /v1/topics/orders",
            "login ada success login",
            "login ada failure login",
            "denied ada denied POST /v1/topics/orders/publish",
            "denied ada denied POST /send",
            "denied ada denied DELETE /v1/users/admin",
            "logout ada success logout",
            "denied unknown denied GET /v1/whoami",
            "change admin success POST /v1/api-keys",
            "change admin success POST /v1/acls",
            "change admin failure DELETE /v1/users/admin",
            "change admin success DELETE /v1/topics/orders",
        ]
    );
    assert!(text(&records[7], "detail").contains("write topic orders"));
    for record in &records {
        assert_eq!(record["node"], NODE_ID);
        let time: Timestamp = text(record, "time").parse().unwrap();
        assert!(
            began <= time.as_second() && time <= Timestamp::now(),
            "{record}"
        );
    }
    // The first record is the node's own.
    for record in &records[1..] {
        let address: SocketAddr = text(record, "address").parse().unwrap();
        assert!(address.ip().is_loopback(), "{record}");
    }

    // Not even an admin can add records or delete the topic.
    admin.publish("__audit", "x").await.denied("__audit");

    admin.delete("/v1/topics/__audit").await.denied("__audit");
}
