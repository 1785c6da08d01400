//! Lists in the console: their order, searches as links, topics with many partitions, and charts with a past.

use serde_json::{Value, json};

use crate::console::cluster::shows;
use crate::console::{produce, put};
use crate::support::caller::Caller;
use crate::support::webdriver::Browser;
use crate::support::{Node, wait_until};

async fn starts_with(browser: &Browser, selector: &str, text: &str) {
    let script = format!(
        "return document.querySelector({})?.textContent === {}",
        json!(selector),
        json!(text)
    );
    browser.until(&script).await;
}

async fn commit(api: &Caller, group: &str, topic: &str, offset: u64) {
    let body = json!({"commit": [{"topic": topic, "partition": 0, "offset": offset}]});
    api.post(&format!("/v1/groups/{group}/commit"), body)
        .await
        .success();
}

#[tokio::test(flavor = "multi_thread")]
async fn whole_lists_are_sorted_by_value_and_orders_and_searches_are_links() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let (api, url) = (Caller::anonymous(&node), node.url());
    for (topic, records) in [
        ("a-nine", 9),
        ("b-thousand", 1000),
        ("c-eighty", 80),
        ("other", 1),
    ] {
        let records = (0..records)
            .map(|n| json!({"key": format!("k{}", n % 2), "value": format!("a&b {n}")}));
        produce(&node, topic, records.collect()).await;
    }
    browser.open(&format!("{url}/#/topics")).await;
    browser.click("th button", Some("Records")).await;
    shows(
        &browser,
        "td a",
        &["b-thousand", "c-eighty", "a-nine", "other"],
    )
    .await;
    browser.click("th button", Some("Records")).await;
    browser.type_into("input[type=search]", "-").await;
    browser.reopen().await;
    shows(&browser, "td a", &["a-nine", "c-eighty", "b-thousand"]).await;
    shows(&browser, "th[aria-sort=ascending]", &["Records"]).await;

    // The largest lag is beyond the first page by name.
    for n in 0..52 {
        commit(&api, &format!("group-{n:02}"), "c-eighty", 60 - n).await;
    }
    browser.resize(320, 640).await;
    browser.open(&format!("{url}/#/groups")).await;
    browser.click("th button", Some("Lag")).await;
    starts_with(&browser, "td a", "group-51").await;
    starts_with(&browser, "td[data-label=Lag]", "71").await;

    browser.open(&format!("{url}/#/topics/c-eighty")).await;
    browser.click("[name=from] option", Some("Oldest")).await;
    browser
        .click("[name=filter] option", Some("Key equals"))
        .await;
    browser.type_into("[name=filter-value]", "k0").await;
    browser.type_into("[name=text]", "a&b 1").await;
    browser.click(".filters button", Some("Read")).await;
    browser.reopen().await;
    let found = ["a&b 10", "a&b 12", "a&b 14", "a&b 16", "a&b 18"];
    shows(&browser, ".record-value", &found).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_with_a_thousand_partitions_opens_with_its_newest_records() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    put(
        &node,
        "wide",
        json!({"partitions": 1000, "retention_ms": null}),
    )
    .await;
    // Every third record is in one partition, and the others are spread thinly.
    let record = |n: u64| {
        let partition = if n.is_multiple_of(3) {
            999
        } else {
            n * 7 % 999
        };
        json!({"value": format!("r{n}"), "partition": partition, "timestamp": 1_700_000_000_000 + n})
    };
    produce(&node, "wide", (0..150).map(record).collect()).await;
    let names = Vec::from_iter((0..150).rev().map(|n| format!("r{n}")));
    let names = Vec::from_iter(names.iter().map(String::as_str));

    browser.open(&format!("{}/#/topics/wide", node.url())).await;
    shows(&browser, ".record-value", &names[..50]).await;
    browser.click("button", Some("Show older")).await;
    shows(&browser, ".record-value", &names[..100]).await;
    browser.type_into("[name=text]", "r14").await;
    browser.click(".filters button", Some("Read")).await;
    shows(
        &browser,
        ".record-value",
        &[&names[..10], &["r14"]].concat(),
    )
    .await;

    // The order covers all pages of the table.
    browser.click(".tabs a", Some("Partitions")).await;
    browser.click("th button", Some("High watermark")).await;
    starts_with(&browser, "td", "999").await;

    // Back returns to the same rows, as far down as they were.
    browser.click("main button", Some("Next")).await;
    let top = browser.until("return scrollY").await;
    browser.run("location.hash = '#/queues'").await;
    browser.find("h1", Some("Queues")).await;
    browser.run("history.back()").await;
    browser.find(".hint", Some("101 to 200 of 1,000")).await;
    let is_back = format!("return Math.abs(scrollY - {top}) < 50");
    browser.until(&is_back).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

/// Points at the start of the first chart until its legend has `value`.
async fn chart_starts_at(browser: &Browser, value: &str) {
    let script = format!(
        "const plot = document.querySelector('.u-over');
         const box = plot?.getBoundingClientRect();
         plot?.dispatchEvent(new MouseEvent('mousemove', {{ clientX: box.left + 1, clientY: box.top + 9, movementX: 1 }}));
         return document.querySelector('.chart-value')?.textContent === '{value}'"
    );
    browser.until(&script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_charts_of_a_group_and_a_queue_show_what_was_before_the_page_opened() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    produce(&node, "jobs", json!(vec![json!({"value": 1}); 9])).await;
    commit(&api, "billing", "jobs", 2).await;
    api.put("/v1/queues/jobs", json!({})).await.success();
    let browser = Browser::start().await;
    let first = async |path: &str| -> Value { api.get(path).await.json()["points"][0].clone() };
    wait_until("the first points", || async {
        first("/v1/groups/billing/history").await.is_object()
            && first("/v1/queues/jobs/history").await.is_object()
    })
    .await;
    let point = first("/v1/groups/billing/history").await;
    assert_eq!(
        point,
        json!({"at": point["at"], "lag": 7, "end": 9, "partitions": 1})
    );

    produce(&node, "jobs", json!([{"value": 1}])).await;
    browser
        .open(&format!("{}/#/groups/billing", node.url()))
        .await;
    starts_with(&browser, ".chart-value", "8").await;
    chart_starts_at(&browser, "7").await;
    browser.open(&format!("{}/#/queues/jobs", node.url())).await;
    starts_with(&browser, ".chart-value", "10").await;
    chart_starts_at(&browser, "9").await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_without_pages_is_sorted_by_the_click_itself() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    browser.open(&node.url()).await;
    let script = "return import('./js/dom.js').then(({ table }) => {
        const list = table('Names', [{ label: 'Name', sort: String, text: String }], String);
        list.update(['b', 'a']);
        list.element.querySelector('button').click();
        return list.element.tBodies[0].textContent;
    })";
    assert_eq!(browser.run(script).await, "ab");
}
