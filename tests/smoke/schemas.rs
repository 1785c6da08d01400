//! The schema registry, and a topic that enforces a schema.

use serde_json::json;

use crate::support::caller::Caller;
use crate::support::shell::Shell;

#[tokio::test]
async fn a_topic_takes_only_records_of_its_schema_and_that_cannot_change_incompatibly() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    let register = |id_type| {
        let schema =
            json!({"type": "record", "name": "Order", "fields": [{"name": "id", "type": id_type}]});
        api.post(
            "/subjects/orders/versions",
            json!({"schema": schema.to_string()}),
        )
    };
    register("int").await.success();
    register("string").await.expect(409);
    api.topic("orders", &[]).await;
    api.put(
        "/v1/topics/orders/schema",
        json!({"value": {"subject": "orders"}}),
    )
    .await
    .success();
    shell.line(r#"produce orders --encode {"id":17}"#).ok();
    let invalid = api.post("/v1/topics/orders/publish", json!({"id": "x"}));
    invalid.await.failed(400, "field /id");
    let read = shell.line("consume --topic orders --decode --format raw");
    assert_eq!(read.text(), r#"{"id":17}"#);
}
