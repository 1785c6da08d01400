//! The members that tell a program why its request was refused.

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::Node;
use crate::support::caller::{Caller, Reply};
use crate::support::server::Server;

#[tokio::test]
async fn a_problem_says_whether_credentials_or_rights_are_missing() {
    let server = Server::start().await;
    let without_rights = server.admin.user("ada", &[]).await;
    for (caller, missing) in [
        (server.anonymous(), json!("credentials")),
        (server.anonymous().bearer("wrong"), json!("credentials")),
        (without_rights, json!("rights")),
        (server.admin.clone(), Value::Null),
    ] {
        let problem = caller.get("/v1/users/nobody").await.json();
        assert_eq!(problem["missing"], missing, "{problem}");
    }
}

#[tokio::test]
async fn a_problem_says_which_record_of_a_list_was_refused() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let settings = json!({"cleanup": "compact", "max_record_bytes": 2048});
    api.put("/v1/topics/t", settings).await.success();
    let good = json!({"key": "k", "value": 1, "partition": 0});
    for bad in [
        json!(7),
        json!({"key": "k"}),
        json!({"key": "k", "value": 1, "unknown": 1}),
        json!({"key": "k", "value": "x".repeat(4096)}),
        json!({"key": "k", "value": 1, "partition": 5}),
        json!({"value": "no key"}),
    ] {
        for index in [0, 2] {
            let mut list = vec![good.clone(); index + 2];
            list[index] = bad.clone();
            let problem = api.post("/v1/topics/t/records", json!(list)).await.json();
            assert_eq!(problem["record"], index, "{problem}");
        }
        let records = json!({"records": {"a": [good], "t": [good, good, bad]}});
        let problem = api.post("/v1/transactions", records).await.json();
        let named = json!([problem["topic"], problem["record"]]);
        assert_eq!(named, json!(["t", 2]), "{problem}");
    }

    let send = async |kind: &str, body: String| {
        let request = api.request(Method::POST, "/v1/topics/u/records");
        let reply = Reply::to(request.header("content-type", kind).body(body)).await;
        reply.expect(400).json()["record"].take()
    };
    let event = json!({"specversion": "1.0", "id": "1", "source": "/s", "type": "t"});
    let events = json!([event, {}]).to_string();
    assert_eq!(send("application/cloudevents-batch+json", events).await, 1);
    for body in [r#"{"records":[{"value":1}],"other":1}"#, r#"[{"value":1}"#] {
        assert_eq!(send("application/json", body.into()).await, Value::Null);
    }
}
