//! Single messages of queues and subscriptions: cancelling, listing delayed ones, and chosen dead letters.

use serde_json::{Value, json};

use crate::console::cluster::shows;
use crate::support::caller::{Caller, Reply};
use crate::support::cluster::{Cluster, all_in_sync, replicated};
use crate::support::receiver::{Receiver, status};
use crate::support::server::Server;
use crate::support::shell::Shell;
use crate::support::webdriver::Browser;
use crate::support::{Node, command, wait_for, wait_until};

const QUEUE: &str = "/v1/queues/jobs";
const HOOK: &str = "/v1/subscriptions/hook";

/// Writes to partition 0 of `jobs`, with one key.
async fn write(api: &Caller, value: &str, delay: &str) {
    let headers = json!({"deliver-after": delay});
    let records = json!([{"partition": 0, "key": "k", "value": value, "headers": headers}]);
    api.post("/v1/topics/jobs/records", records).await.success();
}

/// The queue `jobs` over a topic with one partition and these records.
async fn queue_with(api: &Caller, values: &[&str]) {
    api.topic("jobs", values).await;
    api.put(QUEUE, json!({"lock": "1h"})).await.expect(201);
}

async fn cancel(api: &Caller, owner: &str, offset: u64) -> Reply {
    api.delete(&format!("{owner}/messages/jobs/0/{offset}"))
        .await
}

async fn acquire(api: &Caller, max: usize) -> Reply {
    let request = json!({"max": max});
    api.post(&format!("{QUEUE}/acquire"), request)
        .await
        .success()
}

/// The values of the delayed messages, read in pages of one.
async fn delayed(api: &Caller, owner: &str) -> Vec<Value> {
    let (mut values, mut query) = (Vec::new(), String::new());
    loop {
        let path = format!("{owner}/delayed?limit=1{query}");
        let page = api.get(&path).await.success().json();
        let messages = page["messages"].as_array().unwrap().iter();
        values.extend(messages.map(|message| message["record"]["value"].clone()));
        match page["next_page_token"].as_str() {
            Some(token) => query = format!("&page_token={token}"),
            None => return values,
        }
    }
}

async fn letters(api: &Caller, owner: &str) -> Vec<String> {
    let listed = api.get(&format!("{owner}/dead-letters")).await;
    listed.success().values()
}

async fn on_letters(api: &Caller, owner: &str, action: &str, offsets: &[u64]) -> Reply {
    let letter = |offset| json!({"partition": 0, "offset": offset});
    let letters: Vec<Value> = offsets.iter().map(letter).collect();
    let path = format!("{owner}/dead-letters/{action}");
    api.post(&path, json!({"letters": letters})).await
}

/// Makes dead letters of all messages, in their order and in one partition.
async fn reject_all(api: &Caller, count: usize) {
    api.topic("jobs.dead-letters", &[]).await;
    let tokens = acquire(api, count).await.each("messages", "token");
    let path = format!("{QUEUE}/acknowledge");
    api.post(&path, json!({"reject": tokens})).await.success();
    assert_eq!(letters(api, QUEUE).await.len(), count);
}

#[tokio::test]
async fn a_cancellation_is_for_one_queue_and_survives_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = Caller::anonymous(&node);
    queue_with(&api, &["a", "b", "c", "d"]).await;
    assert_eq!(acquire(&api, 1).await.each("messages", "value"), ["a"]);
    assert_eq!(
        cancel(&api, QUEUE, 0).await.expect(409).field("code"),
        "conflict"
    );
    cancel(&api, QUEUE, 2).await.expect(204);
    for finished_or_missing in [2, 4, u64::MAX] {
        let refused = cancel(&api, QUEUE, finished_or_missing).await;
        assert_eq!(refused.expect(404).field("code"), "record_not_found");
    }
    for (place, status) in [("other/0/1", 404), ("jobs/1/1", 404), ("jobs/0/-1", 400)] {
        let path = format!("{QUEUE}/messages/{place}");
        api.delete(&path).await.expect(status);
    }
    let metrics = api.get("/metrics").await.body;
    assert!(metrics.contains("\npilgrimage_queue_cancelled_total 1\n"));

    node.kill();
    let node = Node::start_in(&dir.path().join("data"), &[]).await;
    let api = api.at(&node);
    api.publish("jobs", "e").await.success();
    let rest = acquire(&api, 10).await;
    assert_eq!(rest.each("messages", "value"), ["b", "d", "e"]);
    let all = json!({"topics": ["jobs"], "max": 10});
    let other = api.post("/v1/queues/other/acquire", all).await;
    assert_eq!(other.each("messages", "value"), ["a", "b", "c", "d", "e"]);
}

#[tokio::test]
async fn delayed_messages_are_listed_and_counted_with_and_without_a_consumer() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    queue_with(&api, &["now"]).await;
    for value in ["a", "b", "c"] {
        write(&api, value, "1h").await;
    }
    cancel(&api, QUEUE, 2).await.expect(204);
    assert_eq!(delayed(&api, QUEUE).await, ["a", "c"]);
    let counts = json!({"ready": 1, "in_flight": 0, "delayed": 2, "dead": 0, "expired": 0});
    wait_until("the counts", || async {
        api.get(QUEUE).await.json()["counts"] == counts
    })
    .await;
    let first = api.get(&format!("{QUEUE}/delayed")).await.json()["messages"][0].take();
    let written = first["record"]["timestamp"].as_i64().unwrap();
    assert_eq!(first["due"], written + 3_600_000);

    let token = acquire(&api, 10).await.each("messages", "token").remove(0);
    let release = json!({"release": [{"token": token, "delay": "1h"}]});
    api.post(&format!("{QUEUE}/acknowledge"), release)
        .await
        .success();
    assert_eq!(delayed(&api, QUEUE).await, ["now", "a", "c"]);
    cancel(&api, QUEUE, 0).await.expect(204);
    cancel(&api, QUEUE, 3).await.expect(204);
    assert_eq!(delayed(&api, QUEUE).await, ["a"]);
    api.get(&format!("{QUEUE}/delayed?page_token=x"))
        .await
        .expect(400);
}

#[tokio::test]
async fn chosen_letters_are_handled_once_and_a_backup_keeps_that_and_cancellations() {
    let (node, dir) = (Node::start().await, tempfile::tempdir().unwrap());
    let api = Caller::anonymous(&node);
    queue_with(&api, &["a", "b", "c", "d"]).await;
    reject_all(&api, 4).await;
    on_letters(&api, QUEUE, "discard", &[0, 9])
        .await
        .expect(404);
    on_letters(&api, QUEUE, "redrive", &[]).await.expect(400);
    let redrive = || on_letters(&api, QUEUE, "redrive", &[1, 1]);
    let (one, other) = tokio::join!(redrive(), redrive());
    let sent = [one, other].map(|it| it.success().json()["redriven"].as_u64().unwrap());
    assert_eq!(sent[0] + sent[1], 1);
    let discarded = on_letters(&api, QUEUE, "discard", &[1, 2]).await;
    assert_eq!(discarded.json(), json!({"discarded": 1}));
    api.publish("jobs", "cancelled").await.success();
    cancel(&api, QUEUE, 5).await.expect(204);

    for line in ["backup backup", "restore backup --storage new"] {
        let mut run = command(dir.path());
        run.current_dir(dir.path())
            .env("PILGRIMAGE_URL", node.url());
        assert!(run.args(line.split(' ')).status().unwrap().success());
    }
    drop(node);
    let node = Node::start_in(&dir.path().join("new"), &[]).await;
    let api = api.at(&node);
    assert_eq!(letters(&api, QUEUE).await, ["a", "d"]);
    let again = on_letters(&api, QUEUE, "redrive", &[1, 2]).await;
    assert_eq!(again.json(), json!({"redriven": 0}));
    let all = api.post(&format!("{QUEUE}/redrive"), json!({})).await;
    assert_eq!(all.json(), json!({"redriven": 2}));
    let late = on_letters(&api, QUEUE, "discard", &[0, 3]).await;
    assert_eq!(late.json(), json!({"discarded": 0}));
    let delivered = acquire(&api, 10).await;
    assert_eq!(delivered.each("messages", "value"), ["b", "a", "d"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancellation_survives_the_loss_of_each_node() {
    let mut cluster = Cluster::start().await;
    let api = Caller::anonymous(&cluster.nodes[0]);
    api.put("/v1/topics/jobs", json!(replicated()))
        .await
        .success();
    api.put(QUEUE, json!({})).await.success();
    for value in ["a", "b", "c", "kept"] {
        write(&api, value, "1h").await;
    }
    for lost in 0..3 {
        let api = api.at(&cluster.nodes[(lost + 1) % 3]);
        all_in_sync(&cluster.nodes[lost].client(), &"jobs".parse().unwrap()).await;
        wait_until("three copies of the queue", || async {
            let groups = api.get("/v1/topics/__groups/partitions").await.json();
            let is_whole = |it: &Value| it["isr"].as_array().is_some_and(|isr| isr.len() == 3);
            groups["partitions"]
                .as_array()
                .is_some_and(|all| all.iter().all(is_whole))
        })
        .await;
        cancel(&api, QUEUE, lost as u64).await.expect(204);
        cluster.nodes[lost].kill();
        let left = wait_for("the delayed messages", || async {
            let listed = api.get(&format!("{QUEUE}/delayed")).await.json();
            listed["messages"].as_array().map(Vec::len)
        });
        assert_eq!(left.await, 3 - lost);
        cluster.run(&[lost]).await;
    }
}

#[tokio::test]
async fn a_subscription_has_the_same_operations() {
    let receiver = Receiver::start(|request| match request.text() {
        "hangs" => None,
        "next" => status(200),
        _ => status(422),
    });
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("jobs", &[]).await;
    api.topic("hook.push-dead-letters", &[]).await;
    let url = format!("{}/hook", receiver.url);
    let settings = json!({"topics": ["jobs"], "start": "earliest", "url": url, "key_ordered": true, "max_deliveries": 1});
    api.put(HOOK, settings).await.expect(201);

    write(&api, "later", "1h").await;
    write(&api, "next", "1ms").await;
    assert_eq!(delayed(&api, HOOK).await[0], "later");
    cancel(&api, HOOK, 0).await.expect(204);
    assert_eq!(receiver.wait("/hook", 1).await[0].text(), "next");

    write(&api, "a", "1ms").await;
    write(&api, "b", "1ms").await;
    wait_until("two dead letters", || async {
        letters(&api, HOOK).await == ["a", "b"]
    })
    .await;
    write(&api, "hangs", "1ms").await;
    receiver.wait("/hook", 4).await;
    cancel(&api, HOOK, 4).await.expect(409);

    let discarded = on_letters(&api, HOOK, "discard", &[0]).await;
    assert_eq!(discarded.json(), json!({"discarded": 1}));
    let redriven = on_letters(&api, HOOK, "redrive", &[0, 1]).await;
    assert_eq!(redriven.json(), json!({"redriven": 1}));
    assert_eq!(letters(&api, HOOK).await, [""; 0]);
    let stored = api.get("/v1/topics/jobs/records?redriven=true").await;
    assert_eq!(stored.values()[4..], ["hangs", "b"]);
}

#[tokio::test]
async fn changes_need_alter_or_ownership_and_the_rights_on_the_topics() {
    let server = Server::start_with(&["--push-allow", "127.0.0.1"]).await;
    let (admin, receiver) = (&server.admin, Receiver::start(|_| status(200)));
    queue_with(admin, &[]).await;
    write(admin, "a", "1h").await;
    let (ada, bob) = (
        admin.user("ada", &["consumer"]).await,
        admin.user("bob", &["consumer"]).await,
    );
    let settings = json!({"topics": ["jobs"], "start": "earliest", "url": receiver.url});
    ada.put(HOOK, settings).await.expect(201);
    let eve = admin.user("eve", &[]).await;
    admin.acl("eve allow read,alter group *").await;

    for owner in [QUEUE, HOOK] {
        assert_eq!(delayed(&bob, owner).await, ["a"]);
        eve.get(&format!("{owner}/delayed")).await.expect(403);
        eve.get(&format!("{owner}/keys")).await.expect(403);
        for caller in [&bob, &eve] {
            cancel(caller, owner, 0).await.expect(403);
            on_letters(caller, owner, "discard", &[0]).await.expect(403);
        }
    }
    on_letters(&ada, HOOK, "redrive", &[0]).await.expect(403);
    cancel(&ada, HOOK, 0).await.expect(204);
    admin.acl("bob allow alter group jobs").await;
    cancel(&bob, QUEUE, 0).await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_lists_cancels_redrives_and_discards() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    let run = |line: &str| shell.run(&line.split(' ').collect::<Vec<_>>());
    queue_with(&api, &["a", "b"]).await;
    reject_all(&api, 2).await;
    write(&api, "later", "1h").await;
    assert!(run("queue delayed jobs").text().contains("\njobs/0:2 "));
    assert_eq!(
        run("queue cancel jobs jobs/0:2").text(),
        "message jobs/0:2 cancelled"
    );
    run("queue cancel jobs jobs/0:2").failed(3, "already accepted, dead or cancelled");
    run("queue cancel jobs 2").failed(2, "TOPIC/PARTITION:OFFSET");
    assert!(run("queue dead-letters jobs").text().contains(" 0:1"));
    assert_eq!(
        run("queue redrive jobs --letter 0:1").text(),
        "1 dead letters redriven"
    );
    assert_eq!(
        run("queue discard jobs 0:0 0:1").text(),
        "1 dead letters discarded"
    );
    run("subscription delayed jobs").failed(3, "there is no subscription jobs");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_cancels_a_message_of_a_subscription_and_discards_its_letters() {
    let (node, receiver) = (Node::start().await, Receiver::start(|_| status(422)));
    let api = Caller::anonymous(&node);
    api.topic("jobs", &[]).await;
    let settings =
        json!({"topics": ["jobs"], "url": receiver.url, "key_ordered": true, "max_deliveries": 1});
    api.put(HOOK, settings).await.expect(201);
    for (value, delay) in [("a", "0s"), ("b", "0s"), ("x", "1h"), ("y", "1h")] {
        write(&api, value, delay).await;
    }
    wait_until("two dead letters", || async {
        api.get(HOOK).await.json()["pending_dead_letters"] == 2
    })
    .await;
    let browser = Browser::start().await;
    browser
        .open(&format!("{}/#/subscriptions/hook", node.url()))
        .await;
    browser
        .click("button[aria-label='Cancel jobs/0:3']", None)
        .await;
    browser.click("dialog button[type=submit]", None).await;
    shows(&browser, ".delayed td[data-label=Message]", &["jobs/0:2"]).await;
    browser.click("button", Some("Choose letters")).await;
    browser.click("dialog input[name='0:0']", None).await;
    browser.click("dialog option[value=discard]", None).await;
    browser.click("dialog button[type=submit]", None).await;
    shows(&browser, ".letter-from", &["jobs/0:1"]).await;
    assert_eq!(letters(&api, HOOK).await, ["b"]);

    browser.type_into(".by-key input", "k").await;
    browser.click(".by-key button[type=submit]", None).await;
    let found = ".by-key td[data-label=Message]";
    shows(&browser, found, &["jobs/0:1", "jobs/0:2"]).await;
    browser.click(".by-key td button", Some("Discard")).await;
    browser.click("dialog button[type=submit]", None).await;
    shows(&browser, found, &["jobs/0:2"]).await;
    assert_eq!(browser.troubles().await, [""; 0]);
}
