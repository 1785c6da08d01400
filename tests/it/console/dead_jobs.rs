//! An operator works off the dead jobs of a queue, in Chromium.

use serde_json::{Value, json};

use crate::console::PAYLOADS;
use crate::console::cluster::{says, shows};
use crate::console::jobs::{acquire, counts, post};
use crate::console::keyboard::activate;
use crate::support::caller::Caller;
use crate::support::webdriver::Browser;
use crate::support::{Node, wait_until};

const SUBMIT: &str = "dialog button[type=submit]";
const GROUPS: &str = ".jobs .job-errors td";

/// Kills so many further jobs. `failure` gives the task and the error of each.
async fn kill(api: &Caller, count: usize, failure: fn(usize) -> (&'static str, String)) {
    api.put("/v1/queues/ai", json!({})).await.success();
    let dead = async || {
        api.get("/v1/queues/ai").await.ok()["counts"]["dead"]
            .as_u64()
            .unwrap()
    };
    let before = dead().await;
    let records =
        (0..count).map(|n| json!({"value": n, "headers": {"task": failure(n).0}, "partition": 0}));
    let path = "/v1/topics/ai/records";
    api.post(path, Value::from_iter(records)).await.success();
    let verdict = |it: &Value| json!({"token": it["token"], "reason": failure(it["value"].as_u64().unwrap() as usize).1});
    let verdicts = Value::from_iter(acquire(api, count).await.iter().map(verdict));
    post(api, "acknowledge", json!({"reject": verdicts})).await;
    wait_until("the letters", || async {
        dead().await == before + count as u64
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_are_grouped_and_a_selection_or_a_filter_is_discarded_or_retried() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let api = Caller::anonymous(&node);
    let failure = |n: usize| match n % 3 {
        0 => ("bill", PAYLOADS[1].to_owned()),
        _ => ("mail", format!("no user {n}")),
    };
    kill(&api, 150, failure).await;
    browser.open(&format!("{}/#/queues/ai", node.url())).await;
    counts(&browser, &["All 150", "Dead 150", "Handled 0"]).await;
    browser.click(".segment[value=dead]", None).await;
    shows(&browser, GROUPS, &["no user #", "100", PAYLOADS[1], "50"]).await;

    browser.click("[name=select-page]", None).await;
    browser.click(".select-column input", None).await;
    browser
        .click(".job-selection button", Some("Discard (24)"))
        .await;
    browser.click(SUBMIT, None).await;
    says(&browser, ".toast", "24 jobs discarded.").await;
    counts(&browser, &["Dead 126", "Handled 24"]).await;

    browser.click(".job-errors button", Some(PAYLOADS[1])).await;
    browser.reopen().await;
    browser.click(".job-bulk button", Some("Discard all")).await;
    shows(
        &browser,
        "dialog .loss",
        &["This discards 42 jobs with this error."],
    )
    .await;
    // The dialog has not counted this one.
    kill(&api, 1, failure).await;
    browser.click(SUBMIT, None).await;
    says(&browser, ".toast", "42 jobs discarded.").await;
    shows(&browser, ".job-list .position", &["ai/0:150"]).await;
    browser.click(".chosen-error button", None).await;
    shows(&browser, GROUPS, &["no user #", "84", PAYLOADS[1], "1"]).await;

    browser.click(".job-list .task", Some("mail")).await;
    counts(&browser, &["All 100", "Dead 84", "Handled 16"]).await;
    activate(&browser, ".job-bulk button", Some("Retry all")).await;
    says(
        &browser,
        "dialog .preview p",
        "This retries 84 jobs of task mail.",
    )
    .await;
    activate(&browser, SUBMIT, None).await;
    counts(&browser, &["Waiting 84", "Dead 0", "Handled 100"]).await;
    shows(
        &browser,
        ".jobs > .hint",
        &["There are no dead jobs of this task."],
    )
    .await;
    browser.click(".segment[value=handled]", None).await;
    says(&browser, ".job-list td a", "Retried").await;
    shows(&browser, ".job-list td .button, .job-tools .button", &[]).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_retry_shows_its_progress_and_is_stopped_and_then_finished() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let api = Caller::anonymous(&node);
    kill(&api, 1_700, |_| ("mail", "down".into())).await;
    browser
        .open(&format!("{}/#/queues/ai?jobs=dead", node.url()))
        .await;
    // The second step waits, so that Stop comes at a known moment.
    let hold = "const send = fetch;
        let steps = 0;
        const held = new Promise((resolve) => { window.release = resolve; });
        window.fetch = async (url, options) => {
            if (url.includes('/failures/retry') && ++steps === 2) await held;
            return send(url, options);
        }";
    browser.run(hold).await;
    browser.click(".job-bulk button", Some("Retry all")).await;
    browser.click(SUBMIT, None).await;
    shows(&browser, "dialog .progress-text", &["500 of 1,700 retried"]).await;
    let share =
        "const { value, max } = document.querySelector('dialog progress'); return [value, max]";
    assert_eq!(browser.run(share).await, json!([500, 1_700]));
    browser.click("dialog button", Some("Stop")).await;
    browser.run("release()").await;
    says(&browser, ".toast", "Stopped. 1,000 jobs retried.").await;
    counts(&browser, &["Waiting 1,000", "Dead 700"]).await;

    browser.click(".job-bulk button", Some("Retry all")).await;
    browser.click(SUBMIT, None).await;
    says(&browser, ".toast", "700 jobs retried.").await;
    counts(&browser, &["Waiting 1,700", "Dead 0", "Handled 1,000+"]).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discard_admits_a_lost_response_and_ends_with_its_dialog() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let api = Caller::anonymous(&node);
    kill(&api, 1_200, |_| ("mail", "down".into())).await;
    browser
        .open(&format!("{}/#/queues/ai?jobs=dead", node.url()))
        .await;
    // The first response is lost. During the second step, the dialog closes as it does for a repeated Escape.
    let disturb = "const send = fetch;
        let steps = 0;
        window.fetch = async (url, options) => {
            const response = await send(url, options);
            if (!url.includes('/failures/discard')) return response;
            if (++steps === 1) throw new TypeError('lost');
            document.querySelector('dialog')?.close();
            return response;
        }";
    browser.run(disturb).await;
    browser.click(".job-bulk button", Some("Discard all")).await;
    browser.click(SUBMIT, None).await;
    says(&browser, "dialog .notice p", "This may have been carried").await;
    browser.click(SUBMIT, None).await;
    says(&browser, ".toast", "Stopped. At least 500 jobs discarded.").await;
    counts(&browser, &["Dead 200"]).await;
}
