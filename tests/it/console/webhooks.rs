//! A provider's event on its way to a customer, in the console.

use serde_json::json;

use super::PAYLOADS;
use crate::cli::subscriptions::Endpoint;
use crate::console::autoscaler::fill;
use crate::console::cluster::{says, shows};
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::webdriver::Browser;

const SECRET: &str = "whsec_c2VjcmV0LW9mLXRoZS1mb3JtZXItc2VydmljZS0wMDAx";
const TOKEN: &str = "the-token-of-the-provider";

#[tokio::test(flavor = "multi_thread")]
async fn an_event_is_followed_from_its_source_to_its_customer() {
    let (node, endpoint) = (Node::start().await, Endpoint::start());
    let (caller, browser) = (Caller::anonymous(&node), Browser::start().await);
    let visit = async |page: &str| browser.open(&format!("{}/#/{page}", node.url())).await;
    let press = async |label| browser.click("main button", Some(label)).await;
    let submit = async || {
        browser.click("dialog [type=submit]", None).await;
        shows(&browser, "dialog", &[]).await;
    };

    visit("sources").await;
    press("New source").await;
    browser.click("dialog [value=token]", None).await;
    fill(&browser, "name", "billing").await;
    fill(&browser, "topic", "payments").await;
    fill(&browser, "header", "x-token").await;
    fill(&browser, "prefix", "Bearer ").await;
    fill(&browser, "secret", TOKEN).await;
    submit().await;
    let url = format!("{}/v1/hooks/billing", node.url());
    shows(&browser, ".source-url pre", &[url.as_str()]).await;
    // A change keeps the secret.
    press("Change").await;
    fill(&browser, "key_from", "/customer").await;
    fill(&browser, "id_from", "body").await;
    // Events with the same body are no longer stored, which needs consent.
    browser.click("dialog [type=submit]", None).await;
    browser.click("dialog [name=consent]", None).await;
    submit().await;
    for (token, status) in [(TOKEN, 200), ("wrong", 401)] {
        let event = json!({"type": "paid", "customer": PAYLOADS[1]});
        let provider = caller.with_header("x-token", &format!("Bearer {token}"));
        provider
            .post("/v1/hooks/billing", event)
            .await
            .expect(status);
    }
    shows(
        &browser,
        ".tile:not(:last-child) .tile-value",
        &["1", "0", "1"],
    )
    .await;
    let source = caller.get("/v1/sources/billing").await.ok();
    assert_eq!(source["id_from"], "body");
    let reason = source["recent_refusals"][0]["detail"].as_str().unwrap();
    shows(&browser, ".refusals td.main", &[reason]).await;
    shows(&browser, ".accepted-events .record-key", &[PAYLOADS[1]]).await;

    for name in ["refunded", "paid"] {
        visit("subscriptions").await;
        press("Create subscription").await;
        browser.click("dialog summary", None).await;
        fill(&browser, "subscription", name).await;
        fill(&browser, "url", &endpoint.url).await;
        fill(&browser, "topics", "payments").await;
        browser.click("dialog option[value=earliest]", None).await;
        fill(&browser, "event_types", name).await;
        fill(&browser, "event_type_from", "/type").await;
        fill(&browser, "secret", SECRET).await;
        submit().await;
    }
    assert!(endpoint.request(1).await.is_signed_with(SECRET));
    shows(&browser, ".attempts td[data-label=Key]", &[PAYLOADS[1]]).await;
    shows(&browser, ".tile:first-child .tile-value", &["0"]).await;

    visit("topics/payments/trace?position=0:0").await;
    shows(&browser, ".timeline td a", &["paid"]).await;
    says(&browser, ".folded", "1 subscription excludes").await;
    press("Send again").await;
    submit().await;
    assert!(endpoint.request(2).await.text().contains(PAYLOADS[1]));
    browser.click("[name=trace-all]", None).await;
    shows(&browser, ".timeline td a", &["paid", "refunded"]).await;

    visit("sources/billing").await;
    browser.find(".source-url", None).await;
    press("Delete").await;
    fill(&browser, "confirm", "billing").await;
    submit().await;
    says(&browser, ".notice-title", "No sources yet").await;
    // The page polls the source until its deletion is confirmed.
    let mut troubles = browser.troubles().await;
    troubles.retain(|it| !(it.contains("/v1/sources/billing") && it.contains("404")));
    assert_eq!(troubles, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_shows_its_own_events_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let storage = dir.path().join("data");
    let node = Node::start_in(&storage, &[]).await;
    let provider = Caller::anonymous(&node).with_header("x-token", TOKEN);
    for name in ["billing", "shop"] {
        let settings =
            json!({"topic": "events", "verify": "token", "header": "x-token", "secrets": [TOKEN]});
        let (source, hook) = (format!("/v1/sources/{name}"), format!("/v1/hooks/{name}"));
        provider.put(&source, settings).await.success();
        provider.post(&hook, json!({"from": name})).await.success();
    }
    drop(node);
    let node = Node::start_in(&storage, &[]).await;

    let browser = Browser::start().await;
    let page = format!("{}/#/sources/billing", node.url());
    browser.open(&page).await;
    let own = [r#"{"from":"billing"}"#];
    shows(&browser, ".accepted-events .record-value", &own).await;
    let last = "return /\\d:\\d\\d/.test(document.querySelector('.tile:last-child .tile-value').textContent)";
    browser.until(last).await;
}
