//! Reading by time in the reader's zone, merged partitions, and a tail whose network is cut.

use serde_json::json;

use crate::cli::subscriptions::Endpoint;
use crate::console::autoscaler::fill;
use crate::console::changes::previews;
use crate::console::cluster::{says, shows};
use crate::console::link::{Link, State};
use crate::console::{listed, named, produce, put};
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::webdriver::Browser;

/// 4 January 2026 at 14:00 in Los Angeles.
const AFTERNOON: i64 = 1_767_564_000_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_time_is_in_the_zone_of_its_reader_and_partitions_are_merged_from_it() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let api = Caller::anonymous(&node);
    let visit = async |page: &str| browser.open(&format!("{}/#/{page}", node.url())).await;
    let zone = json!({"timezoneId": "America/Los_Angeles"});
    browser
        .devtools("Emulation.setTimezoneOverride", zone)
        .await;
    let settings = json!({"partitions": 4, "retention_ms": null});
    put(&node, "hours", settings).await;

    visit("topics/hours?from=earliest").await;
    browser.find(".notice-title", Some("No messages yet")).await;
    // A record a minute, with `m100` in the afternoon. One partition has most of them, and one has none.
    let record = |n: i64| {
        let (partition, time) = ((n % 7).min(2), AFTERNOON + (n - 100) * 60_000);
        json!({"value": format!("m{n}"), "partition": partition, "timestamp": time})
    };
    produce(&node, "hours", (0..160).map(record).collect()).await;
    browser.find(".record", None).await;
    browser.click(".filters button", Some("Read")).await;
    assert_eq!(listed(&browser, 50).await, named(0..50));

    browser.click("[name=from] option", Some("Time")).await;
    for (typed, echo) in [
        ("2026-02-30 14:00", "There is no 2026-02-30 14:00"),
        ("2026-03-08 02:30", "There is no 2026-03-08 02:30"),
        ("2026-01-04 22:00 UTC", "4 January 2026 at 14:00:00 GMT-8"),
        ("2026-01-04 14:00", "4 January 2026 at 14:00:00 GMT-8"),
    ] {
        let clear = "document.querySelector('[name=time]').value = ''";
        browser.run(clear).await;
        browser.type_into("[name=time]", typed).await;
        let echoed = "document.querySelector('.time-field output').textContent";
        let echoes = format!("return {echoed}.includes('{echo}')");
        browser.until(&echoes).await;
    }
    browser.click(".filters button", Some("Read")).await;
    browser.reopen().await;
    assert_eq!(listed(&browser, 50).await, named(100..150));
    browser.click("button", Some("Show more")).await;
    assert_eq!(listed(&browser, 60).await, named(100..160));
    let first = json!({"value": "m160", "partition": 3});
    produce(&node, "hours", json!([first])).await;
    browser
        .click("button", Some("Check for new messages"))
        .await;
    assert_eq!(listed(&browser, 61).await, named(100..161));

    let endpoint = Endpoint::start();
    let hook = json!({"topics": ["hours"], "url": endpoint.url, "start": "latest"});
    api.put("/v1/subscriptions/s", hook).await.success();
    let pause = api.post("/v1/subscriptions/s/pause", json!({}));
    pause.await.success();
    visit("subscriptions/s").await;
    // Untouched, the field means the last hour.
    for (typed, count) in [(None, "1 record"), (Some("2026-01-04 14:00"), "61 records")] {
        browser.click("main button", Some("Replay")).await;
        shows(&browser, "dialog label", &["Since (America/Los_Angeles)"]).await;
        if let Some(text) = typed {
            fill(&browser, "since", text).await;
        }
        previews(&browser, &format!("({count})")).await;
        previews(&browser, "nothing until the subscription is resumed").await;
        browser.click("dialog [type=submit]", None).await;
        shows(&browser, "dialog", &[]).await;
    }
    assert_eq!(api.get("/v1/subscriptions/s").await.ok()["backlog"], 61);

    // A schedule's times are those of its own zone, before it is saved and afterwards.
    let at_nine = "const times = [...document.querySelectorAll('.due-times time')].map((it) => it.textContent);
        return times.length === 5 && times.every((it) => /29 February .* 09:00:00 .UTC.01:00/.test(it))";
    visit("schedules").await;
    browser.click("main button", Some("New schedule")).await;
    fill(&browser, "cron", "0 9 30 2 *").await;
    says(&browser, ".forecast", "Cron \"0 9 30 2 *\" is never due").await;
    fill(&browser, "cron", "0 9 29 2 *").await;
    fill(&browser, "timezone", "Europe/Berlin").await;
    browser.until(at_nine).await;
    fill(&browser, "name", "t").await;
    fill(&browser, "topic", "t").await;
    browser.click("dialog [type=submit]", None).await;
    shows(&browser, "dialog", &[]).await;
    browser.until(at_nine).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tail_marks_what_it_has_missed_and_keeps_the_newest_of_all_partitions() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let (api, link) = (Caller::anonymous(&node), Link::to(&node).await);
    let settings = json!({"partitions": 3, "retention_ms": null});
    put(&node, "ticks", settings).await;
    let page = format!("{}/#/topics/ticks?view=tail", link.url());
    browser.open(&page).await;
    browser.find(".tail-status", Some("Live")).await;

    link.set(State::Cut);
    browser.find(".tail-status", Some("Stopped")).await;
    browser.find("#status-text", Some("Offline")).await;
    browser.find("main.stale .figures", None).await;
    let record = |n: i32| json!({"value": format!("m{n}"), "partition": 1});
    produce(&node, "ticks", (0..100).map(record).collect()).await;
    let trim = "/v1/topics/ticks/partitions/1/records?before=15";
    api.delete(trim).await.success();
    link.set(State::Up);
    assert_eq!(listed(&browser, 85).await, named(15..100));
    let gap = "Deleted before the tail could read them: offsets 0 to 14 of partition 1.";
    shows(&browser, ".tail-gap", &[gap]).await;
    browser.find("#status-text", Some("Ready")).await;
    shows(&browser, ".stale", &[]).await;

    browser.click("button", Some("Pause")).await;
    let record = |n: i32| {
        let time = AFTERNOON + i64::from(n);
        json!({"value": format!("m{n}"), "partition": n % 3, "timestamp": time})
    };
    produce(&node, "ticks", (0..2000).map(record).collect()).await;
    let paused = Some("Paused, 2,000 new messages");
    browser.find(".tail-status", paused).await;
    browser.click("button", Some("Resume")).await;
    assert_eq!(listed(&browser, 500).await, named(1500..2000));
    let gap = "1,500 older messages arrived, but only the newest 500 are shown.";
    shows(&browser, ".tail-gap", &[gap]).await;
    let counts = "2,085 received, the last 500 kept, 15 deleted unread";
    shows(&browser, ".list-head .hint", &[counts]).await;

    let mut troubles = browser.troubles().await;
    troubles.retain(|it| !it.contains("Failed to load resource"));
    assert_eq!(troubles, [""; 0]);
}
