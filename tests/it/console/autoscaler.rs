//! The console's page of the autoscaler, in Chromium.

use serde_json::json;

use crate::console::cluster::{says, shows};
use crate::console::data::charts_have_lines;
use crate::support::shell::Shell;
use crate::support::webdriver::Browser;

/// Replaces the text of a field in the open dialog.
pub(crate) async fn fill(browser: &Browser, name: &str, text: &str) {
    let selector = format!("dialog [name={name}]");
    let clear = format!("document.querySelector('{selector}').value = ''");
    browser.find(&selector, None).await;
    browser.run(&clear).await;
    browser.type_into(&selector, text).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_edits_the_policy_and_shows_the_history_the_decisions_and_a_failure() {
    let shell = Shell::start(&["--scaler", "command", "--scaler-command", "/bin/false"]).await;
    let policy = || shell.run(&["autoscaler", "-o", "json"]).json()["policy"].take();
    let browser = Browser::start().await;
    browser
        .open(&format!("{}/#/cluster", shell.node.url()))
        .await;
    browser.click("main a", Some("Autoscaler")).await;
    says(&browser, ".subtitle", "Disabled").await;
    browser
        .find(".notice-title", Some("No decisions yet"))
        .await;

    let save = async |label| browser.click("dialog button", Some(label)).await;
    browser.click("button", Some("Edit policy")).await;
    fill(&browser, "min_nodes", "2").await;
    fill(&browser, "max_nodes", "3").await;
    fill(&browser, "cpu", "140").await;
    save("Save and enable").await;
    says(&browser, "dialog .notice p", "CPU target: “140” is not").await;
    fill(&browser, "cpu", "33.3 %").await;
    fill(&browser, "bytes_in_per_second", "20 MB").await;
    save("Save and enable").await;
    says(&browser, ".subtitle", "Enabled, with the command provider").await;
    let mut expected = json!({
        "enabled": true, "min_nodes": 2, "max_nodes": 3,
        "target": {"cpu": 0.333, "bytes_in_per_second": 20_000_000},
        "scale_up_after": "30s", "scale_down_after": "5m",
    });
    assert_eq!(policy(), expected);

    browser.find(".notice-title", Some("Scaling failed")).await;
    browser.find("td", Some("1 → 2 nodes")).await;
    shows(&browser, ".chart:first-child .chart-value", &["1", "2"]).await;
    let targets = ".chart .legend-item:last-child .chart-value";
    shows(&browser, targets, &["2", "33.3 %", "19.1 MiB/s", "–"]).await;
    charts_have_lines(&browser, 4).await;
    browser.resize(360, 740).await;
    let fits = "return document.documentElement.scrollWidth <= 360";
    browser.until(fits).await;
    assert_eq!(browser.troubles().await, [""; 0]);

    // The node's refusal is shown, and fields that are not edited are saved as they were.
    browser.click("button", Some("Edit policy")).await;
    fill(&browser, "max_nodes", "1").await;
    save("Save").await;
    says(&browser, "dialog .notice p", "The request failed").await;
    fill(&browser, "max_nodes", "4").await;
    save("Save").await;
    says(&browser, ".tile-note", "minimum 2, maximum 4").await;
    browser.click("button", Some("Disable")).await;
    says(&browser, ".subtitle", "Disabled").await;
    (expected["max_nodes"], expected["enabled"]) = (json!(4), json!(false));
    assert_eq!(policy(), expected);
}
