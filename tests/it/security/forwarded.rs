//! Requests that a proxy or a tunnel on the node's own machine has forwarded.

use reqwest::Method;
use serde_json::json;

use crate::support::caller::Caller;
use crate::support::server::Server;
use crate::support::shell::Shell;

#[tokio::test]
async fn without_authentication_they_reach_only_hooks_and_probes() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    let source = json!({"topic": "t", "verify": "token", "header": "x-token", "secrets": ["s"]});
    api.put("/v1/sources/forms", source).await.success();
    for (name, value) in [
        ("forwarded", "for=203.0.113.7"),
        ("x-forwarded-for", "203.0.113.7"),
        ("x-forwarded-proto", "https"),
    ] {
        let outside = api.with_header(name, value);
        for probe in ["/healthz", "/readyz"] {
            outside.get(probe).await.success();
        }
        let token = [("x-token", "s")];
        let hook = outside.send(Method::POST, "/v1/hooks/forms", &token, name);
        hook.await.success();
        let sqs = [("x-amz-target", "AmazonSQS.ListQueues")];
        for refused in [
            outside.get("/v1/topics/t/records").await,
            outside.get("/v1/backup").await,
            outside.get("/metrics").await,
            outside.get("/subjects").await,
            outside.publish("t", "x").await,
            outside.post("/v1/queues/t/acquire", json!({})).await,
            outside.send(Method::POST, "/", &sqs, "{}").await,
        ] {
            refused.failed(403, "--allow-anonymous");
        }
    }
    assert_eq!(
        api.read("t").await.ok()["records"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
}

#[tokio::test]
async fn they_are_served_with_authentication_or_with_allow_anonymous() {
    let (open, secured) = (
        Shell::start(&["--allow-anonymous"]).await,
        Server::start().await,
    );
    for caller in [&Caller::anonymous(&open.node), &secured.admin] {
        let outside = [("x-forwarded-for", "203.0.113.7")];
        let reply = caller.send(Method::POST, "/v1/topics/t/publish", &outside, "x");
        reply.await.success();
    }
}
