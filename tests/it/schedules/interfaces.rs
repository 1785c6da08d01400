//! Schedules through HTTP, the command line and the console.

use reqwest::Method;
use serde_json::json;

use super::{header, path};
use crate::console::cluster::{says, shows};
use crate::support::Node;
use crate::support::caller::{Caller, Reply};
use crate::support::shell::Shell;
use crate::support::webdriver::Browser;

#[tokio::test]
async fn a_bad_schedule_is_refused_with_its_cause_and_creates_nothing() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    for (settings, status, cause) in [
        (
            json!({"every": null, "cron": "0 0 31 4 *"}),
            400,
            "never due",
        ),
        (
            json!({"every": null, "cron": "@daily", "timezone": "Mars"}),
            400,
            "Mars",
        ),
        (json!({"missed": "some"}), 400, "latest"),
        (json!({"record": {}}), 400, "value"),
        (
            json!({"record": {"value": 1, "timestamp": 5}}),
            400,
            "timestamp",
        ),
        (
            json!({"record": {"value": 1, "headers": {"Schedule-Time": "x"}}}),
            400,
            "schedule-time",
        ),
        (
            json!({"record": {"value": "x".repeat(20_000)}}),
            413,
            "16384",
        ),
        (json!({"record": {"value": 1, "partition": 99}}), 404, "99"),
    ] {
        let detail = caller
            .schedule("t", settings)
            .await
            .expect(status)
            .field("detail");
        assert!(detail.contains(cause), "{detail}");
    }
    caller.get(&path("t")).await.expect(404);
    caller.get("/v1/topics/t").await.expect(404);
}

#[tokio::test]
async fn schedules_are_listed_in_pages_and_their_groups_are_hidden() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    for name in ["b", "a", "c"] {
        caller.schedule(name, json!({})).await.expect(201);
    }
    let first = caller.get("/v1/schedules?limit=2").await;
    assert_eq!(first.each("schedules", "name"), ["a", "b"]);
    let rest = format!(
        "/v1/schedules?page_token={}",
        first.field("next_page_token")
    );
    assert_eq!(caller.get(&rest).await.each("schedules", "name"), ["c"]);
    caller.due_times("a", 0).await;
    assert_eq!(caller.get("/v1/groups").await.json()["groups"], json!([]));
    let hidden = "/v1/groups/__schedule-7c1f9be04a52d863.a";
    caller.delete(hidden).await.expect(400);
}

#[tokio::test]
async fn a_run_that_is_retried_with_its_key_writes_one_record() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    caller
        .schedule("t", json!({"every": "366d"}))
        .await
        .expect(201);
    let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let run = || {
        let request = caller.request(Method::POST, "/v1/schedules/t/run");
        let request = request.header("traceparent", parent);
        Reply::to(request.header("idempotency-key", "k"))
    };
    assert_eq!(
        run().await.expect(200).json(),
        run().await.expect(200).json()
    );
    let read = caller.read("t").await;
    assert_eq!(read.values(), ["tick"]);
    let record = &read.json()["records"][0];
    assert_eq!(header(record, "traceparent"), parent);
    let headers = ["schedule-name", "schedule-manual"].map(|name| header(record, name));
    assert_eq!(json!(headers), json!(["t", "true"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_manages_a_schedule() {
    let shell = Shell::start(&[]).await;
    let run = |line: &str| shell.run(&Vec::from_iter(line.split(' ')));
    let set = r#"schedule set s {"id":1} -t t -k k -H a=b --missed skip --cron @yearly --timezone"#;
    run(&format!("{set} Nowhere")).failed(4, "IANA");
    let created = run(&format!("{set} asia/tokyo"));
    assert!(
        created.text().contains("-12-31T15:00:00Z"),
        "{}",
        created.text()
    );
    let described = run("schedule describe s -o json").json();
    assert_eq!(
        described["record"],
        json!({"key": "k", "value": {"id": 1}, "headers": [["a", "b"]]})
    );
    assert_eq!(described["missed"], "skip");
    assert!(run("schedule list").text().contains("@yearly (Asia/Tokyo)"));
    assert_eq!(run("schedule pause s -o json").json()["state"], "paused");
    assert_eq!(run("schedule run s -o json").json()["offset"], 0);
    run("schedule resume s").ok();
    assert!(run("schedule describe s").text().contains("active"));
    run("schedule delete s").ok();
    run("schedule describe s").failed(3, "there is no schedule s");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_creates_changes_pauses_and_runs_a_schedule() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    let (browser, list) = (
        Browser::start().await,
        format!("{}/#/schedules", node.url()),
    );
    browser.open(&list).await;
    browser.click("main button", Some("New schedule")).await;
    for (name, text) in [("name", "t"), ("topic", "t"), ("cron", "0 0 29 2 *")] {
        browser
            .type_into(&format!("dialog [name={name}]"), text)
            .await;
    }
    browser
        .click("dialog button", Some("Create schedule"))
        .await;
    says(&browser, "main dd", "0 0 29 2 *").await;
    browser.click("main button", Some("Change")).await;
    browser.click("dialog option", Some("An interval")).await;
    browser.type_into("dialog [name=every]", "366d").await;
    browser.click("dialog button", Some("Save")).await;
    says(&browser, "main dd", "Every 366 d").await;
    browser.open(&list).await;
    shows(&browser, "td[data-label=Timing]", &["Every 366 d"]).await;
    browser.click("main td a", Some("t")).await;
    browser.click("main button", Some("Pause")).await;
    caller.schedule_in("t", "paused").await;
    browser.click("main button", Some("Run now")).await;
    says(&browser, ".toast", "The record was written").await;
    assert_eq!(caller.read("t").await.values(), ["tick"]);
    browser.click("main button", Some("Resume")).await;
    caller.schedule_in("t", "active").await;
    let mut troubles = browser.troubles().await;
    troubles.retain(|text| !text.contains("status of 404"));
    assert_eq!(troubles, [""; 0]);
}

#[tokio::test]
async fn a_schedule_takes_a_record_from_a_read_and_its_own_description() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    let record = json!({"key": 17, "value": "a", "format": "json", "partition": 0, "offset": 5});
    let created = caller
        .schedule(
            "t",
            json!({"every": "366d", "missed": "ALL", "record": record}),
        )
        .await
        .expect(201)
        .json();
    assert_eq!(
        created["record"],
        json!({"key": "17", "value": "a", "partition": 0})
    );
    caller.steer("t", "run").await.success();
    assert_eq!(
        caller.get("/v1/topics/t/partitions/0/records/0").await.body,
        "\"a\""
    );
    assert_eq!(
        caller
            .put(&path("t"), created)
            .await
            .expect(200)
            .field("missed"),
        "all"
    );
    caller
        .schedule("t", json!({"record": {"value": 1, "delay": "1h"}}))
        .await
        .expect(400);
}

#[tokio::test]
async fn a_new_schedule_with_an_ambiguous_delay_is_refused() {
    let node = Node::start().await;
    let caller = Caller::anonymous(&node);
    for (delay, status) in [("5M", 400), ("5m", 201)] {
        let record = json!({"value": 1, "headers": {"deliver-after": delay}});
        caller
            .schedule("t", json!({"record": record}))
            .await
            .expect(status);
    }
}
