//! Finding one dead letter or delayed message among thousands by its key.

use serde_json::{Value, json};

use crate::console::cluster::shows;
use crate::support::caller::Caller;
use crate::support::receiver::{Receiver, status};
use crate::support::shell::Shell;
use crate::support::webdriver::Browser;
use crate::support::{Node, wait_until};

const QUEUE: &str = "/v1/queues/jobs";
const THOUSANDS: usize = 3000;

/// Writes one record to `jobs` for each of the keys `PREFIX0` and up.
async fn write(api: &Caller, prefix: &str, count: usize, delay: &str) {
    let record =
        |n| json!({"key": format!("{prefix}{n}"), "value": n, "headers": {"deliver-after": delay}});
    let records: Vec<Value> = (0..count).map(record).collect();
    let path = "/v1/topics/jobs/records";
    api.post(path, json!(records)).await.success();
}

/// A queue with dead letters at the offsets of their keys `dead-N`, followed by reminders with the keys `due-N`.
async fn fill(api: &Caller) {
    api.topic("jobs", &[]).await;
    api.topic("jobs.dead-letters", &[]).await;
    let settings = json!({"lock": "1h", "latest_per_key": true});
    api.put(QUEUE, settings).await.expect(201);
    write(api, "dead-", THOUSANDS, "0s").await;
    let mut rejected = 0;
    while rejected < THOUSANDS {
        let request = json!({"max": THOUSANDS, "wait": "10s"});
        let acquired = api.post(&format!("{QUEUE}/acquire"), request).await;
        let tokens = acquired.success().each("messages", "token");
        assert!(!tokens.is_empty());
        rejected += tokens.len();
        let path = format!("{QUEUE}/acknowledge");
        api.post(&path, json!({"reject": tokens})).await.success();
    }
    write(api, "due-", THOUSANDS, "1h").await;
    wait_until("every letter is stored", || async {
        api.get(QUEUE).await.json()["counts"]["dead"] == THOUSANDS
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_finds_a_letter_and_a_reminder_among_thousands() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    fill(&api).await;
    let browser = Browser::start().await;
    browser.open(&format!("{}/#/queues/jobs", node.url())).await;
    let search = async |tab: &str, key: &str| {
        browser.click(&format!(".segment[value={tab}]"), None).await;
        let clear = "document.querySelector('[name=job-key]').value = ''";
        browser.run(clear).await;
        browser.type_into("[name=job-key]", key).await;
        browser.click(".jobs button", Some("Search")).await;
    };
    for (tab, key, position, action) in [
        ("dead", "dead-7", "jobs/0:7", "Retry (1)"),
        ("dead", "dead-8", "jobs/0:8", "Discard (1)"),
        ("delayed", "due-2900", "jobs/0:5900", "Cancel (1)"),
    ] {
        search(tab, key).await;
        shows(&browser, ".job-list .position", &[position]).await;
        browser.click(".select-column input", None).await;
        browser.click(".job-selection button", Some(action)).await;
        browser.click("dialog button[type=submit]", None).await;
        let none = format!("There are no {tab} jobs with this key.");
        shows(&browser, ".jobs > .hint", &[&none]).await;
    }
    let request = json!({"max": 10, "wait": "10s"});
    let again = api.post(&format!("{QUEUE}/acquire"), request).await;
    assert_eq!(again.each("messages", "key"), ["dead-7"]);
    assert_eq!(api.get(QUEUE).await.json()["exits"]["cancelled"], 1);

    // The list goes on past what a count reads.
    let others = json!(vec![json!({"value": 0}); 10_000]);
    for _ in 0..11 {
        let path = "/v1/topics/jobs.dead-letters/records";
        api.post(path, others.clone()).await.success();
    }
    search("dead", "dead-9").await;
    shows(&browser, ".job-list .position", &["jobs/0:9"]).await;
    shows(&browser, ".segment[value=dead]", &["Dead 0+"]).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_finds_by_key_what_is_still_pending() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    fill(&api).await;
    let values = |line: &str, pointer: &str| {
        let line = format!("{line} -o json");
        let found = shell.run(&line.split(' ').collect::<Vec<_>>()).json();
        let all = found.as_array().unwrap().iter();
        json!(all.map(|it| it.pointer(pointer)).collect::<Vec<_>>())
    };
    let letters = |key| values(&format!("queue dead-letters jobs --key {key}"), "/value");
    assert_eq!(
        (letters("dead-0"), letters("dead")),
        (json!([0]), json!([]))
    );
    let redrive = format!("{QUEUE}/redrive");
    api.post(&redrive, json!({"max": 1})).await.success();
    assert_eq!(
        (letters("dead-0"), letters("dead-1")),
        (json!([]), json!([1]))
    );

    // This replaces the first reminder of `due-0`.
    write(&api, "due-", 1, "2h").await;
    let offsets = |key| values(&format!("queue delayed jobs --key {key}"), "/record/offset");
    assert_eq!(offsets("due-0"), json!([2 * THOUSANDS + 1]));
    assert_eq!(offsets("due-2999"), json!([2 * THOUSANDS - 1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_finds_every_message_of_a_key_page_by_page() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(422)));
    let (api, hook) = (Caller::anonymous(&node), "/v1/subscriptions/hook");
    api.topic("jobs", &[]).await;
    let settings =
        json!({"topics": ["jobs"], "start": "earliest", "url": receiver.url, "max_deliveries": 1});
    api.put(hook, settings).await.expect(201);
    for delay in ["1h", "1h", "0s"] {
        write(&api, "k", 3, delay).await;
    }
    wait_until("three dead letters", || async {
        let listed = api.get(&format!("{hook}/dead-letters")).await;
        listed.success().each("records", "key").len() == 3
    })
    .await;
    let letters = api.get(&format!("{hook}/dead-letters?key=k1")).await;
    assert_eq!(letters.each("records", "key"), ["k1"]);

    let path = format!("{hook}/delayed?key=k1&limit=1");
    let first = api.get(&path).await.json();
    let token = first["next_page_token"].as_str().unwrap();
    let second = api.get(&format!("{path}&page_token={token}")).await.json();
    let offset = |page: &Value| page["messages"][0]["record"]["offset"].clone();
    assert_eq!([offset(&first), offset(&second)], [1, 4]);
    assert_eq!(second.get("next_page_token"), None);

    let redrive = format!("{hook}/redrive");
    let some = api.post(&redrive, json!({"max": 1})).await;
    assert_eq!(some.json(), json!({"redriven": 1, "more": true}));
}
