//! Groups, transactions, queues and push subscriptions.

use serde_json::json;

use crate::support::Node;
use crate::support::api::Api;
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::shell::Shell;

#[tokio::test]
async fn a_group_continues_where_it_stopped() {
    let shell = Shell::start(&[]).await;
    shell.line("produce words one two three").ok();
    let consume = "consume --group readers --topic words --format raw";
    assert_eq!(
        shell.line(&format!("{consume} --limit 2")).text(),
        "one\ntwo"
    );
    assert_eq!(shell.line(consume).text(), "three");
}

#[tokio::test]
async fn a_transaction_writes_its_output_and_commits_its_input() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller.topic("purchases", &["tea", "milk"]).await;
    let poll = json!({"topics": ["purchases"], "wait": "50s", "session_timeout": "5m"});
    let polled = api.post("/v1/groups/invoicing/poll", poll).await;
    let transaction = json!({
        "records": {"invoices": [{"value": "tea and milk"}]},
        "group": {"group": "invoicing", "member": polled["member"], "generation": polled["generation"], "commit": polled["next"]},
    });
    api.post("/v1/transactions", transaction).await;
    assert_eq!(api.caller.read("invoices").await.values(), ["tea and milk"]);
    let committed = api.get("/v1/groups/invoicing/offsets").await;
    assert_eq!(committed["offsets"][0]["offset"], 2);
}

#[tokio::test]
async fn a_rejected_message_becomes_a_dead_letter_and_a_redrive_delivers_it_again() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("chores", &["sweep", "paint"]).await;
    let post = async |action, body| {
        api.post(&format!("/v1/queues/chores/{action}"), body)
            .await
            .success()
    };
    let acquire = || post("acquire", json!({"max": 10, "lock": "1h", "wait": "50s"}));
    let acquired = acquire().await;
    assert_eq!(acquired.each("messages", "value"), ["sweep", "paint"]);
    let tokens = acquired.each("messages", "token");
    post(
        "acknowledge",
        json!({"accept": [tokens[0]], "reject": [tokens[1]]}),
    )
    .await;
    let letters = "/v1/queues/chores/dead-letters";
    Api::of(&node)
        .shows(letters, "/records/0/value", json!("paint"))
        .await;
    post("redrive", json!({})).await;
    assert_eq!(acquire().await.each("messages", "value"), ["paint"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_is_signed_and_retried_until_its_endpoint_accepts_it() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let receiver = Receiver::start(|it| status(if it.attempt() == 1 { 422 } else { 204 }));
    api.caller.topic("orders", &["tea"]).await;
    let settings =
        json!({"topics": ["orders"], "start": "earliest", "url": format!("{}/hook", receiver.url)});
    let created = api.put("/v1/subscriptions/shipping", settings).await;
    for request in receiver.wait("/hook", 2).await {
        assert_eq!(request.text(), "tea");
        assert!(request.is_signed_with(created["secret"].as_str().unwrap()));
    }
    api.shows("/v1/subscriptions/shipping", "/backlog", json!(0))
        .await;
}
