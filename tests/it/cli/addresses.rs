//! Every command takes a message by its address and by its job's id, and shows its state in the same words.

use serde_json::json;

use crate::support::caller::Caller;
use crate::support::shell::Shell;
use crate::support::{eventually, require};

fn words(shell: &Shell, line: &str) -> String {
    let text = String::from_utf8(shell.line(line).out).unwrap();
    Vec::from_iter(text.split_whitespace()).join(" ")
}

fn submit(shell: &Shell, value: &str) -> String {
    let line = format!("job submit mails {value}");
    shell.line(&line).text().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_and_its_queue_show_the_same_states() {
    let shell = Shell::start(&[]).await;
    shell.line("queue create mails --lock 1h").ok();
    let (first, _) = (submit(&shell, "a"), submit(&shell, "b"));
    shell.line("publish mails c --delay 1h").ok();
    let api = Caller::anonymous(&shell.node);
    let acquire = "/v1/queues/mails/acquire?limit=1&wait=30s";
    assert_eq!(
        api.post(acquire, json!({})).await.each("messages", "value"),
        ["a"]
    );
    for (line, shows) in [
        (format!("trace {first}"), "queue mails running"),
        ("trace mails/0:1".into(), "queue mails waiting"),
        ("job get mails mails/0:0".into(), "State running"),
        ("job get mails mails/0:1".into(), "State waiting"),
        ("job get mails mails/0:2".into(), "State delayed"),
        ("queue list".into(), "NAME WAITING RUNNING DELAYED DEAD"),
    ] {
        let shown = words(&shell, &line);
        assert!(shown.contains(shows), "{line}: {shown}");
    }
    assert_eq!(shell.line("consume --queue mails --format raw").text(), "b");
    shell.line("trace mails").failed(2, "--key");
    shell
        .line("consume --queue mails --group g")
        .failed(2, "either");
    shell
        .line("subscription set hook")
        .failed(2, "nothing would change");
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_and_their_letters_are_found_by_address_and_by_job_id() {
    let shell = Shell::start(&[]).await;
    let ids = ["a", "b", "c"].map(|value| submit(&shell, value));
    let api = Caller::anonymous(&shell.node);
    // The second is rejected first, so that no letter has the offset of its message.
    let request = json!({"limit": 2, "wait": "30s", "lock": "1h"});
    let taken = api.post("/v1/queues/mails/acquire", request).await.ok();
    for n in [1, 0] {
        let reject = json!({"reject": [{"token": taken["messages"][n]["token"]}]});
        api.post("/v1/queues/mails/acknowledge", reject).await.ok();
        eventually("the letter", async || {
            let shown = words(&shell, &format!("trace mails/0:{n}"));
            require(shown.contains("letter 0:"), shown)
        })
        .await;
    }
    for line in [
        "trace mails:0:2:1",
        "queue cancel mails mails:0:2:1",
        "queue discard mails mails:0:0:1",
    ] {
        shell.line(line).failed(3, "another timestamp");
    }
    let waiting = shell.line("queue redrive mails mails/0:2");
    waiting.failed(3, "no pending dead letter");
    let cancelled = shell.line(&format!("queue cancel mails {}", ids[2]));
    assert_eq!(cancelled.text(), "message mails/0:2 cancelled");
    let discarded = shell.line(&format!("queue discard mails {}", ids[1]));
    assert_eq!(discarded.text(), "1 dead letters discarded");
    shell.line("queue redrive mails mails/0:0").ok();
    assert!(words(&shell, "job get mails mails/0:3").contains("State waiting"));
    assert_eq!(shell.line("consume --queue mails --format raw").text(), "a");
}
