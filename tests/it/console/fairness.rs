//! An operator limits the keys of a queue and pauses it, in Chromium.

use serde_json::json;

use crate::console::auth::log_in;
use crate::console::autoscaler::fill;
use crate::console::cluster::{says, shows};
use crate::console::{PAYLOADS, produce, put};
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::server::Server;
use crate::support::webdriver::Browser;

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_is_limited_and_paused_and_shows_why_a_key_waits() {
    let (node, key) = (Node::start().await, PAYLOADS[1]);
    let api = Caller::anonymous(&node);
    put(&node, "jobs", json!({"partitions": 1})).await;
    api.put("/v1/queues/jobs", json!({})).await.success();
    let browser = Browser::start().await;
    browser.open(&format!("{}/#/queues/jobs", node.url())).await;

    browser.click("main button", Some("Change")).await;
    browser.click("dialog summary", None).await;
    fill(&browser, "key_concurrency", "1").await;
    browser.click("dialog button", Some("Save")).await;
    says(&browser, ".settings dd", "Yes, because of a limit").await;
    let record = json!({"key": key, "value": 1});
    produce(&node, "jobs", json!([record, record, record])).await;
    let acquire = json!({"max": 3, "wait": "30s", "lock": "10m"});
    api.post("/v1/queues/jobs/acquire", acquire).await.success();

    says(&browser, ".tile-note", "1 busy, ").await;
    says(&browser, ".tile-note", "2 messages due").await;
    let remedy = "pilgrimage queue set jobs --key-concurrency";
    says(&browser, ".finding-hint code", remedy).await;

    for (button, reason) in [("Pause", "The pause"), ("Resume", "Concurrency per key")] {
        browser.click("main button", Some(button)).await;
        shows(&browser, ".waiting-keys td", &[key, "2", "1", reason]).await;
        if button == "Pause" {
            says(
                &browser,
                ".waiting-keys .notice-title",
                "Queue jobs is paused.",
            )
            .await;
        }
    }

    let trace = format!("{}/#/topics/jobs/trace?position=0:1", node.url());
    browser.open(&trace).await;
    let state = "Held back: concurrency per key";
    shows(&browser, ".timeline td[data-label=State]", &[state]).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pausing_is_not_offered_without_the_right_to_read_the_topics() {
    let server = Server::start_with(&[]).await;
    let (admin, password) = (&server.admin, "a long enough password");
    admin.put("/v1/queues/jobs", json!({})).await.success();
    let user = json!({"roles": ["viewer"], "password": password});
    admin.put("/v1/users/ann", user).await.success();
    admin.acl("ann allow alter group jobs").await;
    let browser = Browser::start().await;
    browser
        .open(&format!("{}/#/queues/jobs", server.node.url()))
        .await;
    log_in(&browser, "ann", password).await;
    says(&browser, ".settings dd", "Unlimited").await;
    let is_hidden = "return [...document.querySelectorAll('main button')].find((one) => one.textContent.trim() === 'Pause').hidden";
    assert_eq!(browser.run(is_hidden).await, true);
}
