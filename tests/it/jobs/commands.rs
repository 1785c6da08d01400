//! Jobs through the `job` and `queue` commands, and through the Rust client with its worker.

use std::future::pending;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use futures_util::TryStreamExt;
use pilgrimage::api::v1::{Job, JobId, MessageState, Problem, SpawnedJob};
use pilgrimage::client::{
    Client, ClientError, Credentials, Idempotency, JobEvent, JobOutcome, JobWorker, Jobs, Publish,
    RunningJob, StopReason,
};
use pilgrimage::types::Code;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::support::caller::Caller;
use crate::support::receiver::Receiver;
use crate::support::server::Server;
use crate::support::shell::{self, Shell};
use crate::support::{eventually, require};

const TIMEOUT: Duration = Duration::from_secs(60);
const WORDS: u32 = 12_000;

fn spawned(value: &str) -> SpawnedJob {
    SpawnedJob {
        value: serde_json::value::to_raw_value(value).unwrap(),
        headers: Default::default(),
    }
}

/// Does what the job's value says.
async fn handle(job: RunningJob) -> Result<JobOutcome, Box<dyn std::error::Error + Send + Sync>> {
    let value: Value = job.value()?;
    Ok(match (value.as_str(), job.message.attempt) {
        (Some("fail"), _) => return Err("out of paper".into()),
        (Some("panic"), _) => panic!("out of ink"),
        (Some("reject"), _) => JobOutcome::Reject("no such model".into()),
        (Some("retry"), 1) => JobOutcome::Retry(None),
        (Some("snooze"), ..=3) => JobOutcome::Snooze {
            delay: Duration::from_millis(1),
            whole_key: false,
        },
        (Some("split"), _) => JobOutcome::Spawn {
            children: ["page", "reject", "split"].map(spawned).into(),
            then: spawned("merged"),
        },
        (Some("large"), _) => JobOutcome::result(&"x".repeat(5000))?,
        (Some("unencodable"), _) => {
            JobOutcome::result(&std::collections::BTreeMap::from([((1, 2), 3)]))?
        }
        (Some("large last progress"), _) => {
            job.progress(&"x".repeat(5000)).await?;
            JobOutcome::result("done")?
        }
        (Some("large progress"), _) => {
            job.progress(&"x".repeat(5000)).await?;
            pending().await
        }
        (Some("hang"), 1) => {
            job.progress("hanging").await?;
            pending().await
        }
        (Some("words"), _) => {
            for word in 0..WORDS {
                job.progress(&word).await?;
            }
            JobOutcome::result(&())?
        }
        _ => {
            job.progress("half").await?;
            JobOutcome::result(&value)?
        }
    })
}

/// A worker in a task of its own.
struct Working(oneshot::Sender<()>, JoinHandle<Result<(), ClientError>>);

impl Working {
    fn start(worker: JobWorker) -> Self {
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(async move { worker.run(stopped, handle).await });
        Self(stop, task)
    }

    async fn stop(self) {
        self.0.send(()).unwrap();
        self.1.await.unwrap().unwrap();
    }
}

async fn queue(settings: &str) -> (Shell, Jobs) {
    let shell = Shell::start(&[]).await;
    shell.line(&format!("queue set ai {settings}")).ok();
    let jobs = shell.node.client().jobs(&"ai".parse().unwrap());
    (shell, jobs)
}

async fn submit(jobs: &Jobs, value: &'static str) -> JobId {
    jobs.submit(&Publish::new(value)).await.unwrap()
}

async fn ended(jobs: &Jobs, id: &JobId) -> Job {
    jobs.wait(id, TIMEOUT).await.unwrap()
}

/// Submits a job whose first attempt never ends, and waits until that has begun.
async fn hanging(jobs: &Jobs) -> JobId {
    let id = submit(jobs, "hang").await;
    eventually("the handler's start", async || {
        let job = jobs.get(&id).await.unwrap();
        require(job.progress.is_some(), format!("{job:?}"))
    })
    .await;
    id
}

#[tokio::test(flavor = "multi_thread")]
async fn each_outcome_of_a_handler_ends_its_job() {
    use MessageState::{Dead, Done};
    let (shell, jobs) = queue("--max-deliveries 2 --backoff 1ms --lock 1h").await;
    shell
        .line("topic create ai.results --max-record-bytes 4KiB")
        .ok();
    let working = Working::start(jobs.worker().at_once(4));
    for (value, state, says) in [
        ("retry", Done, "retry"),
        ("snooze", Done, "snooze"),
        ("fail", Dead, "out of paper"),
        ("reject", Dead, "no such model"),
        ("large", Done, "cannot store the result"),
        ("unencodable", Done, "the result is not JSON"),
        ("large last progress", Done, "done"),
        ("large progress", Dead, "cannot store the progress"),
    ] {
        let job = ended(&jobs, &submit(&jobs, value).await).await;
        assert_eq!(job.state, state, "{job:?}");
        let said = job
            .result
            .map(|it| it.to_string())
            .or(job.result_error)
            .or(job.last_error);
        assert!(said.as_ref().unwrap().contains(says), "{said:?}");
    }

    let id = submit(&jobs, "words").await;
    let events: Vec<_> = jobs.events(&id).into_stream().try_collect().await.unwrap();
    let events = events.iter().map(|event| match event {
        JobEvent::Start { attempt } => format!("start {attempt}"),
        JobEvent::Progress(value) => value.to_string(),
        JobEvent::End(job) => job.result.as_ref().unwrap().to_string(),
        other => panic!("{other:?}"),
    });
    let mut expected = vec!["start 1".to_owned()];
    expected.extend((0..WORDS).map(|it| it.to_string()).chain(["null".into()]));
    assert_eq!(Vec::from_iter(events), expected);

    let id = submit(&jobs, "panic").await;
    assert!(working.1.await.unwrap_err().is_panic());
    let error = jobs.get(&id).await.unwrap().last_error;
    assert_eq!(error.unwrap(), "the handler panicked: out of ink");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_is_stopped_by_a_cancellation_a_shutdown_or_its_time_limit() {
    let (_shell, jobs) = queue("--max-deliveries 1 --concurrency 1 --lock 1h").await;
    let working = Working::start(jobs.worker().grace(Duration::ZERO));
    let cancelled = jobs.cancel(&hanging(&jobs).await).await.unwrap();
    assert_eq!(cancelled.state, MessageState::Cancelled);
    // It starts only if the cancelled job has given up the slots of the worker and of the queue.
    let interrupted = hanging(&jobs).await;
    working.stop().await;

    let working = Working::start(jobs.worker());
    let job = ended(&jobs, &interrupted).await;
    assert_eq!(job.result.unwrap().get(), r#""hang""#);
    working.stop().await;

    let working = Working::start(jobs.worker().timeout(Duration::from_millis(100)));
    // If the machine stalls for five seconds, the node ends the job in its own words.
    eventually("the worker's report", async || {
        let job = ended(&jobs, &submit(&jobs, "hang").await).await;
        let error = job.last_error.unwrap();
        require(
            error == "the handler exceeded its time limit of 100ms",
            error,
        )
    })
    .await;
    working.stop().await;
}

/// Sends the stop reason that a handler's destructors see.
struct Cleanup(RunningJob, mpsc::UnboundedSender<Option<StopReason>>);

impl Drop for Cleanup {
    fn drop(&mut self) {
        let _ = self.1.send(self.0.stop_reason());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_knows_why_it_was_stopped() {
    use StopReason::{Cancelled, LockLost, ProgressFailed, Shutdown, Timeout};
    let shell = Shell::start(&[]).await;
    shell
        .line("topic create ai.results --max-record-bytes 4KiB")
        .ok();
    let client = shell.node.client();
    // Each case has a queue of its own, so that they can wait side by side.
    let case = async |(name, expected): (&str, Option<StopReason>)| {
        let queue = name.parse().unwrap();
        let jobs = client.jobs(&queue);
        submit(&jobs, "x").await;
        let (dropped, mut reasons) = mpsc::unbounded_channel();
        let (started, mut starts) = mpsc::unbounded_channel();
        let handler = async |job: RunningJob| {
            let cleanup = Cleanup(job, dropped.clone());
            let job = &cleanup.0;
            started.send(tokio::spawn(job.stopped())).unwrap();
            match expected {
                None => return JobOutcome::result("done"),
                Some(Cancelled) => drop(jobs.cancel(&job.id).await?),
                Some(LockLost) => {
                    jobs.store_result(&job.id, &job.message.token, "done")
                        .await?
                }
                _ => {}
            }
            if matches!(name, "ai" | "reporting") {
                job.progress(&"x".repeat(5000)).await?;
            }
            pending().await
        };
        let mut worker = jobs.worker().lock(60 * TIMEOUT).grace(Duration::ZERO);
        if expected == Some(Timeout) {
            worker = worker.timeout(Duration::from_millis(1));
        }
        let shutdown = async {
            let stopped = starts.recv().await.unwrap();
            if expected != Some(Shutdown) {
                assert_eq!(stopped.await.unwrap(), expected, "{name}");
            }
        };
        let working = tokio::time::timeout(TIMEOUT, worker.run(shutdown, handler));
        working.await.unwrap().unwrap();
        assert_eq!(reasons.try_recv(), Ok(expected), "{name}");
    };
    let cases = [
        ("done", None),
        ("silent", Some(Cancelled)),
        ("reporting", Some(Cancelled)),
        ("lost", Some(LockLost)),
        ("slow", Some(Timeout)),
        ("deployed", Some(Shutdown)),
        ("ai", Some(ProgressFailed)),
    ];
    futures_util::future::join_all(cases.map(|it| Box::pin(case(it)))).await;
}

#[tokio::test]
async fn a_time_limit_holds_although_the_worker_hangs() {
    let (_shell, jobs) = queue("--max-deliveries 1 --lock 1h").await;
    let (id, started) = (submit(&jobs, "x").await, tokio::sync::Notify::new());
    let worker = jobs.worker().timeout(Duration::from_millis(100));
    let handler = async |_: RunningJob| {
        started.notify_one();
        pending::<Result<JobOutcome, ClientError>>().await
    };
    tokio::select! {
        biased;
        () = started.notified() => {}
        ran = worker.run(pending::<()>(), handler) => panic!("{ran:?}"),
    }
    let job = ended(&jobs, &id).await;
    assert_eq!(job.state, MessageState::Dead);
    assert!(job.last_error.unwrap().contains("exceeded its timeout"));
}

#[derive(Debug, thiserror::Error)]
#[error("attempt {0} is the last: {1:?}")]
struct Jam(u32, Option<bool>, String);

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_has_its_stack_and_a_handler_knows_its_last_attempt() {
    let (_shell, jobs) = queue("--max-deliveries 2 --backoff 1ms --lock 1h").await;
    let (id, seen) = (submit(&jobs, "x").await, std::sync::Mutex::new(Vec::new()));
    let handler = async |job: RunningJob| {
        seen.lock().unwrap().push(job.is_last_attempt);
        match job.message.attempt {
            1 => Ok(JobOutcome::Snooze {
                delay: Duration::ZERO,
                whole_key: false,
            }),
            // No request could carry all of it.
            attempt => Err(Jam(
                attempt,
                job.is_last_attempt,
                "ü".repeat(600_000) + "tray",
            )),
        }
    };
    let worker = jobs.worker();
    worker
        .run_with_stacks(ended(&jobs, &id), handler)
        .await
        .unwrap();
    assert_eq!(*seen.lock().unwrap(), [false, false, true].map(Some));
    let job = jobs.get(&id).await.unwrap();
    assert_eq!(job.last_error.unwrap(), "attempt 3 is the last: Some(true)");
    let stack = job.stack.unwrap();
    assert!(
        stack.starts_with("Jam(3, ") && stack.ends_with("tray\")"),
        "{stack}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_tells_a_retry_on_request() {
    let (_shell, jobs) = queue("--backoff 1h --max-backoff 1h --lock 1h").await;
    let (id, working) = (submit(&jobs, "fail").await, Working::start(jobs.worker()));
    let mut events = jobs.events(&id).with_states();
    let mut next = async || {
        tokio::time::timeout(TIMEOUT, events.next())
            .await
            .unwrap()
            .unwrap()
            .unwrap()
    };
    let mut event = next().await;
    if matches!(event, JobEvent::Start { attempt: 1 }) {
        event = next().await;
    }
    let is_later = |due: i64| id.timestamp + 60_000 < due;
    assert!(
        matches!(event, JobEvent::Retrying { attempt: 1, due, .. } if is_later(due)),
        "{event:?}"
    );
    jobs.cancel(&id).await.unwrap();
    let event = next().await;
    assert!(matches!(event, JobEvent::End(_)), "{event:?}");
    working.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_lists_jobs_in_pages_and_retries_them() {
    let (shell, jobs) = queue("--lock 1h").await;
    let text = |line: &str| shell.line(line).text().to_owned();
    let working = Working::start(jobs.worker());
    let [done, dead] = ["x", "reject"].map(|it| text(&format!("job submit ai {it} --key ü&")));
    for id in [&done, &dead] {
        ended(&jobs, &id.parse().unwrap()).await;
    }
    working.stop().await;
    let waiting = text("job submit ai later --key bob");
    let list = |flags: &str| {
        let ran = shell.line(format!("job list ai {flags}").trim_end());
        let rows = ran.text().lines().skip(1);
        let ids = Vec::from_iter(rows.map(|it| it.split(' ').next().unwrap().to_owned()));
        (ids, ran.err.split_whitespace().last().map(str::to_owned))
    };
    assert_eq!(list("").0, [&*waiting, &*dead, &*done]);
    assert_eq!(list("--state waiting,DEAD").0, [&*waiting, &*dead]);
    assert_eq!(list("--key Ym9i --base64"), (vec![waiting], None));
    let (first, token) = list("--key ü& -n 1");
    assert_eq!(first, [&*dead]);
    let rest = list(&format!("--key ü& --page-token {}", token.unwrap()));
    assert_eq!(rest, (vec![done.clone()], None));
    let listed = shell.line("job list ai --state done -o json").json();
    assert_eq!([&listed[0]["input"], &listed[0]["result"]], ["x", "x"]);
    shell
        .line("job list ai --state lost")
        .failed(2, "a state is all, waiting");

    let new = text(&format!("job retry ai {dead}"));
    assert_eq!(text(&format!("job retry ai {dead}")), new);
    assert_eq!(list("--key ü& --state waiting").0, [&*new]);
    let old = shell.line(&format!("job get ai {dead} -o json"));
    let job: Value = serde_json::from_slice(&old.out).unwrap();
    assert_eq!(old.code, Some(7));
    assert_eq!([&job["retried_as"], &job["input"]], [&*new, "reject"]);
    assert_eq!(shell.line(&format!("job retry ai {done}")).code, Some(4));
}

/// What a command has printed, whatever its exit code, with single spaces between the words.
fn words(shell: &Shell, line: &str) -> String {
    let text = String::from_utf8(shell.line(line).out).unwrap();
    Vec::from_iter(text.split_whitespace()).join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_submits_jobs_that_are_unique_expire_or_have_a_priority() {
    let (shell, jobs) = queue("--lock 1h").await;
    let late = shell.line("job submit ai late --expires 1ms --wait 1m");
    assert_eq!(late.code, Some(7), "{}", late.err);
    assert!(late.err.contains("is expired"), "{}", late.err);
    eventually("the expired job", async || {
        let list = words(&shell, "job list ai --state expired");
        require(list.contains("ai:0:0:"), list)
    })
    .await;

    let line = "job submit ai old --unique doc --delay 1h --expires 2h --priority HIGH";
    let old: JobId = shell.line(line).text().parse().unwrap();
    let expires_at = jobs.get(&old).await.unwrap().expires_at;
    assert_eq!(expires_at, Some(old.timestamp + 3 * 3_600_000));
    let get = format!("job get ai {old}");
    let shown = words(&shell, &get);
    for field in ["Unique doc", "Priority high", "Expires 2"] {
        assert!(shown.contains(field), "{shown}");
    }

    // The first submit bounds the delay of the second.
    shell
        .line("job submit ai x --unique b --max-delay 1ms")
        .ok();
    let line = "job submit ai soon --unique b --delay 1h";
    let soon: JobId = shell.line(line).text().parse().unwrap();

    // Other values of this size take the route of a topic, which has no priorities.
    let (large, working) = ("x".repeat(70_000), Working::start(jobs.worker()));
    let line = format!("job submit ai {large} --unique doc --priority high --wait 1m");
    assert!(shell.line(&line).text() == large);
    assert_eq!(ended(&jobs, &old).await.state, MessageState::Done);
    assert!(words(&shell, &get).contains("Successor ai.high:"));
    assert_eq!(ended(&jobs, &soon).await.result.unwrap().get(), r#""soon""#);
    working.stop().await;

    shell.line("queue set mail --lock 1h").ok();
    shell.line("job submit mail x --priority low").ok();
    eventually("the counts of the priorities", async || {
        let shown = words(&shell, "queue describe mail");
        require(shown.contains("0 critical, 0 high, 0 normal, 1 low"), shown)
    })
    .await;
    for (flags, says) in [
        ("--max-delay 1m", "--unique"),
        ("--priority high --topic ai", "cannot be used with"),
        ("--priority urgent", "critical, high, normal, low"),
        ("--expires 5", "is not a duration"),
    ] {
        let line = format!("job submit ai x {flags}");
        shell.line(&line).failed(2, says);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_spawns_children_and_the_command_lists_them_all() {
    let (shell, jobs) = queue("--lock 1h").await;
    let working = Working::start(jobs.worker());
    let parent = submit(&jobs, "split").await;
    let shown = words(&shell, &format!("job get ai {parent} --wait 1m --details"));
    for field in ["3 of 3 ended", r#"Result "merged""#, r#"Input "merged""#] {
        assert!(shown.contains(field), "{shown}");
    }
    working.stop().await;
    let listed = shell.line(&format!("job children ai {parent}"));
    let rows = Vec::from_iter(listed.text().lines().skip(1));
    assert_eq!(rows.len(), 3, "{rows:?}");
    assert_eq!(rows[0].matches(r#""page""#).count(), 2, "{rows:?}");
    assert!(rows[1].contains(" dead ") && rows[1].contains("no such model"));
    let first = jobs.children(&parent, 2, None).await.unwrap();
    let rest = jobs.children(&parent, 2, first.next_page_token.as_deref());
    let child = rest.await.unwrap().jobs.remove(0);
    let error = child.last_error.unwrap();
    assert!(error.contains("it is a child"), "{error}");
    let shown = words(&shell, &format!("job get ai {}", child.id));
    assert!(shown.contains(&format!("Parent {parent}")), "{shown}");

    // These are more than a page holds, and nothing runs them.
    let jobs = shell.node.client().jobs(&"wide".parse().unwrap());
    let parent = submit(&jobs, "x").await;
    let children = format!("job children wide {parent}");
    assert_eq!(shell.line(&children).code, Some(3));
    let api = Caller::anonymous(&shell.node);
    let request = json!({"wait": "30s", "lock": "1h"});
    let acquired = api.post("/v1/queues/wide/acquire", request).await.ok();
    let token = acquired["messages"][0]["token"].as_str().unwrap();
    let inputs = Vec::from_iter((0..1_001).map(|it| it.to_string()));
    let all = Vec::from_iter(inputs.iter().map(|it| spawned(it)));
    let then = spawned("merged");
    jobs.spawn(&parent, token, &all, &then).await.unwrap();
    eventually("the children", async || {
        let page = jobs.children(&parent, 1, None).await;
        require(page.is_ok(), format!("{page:?}"))
    })
    .await;
    let listed = shell.line(&format!("{children} -o json")).json();
    let listed = listed.as_array().unwrap().iter();
    let listed = Vec::from_iter(listed.map(|it| it["input"].as_str().unwrap()));
    assert_eq!(listed, inputs);
    let lines = shell.line(&format!("{children} -o ndjson"));
    assert_eq!(lines.text().lines().count(), inputs.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_details_of_a_job_are_escaped_and_an_older_node_is_named_as_such() {
    let node = Receiver::start(|request| {
        if request.uri.path().contains("/old/") {
            let problem = Problem::new(Code::InvalidRequest, "says the test");
            return Some((StatusCode::BAD_REQUEST, axum::Json(problem)).into_response());
        }
        let mut job = json!({"id": "ai:0:0:1", "state": "done"});
        (job["result_expired"], job["retried_as"]) = (json!(true), json!("ai:0:1:4"));
        [job["submitted_at"], job["started_at"], job["ended_at"]] = [1, 2, 3].map(Value::from);
        (job["input"], job["stack"]) = (json!("\u{9b}2J\n"), json!("\x1b[2J\nState  dead\n"));
        Some(axum::Json(job).into_response())
    });
    let dir = tempfile::tempdir().unwrap();
    let get = |queue: &str, flags: &[&str]| {
        let command = ["--url", &node.url, "job", "get", queue, "ai:0:0:1"];
        shell::run(dir.path(), &[&command, flags].concat())
    };
    let released = "Job    ai:0:0:1\nState  done";
    get("old", &[]).failed(4, "version 0.8.0 or later");
    shell::run(dir.path(), &["--url", &node.url, "job", "list", "old"])
        .failed(4, "version 0.8.0 or later");
    assert_eq!(get("new", &[]).text(), released);
    let details = r#"
Expired     retention has deleted its result
Retried as  ai:0:1:4
Submitted   1970-01-01T00:00:00.001Z
Started     1970-01-01T00:00:00.002Z
Ended       1970-01-01T00:00:00.003Z
Input       "\u{9b}2J\n"

Stack trace
  \u{1b}[2J
  State  dead"#;
    assert_eq!(
        get("new", &["--details"]).text(),
        format!("{released}\n{details}")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_ends_within_the_grace_period_stores_its_result() {
    let (_shell, jobs) = queue("--lock 1h").await;
    let id = submit(&jobs, "slow").await;
    let (started, stopping) = (tokio::sync::Notify::new(), tokio::sync::Notify::new());
    let shutdown = async {
        started.notified().await;
        stopping.notify_one();
    };
    let handler = async |_: RunningJob| {
        started.notify_one();
        stopping.notified().await;
        JobOutcome::result("late")
    };
    jobs.worker().run(shutdown, handler).await.unwrap();
    let job = jobs.get(&id).await.unwrap();
    assert_eq!(job.result.unwrap().get(), r#""late""#);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_gets_a_url_and_a_worker_that_may_not_store_results_stops() {
    let server = Server::start().await;
    let jobs_of = |caller: &Caller| {
        let client = Client::new(&server.node.url()).unwrap();
        let client = client.with_credentials(Credentials::token(caller.token()));
        client.jobs(&"ai".parse().unwrap())
    };
    server.admin.put("/v1/queues/ai", json!({})).await.success();
    let (jobs, topic, value) = (
        jobs_of(&server.admin),
        "ai".parse().unwrap(),
        Publish::new("x"),
    );
    let submit = || jobs.submit_to(&topic, &value, Idempotency::Key("order-1".into()));
    let id = submit().await.unwrap();
    assert_eq!(submit().await.unwrap(), id);

    let reader = jobs_of(&server.admin.user("reader", &["consumer"]).await);
    let stopped = reader.worker().run(pending::<()>(), handle).await;
    assert_eq!(stopped.unwrap_err().status(), Some(403));
    assert_eq!(
        jobs.get(&id).await.unwrap().last_error,
        None,
        "the job has not failed"
    );

    let url = jobs.events_url(&id, Some(TIMEOUT)).await.unwrap();
    let path = url.strip_prefix(&server.node.url()).unwrap();
    assert_eq!(server.anonymous().get(path).await.ok()["id"], json!(id));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_exit_code_of_a_job_command_is_the_state_of_its_job() {
    let (shell, jobs) = queue("--backoff 1h --max-backoff 1h --lock 1h").await;
    let working = Working::start(jobs.worker().at_once(2));
    assert_eq!(
        shell.line("job submit ai Grüße --wait").ok(),
        "Grüße\n".as_bytes()
    );
    let exact = r#"{"n":12}"#;
    let line = format!("job submit ai {exact} --format json --wait 1m");
    assert_eq!(shell.line(&line).text(), exact);
    let dead = shell.line("job submit ai reject --wait");
    assert_eq!((dead.code, dead.out.len()), (Some(7), 0));
    assert!(
        dead.err.ends_with("is dead: no such model\n"),
        "{}",
        dead.err
    );

    let done = shell.line("job submit ai x --key ada").text().to_owned();
    let followed = shell.line(&format!("job get ai {done} --follow -o ndjson"));
    let events = followed.text().lines().map(|it| it.parse().unwrap());
    let job = shell
        .line(&format!("job get ai {done} --wait -o json"))
        .json();
    assert_eq!([&job["key"], &job["result"]], ["ada", "x"]);
    assert_eq!(
        Vec::<Value>::from_iter(events),
        [
            json!({"event": "start", "attempt": 1}),
            json!({"event": "progress", "value": "half"}),
            json!({"event": "end", "job": job}),
        ]
    );
    let late = shell.line(&format!("job cancel ai {done}"));
    late.failed(4, "has already ended: it is done");

    let (running, failing) = (hanging(&jobs).await, submit(&jobs, "fail").await);
    let list = eventually("the failure", async || {
        let list = shell.line("job list ai").text().to_owned();
        require(list.contains("retrying"), &list).map(|()| list)
    })
    .await;
    let row = |id: &JobId| list.lines().find(|it| it.starts_with(&id.to_string()));
    assert!(row(&running).unwrap().contains(" running "), "{list}");
    assert!(row(&failing).unwrap().ends_with("out of paper"), "{list}");
    let get = format!("job get ai {running} --wait 10ms");
    assert_eq!(shell.line(&get).code, Some(9));
    shell.line(&format!("job cancel ai {running}")).ok();
    assert_eq!(shell.line(&get).code, Some(8));
    working.stop().await;

    let url = jobs.events_url(&running, None).await.unwrap();
    assert_eq!(
        url,
        format!("{}/v1/queues/ai/jobs/{running}", shell.node.url())
    );
    for (line, code, says) in [
        ("job get ai ai:0:999:1", 3, "has no job"),
        ("job get ai ai/0:999", 3, "there is no record ai/0:999"),
        ("job get ai 0:1", 2, "or a job's id"),
        ("job submit ai {x --format json", 2, "VALUE is not JSON"),
        ("job submit ai x --topic b", 4, "does not consume topic b"),
    ] {
        shell.line(line).failed(code, says);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_description_has_the_report_and_can_be_sent_back() {
    let (shell, _) = queue("-t ai").await;
    let shows = |lines: &str| {
        let text = shell.line("queue describe ai").text().to_owned();
        assert!(text.contains(lines), "{text}");
    };
    shows("\nWorkers       0 busy, 0 idle\nOldest due    none\nHeld by       nothing\n\n");
    shell.line("queue pause ai").ok();
    shows("\nHeld by       paused: it is paused\n");
    shows("\nRemedy        resume it with `pilgrimage queue resume ai`\n");
    let described = shell.line("queue describe ai -o json").json();
    assert_eq!(described["report"]["held_by"], "paused");
    let api = Caller::anonymous(&shell.node);
    api.put("/v1/queues/ai", described).await.ok();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_of_a_queue_are_set_named_and_cleared() {
    let (shell, _) = queue("-t ai -t ai.now --urgent ai.now --concurrency 1 --rate 6000/m").await;
    let described = || {
        let text = shell.line("queue describe ai").text().to_owned();
        Vec::from_iter(text.split_whitespace()).join(" ")
    };
    let limits = "Fair yes Concurrency 1 Rate 6000/1m Urgent ai.now Dead letters";
    assert!(described().contains(limits), "{}", described());
    for job in ["later --key ada", "first --key ada --topic ai.now"] {
        shell.line(&format!("job submit ai {job}")).ok();
    }
    let api = Caller::anonymous(&shell.node);
    let acquired = api.post("/v1/queues/ai/acquire", json!({"wait": "30s"}));
    let first = acquired.await.ok()["messages"][0].take();
    assert_eq!(first["value"], "first");
    let is_limited_by = async |limit: &str| {
        eventually(limit, async || {
            let keys = shell.line("queue keys ai").text().to_owned();
            require(keys.ends_with(limit), keys)
        })
        .await;
        let trace = shell.line("trace ai --key ada");
        assert!(trace.text().contains(limit), "{}", trace.text());
    };
    is_limited_by(" concurrency").await;
    let token = first["token"].as_str().unwrap();
    let snooze = format!("queue snooze ai {token} --delay 1h --whole-key");
    assert_eq!(shell.line(&snooze).text(), "message snoozed");
    is_limited_by(" snooze").await;

    let clear = "queue set ai --no-urgent --concurrency 0 --rate none";
    shell.line(clear).ok();
    assert!(described().contains("Fair no Dead letters"));
}
