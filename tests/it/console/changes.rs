//! Forms save what they show, and a change that loses something waits for the node's preview.

use reqwest::Method;
use serde_json::{Value, json};

use crate::cli::subscriptions::Endpoint;
use crate::console::auth::log_in;
use crate::console::autoscaler::fill;
use crate::console::cluster::{says, shows};
use crate::console::{produce, put, records};
use crate::support::caller::{Caller, Reply};
use crate::support::server::{ADMIN_PASSWORD, Server};
use crate::support::webdriver::Browser;
use crate::support::{Node, wait_until};

const SUBMIT: &str = "dialog [type=submit]";
const CONSENT: &str = "dialog [name=consent]";

/// Waits until the dialog's preview has this text.
pub(crate) async fn previews(browser: &Browser, text: &str) {
    let script = format!(
        "return document.querySelector('dialog .preview')?.textContent.includes({})",
        json!(text)
    );
    browser.until(&script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_field_means_the_default_of_the_node_and_hidden_values_are_named() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let api = Caller::anonymous(&node);
    let visit = async |page: &str| browser.open(&format!("{}/#/{page}", node.url())).await;
    let topic = json!({
        "retention_ms": 9000, "retention_bytes": 1 << 30, "tombstone_retention_ms": 9000, "min_compaction_lag_ms": 9000,
        "max_record_bytes": 9000, "segment_bytes": 1 << 20, "segment_ms": 9000,
    });
    let queue = json!({
        "lock": "9s", "max_deliveries": 2, "backoff": "2s", "max_backoff": "9s", "max_in_flight": 9,
        "concurrency": 9, "rate": "9/1m", "key_concurrency": 9, "key_rate": "9/1m",
    });
    let subscription = json!({
        "concurrency": 9, "rate_limit": 9, "batch": 9, "timeout": "9s", "max_deliveries": 2, "give_up_after": "9h",
        "pause_after": "9h", "backoff": "2s", "max_backoff": "9s", "key_concurrency": 9, "key_rate": "9/1m",
    });
    let endpoint = Endpoint::start();
    let hook = json!({"topics": ["hooks"], "url": endpoint.url});
    for (kind, name, tab, required, settings) in [
        ("topics", "t", "/settings", json!({}), topic),
        ("queues", "q", "", json!({}), queue),
        ("subscriptions", "s", "", hook, subscription),
    ] {
        let path = format!("/v1/{kind}/{name}");
        let names = Vec::from_iter(settings.as_object().unwrap().keys());
        let stored = async || -> Value {
            let found = api.get(&path).await.ok();
            let value = |name: &&String| json!([name, found[name], found[format!("{name}_ms")]]);
            names.iter().map(value).collect()
        };
        api.put(&path, required).await.success();
        let defaults = stored().await;
        let method = match kind {
            "topics" => Method::PATCH,
            _ => Method::PUT,
        };
        let change = api.request(method, &path).json(&settings);
        Reply::to(change).await.success();
        assert_ne!(stored().await, defaults);

        visit(&format!("{kind}/{name}{tab}")).await;
        browser.click("main button", Some("Change")).await;
        let empty = "document.querySelector(`dialog [name=${name}]`).value = ''";
        let script = format!("for (const name of {}) {empty}", json!(names));
        browser.run(&script).await;
        browser.click(SUBMIT, None).await;
        if kind == "topics" {
            // The default lag of compaction is a shorter one.
            browser.click(CONSENT, None).await;
            browser.click(SUBMIT, None).await;
        }
        shows(&browser, "dialog", &[]).await;
        assert_eq!(stored().await, defaults);
    }

    let typo = endpoint.url.replace("//", "//u:pw@") + "-typo?token=a";
    let secret = json!({"url": typo, "headers": {"x-a": "b"}});
    api.put("/v1/subscriptions/s", secret).await.success();
    browser.find("main dd", Some("1, never shown")).await;
    browser.click("main button", Some("Change")).await;
    let warning = Some("The URL has hidden parts");
    browser.find("dialog .notice-title", warning).await;
    fill(&browser, "url", &endpoint.url).await;
    fill(&browser, "topics", " ").await;
    browser.click(SUBMIT, None).await;
    says(&browser, "dialog .notice p", "Topics: enter a value").await;
    fill(&browser, "topics", "hooks").await;
    browser.click(SUBMIT, None).await;
    says(&browser, "dialog .notice p", "The node refuses this").await;
    fill(&browser, "headers", "{}").await;
    browser.click(SUBMIT, None).await;
    shows(&browser, "dialog", &[]).await;
    let saved = api.get("/v1/subscriptions/s").await.ok();
    let expected = json!([endpoint.url, 0]);
    assert_eq!(json!([saved["url"], saved["header_count"]]), expected);

    // The cause of a refusal is in view, although the form ends below a low window.
    browser.resize(1280, 500).await;
    visit("topics/t").await;
    browser.click(".toolbar .primary", None).await;
    browser.click(".produce-form option", Some("JSON")).await;
    browser.click(".produce-form [type=submit]", None).await;
    let is_in_view =
        "const box = document.querySelector('.produce-form .notice')?.getBoundingClientRect();
        return box && 0 <= box.top && box.bottom <= innerHeight";
    browser.until(is_in_view).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_is_shown_as_the_node_counts_it_and_again_if_it_has_grown() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let api = Caller::anonymous(&node);
    let visit = async |page: &str| browser.open(&format!("{}/#/{page}", node.url())).await;
    let write = async |count: usize| {
        let record = json!({"value": 1, "partition": 0, "timestamp": 1_700_000_000_000_i64});
        produce(&node, "orders", json!(vec![record; count])).await;
    };
    let settings = json!({"partitions": 2, "retention_ms": null});
    put(&node, "orders", settings).await;
    write(10).await;

    visit("topics/orders/settings").await;
    browser.click("main button", Some("Change")).await;
    fill(&browser, "retention_bytes", "10").await;
    browser.click(SUBMIT, None).await;
    let unit = "Retention size per partition: “10” is not a size";
    says(&browser, "dialog .notice p", unit).await;
    fill(&browser, "retention_bytes", " ").await;
    fill(&browser, "retention_ms", "5 s").await;
    fill(&browser, "partitions", "60").await;
    browser.click(SUBMIT, None).await;
    previews(&browser, "“Partitions” moves keys to other partitions").await;
    previews(&browser, "removes records sooner (10 records)").await;
    browser.click(CONSENT, None).await;
    write(10).await;
    browser.click(SUBMIT, None).await;
    previews(&browser, "removes records sooner (20 records)").await;
    // The consent was for the former preview.
    browser.click(SUBMIT, None).await;
    says(&browser, "dialog .notice p", "Nothing has been changed yet").await;
    let kept = api.get("/v1/topics/orders").await.ok();
    let kept = json!([kept["partitions"], kept["retention_ms"]]);
    assert_eq!(kept, json!([2, null]));
    browser.click("dialog button", Some("Cancel")).await;

    browser.click(".tabs a", Some("Partitions")).await;
    browser.click("[aria-label='Trim orders/0']", None).await;
    fill(&browser, "before", "13").await;
    previews(&browser, "(13 records)").await;
    browser.click(SUBMIT, None).await;
    shows(&browser, "td[data-label='Log start']", &["13", "0"]).await;

    let queue = json!({"topics": ["orders"]});
    api.put("/v1/queues/billing", queue).await.success();
    browser.click(".page-head button", Some("Delete")).await;
    previews(&browser, "queue billing (7 messages)").await;
    fill(&browser, "confirm", "orders").await;
    write(3).await;
    browser.click(SUBMIT, None).await;
    previews(&browser, "queue billing (10 messages)").await;
    assert_eq!(records(&node, "orders").await.len(), 10);
    browser.click(SUBMIT, None).await;
    browser.find("h1", Some("Topics")).await;
    api.get("/v1/topics/orders").await.expect(404);

    let mut troubles = browser.troubles().await;
    troubles.retain(|it| !it.contains("Failed to load resource"));
    assert_eq!(troubles, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_rights_names_what_it_stops_even_if_that_is_newer_than_the_page() {
    let (server, browser) = (Server::start().await, Browser::start().await);
    let admin = &server.admin;
    admin.topic("t", &[]).await;
    let ada = admin.user("ada", &["operator"]).await;
    browser
        .open(&format!("{}/#/api-keys", server.node.url()))
        .await;
    log_in(&browser, "admin", ADMIN_PASSWORD).await;
    let revoke = "[aria-label='Revoke key test of ada']";
    browser.click(revoke, None).await;
    browser.find("dialog:has(.preview:empty)", None).await;
    let nightly = json!({"topic": "t", "record": {"value": 1}, "cron": "0 0 29 2 *"});
    ada.put("/v1/schedules/nightly", nightly).await.success();
    let refuse = async || {
        previews(&browser, "stops schedule nightly").await;
        browser.click("dialog button", Some("Cancel")).await;
    };
    browser.click(SUBMIT, None).await;
    refuse().await;

    browser.click(".tabs a", Some("ACLs")).await;
    browser.click("main button", Some("Add ACL")).await;
    fill(&browser, "principal", "ada").await;
    fill(&browser, "name", "t").await;
    browser.click("dialog option[value=deny]", None).await;
    browser.click("dialog [value=write]", None).await;
    browser.click(SUBMIT, None).await;
    refuse().await;

    browser.click(".tabs a", Some("Users")).await;
    browser.click("[aria-label='Delete user ada']", None).await;
    refuse().await;
    let unaware = admin.put("/v1/users/ada?if_preview=p", json!({"roles": []}));
    unaware.await.failed(409, "stops schedule nightly");
    browser
        .click("[aria-label='Roles and limits of ada']", None)
        .await;
    browser.click("dialog [value=operator]", None).await;
    browser.click(SUBMIT, None).await;
    previews(&browser, "stops schedule nightly").await;
    ada.post("/v1/schedules/nightly/run", json!({}))
        .await
        .success();
    browser.click(CONSENT, None).await;
    browser.click(SUBMIT, None).await;
    shows(&browser, "dialog", &[]).await;
    assert_eq!(admin.get("/v1/users/ada").await.ok()["roles"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_shows_the_count_of_all_letters_and_again_if_it_has_grown() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let (api, endpoint) = (Caller::anonymous(&node), Endpoint::start());
    let hook = json!({"topics": ["t"], "url": endpoint.url, "max_deliveries": 1, "batch": 100});
    endpoint.respond_with(400);
    api.put("/v1/subscriptions/s", hook).await.success();
    let pending = async || api.get("/v1/subscriptions/s").await.ok()["pending_dead_letters"].take();
    let kill = async |count: usize, total: u64| {
        produce(&node, "t", json!(vec![json!({"value": 1}); count])).await;
        wait_until("the dead letters", || async { pending().await == total }).await;
    };
    kill(120, 120).await;
    browser
        .open(&format!("{}/#/subscriptions/s", node.url()))
        .await;
    browser.click("main button", Some("Redrive")).await;
    previews(&browser, "(120 messages)").await;
    kill(30, 150).await;
    api.post("/v1/subscriptions/s/pause", json!({}))
        .await
        .success();
    browser.click(SUBMIT, None).await;
    previews(&browser, "(150 messages)").await;
    assert_eq!(pending().await, 150);
    fill(&browser, "max", "140").await;
    previews(&browser, "(140 messages)").await;
    browser.click(SUBMIT, None).await;
    says(&browser, ".toast", "140 dead letters redriven").await;
    assert_eq!(pending().await, 10);
}
