//! An operator lists, follows, cancels and retries the jobs of a queue, in Chromium.

use serde_json::{Value, json};

use crate::console::PAYLOADS;
use crate::console::auth::log_in;
use crate::console::autoscaler::fill;
use crate::console::cluster::{says, shows};
use crate::support::Node;
use crate::support::caller::Caller;
use crate::support::server::Server;
use crate::support::webdriver::Browser;

const KEY: &str = "<img src=x onerror=alert(1)> &position=0:0#/";
const STATE: &str = ".page-head .state";
const CELLS: &str = ".job-list :is(.position, .key, .state, .job-text:not(:empty))";
const PROGRESS: &str = ".progress-values li";

/// The id of an acquired message's job.
pub(super) fn id_of(message: &Value) -> String {
    let topic = message["topic"].as_str().unwrap();
    let [partition, offset, timestamp] =
        ["partition", "offset", "timestamp"].map(|it| &message[it]);
    format!("{topic}:{partition}:{offset}:{timestamp}")
}

pub(super) async fn post(api: &Caller, route: &str, body: Value) {
    let path = format!("/v1/queues/ai/{route}");
    api.post(&path, body).await.success();
}

/// Waits for tabs with these labels and counts.
pub(super) async fn counts(browser: &Browser, tabs: &[&str]) {
    for tab in tabs {
        browser.find(".jobs .segment", Some(tab)).await;
    }
}

async fn submit(api: &Caller, count: usize) {
    let records = json!(vec![json!({"key": KEY, "value": 1}); count]);
    api.post("/v1/topics/ai/records", records).await.success();
}

pub(super) async fn acquire(api: &Caller, count: usize) -> Vec<Value> {
    let mut taken = Vec::new();
    while taken.len() < count {
        let request = json!({"max": count - taken.len(), "wait": "30s", "lock": "1h"});
        let reply = api.post("/v1/queues/ai/acquire", request).await.ok();
        taken.extend_from_slice(reply["messages"].as_array().unwrap());
    }
    taken
}

async fn report(api: &Caller, message: &Value, values: Value) {
    let body = json!({"token": message["token"], "values": values});
    post(api, &format!("jobs/{}/progress", id_of(message)), body).await;
}

async fn release(api: &Caller, message: &Value, delay: &str) {
    let release = json!({"token": message["token"], "delay": delay, "reason": PAYLOADS[2]});
    post(api, "acknowledge", json!({"release": [release]})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_is_followed_through_two_attempts_and_another_is_cancelled() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let api = Caller::anonymous(&node);
    let limits = json!({"concurrency": 26, "urgent": ["ai"]});
    api.put("/v1/queues/ai", limits).await.success();
    submit(&api, 26).await;
    let taken = acquire(&api, 26).await;
    release(&api, &taken[0], "1h").await;
    report(&api, &taken[25], json!([PAYLOADS[1]])).await;
    report(&api, &taken[1], json!([{"done": 3, "total": 12}])).await;

    browser.open(&format!("{}/#/queues/ai", node.url())).await;
    counts(
        &browser,
        &["All 26", "Running 25", "Delayed 1", "Retrying 1"],
    )
    .await;
    shows(&browser, ".job-list .job-bar", &["3 of 12"]).await;
    browser.click(".jobs button", Some("Next")).await;
    let cells = ["ai/0:0", KEY, "Retrying", "1", PAYLOADS[2]];
    shows(&browser, CELLS, &cells).await;
    // Back returns to the same page of the list.
    browser.click(".jobs .position", None).await;
    shows(&browser, STATE, &["Retrying"]).await;
    browser.run("history.back()").await;
    shows(&browser, CELLS, &cells).await;
    browser.click(".jobs button", Some("Previous")).await;
    browser.click(".jobs .position", Some("ai/0:25")).await;
    shows(&browser, STATE, &["Running"]).await;
    shows(&browser, PROGRESS, &[PAYLOADS[1]]).await;

    release(&api, &taken[25], "1ms").await;
    shows(&browser, STATE, &["Retrying"]).await;
    let again = &acquire(&api, 1).await[0];
    report(&api, again, json!([{"id": u64::MAX}])).await;
    shows(&browser, PROGRESS, &[r#"{"id":18446744073709551615}"#]).await;
    shows(&browser, ".job-progress h2", &["Progress of attempt 2"]).await;
    shows(&browser, ".last-error p", &[PAYLOADS[2]]).await;
    report(&api, again, Value::from_iter(0..1500)).await;
    let result = json!({"token": again["token"], "value": u64::MAX});
    post(&api, &format!("jobs/{}/result", id_of(again)), result).await;
    shows(&browser, ".job-result .value", &["18446744073709551615"]).await;
    let kept = "The newest 1,000 of 1,501 values.";
    shows(&browser, ".job-progress .hint", &[kept]).await;
    shows(&browser, ".progress-values li:first-child", &["500"]).await;
    shows(&browser, ".page-head button", &["Copy id"]).await;

    // An emptied field removes its setting.
    browser.click(".crumbs a", Some("ai")).await;
    browser.click("main button", Some("Change")).await;
    browser.click("dialog summary", None).await;
    fill(&browser, "rate", "100/1m").await;
    fill(&browser, "urgent", " ").await;
    browser.click("dialog button", Some("Save")).await;
    says(&browser, ".settings dd", "100/1m").await;
    let queue = api.get("/v1/queues/ai").await.ok();
    let limits = json!([queue["concurrency"], queue["rate"], queue["urgent"]]);
    assert_eq!(limits, json!([26, "100/1m", []]));

    let id = id_of(&taken[1]);
    let pasted = format!(" \"{id}\",");
    browser.type_into("[name=job-key]", &pasted).await;
    browser.click(".jobs button", Some("Search")).await;
    let share = "return document.querySelector('.job progress')?.value === 25";
    browser.until(share).await;
    browser.click(".page-head button", Some("Cancel job")).await;
    browser.click("dialog button[type=submit]", None).await;
    shows(&browser, STATE, &["Cancelled"]).await;
    let job = api.get(&format!("/v1/queues/ai/jobs/{id}")).await;
    assert_eq!(job.field("state"), "cancelled");

    browser.click(".job a.key", None).await;
    says(&browser, ".trace [role=status]", "Found ").await;
    shows(&browser, ".timeline > li:last-child .record-key", &[KEY]).await;

    browser
        .open(&format!("{}/#/queues/ai?jobs=delayed", node.url()))
        .await;
    browser.click(".job-list td button", Some("Run now")).await;
    browser.click("dialog button[type=submit]", None).await;
    counts(&browser, &["Waiting 1", "Delayed 0"]).await;
    assert_eq!(id_of(&acquire(&api, 1).await[0]), id_of(&taken[0]));
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_are_found_by_state_task_and_key_and_retried_and_their_texts_stay_text() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let api = Caller::anonymous(&node);
    let records = json!([
        {"key": KEY, "value": PAYLOADS[0], "headers": {"task": "mail"}},
        {"key": "ann", "value": [u64::MAX]},
        {"key": "ann", "value_base64": "/wA="},
    ]);
    api.post("/v1/topics/ai/records", records).await.success();
    let taken = acquire(&api, 3).await;
    let stack = PAYLOADS.join("\n  ");
    let verdicts = json!({
        "reject": [{"token": taken[0]["token"], "reason": PAYLOADS[2], "stack": stack}],
        "complete": [{"token": taken[1]["token"], "id": id_of(&taken[1]), "value": PAYLOADS[1]}],
    });
    post(&api, "acknowledge", verdicts).await;
    post(
        &api,
        &format!("jobs/{}/cancel", id_of(&taken[2])),
        json!({}),
    )
    .await;

    let dead = ["ai/0:0", KEY, "Dead", PAYLOADS[0], PAYLOADS[2]];
    let done = [
        "ai/0:1",
        "ann",
        "Done",
        "[18446744073709551615]",
        PAYLOADS[1],
    ];
    let cancelled = ["ai/0:2", "ann", "Cancelled", "0x ff 00"];
    let choose = async |state| {
        browser
            .click(&format!(".segment[value={state}]"), None)
            .await
    };
    let url = format!("{}/#/queues/ai", node.url());
    browser.open(&url).await;
    shows(&browser, ".jobs .task-column", &["Task", "", "", "mail"]).await;
    browser.click(".jobs .task", Some("mail")).await;
    shows(&browser, CELLS, &dead).await;
    browser.reopen().await;
    shows(&browser, CELLS, &dead).await;
    browser.open(&url).await;
    shows(
        &browser,
        CELLS,
        &[&cancelled[..], &done[..], &dead[..]].concat(),
    )
    .await;
    choose("cancelled").await;
    shows(&browser, CELLS, &cancelled).await;
    shows(&browser, ".jobs .task-column", &[]).await;
    browser.click(".jobs td button", Some("Retry")).await;
    browser.click("dialog button[type=submit]", None).await;
    shows(&browser, ".jobs td :focus", &["Retried"]).await;
    choose("waiting").await;
    shows(&browser, CELLS, &["ai/0:3", "ann", "Waiting", "0x ff 00"]).await;
    browser.type_into("[name=job-key]", KEY).await;
    browser.click(".jobs button", Some("Search")).await;
    shows(
        &browser,
        ".jobs > .hint",
        &["There are no waiting jobs with this key."],
    )
    .await;
    choose("all").await;
    browser.reopen().await;
    shows(&browser, CELLS, &dead).await;

    browser.click(".jobs .position", None).await;
    shows(&browser, ".job-input .value", &[PAYLOADS[0]]).await;
    shows(&browser, ".stack", &[&stack]).await;
    shows(&browser, ".job a[href$='?job-task=mail']", &["mail"]).await;
    let facts = [
        "Task",
        "Key",
        "Record",
        "Submitted",
        "Started",
        "Ended",
        "Ran for",
        "Attempt",
    ];
    shows(&browser, ".job dt", &facts).await;
    browser.click(".page-head button", Some("Retry")).await;
    browser.click("dialog button[type=submit]", None).await;
    shows(&browser, STATE, &["Waiting"]).await;
    let copy = id_of(&acquire(&api, 2).await[1]);
    shows(&browser, "h1:focus", &[&copy]).await;
    shows(&browser, STATE, &["Running"]).await;
    browser.run("history.back()").await;
    shows(&browser, ".retried-as", &[&copy]).await;
    shows(&browser, ".page-head button", &["Copy id"]).await;

    // This read waits until the result is in its topic.
    assert_eq!(crate::console::records(&node, "ai.results").await.len(), 1);
    let trim = "/v1/topics/ai.results/partitions/0/records?before=1";
    api.delete(trim).await.success();
    browser
        .open(&format!("{url}/jobs/{}", id_of(&taken[1])))
        .await;
    says(&browser, ".job-result .hint", "The result has expired.").await;

    let declared = json!({"schedules": [{"task": "mail", "cron": "0 3 1 1 *", "topic": "ai"}]});
    api.put("/v1/queues/ai/task-schedules", declared)
        .await
        .success();
    browser
        .open(&format!("{}/#/schedules/ai.cron.mail", node.url()))
        .await;
    browser.find(".declared", None).await;
    browser.click(".page-head button", Some("Delete")).await;
    says(&browser, ".dialog-intro", "A worker declares this schedule").await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_is_offered_only_what_their_rights_allow() {
    let (server, browser) = (Server::start_with(&[]).await, Browser::start().await);
    let (admin, password) = (&server.admin, "a long enough password");
    let user = json!({"roles": ["viewer"], "password": password});
    admin.put("/v1/users/ann", user).await.success();
    admin.acl("ann allow read topic ai").await;
    submit(admin, 1).await;
    let message = &acquire(admin, 1).await[0];
    report(admin, message, json!(["half"])).await;
    release(admin, message, "1h").await;

    let url = format!("{}/#/queues/ai", server.node.url());
    browser.open(&url).await;
    log_in(&browser, "ann", password).await;
    says(&browser, ".jobs > .hint", "Last errors need the read").await;
    shows(&browser, ".jobs button", &["Running and retrying"]).await;
    // Without the right to read the results, the position leads to the record.
    browser.click(".jobs .position", None).await;
    browser.find("h2", Some("Partition 0, offset 0")).await;

    admin.acl("ann allow read topic ai.results").await;
    browser.open(&url).await;
    browser.reopen().await;
    browser.click(".jobs .position", None).await;
    shows(&browser, PROGRESS, &["half"]).await;
    shows(&browser, ".job h2", &["Input", "Progress of attempt 1"]).await;
    shows(&browser, ".page-head button", &["Copy id"]).await;

    // A retry also writes to the topic.
    admin.acl("ann allow alter group ai").await;
    browser.reopen().await;
    browser.click(".page-head button", Some("Cancel job")).await;
    browser.click("dialog button[type=submit]", None).await;
    shows(&browser, STATE, &["Cancelled"]).await;
    shows(&browser, ".page-head button", &["Copy id"]).await;
    admin.acl("ann allow write topic ai").await;
    browser.reopen().await;
    shows(&browser, ".page-head button", &["Copy id", "Retry"]).await;
    let mut troubles = browser.troubles().await;
    troubles.retain(|text| !text.contains("status of 401"));
    assert_eq!(troubles, [""; 0]);
}

/// Submits one job at a priority, and returns its id.
async fn submit_at(api: &Caller, priority: &str, value: &str, headers: Value) -> String {
    let path = format!("/v1/queues/ai/jobs?priority={priority}");
    let jobs = json!({"jobs": [{"value": value, "headers": headers}]});
    api.post(&path, jobs).await.ok()["ids"][0]
        .as_str()
        .unwrap()
        .to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_job_leads_to_its_successor_and_a_parent_lists_and_cancels_its_children() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let api = Caller::anonymous(&node);
    let headers = json!({"job-unique": KEY, "job-expires": "1h"});
    let old = submit_at(&api, "high", "old", headers.clone()).await;
    let new = submit_at(&api, "high", "new", headers).await;

    let url = format!("{}/#/queues/ai", node.url());
    browser.open(&format!("{url}/jobs/{old}")).await;
    shows(&browser, ".successor", &[&new]).await;
    shows(&browser, ".job-input .value", &["new"]).await;
    for fact in ["Unique name", "Priority", "Expiry"] {
        says(&browser, ".job dt", fact).await;
    }
    says(&browser, ".job dd", KEY).await;

    // The open page follows the job to its `then`.
    let parent = &acquire(&api, 1).await[0];
    let children: Vec<Value> = (0..26).map(|n| json!({"value": n})).collect();
    let spawn = json!({"token": parent["token"], "children": children, "then": {"value": "merge"}});
    post(&api, &format!("jobs/{new}/spawn"), spawn).await;
    let ended = ".job-children [role=status]";
    shows(&browser, ended, &["0 of 26 children ended."]).await;
    shows(&browser, ".job-input .value", &["merge"]).await;
    let first = &acquire(&api, 1).await[0];
    let result = json!({"token": first["token"], "value": PAYLOADS[0]});
    post(&api, &format!("jobs/{}/result", id_of(first)), result).await;
    shows(&browser, ended, &["1 of 26 children ended."]).await;
    says(&browser, ".job-children .job-text", PAYLOADS[0]).await;
    browser.click(".job-children button", Some("Next")).await;
    shows(&browser, ".job-children .job-text:not(:empty)", &["25"]).await;
    browser.click(".job-children .position", None).await;
    browser.click(".job .parent", Some(&new)).await;

    shows(&browser, "h1", &[&new]).await;
    browser.click(".page-head button", Some("Cancel job")).await;
    let warning = "This cancels the job's successor and all children that have not ended.";
    says(&browser, ".dialog-intro", warning).await;
    browser.click("dialog button[type=submit]", None).await;
    shows(&browser, STATE, &["Cancelled"]).await;
    shows(&browser, ended, &["26 of 26 children ended."]).await;

    let late = json!({"job-unique": "late", "job-expires": "1ms"});
    submit_at(&api, "low", "late", late).await;
    submit_at(&api, "critical", "now", json!({})).await;
    browser.open(&url).await;
    browser.click(".segment[value=expired]", None).await;
    shows(&browser, ".jobs .state", &["Expired"]).await;
    let details = ["low priority", "unique: late"];
    shows(&browser, ".job-details > *", &details).await;
    shows(&browser, ".priorities .tile-value", &["1", "0", "0", "0"]).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}
