//! The console, the API document, metrics and the definitions file.

use crate::support::Node;
use crate::support::api::Api;
use crate::support::shell::Shell;

#[tokio::test]
async fn a_node_serves_its_console_its_api_document_and_its_metrics() {
    let node = Node::start().await;
    let api = Api::of(&node);
    let page = api.caller.get("/").await.success();
    assert!(page.header("content-type").starts_with("text/html"));
    assert!(page.body.contains("Pilgrimage"), "{}", page.body);
    let document = api.get("/openapi.json").await;
    assert!(document["paths"]["/v1/topics"]["get"].is_object());
    api.caller.topic("t", &["a", "b"]).await;
    assert_eq!(
        api.metric(r#"topic_records_total{topic="t""#).await,
        Some(2.0)
    );
}

#[tokio::test]
async fn a_definitions_file_creates_what_it_names_once() {
    let shell = Shell::start(&[]).await;
    let file = "topics:\n  orders: {partitions: 3}\nqueues:\n  packing: {topics: [orders]}\n";
    std::fs::write(shell.dir.path().join("shop.yaml"), file).unwrap();
    shell.line("apply -f shop.yaml").ok();
    let api = Api::of(&shell.node);
    assert_eq!(api.get("/v1/topics/orders").await["partitions"], 3);
    assert_eq!(api.get("/v1/queues/packing").await["topics"][0], "orders");
    assert_eq!(shell.line("diff -f shop.yaml").text(), "No changes.");
}
