//! The console's settings for compaction, and its Compaction tab.

use serde_json::json;

use crate::console::cluster::says;
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::webdriver::Browser;

/// It has everything that is special in a URL or in markup.
const KEY: &str = "a/b?c#d&e+%2F <img src=x onerror=alert(1)> é";

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_compacted_and_a_key_is_looked_up_and_deleted_in_the_console() {
    let node = Node::start().await;
    let (api, browser) = (Caller::anonymous(&node), Browser::start().await);
    api.create_compacted(
        "t",
        json!({"cleanup": "delete", "tombstone_retention_ms": 0}),
    )
    .await;
    api.write("t", &[(KEY, Some("old")), (KEY, Some("new"))])
        .await;
    // These leave a gap at the end that is longer than a page.
    api.write("t", &[("gone", None); 60]).await;

    browser
        .open(&format!("{}/#/topics/t/settings", node.url()))
        .await;
    browser.click("main button", Some("Change")).await;
    browser.click("dialog option[value=compact]", None).await;
    browser.click("dialog [type=submit]", None).await;
    says(&browser, "dialog .notice-title", "Nothing has been changed").await;
    browser.click("dialog [name=consent]", None).await;
    browser.click("dialog [type=submit]", None).await;

    browser.click(".tabs a", Some("Compaction")).await;
    browser.click("main button", Some("Compact now")).await;
    browser.find(".compaction dd", Some("61")).await;
    assert_eq!(api.records("t", 0).await, json!([[1, KEY, "new"]]));
    browser.type_into(".key-lookup [name=key]", KEY).await;
    browser.click(".key-lookup [type=submit]", None).await;
    browser.find(".key-result .value", Some("new")).await;
    browser.resize(320, 640).await;
    let width = browser.run("return document.documentElement.scrollWidth");
    assert_eq!(width.await, 320);
    assert_eq!(browser.troubles().await, [""; 0]);

    browser.click(".tabs a", Some("Messages")).await;
    browser.find(".record-value", Some("new")).await;
    browser.click(".toolbar button", Some("Publish")).await;
    browser.type_into(".produce-form [name=key]", KEY).await;
    browser
        .click(".produce-form option[value=tombstone]", None)
        .await;
    browser.click(".produce-form [type=submit]", None).await;
    says(&browser, ".sent li", "Partition 0, offset 62").await;
    browser.click(".tabs a", Some("Compaction")).await;
    browser.type_into(".key-lookup [name=key]", KEY).await;
    browser.click(".key-lookup [type=submit]", None).await;
    browser
        .find(".key-result .notice-title", Some("No value"))
        .await;
}
