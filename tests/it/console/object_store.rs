//! The console of a node with an object store.

use serde_json::json;

use crate::console::cluster::says;
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::webdriver::Browser;

/// Keeps the bodies of the page's `PATCH` requests in `window.patches`.
const RECORD_PATCHES: &str = "window.patches = []; const send = window.fetch;
    window.fetch = (url, init) => {
      if (init?.method === 'PATCH') window.patches.push(JSON.parse(init.body));
      return send(url, init);
    };";

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_gets_a_local_limit_and_is_offloaded_in_the_console() {
    let dir = tempfile::tempdir().unwrap();
    let store = format!("file://{}", dir.path().join("bucket").display());
    let arguments = ["--object-store", &store, "--upload-interval", "1h"];
    let node = Node::start_in(&dir.path().join("data"), &arguments).await;
    let (api, browser) = (Caller::anonymous(&node), Browser::start().await);
    api.create("t", json!({"cleanup": "delete"})).await;
    api.write("t", &[("k", Some("cold"))]).await;

    let settings = format!("{}/#/topics/t/settings", node.url());
    browser.open(&settings).await;
    browser.run(RECORD_PATCHES).await;
    browser.click("main button", Some("Change")).await;
    browser.click("dialog summary", None).await;
    let limit = "dialog [name=local_retention_bytes]";
    browser.find(limit, None).await;
    let clear = format!("document.querySelector('{limit}').value = ''");
    browser.run(&clear).await;
    browser.type_into(limit, "0").await;
    browser.click("dialog [type=submit]", None).await;
    browser.find(".facts dd", Some("0 B")).await;
    let patches = browser.run("return window.patches").await;
    assert_eq!(patches, json!([{"local_retention_bytes": 0}]));

    browser.click("main button", Some("Offload")).await;
    says(&browser, ".toast", "Offloaded t: ").await;
    let remote = api.get("/v1/topics/t").await.ok()["remote_bytes"].clone();
    assert_ne!(remote, 0);
    says(&browser, ".figures div", &format!("Remote size{remote} B")).await;
    browser.click(".tabs a", Some("Partitions")).await;
    says(&browser, "th", "Uploaded to").await;
    browser.click(".tabs a", Some("Messages")).await;
    browser.find(".record-value", Some("cold")).await;

    browser.open(&format!("{}/#/cluster", node.url())).await;
    for value in [store.as_str(), "In use", "1 h"] {
        browser.find(".object-store dd", Some(value)).await;
    }
    browser.resize(320, 640).await;
    let width = browser.run("return document.documentElement.scrollWidth");
    assert_eq!(width.await, 320);
    assert_eq!(browser.troubles().await, [""; 0]);
}
