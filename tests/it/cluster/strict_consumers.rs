//! Consumers of every kind that never retry, for changes that must fail no request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::support::caller::Caller;
use crate::support::wait_until;

/// The topic that all transactions write to.
pub(super) const RESULTS: &str = "results";
/// A topic without records, on which long polls wait.
pub(super) const QUIET: &str = "quiet";
const STEP_INTERVAL: Duration = Duration::from_millis(50);
/// A request's timeout includes its body, and a stream stays open during the whole change.
const STREAM_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Acquires, renews and accepts.
    Worker,
    /// Accepts key-ordered messages in transactions.
    OrderedWorker,
    /// Commits in transactions.
    Processor,
    /// Commits and accepts in the same transactions.
    Joiner,
    /// Polls and commits the results of the others.
    Reader,
    WaitingWorker,
    WaitingMember,
    Consume,
    Stream,
}

const KINDS: [Kind; 9] = [
    Kind::Worker,
    Kind::OrderedWorker,
    Kind::Processor,
    Kind::Joiner,
    Kind::Reader,
    Kind::WaitingWorker,
    Kind::WaitingMember,
    Kind::Consume,
    Kind::Stream,
];

/// Each has a group or queue of its own, and stops at its first failure.
pub(super) struct Consumers {
    stop: Arc<AtomicBool>,
    running: Vec<Running>,
}

struct Running {
    steps: Arc<AtomicUsize>,
    /// Returns the values that it has written to [`RESULTS`].
    task: JoinHandle<Result<Vec<String>, String>>,
}

impl Consumers {
    /// Starts every kind at each node. The names, and so the coordinators, depend on `round`.
    pub(super) fn start(
        callers: impl IntoIterator<Item = Caller>,
        topic: &str,
        round: usize,
    ) -> Self {
        Self::of_kinds(&KINDS, callers, topic, round)
    }

    /// Starts several users of `/consume` at each node. Each of their requests changes the metadata.
    pub(super) fn storing_positions(callers: [Caller; 2], topic: &str, round: usize) -> Self {
        let callers = callers.into_iter().cycle().take(32);
        Self::of_kinds(&[Kind::Consume], callers, topic, round)
    }

    fn of_kinds(
        kinds: &[Kind],
        callers: impl IntoIterator<Item = Caller>,
        topic: &str,
        round: usize,
    ) -> Self {
        let (stop, mut running) = (Arc::<AtomicBool>::default(), Vec::new());
        for (index, caller) in callers.into_iter().enumerate() {
            for &kind in kinds {
                let consumer = Consumer {
                    caller: caller.clone(),
                    name: format!("{kind:?}-{round}-{index}"),
                    topic: match kind {
                        Kind::WaitingWorker | Kind::WaitingMember => QUIET.into(),
                        Kind::Reader => RESULTS.into(),
                        _ => topic.into(),
                    },
                    member: None,
                    results: Vec::new(),
                };
                let steps = Arc::<AtomicUsize>::default();
                let task = tokio::spawn(consumer.run(kind, stop.clone(), steps.clone()));
                running.push(Running { steps, task });
            }
        }
        Self { stop, running }
    }

    /// Waits until each has taken another step, or has failed.
    pub(super) async fn progress(&self) {
        let steps = |it: &Running| it.steps.load(Ordering::Relaxed);
        let before: Vec<_> = self.running.iter().map(steps).collect();
        wait_until("a step of every consumer", || async {
            let mut all = self.running.iter().zip(&before);
            all.all(|(it, before)| *before < steps(it) || it.task.is_finished())
        })
        .await;
    }

    /// Stops them, and asserts that none has failed. Returns the values that they have written to [`RESULTS`].
    pub(super) async fn finish(self) -> Vec<String> {
        self.progress().await;
        self.stop.store(true, Ordering::Relaxed);
        let (mut results, mut failures) = (Vec::new(), Vec::new());
        for running in self.running {
            match running.task.await.unwrap() {
                Ok(written) => results.extend(written),
                Err(failure) => failures.push(failure),
            }
        }
        assert_eq!(failures, [""; 0]);
        results
    }
}

struct Consumer {
    caller: Caller,
    name: String,
    topic: String,
    /// The member and its generation, once it has joined.
    member: Option<(Value, Value)>,
    results: Vec<String>,
}

impl Consumer {
    async fn run(
        mut self,
        kind: Kind,
        stop: Arc<AtomicBool>,
        steps: Arc<AtomicUsize>,
    ) -> Result<Vec<String>, String> {
        let mut events = None;
        if kind == Kind::Stream {
            let path = format!("/v1/groups/{}/events?topics={}", self.name, self.topic);
            let request = self.caller.request(Method::GET, &path);
            events = Some(request.timeout(STREAM_TIMEOUT).send().await.unwrap());
        } else if kind != Kind::Consume {
            let settings =
                json!({"topics": [self.topic], "key_ordered": kind == Kind::OrderedWorker});
            self.caller.put(&self.queue(""), settings).await.success();
        }
        while !stop.load(Ordering::Relaxed) {
            if let Some(events) = &mut events {
                match events.chunk().await {
                    Ok(Some(chunk))
                        if !String::from_utf8_lossy(&chunk).contains("event: problem") => {}
                    end => return Err(format!("{}: {end:?}", self.name)),
                }
            } else {
                self.step(kind).await?;
                tokio::time::sleep(STEP_INTERVAL).await;
            }
            steps.fetch_add(1, Ordering::Relaxed);
        }
        Ok(self.results)
    }

    async fn step(&mut self, kind: Kind) -> Result<(), String> {
        let mut finished = json!({});
        if matches!(
            kind,
            Kind::Worker | Kind::WaitingWorker | Kind::OrderedWorker | Kind::Joiner
        ) {
            let acquire = json!({"max": 1, "wait": "1s", "lock": "10m"});
            let acquired = self.post(&self.queue("/acquire"), acquire).await?;
            let Some(token) = acquired["messages"][0]["token"].as_str() else {
                return Ok(());
            };
            finished["queue"] = json!({"queue": format!("{}.queue", self.name), "accept": [token]});
            if kind == Kind::Worker {
                let renew = json!({"renew": [{"token": token, "lock": "10m"}]});
                for actions in [renew, json!({"accept": [token]})] {
                    let response = self.post(&self.queue("/acknowledge"), actions).await?;
                    assert_eq!(response["lost"], json!([]), "{}", self.name);
                }
            }
        }
        if matches!(
            kind,
            Kind::Processor | Kind::Joiner | Kind::Reader | Kind::WaitingMember
        ) {
            let Some(mut commit) = self.poll().await? else {
                return Ok(());
            };
            if kind == Kind::Reader {
                let path = format!("/v1/groups/{}/commit", self.name);
                self.post(&path, commit.clone()).await?;
            }
            commit["group"] = json!(self.name);
            finished["group"] = commit;
        }
        if matches!(kind, Kind::OrderedWorker | Kind::Processor | Kind::Joiner) {
            let value = format!("{} {}", self.name, self.results.len());
            finished["records"] = json!({RESULTS: [{"key": value, "value": value}]});
            self.post("/v1/transactions", finished).await?;
            self.results.push(value);
        }
        if kind == Kind::Consume {
            let node = self.caller.get("/v1/cluster").await.success().field("node");
            let request =
                json!({"id": node, "topic": self.topic, "group": self.name, "timeout_ms": 1000});
            self.post("/consume", request).await?;
        }
        Ok(())
    }

    /// Polls for a record, and returns the commit that finishes it.
    async fn poll(&mut self) -> Result<Option<Value>, String> {
        let mut poll = json!({"topics": [self.topic], "limit": 1, "wait": "1s"});
        if let Some((member, generation)) = self.member.take() {
            (poll["member"], poll["generation"]) = (member, generation);
        }
        let page = self
            .post(&format!("/v1/groups/{}/poll", self.name), poll)
            .await?;
        let (member, generation) = (&page["member"], &page["generation"]);
        self.member = Some((member.clone(), generation.clone()));
        let commit = json!({"member": member, "generation": generation, "commit": page["next"]});
        Ok(page["records"][0].is_object().then_some(commit))
    }

    fn queue(&self, action: &str) -> String {
        format!("/v1/queues/{}.queue{action}", self.name)
    }

    async fn post(&self, path: &str, body: Value) -> Result<Value, String> {
        let reply = self.caller.post(path, body).await;
        match reply.status {
            204 => Ok(Value::Null),
            200 => Ok(reply.json()),
            status => Err(format!("{} at {path}: {status} {}", self.name, reply.body)),
        }
    }
}
