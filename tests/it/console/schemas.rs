//! The console's pages for schemas, and decoded records in the message browser.

use pilgrimage::api::v1::{CompatibilityLevel, SchemaDefinition, SchemaType};
use serde_json::json;

use crate::cli::schemas::{OPTIONAL_NOTE, REQUIRED_NOTE, order};
use crate::console::cluster::shows;
use crate::console::{put, records};
use crate::support::Node;
use crate::support::webdriver::Browser;

/// It has everything that is special in a URL or in markup.
const SUBJECT: &str = "a/b?c#d%2F <img src=x onerror=alert(1)> é";

async fn check(browser: &Browser, schema: &str) {
    let clear = "document.querySelector('dialog textarea').value = ''";
    browser.run(clear).await;
    browser.type_into("dialog textarea", schema).await;
    browser
        .click("dialog button", Some("Check compatibility"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schema_is_registered_checked_compared_and_deleted_in_the_console() {
    let node = Node::start().await;
    let (client, browser) = (node.client(), Browser::start().await);
    browser.open(&node.url()).await;
    browser.click("nav a", Some("Schemas")).await;
    browser.click("main button", Some("Register schema")).await;
    browser.type_into("dialog [name=subject]", SUBJECT).await;
    browser.type_into("dialog textarea", &order("")).await;
    browser.click("dialog [type=submit]", None).await;
    browser.find("h1", Some(SUBJECT)).await;

    browser.click("main button", Some("New version")).await;
    check(&browser, &order(REQUIRED_NOTE)).await;
    let reason = "return document.querySelector('.verdict li')?.textContent.includes('note')";
    browser.until(reason).await;
    check(&browser, &order(OPTIONAL_NOTE)).await;
    browser.find(".verdict p", Some("Compatible")).await;
    assert_eq!(client.schema_versions(SUBJECT).await.unwrap(), [1]);
    browser.click("dialog [type=submit]", None).await;

    browser.click("[name=compare] option", Some("1")).await;
    browser.find(".diff", None).await;
    let changes = "return [...document.querySelectorAll('ins, del')].map((l) => l.textContent.replace(/ +/g, ' '))";
    assert_eq!(
        browser.run(changes).await,
        json!([
            "+ },",
            "+ {",
            r#"+ "name": "note","#,
            r#"+ "type": "string","#,
            r#"+ "default": "a, {b}""#
        ])
    );
    browser.resize(320, 640).await;
    let width = browser.run("return document.documentElement.scrollWidth");
    assert_eq!(width.await, 320);

    browser.click("main button", Some("Compatibility")).await;
    browser.click("dialog option[value=FULL]", None).await;
    browser.click("dialog [type=submit]", None).await;
    browser.find(".figures dd", Some("FULL")).await;
    let config = client.registry_config(Some(SUBJECT)).await.unwrap();
    assert_eq!(config.compatibility_level, Some(CompatibilityLevel::Full));

    browser.click(".crumbs a", None).await;
    browser.click("td a", Some(SUBJECT)).await;
    browser.click("main button", Some("Delete")).await;
    browser.type_into("dialog [name=confirm]", SUBJECT).await;
    browser.click("dialog [type=submit]", None).await;
    browser.find(".notice-title", Some("No schemas yet")).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_bound_and_its_records_are_encoded_and_decoded_in_the_console() {
    let node = Node::start().await;
    let (client, browser) = (node.client(), Browser::start().await);
    let schema = SchemaDefinition::new(SchemaType::Avro, order(""));
    client.register_schema(SUBJECT, &schema).await.unwrap();
    put(&node, "orders", json!({ "partitions": 1 })).await;

    browser
        .open(&format!("{}/#/topics/orders", node.url()))
        .await;
    browser.click(".tabs a", Some("Schema")).await;
    browser.click("main button", Some("Change")).await;
    browser
        .click("dialog [name=value] option", Some(SUBJECT))
        .await;
    browser.click("dialog [type=submit]", None).await;
    browser.click(".topic-schema a", Some(SUBJECT)).await;
    browser
        .find(".schema-text .json-text", Some(r#""Order""#))
        .await;

    browser
        .open(&format!("{}/#/topics/orders", node.url()))
        .await;
    browser.click("button.segment", Some("Live tail")).await;
    browser.find(".tail-status", Some("Live")).await;
    browser.click(".toolbar button", Some("Publish")).await;
    browser
        .click(".produce-form option[value=encoded]", None)
        .await;
    let value = r#"{"id":9007199254740993}"#;
    browser.type_into(".produce-form textarea", value).await;
    browser.click(".produce-form [type=submit]", None).await;
    browser
        .find(".tail-scroll .record-value", Some(value))
        .await;
    assert_eq!(
        records(&node, "orders").await[0]["value_base64"],
        "AAAAAAGCgICAgICAIA=="
    );

    browser.click("button.segment", Some("Browse")).await;
    browser.click(".record-value", Some(value)).await;
    browser.find(".record-open dd", Some("id 1")).await;
    browser.click("[name=decode]", None).await;
    let stored = Some("0x 00 00 00 00 01 82 80 80 80 80 80 80 20");
    browser.find(".record-value", stored).await;

    let trace = format!("{}/#/topics/orders/trace?position=0:0", node.url());
    browser.open(&trace).await;
    browser.find(".timeline .record-value", Some(value)).await;
    browser.click("nav a", Some("Schemas")).await;
    shows(&browser, "main td", &[SUBJECT, "Avro", "1", "orders"]).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}
