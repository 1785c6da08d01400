//! Actions that are repeated, by a double click or after a lost response, and edits of what has been deleted.

use serde_json::json;

use crate::cli::subscriptions::Endpoint;
use crate::console::autoscaler::fill;
use crate::console::cluster::{says, shows};
use crate::console::link::{Link, State};
use crate::console::{put, records};
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::webdriver::Browser;

const SEND: &str = ".produce-form [type=submit]";
const SUBMIT: &str = "dialog [type=submit]";

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_action_takes_effect_once_and_an_edit_recreates_nothing() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let (api, link) = (Caller::anonymous(&node), Link::to(&node).await);
    let visit = async |page: &str| browser.open(&format!("{}/#/{page}", link.url())).await;
    put(&node, "orders", json!({"partitions": 1})).await;

    visit("topics/orders").await;
    browser.click(".toolbar .primary", None).await;
    browser.click(SEND, None).await;
    browser.click_again(SEND, None).await;
    link.set(State::LosesResponses);
    browser.click(SEND, None).await;
    let doubt = "The record may have been stored";
    says(&browser, ".produce-form .notice p", doubt).await;
    link.set(State::Up);
    browser.click(SEND, None).await;
    let sent = ["Partition 0, offset 1", "Partition 0, offset 0"];
    shows(&browser, ".sent strong", &sent).await;
    assert_eq!(records(&node, "orders").await.len(), 2);

    api.delete("/v1/topics/orders").await.success();
    browser.click(SEND, None).await;
    let missing = "There is no topic orders.";
    says(&browser, ".produce-form .notice p", missing).await;
    api.get("/v1/topics/orders").await.expect(404);

    let timing = json!({"topic": "ticks", "cron": "0 0 29 2 *", "record": {"value": 1}});
    api.put("/v1/schedules/t", timing).await.success();
    visit("schedules/t").await;
    browser.click("main button", Some("Pause")).await;
    browser.click_again("main button", Some("Resume")).await;
    link.set(State::LosesResponses);
    browser.click("main button", Some("Run now")).await;
    says(&browser, ".outcome p", doubt).await;
    link.set(State::Up);
    browser.click("main button", Some("Run now")).await;
    says(&browser, ".toast", "An earlier attempt had written").await;
    assert_eq!(records(&node, "ticks").await.len(), 1);
    assert_eq!(api.get("/v1/schedules/t").await.field("state"), "paused");

    api.put("/v1/queues/q", json!({})).await.success();
    let endpoint = Endpoint::start();
    let hook = json!({"topics": ["hooks"], "url": endpoint.url});
    api.put("/v1/subscriptions/s", hook).await.success();
    for (page, edit, kind, name) in [
        ("schedules/t", ".card-head .button", "schedule", "t"),
        ("queues/q", ".card > .card-head .button", "queue", "q"),
        ("subscriptions/s", ".card .button", "subscription", "s"),
    ] {
        let path = format!("/v1/{kind}s/{name}");
        visit(page).await;
        browser.click(edit, None).await;
        api.delete(&path).await.success();
        browser.click(SUBMIT, None).await;
        let missing = format!("There is no {kind} {name}.");
        says(&browser, "dialog .notice p", &missing).await;
        api.get(&path).await.expect(404);
        browser.click("dialog button", Some("Cancel")).await;
    }

    let versions = "/subjects/orders-value/versions";
    let first = json!({"schema": "\"int\""});
    api.post(versions, first).await.success();
    visit("schemas").await;
    browser.click("main button", Some("Register schema")).await;
    fill(&browser, "subject", "orders-value").await;
    fill(&browser, "schema", "\"long\"").await;
    browser.click(SUBMIT, None).await;
    browser.click("dialog [name=consent]", None).await;
    assert_eq!(api.get(versions).await.ok(), json!([1]));
    browser.click(SUBMIT, None).await;
    says(&browser, ".toast", "The schema is version 2").await;

    let mut troubles = browser.troubles().await;
    troubles.retain(|it| !it.contains("Failed to load resource"));
    assert_eq!(troubles, [""; 0]);
}
