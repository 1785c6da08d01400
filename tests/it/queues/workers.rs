//! What becomes of a worker's messages when its handlers end, and when `consume --queue` is stopped.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::Read;
use std::panic::AssertUnwindSafe;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::response::IntoResponse;
use futures_util::FutureExt;
use pilgrimage::api::v1::Message;
use pilgrimage::client::Verdict;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::receiver::Receiver;
use crate::support::shell::{Shell, command};
use crate::support::{Node, eventually, require};

const QUEUE: &str = "/v1/queues/jobs";

fn handle(handler: &str, attempt: u32) -> Result<Verdict, &'static str> {
    match (handler, attempt) {
        ("returns", _) | ("fails once", 2) => Ok(Verdict::Accept),
        ("fails" | "fails once", _) => Err("out of paper"),
        ("retries", _) => Ok(Verdict::Release(None)),
        ("retries in an hour", _) => Ok(Verdict::Release(Some(Duration::from_secs(3600)))),
        ("rejects", _) => Ok(Verdict::Reject("no such address".into())),
        ("panics", _) => panic!("out of paper"),
        _ => Err("the test lacks this handler"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_handler_has_the_outcome_that_all_clients_share() {
    let mut table: Vec<Value> =
        serde_json::from_str(include_str!("../../../sdk/outcomes.json")).unwrap();
    table.retain(|row| row["clients"].as_array().unwrap().contains(&json!("rust")));
    let handlers = Vec::from_iter(table.iter().map(|row| row["handler"].as_str().unwrap()));
    let in_state = |state: &str| table.iter().filter(|row| row["state"] == state).count();
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.topic("jobs", &handlers).await;
    let settings = json!({"max_deliveries": 2, "backoff": "10ms", "lock": "1h"});
    api.put(QUEUE, settings).await.success();

    let runs = RefCell::new(BTreeMap::<String, u64>::new());
    let count = |what: &str| *runs.borrow_mut().entry(what.to_owned()).or_default() += 1;
    let work = async |message: Message| {
        let handler: String = serde_json::from_str(message.record.value.unwrap().get()).unwrap();
        count(&handler);
        handle(&handler, message.attempt)
    };
    let expected = json!({"ready": 0, "in_flight": 0, "delayed": in_state("delayed"), "dead": in_state("dead"), "expired": 0});
    eventually("the outcomes", async || {
        let mut worker = node.client().worker("jobs".parse().unwrap()).pipelined();
        let working = worker.try_each(100, Duration::ZERO, work);
        let ended = AssertUnwindSafe(working).catch_unwind().await;
        match ended {
            Ok(_) => worker.flush().await.unwrap(),
            Err(_) => count("the caller's panic"),
        }
        let counts = api.get(QUEUE).await.ok()["counts"].clone();
        require(counts == expected, counts.to_string())
    })
    .await;

    let letters = api.get(&format!("{QUEUE}/dead-letters")).await.ok();
    let (letters, runs) = (letters["records"].as_array().unwrap(), runs.take());
    assert_eq!(runs["the caller's panic"], 2);
    for (row, handler) in table.iter().zip(handlers) {
        assert_eq!(row["runs"], runs[handler], "{handler}");
        if let Some(reason) = row["reason"].as_str() {
            let letter = letters.iter().find(|it| it["value"] == handler).unwrap();
            assert!(letter["headers"].to_string().contains(reason), "{letter}");
        }
    }
}

async fn queue_of(lines: &str) -> (Shell, Caller) {
    let shell = Shell::start(&[]).await;
    shell.run(&["queue", "set", "jobs", "--lock", "1h"]).ok();
    shell.feed(&["produce", "jobs"], lines.as_bytes()).ok();
    let api = Caller::anonymous(&shell.node);
    (shell, api)
}

fn follow(shell: &Shell, flags: &[&str]) -> Child {
    command(shell.dir.path())
        .args(flags)
        .args([
            "consume",
            "--queue",
            "--group=jobs",
            "--follow",
            "--format=raw",
        ])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

fn terminate(process: u32) {
    let pid = Pid::from_raw(process.try_into().unwrap()).unwrap();
    kill_process(pid, Signal::TERM).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_is_stopped_during_an_acquire_prints_and_accepts_its_messages() {
    let (shell, api) = queue_of(&"job\n".repeat(500)).await;
    let process = Arc::new(AtomicU32::new(0));
    let (upstream, to_stop) = (Caller::anonymous(&shell.node), process.clone());
    let relay = Receiver::start(move |request| {
        // The second acquire is the first to carry acknowledgements.
        if request.text().contains("acknowledge")
            && let process @ 1.. = to_stop.swap(0, Ordering::SeqCst)
        {
            terminate(process);
        }
        let forward = async {
            match request.body.is_empty() {
                true => upstream.get(request.uri.path()).await,
                false => upstream.post(request.uri.path(), request.json()).await,
            }
        };
        let runtime = tokio::runtime::Handle::current();
        let reply = tokio::task::block_in_place(|| runtime.block_on(forward));
        Some(reply.body.into_response())
    });
    let child = follow(&shell, &["--url", &relay.url]);
    process.store(child.id(), Ordering::SeqCst);
    let ended = child.wait_with_output().unwrap();
    assert!(ended.status.success());
    relay.wait(&format!("{QUEUE}/acquire"), 2).await;
    let queue = api.get(QUEUE).await.ok();
    assert_eq!(queue["counts"]["in_flight"], 0);
    assert_eq!(
        queue["counts"]["ready"],
        500 - ended.stdout.len() / "job\n".len()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_command_releases_the_messages_that_it_cannot_print() {
    // One message is more than a pipe holds.
    let (shell, api) = queue_of(&format!("{}\n", "!".repeat(500_000))).await;
    let mut child = follow(&shell, &[]);
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    terminate(child.id());
    assert!(child.wait().unwrap().success());
    let again = api
        .post(&format!("{QUEUE}/acquire"), json!({"wait": "10s"}))
        .await;
    assert_eq!(again.ok()["messages"][0]["attempt"], 2);
}
