//! `/consume` with receipts, and the command that uses them.

use std::fs::File;

use serde_json::json;

use crate::support::caller::Caller;
use crate::support::shell::{self, Shell};

const HEADER: &str = "pilgrimage-receipt";

/// A node whose topic `messages` has these values, and its id.
async fn start(values: &[&str]) -> (Shell, Caller, String) {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    api.topic("messages", values).await;
    let node = api.get("/v1/node").await.json();
    (shell, api, node["brokers"][0].as_str().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_could_not_be_printed_comes_again() {
    let (shell, _, id) = start(&["first", "second"]).await;
    let mut command = shell::command(shell.dir.path());
    command.args(["consume", &id]);
    let full = File::create("/dev/full").unwrap();
    assert!(!command.stdout(full).output().unwrap().status.success());
    for expected in ["first", "second", "No messages available"] {
        assert_eq!(shell.run(&["consume", &id]).text(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_that_run_at_once_print_each_message_once() {
    let values = ["a", "b", "c", "d", "e", "f"];
    let (shell, _, id) = start(&values).await;
    let mut printed = std::thread::scope(|scope| {
        let consume = || shell.run(&["consume", &id]).text().to_owned();
        let threads = values.map(|_| scope.spawn(consume));
        threads.map(|it| it.join().unwrap())
    });
    printed.sort();
    assert_eq!(printed, values);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receipt_confirms_only_its_own_message() {
    let (_shell, api, id) = start(&["a", "b", "c"]).await;
    let request = json!({"id": id});
    let with = async |receipt: &str| {
        let caller = api.with_header(HEADER, receipt);
        caller.post("/consume", request.clone()).await
    };
    let first = with("wanted").await.success();
    assert_eq!(first.json(), "a");
    assert_eq!(first.header("pilgrimage-warning"), "");
    let receipt = first.header(HEADER);
    for next in ["b", "c"] {
        assert_eq!(with(receipt).await.ok(), "Message confirmed");
        assert_eq!(api.post("/consume", request.clone()).await.ok(), next);
    }
    assert_eq!(with("wanted").await.success().header(HEADER), "");

    with("yes").await.failed(400, "must be `wanted`");
    let (topic, _) = receipt.split_once('.').unwrap();
    with(&format!("{topic}.0.3.9")).await.failed(400, "9");
    api.delete("/v1/topics/messages").await.success();
    api.topic("messages", &["new"]).await;
    with(receipt).await.failed(400, "another topic");
    assert_eq!(with("wanted").await.ok(), "new");
}
