//! The main pages without a mouse.

use serde_json::json;

use crate::cli::subscriptions::Endpoint;
use crate::console::cluster::{says, shows};
use crate::console::{produce, put};
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::webdriver::Browser;

const TAB: char = '\u{e004}';
const ENTER: char = '\u{e007}';
const ESCAPE: char = '\u{e00c}';
const MAX_STOPS: usize = 120;

/// A script that says whether this control has the focus.
fn has_focus(selector: &str, text: Option<&str>) -> String {
    let (selector, text) = (json!(selector), json!(text));
    format!(
        "const it = document.activeElement;
        return it.matches({selector}) && [null, it.textContent].includes({text})"
    )
}

/// Tabs to a control, and presses Enter.
pub(super) async fn activate(browser: &Browser, selector: &str, text: Option<&str>) {
    browser.find(selector, text).await;
    for _ in 0..MAX_STOPS {
        if browser.run(&has_focus(selector, text)).await == true {
            return browser.press(ENTER).await;
        }
        browser.press(TAB).await;
    }
    panic!("Tab does not reach {selector} {text:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_a_job_and_an_attempt_are_opened_by_keyboard() {
    let (node, endpoint) = (Node::start().await, Endpoint::start());
    let (api, browser) = (Caller::anonymous(&node), Browser::start().await);
    put(&node, "orders", json!({"partitions": 1})).await;
    api.put("/v1/queues/orders", json!({})).await.success();
    let hook = json!({"topics": ["orders"], "url": endpoint.url});
    api.put("/v1/subscriptions/crm", hook).await.success();
    endpoint.respond_with(500);
    produce(&node, "orders", json!([{"value": "first"}])).await;
    browser.open(&node.url()).await;

    activate(&browser, ".nav a", Some("Topics")).await;
    browser.find("h1", Some("Topics")).await;
    activate(&browser, "td a", Some("orders")).await;
    activate(&browser, ".record-line", None).await;
    shows(&browser, "pre.value", &["first"]).await;

    activate(&browser, ".nav a", Some("Queues")).await;
    browser.find("h1", Some("Queues")).await;
    activate(&browser, "td a", Some("orders")).await;
    activate(&browser, "main button", Some("Pause")).await;
    says(&browser, ".page-head .state", "Paused").await;
    activate(&browser, "td a[href*='/jobs/']", None).await;
    shows(&browser, "pre.value", &["first"]).await;

    activate(&browser, ".nav a", Some("Subscriptions")).await;
    activate(&browser, "td a", Some("crm")).await;
    activate(&browser, ".attempts td button", None).await;
    shows(&browser, "dialog pre.value", &["first"]).await;
    // The record is still being retried, so it cannot be sent again.
    shows(&browser, "dialog .card-head button", &[]).await;
    browser.press(ESCAPE).await;
    browser.until(&has_focus(".attempts td button", None)).await;
}
