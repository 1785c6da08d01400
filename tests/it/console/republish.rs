//! Republishing a record in the console changes what was edited, and no other byte.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde_json::json;

use crate::console::put;
use crate::support::Node;
use crate::support::caller::{Caller, Reply};
use crate::support::webdriver::Browser;

/// Records that a careless copy would change.
const RECORDS: [&str; 7] = [
    r#"{"key":"k","value":{"id": 12345678901234567890123, "price": 1.10},"headers":[["a","1"],["a","x\r\ny"],["b;base64","base64:/w=="],["n;null",""]]}"#,
    r#"{"key_base64":"/wA=","value_base64":"AP+A"}"#,
    r#"{"key":"","value":"line\r\nline\n"}"#,
    r#"{"key":"gone","value":null}"#,
    r#"{"value":null,"format":"json"}"#,
    r#"{"value":"7","format":"json"}"#,
    r#"{"value":[1],"value_verbatim":" [1]\r\n"}"#,
];

/// The exact text of a record from its key on, without its position and time.
async fn stored(api: &Caller, topic: &str, partition: u32, offset: usize) -> String {
    let path = format!("/v1/topics/{topic}/partitions/{partition}/records?from={offset}&limit=1");
    let request = api
        .request(Method::GET, &path)
        .header("pilgrimage-values", "exact");
    let page = Reply::to(request).await.success().body;
    let (_, from_time) = page.split_once("\"timestamp\":").unwrap();
    let (_, rest) = from_time.split_once(',').unwrap();
    rest.split_once("}],\"next\"").unwrap().0.to_owned()
}

async fn open_dialog(browser: &Browser, node: &Node, topic: &str, partition: u32, offset: usize) {
    browser
        .open(&format!(
            "{}/#/topics/{topic}/messages/{partition}/{offset}",
            node.url()
        ))
        .await;
    browser
        .find(
            "h2",
            Some(&format!("Partition {partition}, offset {offset}")),
        )
        .await;
    browser.click("button", Some("Edit and republish")).await;
    browser.find("dialog", None).await;
}

async fn edit_value(browser: &Browser, from: &str, to: &str) {
    let script = format!(
        "const area = document.querySelector('dialog [name=value]'); area.value = area.value.replace('{from}', '{to}')"
    );
    browser.run(&script).await;
}

async fn submit(browser: &Browser) {
    browser.click("dialog button", Some("Republish")).await;
    browser
        .until("return !document.querySelector('dialog')")
        .await;
    // They would cover the next dialog's button.
    browser
        .run("document.getElementById('toasts').replaceChildren()")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_republished_record_differs_only_in_what_was_edited() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let api = Caller::anonymous(&node);
    put(&node, "orders", json!({"partitions": 3})).await;
    let write = api.request(Method::POST, "/v1/topics/orders/records?partition=2");
    let write = write.header("content-type", "application/json");
    Reply::to(write.body(format!("[{}]", RECORDS.join(","))))
        .await
        .success();

    for offset in 0..RECORDS.len() {
        open_dialog(&browser, &node, "orders", 2, offset).await;
        submit(&browser).await;
        let copy = stored(&api, "orders", 2, RECORDS.len() + offset).await;
        assert_eq!(copy, stored(&api, "orders", 2, offset).await);
    }

    // Into another topic, which must exist.
    open_dialog(&browser, &node, "orders", 2, 0).await;
    edit_value(&browser, "1.10", "2.50").await;
    browser.type_into("dialog [name=topic]", "-fixed").await;
    browser.click("dialog button", Some("Republish")).await;
    browser.find("dialog [role=alert]", None).await;
    put(&node, "orders-fixed", json!({"partitions": 1})).await;
    submit(&browser).await;
    let edited = stored(&api, "orders", 2, 0).await.replace("1.10", "2.50");
    assert_eq!(stored(&api, "orders-fixed", 0, 0).await, edited);

    // A value in the registry's wire format is edited as JSON, and encoded again.
    let schema = json!({"type": "record", "name": "Sale", "fields": [{"name": "id", "type": "long"}, {"name": "city", "type": "string"}]});
    api.post(
        "/subjects/sale/versions",
        json!({"schema": schema.to_string()}),
    )
    .await
    .success();
    put(&node, "sales", json!({"partitions": 1})).await;
    api.put(
        "/v1/topics/sales/schema",
        json!({"value": {"subject": "sale"}}),
    )
    .await
    .success();
    let sales = ["Bern", "Oslo"]
        .map(|city| json!({"value": {"id": 9_007_199_254_740_993_u64, "city": city}}));
    api.post("/v1/topics/sales/records?encode=true", json!(sales))
        .await
        .success();
    open_dialog(&browser, &node, "sales", 0, 0).await;
    edit_value(&browser, "Bern", "Oslo").await;
    submit(&browser).await;
    assert_eq!(
        stored(&api, "sales", 0, 2).await,
        stored(&api, "sales", 0, 1).await
    );

    let mut troubles = browser.troubles().await;
    troubles.retain(|text| !text.contains("status of 404") && !text.contains("orders-fixed"));
    assert_eq!(troubles, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_is_refused_if_encoding_would_change_more_than_it() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let api = Caller::anonymous(&node);
    let messages =
        "syntax = 'proto3'; message Made { string id = 1; } message Gone { string id = 1; }";
    for (subject, schema) in [
        (
            "event",
            json!({"schemaType": "PROTOBUF", "schema": messages}),
        ),
        ("name", json!({"schema": "\"string\""})),
    ] {
        let path = format!("/subjects/{subject}/versions");
        api.post(&path, schema).await.success();
    }
    let (event, name) = (json!({"subject": "event"}), json!({"subject": "name"}));
    let wire = |bytes: &[u8]| STANDARD.encode(bytes);
    let (gone, bern) = (
        wire(b"\0\0\0\0\x01\x02\x02\x0a\x04Bern"),
        wire(b"\0\0\0\0\x02\x08Bern"),
    );
    let in_header =
        json!({"value": "\u{8}Bern", "headers": [["__value_schema_id", "\0\0\0\0\u{2}"]]});
    for (topic, binding, record, refusal) in [
        (
            "later",
            json!({"value": event}),
            json!({"value_base64": gone}),
            Some("not the first message"),
        ),
        (
            "both",
            json!({"key": name, "value": name}),
            json!({"key": "k", "value_base64": bern}),
            Some("would also encode the key"),
        ),
        (
            "keys",
            json!({"key": name}),
            json!({"value_base64": bern}),
            Some("no schema to encode the value"),
        ),
        ("header", json!({"value": name}), in_header, None),
    ] {
        put(&node, topic, json!({"partitions": 1})).await;
        api.put(&format!("/v1/topics/{topic}/schema"), binding)
            .await
            .success();
        api.post(&format!("/v1/topics/{topic}/records"), json!([record]))
            .await
            .success();
        open_dialog(&browser, &node, topic, 0, 0).await;
        edit_value(&browser, "Bern", "Oslo").await;
        if let Some(refusal) = refusal {
            browser.click("dialog button", Some("Republish")).await;
            let alert = "document.querySelector('dialog [role=alert]')?.textContent";
            browser
                .until(&format!("return {alert}.includes('{refusal}') ?? false"))
                .await;
            browser.click("dialog button", Some("Cancel")).await;
        } else {
            submit(&browser).await;
            let copy = stored(&api, topic, 0, 1).await;
            assert!(copy.contains(&wire(b"\0\0\0\0\x02\x08Oslo")), "{copy}");
        }
    }
}
