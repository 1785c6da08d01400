//! The console's pages of push subscriptions, in Chromium.

use serde_json::json;

use crate::cli::subscriptions::Endpoint;
use crate::console::autoscaler::fill;
use crate::console::cluster::{says, shows};
use crate::console::produce;
use crate::support::Node;
use crate::support::webdriver::Browser;

/// Runs a script wherever it is taken for markup.
const MARKUP: &str = "<img src=x onerror=alert(1)>";
const ERROR: &str = "the endpoint responded 500 Internal Server Error";

/// Reads the secret from its dialog and closes that, which must take the secret off the page.
async fn take_secret(browser: &Browser) -> String {
    let shown = "return document.querySelector('dialog .secret pre')?.textContent";
    let secret = browser.until(shown).await.as_str().unwrap().to_owned();
    assert!(secret.starts_with("whsec_"), "{secret}");
    browser.click("dialog button", Some("Done")).await;
    let gone = "return !document.documentElement.outerHTML.includes('whsec_')";
    browser.until(gone).await;
    secret
}

async fn shows_as_text(browser: &Browser, selector: &str) {
    let script = format!(
        "return document.querySelector({})?.textContent.includes({}) && !document.querySelector('main img')",
        json!(selector),
        json!(MARKUP),
    );
    browser.until(&script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_is_managed_in_the_console_and_its_records_stay_text() {
    let (node, endpoint) = (Node::start().await, Endpoint::start());
    let (client, name) = (node.client(), "billing".parse().unwrap());
    let browser = Browser::start().await;
    let press = async |label| browser.click("main button", Some(label)).await;
    let confirm = async |label| browser.click("dialog button", Some(label)).await;
    browser
        .open(&format!("{}/#/subscriptions", node.url()))
        .await;

    press("Create subscription").await;
    fill(&browser, "subscription", "billing").await;
    fill(&browser, "url", "not a URL").await;
    fill(&browser, "topics", "orders").await;
    browser.click("dialog summary", None).await;
    fill(&browser, "max_deliveries", "1").await;
    fill(&browser, "give_up_after", "1 h").await;
    browser
        .click("dialog [name=latest_per_key] [value=true]", None)
        .await;
    fill(&browser, "filter", &format!("key={MARKUP}")).await;
    fill(&browser, "headers", "X-Token: a:b").await;
    confirm("Create subscription").await;
    says(&browser, "dialog .notice p", "The request failed").await;
    fill(&browser, "url", &format!("{}?token=t", endpoint.url)).await;
    confirm("Create subscription").await;
    let secret = take_secret(&browser).await;
    let created = client.subscription(&name).await.unwrap();
    assert_eq!(
        (created.latest_per_key, created.give_up_after_ms),
        (true, Some(3_600_000))
    );
    // The browser logs the 400 for the invalid URL.
    let refused = browser.troubles().await;
    assert!(
        refused
            .iter()
            .all(|one| one.contains("Failed to load resource")),
        "{refused:?}"
    );

    press("Send test").await;
    says(&browser, ".toast", "The endpoint accepted").await;
    let request = endpoint.request(1).await;
    assert!(request.is_signed_with(&secret));
    assert_eq!(request.header("x-token"), "a:b");
    endpoint.respond_with(500);
    press("Send test").await;
    shows(&browser, ".outcome p", &["The test delivery failed", ERROR]).await;

    produce(&node, "orders", json!([{"key": MARKUP, "value": MARKUP}])).await;
    for part in [".last-error p", ".attempts td.failed", ".letter-reason"] {
        shows(&browser, part, &[ERROR]).await;
    }
    shows_as_text(&browser, ".letters .record-value").await;
    shows_as_text(&browser, ".letters .record-key").await;
    shows_as_text(&browser, ".settings").await;
    browser.resize(320, 640).await;
    browser
        .until("return document.documentElement.scrollWidth <= 320")
        .await;
    browser.resize(1280, 900).await;

    press("Pause").await;
    says(&browser, ".page-head .state", "Paused for ").await;
    endpoint.respond_with(200);
    says(&browser, "h2", "Dead letters (1)").await;
    press("Redrive").await;
    confirm("Redrive").await;
    shows(&browser, ".letter-reason", &[]).await;
    shows(&browser, ".tile-value", &["1", "0", "1", "1"]).await;
    press("Resume").await;
    // After two tests and the failed delivery.
    let redriven = endpoint.request(4).await;
    assert_eq!(redriven.text(), MARKUP);

    browser.click("[name=attempts] [value=failed]", None).await;
    shows(&browser, ".attempts td.main", &[ERROR]).await;
    shows(&browser, ".attempts a.position", &["orders/0:0"]).await;
    browser.click(".attempts td button", Some("Open")).await;
    browser.find("dialog .facts dd", Some(ERROR)).await;
    shows(&browser, "dialog pre.value", &[MARKUP]).await;
    browser.click("dialog .card-head button", None).await;
    browser.click("dialog[open] .primary", None).await;
    assert_eq!(endpoint.request(5).await.text(), MARKUP);
    browser
        .until("return !document.querySelector('dialog')")
        .await;
    press("Replay").await;
    fill(&browser, "since", "-30m").await;
    confirm("Replay").await;
    assert_eq!(endpoint.request(6).await.text(), MARKUP);
    browser
        .until("return !document.querySelector('dialog')")
        .await;

    // What the form does not show is kept.
    press("Change").await;
    fill(&browser, "concurrency", "2").await;
    confirm("Save").await;
    says(&browser, ".toast", "Settings saved").await;
    let saved = client.subscription(&name).await.unwrap();
    let saved = (saved.concurrency, saved.header_count, saved.filter.key);
    assert_eq!(saved, (2, 1, Some(MARKUP.to_owned())));

    press("Change").await;
    browser.click("dialog summary", None).await;
    fill(&browser, "filter", "text=paid").await;
    confirm("Save").await;
    says(
        &browser,
        ".preview p",
        "The change of “Filter” drops conditions",
    )
    .await;
    let kept = client.subscription(&name).await.unwrap().filter.key;
    assert_eq!(kept.as_deref(), Some(MARKUP));
    browser.click("dialog [name=consent]", None).await;
    confirm("Save").await;
    browser
        .until("return !document.querySelector('dialog')")
        .await;
    assert_eq!(client.subscription(&name).await.unwrap().filter.key, None);

    press("Rotate secret").await;
    confirm("Rotate secret").await;
    assert_ne!(take_secret(&browser).await, secret);

    browser.click("nav a", Some("Subscriptions")).await;
    browser.find("td", Some(&endpoint.url)).await;
    browser.click("td a", Some("billing")).await;
    press("Delete").await;
    fill(&browser, "confirm", "billing").await;
    confirm("Delete subscription").await;
    browser
        .find(".notice-title", Some("No subscriptions yet"))
        .await;
    // The page polls the subscription until its deletion is confirmed.
    let mut troubles = browser.troubles().await;
    troubles.retain(|it| !(it.contains("/v1/subscriptions/billing") && it.contains("404")));
    assert_eq!(troubles, [""; 0]);
}
