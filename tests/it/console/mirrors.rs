//! The console's page of a mirror.

use reqwest::Method;
use serde_json::json;

use crate::console::cluster::says;
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::webdriver::Browser;

const CLUSTER: &str = "<img src=x onerror=alert(1)>";
const BUTTONS: &str =
    "return [...document.querySelectorAll('.toolbar button')].map((it) => it.textContent)";
const FIXED_SETTINGS: &str = "return document.querySelectorAll('dialog :is([name=partitions], [name=timestamp_type])').length";

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_shows_its_origin_and_its_stop_and_offers_no_write_until_its_move() {
    let node = Node::start().await;
    let (api, browser) = (Caller::anonymous(&node), Browser::start().await);
    let origin = json!({"origin": {"cluster_id": CLUSTER, "topic_id": "abc"}});
    let id = api.put("/v1/topics/t/mirror", origin).await.field("id");
    let stopped = json!({"state": "stopped", "lag": 7, "cause": CLUSTER});
    let reports = json!({"reports": [{"topic": "t", "id": id, "partitions": [stopped]}]});
    api.post("/v1/mirror-reports", reports).await.success();
    let skipped = json!({"partition": 0, "kind": "unstorable", "first": 3, "last": 4});
    let noted = api.post("/v1/topics/t/mirror/changes", json!({"changes": [skipped]}));
    noted.await.success();
    let page = format!("{}/#/topics/t", node.url());

    browser.open(&page).await;
    let text = format!("It copies a topic of the Kafka cluster {CLUSTER} (topic ID abc),");
    says(&browser, ".mirror p", &text).await;
    let command = "pilgrimage mirror move --topic t";
    browser.find(".mirror .code", Some(command)).await;
    let cause = format!("Partition 0 is stopped: {CLUSTER}");
    says(&browser, ".mirror-report .error p", &cause).await;
    browser.click(".mirror-copy summary", None).await;
    browser.find(".mirror-copy td", Some("7")).await;
    says(&browser, ".messages .notice p", "They appear once").await;
    assert_eq!(browser.run(BUTTONS).await, json!(["Browse", "Live tail"]));
    browser.click(".tabs a", Some("Settings")).await;
    browser.click("main button", Some("Change")).await;
    browser.find("dialog [name=retention_ms]", None).await;
    assert_eq!(browser.run(FIXED_SETTINGS).await, 0);

    let moved = api.post("/v1/topics/t/mirror/move", json!({})).await;
    moved.expect(200);
    browser.open("about:blank").await;
    browser.open(&page).await;
    browser.find(".toolbar button", Some("Publish")).await;
    browser
        .click(".mirror-changes:not([hidden]) summary", None)
        .await;
    browser.find(".mirror-changes td", Some("3 to 4")).await;
    let notice = "return document.querySelector('.mirror') !== null";
    assert_eq!(browser.run(notice).await, false);
    browser.click(".tabs a", Some("Settings")).await;
    browser.click("main button", Some("Change")).await;
    browser.find("dialog [name=retention_ms]", None).await;
    assert_eq!(browser.run(FIXED_SETTINGS).await, 2);
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_of_twelve_digits_is_shown_whole() {
    let node = Node::start().await;
    let (api, browser) = (Caller::anonymous(&node), Browser::start().await);
    let origin = json!({"origin": {"cluster_id": "kafka"}, "settings": {"partitions": 1}});
    let id = api.put("/v1/topics/t/mirror", origin).await.field("id");
    let (partition, start) = ("/v1/topics/t/partitions/0", "123456789012");
    let gap = format!("{partition}/mirror?id={id}&from=0&first={start}&to={start}");
    let batches = [("content-type", "application/vnd.kafka.batches")];
    api.send(Method::POST, &gap, &batches, "").await.success();
    let trim = format!("{partition}/records?before={start}");
    api.delete(&trim).await.success();
    api.post("/v1/topics/t/mirror/move", json!({}))
        .await
        .success();
    api.publish("t", "late").await.success();

    browser.open(&format!("{}/#/topics/t", node.url())).await;
    says(&browser, ".record-offset", &format!("offset {start}")).await;
    let hidden = "const it = document.querySelector('.record-offset'); return it.scrollWidth - it.clientWidth";
    assert_eq!(browser.run(hidden).await, 0);
}
