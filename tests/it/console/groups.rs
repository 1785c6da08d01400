//! The console's pages of consumer groups and queues: Chromium on one side, real readers on the other.

use pilgrimage::types::GroupName;
use serde_json::{Value, json};

use crate::console::cluster::{nameless, says, shows};
use crate::console::data::tiles;
use crate::console::{produce, put, records};
use crate::consumers::health::wait_for_health;
use crate::support::caller::Caller;
use crate::support::webdriver::Browser;
use crate::support::{Node, wait_until};

/// Runs something wherever it is taken for markup.
const HOSTILE: &str = "<img src=x onerror=alert(1)>";

/// Longer than any of these tests.
const LONG: &str = "10m";

fn name(text: &str) -> GroupName {
    text.parse().unwrap()
}

/// Posts as a consumer does, and gives what the node answers.
async fn post(node: &Node, path: &str, body: Value) -> Value {
    let url = format!("{}/v1/{path}", node.url());
    let request = crate::support::http().post(url).json(&body);
    let answer = request.send().await.unwrap();
    let status = answer.status();
    let text = answer.text().await.unwrap();
    assert!(status.is_success(), "{path}: {text}");
    serde_json::from_str(&text).unwrap_or_default()
}

/// Makes a topic of two partitions with ten records in each.
async fn twenty_orders(node: &Node) {
    put(node, "orders", json!({ "partitions": 2 })).await;
    let records: Vec<Value> = (0..20)
        .map(|n| json!({ "value": { "order": n }, "partition": n % 2 }))
        .collect();
    produce(node, "orders", json!(records)).await;
}

/// Joins a group in `topic` as its only member, and commits these offsets. Gives the member.
async fn join(node: &Node, group: &str, topic: &str, instance: &str, offsets: &[u64]) -> Value {
    let poll = json!({ "topics": [topic], "instance": instance, "session_timeout": LONG });
    let polled = post(node, &format!("groups/{group}/poll"), poll).await;
    let places: Vec<Value> = offsets
        .iter()
        .enumerate()
        .map(|(n, offset)| json!({ "topic": topic, "partition": n, "offset": offset }))
        .collect();
    let commit = json!({
        "member": polled["member"], "generation": polled["generation"], "commit": places,
    });
    post(node, &format!("groups/{group}/commit"), commit).await;
    polled["member"].clone()
}

async fn committed(node: &Node, group: &str) -> Vec<Option<u64>> {
    let group = node.client().group(&name(group)).await.unwrap();
    group.offsets.iter().map(|at| at.offset).collect()
}

/// Takes messages of a queue, which is made if it is not there, and gives their tokens.
async fn take(node: &Node, queue: &str, count: usize) -> Vec<Value> {
    let mut tokens = Vec::new();
    while tokens.len() < count {
        let wanted = json!({ "max": count - tokens.len(), "lock": LONG });
        let acquired = post(node, &format!("queues/{queue}/acquire"), wanted).await;
        let messages = acquired["messages"].as_array().unwrap();
        assert!(!messages.is_empty(), "only {} messages", tokens.len());
        tokens.extend(messages.iter().map(|message| message["token"].clone()));
    }
    tokens
}

/// Accepts some messages, rejects others for a reason, and waits until these are dead letters.
async fn settle(node: &Node, queue: &str, accept: &[Value], reject: &[Value], reason: &str) {
    let rejected: Vec<Value> = reject
        .iter()
        .map(|token| json!({ "token": token, "reason": reason }))
        .collect();
    let said = json!({ "accept": accept, "reject": rejected });
    let kept = post(node, &format!("queues/{queue}/acknowledge"), said).await;
    assert_eq!(kept["acknowledged"], accept.len() + reject.len());
    wait_until("dead letters", || async {
        let queue = node.client().queue(&name(queue)).await.unwrap();
        queue.counts.dead == reject.len() as u64
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_says_what_holds_it_up_and_goes_on_after_a_preview() {
    let node = Node::start().await;
    let browser = Browser::start().await;
    twenty_orders(&node).await;
    // A group that nobody reads for.
    let places = [0, 1].map(|n| json!({ "topic": "orders", "partition": n, "offset": 5 }));
    post(&node, "groups/audit/commit", json!({ "commit": places })).await;
    join(&node, "billing", "orders", "billing-1", &[10, 3]).await;

    browser.open(&node.url()).await;
    shows(&browser, ".titled td a", &["audit", "billing"]).await;
    shows(&browser, ".titled td[data-label=Lag]", &["10", "7"]).await;
    browser.click("nav a", Some("Topics")).await;
    browser.click("td a", Some("orders")).await;
    browser.click(".tabs a", Some("Consumers")).await;
    shows(&browser, "td[data-label=Members]", &["0", "1"]).await;
    shows(&browser, "td[data-label=Lag]", &["10", "7"]).await;
    browser.click("nav a", Some("Groups")).await;
    wait_for_health(
        &Caller::anonymous(&node),
        &["group audit no_consumers", "group billing stuck"],
    )
    .await;
    says(&browser, "td .state", "No consumers for ").await;
    says(&browser, "td .state", "Stuck for ").await;
    shows(&browser, "td[data-label=Lag]", &["10", "7"]).await;
    browser.click("td a", Some("billing")).await;
    shows(&browser, "td[data-label=Assignment]", &["orders 0, 1"]).await;
    shows(&browser, "td[data-label=Lag]", &["7", "0", "7"]).await;

    let stuck =
        "Warning: Group billing is stuck with a backlog of 7 records in orders/1 (for at least ";
    says(&browser, ".finding p", stuck).await;
    says(&browser, ".page-head .state", "Stuck for ").await;
    browser
        .click(".finding button", Some("Next record of orders/1"))
        .await;
    browser
        .find("dialog .value", Some("{\n  \"order\": 7\n}"))
        .await;

    browser
        .click("dialog button[type=submit]", Some("Skip record"))
        .await;
    let skip = "This skips records, and continues at offset 4 (1 record).";
    shows(&browser, "dialog .loss", &[skip]).await;
    shows(&browser, "dialog td", &["orders/1", "3", "4", "1 skipped"]).await;
    assert_eq!(committed(&node, "billing").await, [Some(10), Some(3)]);
    let set = Some("Set offsets");
    browser.click("dialog button[type=submit]", set).await;
    let told = "Offsets of billing set in 1 partition.";
    browser.find(".toast", Some(told)).await;
    assert_eq!(committed(&node, "billing").await, [Some(10), Some(4)]);

    // All of it again, looked at and left alone.
    browser.click(".page-head button", set).await;
    let again = "This repeats records (14 records).";
    shows(&browser, "dialog .loss", &[again]).await;
    browser.click("dialog button", Some("Cancel")).await;
    assert_eq!(committed(&node, "billing").await, [Some(10), Some(4)]);
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn skipping_a_record_shows_a_new_preview_if_the_group_has_moved_on() {
    let (node, browser) = (Node::start().await, Browser::start().await);
    let api = Caller::anonymous(&node);
    api.topic("t", &["a", "b", "c", "d"]).await;
    let commit = async |offset: u64| {
        let commit = json!({"commit": [{"topic": "t", "partition": 0, "offset": offset}]});
        api.post("/v1/groups/g/commit", commit).await.success();
    };
    commit(0).await;
    browser.open(&format!("{}/#/groups/g", node.url())).await;
    browser.click("[aria-label^=Next]", None).await;
    browser.click("dialog button", Some("Skip record")).await;
    says(&browser, "dialog .loss", "This skips records").await;
    commit(4).await;
    browser.click("dialog button", Some("Set offsets")).await;
    says(&browser, "dialog .loss", "This repeats records").await;
    assert_eq!(committed(&node, "g").await, [Some(4)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_deleted_by_its_name_once_its_members_have_left() {
    let node = Node::start().await;
    let browser = Browser::start().await;
    twenty_orders(&node).await;
    let member = join(&node, "billing", "orders", "billing-1", &[10, 10]).await;

    let url = node.url();
    browser.open(&format!("{url}/#/groups/billing")).await;
    browser.click(".page-head button", Some("Delete")).await;
    browser.type_into("dialog input", "billing").await;
    browser.click("dialog button[type=submit]", None).await;
    let refused = "dialog [role=alert] p:not(.notice-title)";
    says(&browser, refused, "the group has 1 member").await;
    let troubles = browser.troubles().await;
    assert!(
        troubles.iter().all(|trouble| trouble.contains("409")),
        "{troubles:?}"
    );

    post(&node, "groups/billing/leave", json!({ "member": member })).await;
    browser.click("dialog button[type=submit]", None).await;
    browser
        .find(".notice-title", Some("No consumer groups yet"))
        .await;
    assert!(node.client().groups().await.unwrap().groups.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_tell_why_and_are_sent_back_after_a_preview() {
    let node = Node::start().await;
    let browser = Browser::start().await;
    put(&node, "emails", json!({})).await;
    let values: Vec<Value> = (0..5)
        .map(|n| json!({ "value": format!("email {n}") }))
        .collect();
    produce(&node, "emails", json!(values)).await;
    let taken = take(&node, "emails", 5).await;
    settle(&node, "emails", &taken[..2], &taken[2..4], "no such user").await;

    browser.open(&node.url()).await;
    shows(&browser, "td[data-label='Top reason']", &["no such user"]).await;
    shows(&browser, "td[data-label='Dead letters']", &["2"]).await;
    browser.click("nav a", Some("Queues")).await;
    says(&browser, "td .state", "Dead letters for ").await;
    shows(&browser, "td[data-label=Running]", &["1"]).await;
    browser.click("td a", Some("emails")).await;
    says(
        &browser,
        ".finding p",
        "Warning: Queue emails has 2 dead letters",
    )
    .await;
    browser
        .click(".finding a", Some("Show the dead jobs"))
        .await;
    shows(
        &browser,
        ".job-list .position",
        &["emails/0:3", "emails/0:2"],
    )
    .await;

    browser.click(".job-bulk button", Some("Retry all")).await;
    shows(&browser, "dialog td", &["no such user", "2"]).await;
    assert_eq!(records(&node, "emails").await.len(), 5);
    browser.click("dialog button[type=submit]", None).await;
    browser.find(".toast", Some("2 jobs retried.")).await;
    tiles(&browser, &["Dead letters 0"]).await;
    let accept = json!({ "accept": take(&node, "emails", 1).await });
    post(&node, "queues/emails/acknowledge", accept).await;
    browser.find(".page-head .state", Some("Processing")).await;
    let stored = records(&node, "emails").await;
    let sent = [2, 3].map(|n: usize| {
        let mark = stored[n + 3]["headers"][0][1].as_str().unwrap();
        assert!(mark.starts_with("queue:emails/"), "{mark}");
        json!({
            "partition": 0,
            "offset": n + 3,
            "value": format!("email {n}"),
            "headers": [["redriven-for", mark]],
        })
    });
    assert_eq!(stored[5..], sent);

    browser.click("nav a", Some("Topics")).await;
    browser.find("h1", Some("Topics")).await;
    browser.click("td a", Some("emails")).await;
    let lines =
        |count| format!("return document.querySelectorAll('.record-line').length === {count}");
    browser.until(&lines(5)).await;
    browser.click("[name=redriven]", None).await;
    browser.until(&lines(7)).await;

    // The group that tracks redrives stays hidden without its queue.
    browser.click("nav a", Some("Topics")).await;
    browser.find("h1", Some("Topics")).await;
    Caller::anonymous(&node)
        .delete("/v1/queues/emails")
        .await
        .success();
    browser.click("nav a", Some("Groups")).await;
    browser
        .find(".notice-title", Some("No consumer groups yet"))
        .await;
    assert_eq!(browser.troubles().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_is_made_changed_set_back_and_deleted_in_the_console() {
    let node = Node::start().await;
    let browser = Browser::start().await;
    twenty_orders(&node).await;
    let client = node.client();
    let reports = name("reports");

    browser.open(&format!("{}/#/queues", node.url())).await;
    browser.find(".notice-title", Some("No queues yet")).await;
    browser
        .click(".page-head button", Some("Create queue"))
        .await;
    browser
        .type_into("dialog input[name=queue]", "reports")
        .await;
    browser
        .type_into("dialog input[name=topics]", "orders")
        .await;
    let by_key = Some("FIFO per key");
    browser.click("dialog option", by_key).await;
    browser.click("dialog button[type=submit]", None).await;
    browser.find("h1", Some("reports")).await;
    let made = client.queue(&reports).await.unwrap().settings;
    assert_eq!(
        (made.topics.as_slice(), made.key_ordered),
        (&["orders".to_owned()][..], true)
    );

    browser.click("main button", Some("Change")).await;
    browser
        .run("document.querySelector('dialog input[name=lock]').value = ''")
        .await;
    browser.type_into("dialog input[name=lock]", "2 m").await;
    browser.click("dialog button[type=submit]", None).await;
    browser.find(".settings dd", Some("2 m")).await;
    let changed = client.queue(&reports).await.unwrap().settings;
    assert_eq!(changed.lock_ms, 120_000);

    let taken = take(&node, "reports", 20).await;
    settle(&node, "reports", &taken, &[], "").await;
    shows(&browser, "td[data-label='Done up to']", &["10", "10"]).await;
    browser
        .click("button[aria-label='Set the offset in orders/1']", None)
        .await;
    let again = "This repeats records (10 records).";
    shows(&browser, "dialog .loss", &[again]).await;
    browser.click("dialog button[type=submit]", None).await;
    shows(&browser, "td[data-label=Waiting]", &["0", "10"]).await;

    assert_eq!(browser.troubles().await, [""; 0]);
    browser.click(".page-head button", Some("Delete")).await;
    browser.type_into("dialog input", "reports").await;
    browser.click("dialog button[type=submit]", None).await;
    browser.find(".notice-title", Some("No queues yet")).await;
    assert!(client.queues().await.unwrap().queues.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pages_of_groups_and_queues_fit_a_narrow_phone_and_run_nothing_they_show() {
    let node = Node::start().await;
    let browser = Browser::start().await;
    let (group, queue) = ("g".repeat(249), "q".repeat(200));
    for topic in [&group, &queue] {
        put(&node, topic, json!({})).await;
        produce(&node, topic, json!([{ "value": "w".repeat(5000) }])).await;
    }
    join(&node, &group, &group, HOSTILE, &[0]).await;
    let taken = take(&node, &queue, 1).await;
    settle(&node, &queue, &[], &taken, HOSTILE).await;

    browser.resize(320, 640).await;
    let (group, queue) = (
        format!("groups/{group}"),
        format!("queues/{queue}?jobs=dead"),
    );
    for (hash, ready, open) in [
        ("groups", "td a", ""),
        (&group, "td[data-label=Assignment]", ""),
        (
            &group,
            "td[data-label=Assignment]",
            "button[aria-label^='Next record']",
        ),
        (
            &group,
            "td[data-label=Assignment]",
            "button[aria-label^='Set the offset']",
        ),
        (
            &group,
            "td[data-label=Assignment]",
            ".page-head .quiet-danger",
        ),
        ("queues", "td a", ".page-head .primary"),
        (&queue, ".job-errors td", ".job-list td .button"),
        (&queue, ".job-errors td", ".job-bulk .button"),
        (&queue, ".job-errors td", ".card .card-head button"),
    ] {
        browser.open("about:blank").await;
        browser.open(&format!("{}/#/{hash}", node.url())).await;
        browser.find(ready, None).await;
        if !open.is_empty() {
            browser.click(open, None).await;
            browser.find("dialog, .record-open", None).await;
        }
        let widths = "return [document.documentElement.scrollWidth, innerWidth,
                              Math.max(320, document.querySelector('dialog')?.scrollWidth ?? 0)]";
        assert_eq!(
            browser.run(widths).await,
            json!([320, 320, 320]),
            "on #/{hash} with {open}"
        );
        assert_eq!(
            nameless(&browser).await,
            Vec::<Value>::new(),
            "on #/{hash} with {open}"
        );
        let made = "return document.querySelectorAll('main img, dialog img').length";
        assert_eq!(browser.run(made).await, 0, "on #/{hash} with {open}");
    }
    shows(&browser, ".job-errors td.main", &[HOSTILE]).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}
