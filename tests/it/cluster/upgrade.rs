//! A rolling upgrade from the previous release, under load.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use pilgrimage::types::{Code, TopicName};
use reqwest::Method;
use serde_json::{Value, json};

use super::network::others;
use super::strict::{Producers, Sent};
use crate::support::api::{Api, list};
use crate::support::cluster::{Cluster, NAMES, NODES, loopback, replicated};
use crate::support::jobs::{
    Endings, JOBS, QUEUE, RESULTS, all_stored, complete, done, id_of, numbered, record, running,
    sorted, stored, take, untimed,
};
use crate::support::{binary, command, eventually, require, wait_until};

/// The levels of the previous release and of this version.
const PREVIOUS_LEVEL: u32 = 10;
const LEVEL: u32 = 11;

/// The queue of the jobs that have a priority, a unique name, a snooze or children.
const FLOWS: &str = "/v1/queues/flows";

/// Restarts a node with `binary`, while the others take writes and run jobs.
async fn restart(
    cluster: &mut Cluster,
    topic: &TopicName,
    node: usize,
    binary: &Path,
    sent: &mut Sent,
    finished: &mut Vec<Value>,
) {
    let producers = Producers::start(others(node).map(|other| cluster.caller(other)), topic);
    let apis = Vec::from_iter(others(node).map(|other| api(cluster, other)));
    // The node hands out a job before its restart, and takes its result afterwards.
    let held = running(&api(cluster, node), 1).await;
    let flows = begin_flows(&api(cluster, node)).await;
    let restarting = async {
        producers.progress().await;
        assert!(cluster.terminate(node).await.success());
        producers.progress().await;
        cluster.seats[node].binary = binary.to_owned();
        cluster.run(&[node]).await;
        cluster.settled(topic).await;
    };
    finished.extend(run_jobs_during(&apis, restarting).await);
    store_results(&api(cluster, node), &held).await;
    finished.extend(held);
    assert_jobs(cluster, finished).await;
    finish_flows(&apis[0], &api(cluster, node), &flows).await;
    producers.finish(sent).await;

    // Metadata that either version writes reaches the other.
    let name = uuid::Uuid::new_v4().simple().to_string();
    let schema = json!({"schema": json!({"type": "fixed", "name": format!("n{name}"), "size": 1}).to_string()});
    cluster
        .caller(node)
        .post(&format!("/subjects/{name}/versions"), schema)
        .await
        .success();
    let user = cluster.caller(node).user(&name, &["viewer"]).await;
    for other in others(node) {
        let caller = cluster.caller(other);
        caller
            .get(&format!("/subjects/{name}/versions/1"))
            .await
            .success();
        caller.bearer(user.token()).whoami().await.success();
    }

    // So does the state of a group, which every restart hands to another coordinator.
    let offset = committed(cluster, node).await + 1;
    let commit = json!([{"topic": topic, "partition": 0, "offset": offset}]);
    let transaction = json!({
        "records": {"results": [{"value": offset}]},
        "group": {"group": "billing", "commit": commit},
    });
    let caller = cluster.caller(node);
    caller.post("/v1/transactions", transaction).await.success();
    for other in others(node) {
        assert_eq!(committed(cluster, other).await, offset);
    }
    if cluster.dir().join("bucket").exists() {
        let path = format!("/v1/topics/{topic}/offload");
        caller.post(&path, json!({})).await.success();
    }

    // So does the state of a queue.
    assert_queue(cluster).await;
    use_queue(cluster, node).await;
    assert_queue(cluster).await;
}

fn api(cluster: &Cluster, node: usize) -> Api {
    let caller = cluster.caller(node);
    Api { caller }
}

/// A caller waits for jobs on one node and a worker finishes them on the next, until `change` is over. Returns their messages.
async fn run_jobs_during(apis: &[Api], change: impl Future<Output = ()>) -> Vec<Value> {
    let is_over = Cell::new(false);
    let changing = async {
        change.await;
        is_over.set(true);
    };
    let working = async {
        let mut finished = Vec::new();
        for turn in (0..).take_while(|_| !is_over.get()) {
            let [caller, worker] = [turn, turn + 1].map(|it| &apis[it % apis.len()]);
            let mut endings = Endings::open(&caller.caller, numbered(2)).await;
            let jobs = take(worker, 2).await;
            store_results(worker, &jobs).await;
            let told = sorted(jobs.iter().map(done).collect());
            assert_eq!(endings.rest().await, told);
            finished.extend(jobs);
        }
        finished
    };
    tokio::join!(working, changing).0
}

async fn store_results(worker: &Api, jobs: &[Value]) {
    let response = complete(&worker.caller, jobs).await;
    assert_eq!(response, all_stored(jobs.len()));
}

/// Every node finds each result once in its topic, and knows the first and the last job.
async fn assert_jobs(cluster: &Cluster, finished: &[Value]) {
    let records = sorted(finished.iter().map(record).collect());
    for api in (0..NODES).map(|node| api(cluster, node)) {
        eventually("each result once", async || {
            let found = sorted(stored(&api, 0).await);
            require(found == records, json!(found))
        })
        .await;
        for job in [&finished[0], finished.last().unwrap()] {
            let found = api.get(&format!("{JOBS}/{}", id_of(job))).await;
            assert_eq!(untimed(found), done(job)["job"]);
        }
    }
}

/// Leaves a snoozed job, a parent's children, a replaced job and one with a priority in [`FLOWS`].
/// Returns the id of each submitted job, and the result to which it must lead.
async fn begin_flows(api: &Api) -> Vec<(String, &'static str)> {
    let submit = async |query: &str, job: Value| {
        let (path, body) = (format!("{FLOWS}/jobs{query}"), json!({"jobs": [job]}));
        let key = uuid::Uuid::new_v4().to_string();
        let submitted = api.outcome(Method::POST, &path, &body, &key).await.ok();
        submitted["ids"][0].as_str().unwrap().to_owned()
    };
    let snoozed = submit("", json!({"value": "snoozed"})).await;
    let snooze = json!({"snooze": [{"token": take_flow(api).await["token"], "delay": "1s"}]});

    let parent = submit("", json!({"value": "parent"})).await;
    let spawn = json!({
        "token": take_flow(api).await["token"],
        "children": [{"value": "child"}, {"value": "child"}],
        "then": {"value": "then"},
    });
    let path = format!("{FLOWS}/jobs/{parent}/spawn");
    api.post(&path, spawn).await;
    api.post(&format!("{FLOWS}/acknowledge"), snooze).await;

    let unique = |value: &str| json!({"value": value, "headers": {"job-unique": "doc"}});
    let old = submit("", unique("old")).await;
    let new = submit("", unique("new")).await;
    let high = submit("?priority=high", json!({"value": "high"})).await;
    vec![
        (snoozed, "snoozed"),
        (parent, "then"),
        (old, "new"),
        (new, "new"),
        (high, "high"),
    ]
}

/// Runs what [`begin_flows`] has left, with each job's value as its result.
async fn finish_flows(worker: &Api, caller: &Api, flows: &[(String, &str)]) {
    let unfinished = ["child", "child", "high", "new", "snoozed", "then"];
    let mut ran = Vec::new();
    for _ in unfinished {
        let job = take_flow(worker).await;
        let path = format!("{FLOWS}/jobs/{}/result", id_of(&job));
        let result = json!({"token": job["token"], "value": job["value"]});
        worker.post(&path, result).await;
        ran.push(job["value"].clone());
    }
    assert_eq!(sorted(ran), unfinished);
    for (id, result) in flows {
        let path = format!("{FLOWS}/jobs/{id}");
        caller.shows(&path, "/result", json!(result)).await;
    }
}

async fn take_flow(api: &Api) -> Value {
    let request = json!({"max": 1, "wait": "50s", "lock": "1h"});
    let acquired = api.post(&format!("{FLOWS}/acquire"), request).await;
    list(&acquired["messages"]).pop().expect("no job came")
}

/// Waits until the controller has no leader left to move: each node leads its share of each topic, and of all together.
async fn leaders_balanced(cluster: &Cluster) {
    let is_even =
        |counts: &[usize; NODES]| counts.iter().all(|a| counts.iter().all(|b| *a <= b + 1));
    for node in 0..NODES {
        let api = api(cluster, node);
        let topics = list(&api.get("/v1/topics").await["topics"]);
        let names = topics.iter().map(|topic| topic["name"].as_str().unwrap());
        let names = BTreeSet::from_iter(names.chain(["__groups"]));
        eventually("balanced leaders", async || {
            for name in &names {
                let seen = api.get(&format!("/v1/topics/{name}/partitions")).await;
                let partitions = list(&seen["partitions"]);
                let led_by = |node| partitions.iter().filter(|it| it["leader"] == node).count();
                require(is_even(&NAMES.map(led_by)), &seen)?;
            }
            let seen = api.get("/v1/cluster").await;
            let leads = |node: usize| seen["nodes"][node]["leads"].as_u64().unwrap() as usize;
            require(is_even(&std::array::from_fn(leads)), &seen)
        })
        .await;
    }
}

/// Adds three messages to the queue `jobs`: one is accepted, one becomes a dead letter, and one stays in flight.
async fn use_queue(cluster: &Cluster, node: usize) {
    let caller = cluster.caller(node);
    for fate in ["accepted", "dead", "in flight"] {
        caller.publish("jobs", fate).await.success();
        let request = json!({"max": 10, "wait": "10s"});
        let acquired = caller.post("/v1/queues/jobs/acquire", request).await;
        let acquired = acquired.success();
        assert_eq!(acquired.each("messages", "value"), [fate]);
        let token = &acquired.json()["messages"][0]["token"];
        let request = match fate {
            "accepted" => json!({"accept": [token]}),
            "dead" => json!({"reject": [{"token": token}]}),
            _ => continue,
        };
        let done = caller.post("/v1/queues/jobs/acknowledge", request).await;
        assert_eq!(done.success().json()["acknowledged"], 1);
    }
}

/// Every node reports one dead letter and one message in flight for each call of [`use_queue`].
async fn assert_queue(cluster: &Cluster) {
    let jobs = cluster.caller(0).read("jobs").await.success();
    let calls = jobs.values().len() / 3;
    for node in 0..NODES {
        let caller = cluster.caller(node);
        let counts = async || {
            let queue = caller.get("/v1/queues/jobs").await.success().json();
            ["dead", "in_flight", "ready", "delayed"].map(|it| queue["counts"][it].clone())
        };
        // A rejected message counts as in flight until its letter is copied.
        wait_until("the dead letters", || async { counts().await[0] == calls }).await;
        assert_eq!(counts().await, [calls, calls, 0, 0]);
        let letters = caller.get("/v1/queues/jobs/dead-letters").await;
        assert_eq!(letters.success().values(), vec!["dead"; calls]);
    }
}

/// The offset of the group `billing`, which must be the number of its results.
async fn committed(cluster: &Cluster, node: usize) -> u64 {
    let caller = cluster.caller(node);
    let results = caller.read("results").await.success().json();
    let results = results["records"].as_array().unwrap().len() as u64;
    let offsets = caller.get("/v1/groups/billing/offsets").await;
    assert_eq!(offsets.success().json()["offsets"][0]["offset"], results);
    results
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs a build of the previous release"]
async fn a_cluster_rolls_forward_and_back_and_is_finalized() {
    let old = std::env::var_os("PILGRIMAGE_PREVIOUS_BINARY").expect("run .ci/soak");
    let (old, new) = (PathBuf::from(old), PathBuf::from(binary()));
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("master.key");
    assert!(
        command(dir.path())
            .args(["keys", "generate"])
            .arg(&key)
            .status()
            .unwrap()
            .success()
    );
    let mut seats = loopback(dir.path());
    for seat in &mut seats {
        seat.binary = old.clone();
        seat.require_auth();
        seat.environment
            .push(("PILGRIMAGE_MASTER_KEY_FILE", key.display().to_string()));
        let store = format!("file://{}", dir.path().join("bucket").display());
        seat.environment.push(("PILGRIMAGE_OBJECT_STORE", store));
    }
    let mut cluster = Cluster::seated(dir, seats).await;
    let (topic, mut sent) = ("kept".parse().unwrap(), Sent::default());
    cluster.create(&topic, replicated()).await;
    let caller = cluster.caller(0);
    caller.topic("results", &[]).await;
    let commit = json!({"commit": [{"topic": topic, "partition": 0, "offset": 0}]});
    caller
        .post("/v1/groups/billing/commit", commit)
        .await
        .success();
    let settings = json!({"lock": "12h"});
    caller.put("/v1/queues/jobs", settings).await.success();
    caller.topic(RESULTS, &[]).await;
    caller.put(QUEUE, json!({})).await.success();
    caller.put(FLOWS, json!({})).await.success();
    // This creates the queue's topics before the leaders are balanced.
    let flows = begin_flows(&api(&cluster, 0)).await;
    finish_flows(&api(&cluster, 1), &api(&cluster, 2), &flows).await;
    let mut finished = Vec::new();
    cluster.settled(&"__groups".parse().unwrap()).await;
    leaders_balanced(&cluster).await;
    use_queue(&cluster, 0).await;
    assert_queue(&cluster).await;

    for binary in [&new, &old, &new] {
        for node in 0..NODES {
            restart(&mut cluster, &topic, node, binary, &mut sent, &mut finished).await;
            if node == 1 && *binary == new {
                let refused = cluster.clients()[0].finalize_upgrade().await.unwrap_err();
                assert_eq!(refused.code(), Some(Code::Conflict));
                assert!(refused.to_string().contains(NAMES[2]), "{refused}");
            }
        }
    }

    let producers = Producers::start((0..NODES).map(|node| cluster.caller(node)), &topic);
    assert_eq!(
        cluster.clients()[0].cluster_level().await.unwrap().level,
        PREVIOUS_LEVEL
    );
    let flows = begin_flows(&api(&cluster, 0)).await;
    let finalizing = async {
        let finalized = cluster.clients()[0].finalize_upgrade().await.unwrap();
        assert_eq!(finalized.level, LEVEL);
    };
    let apis = Vec::from_iter((0..NODES).map(|node| api(&cluster, node)));
    finished.extend(run_jobs_during(&apis, finalizing).await);
    finish_flows(&apis[1], &apis[2], &flows).await;
    producers.finish(&mut sent).await;
    restart(&mut cluster, &topic, 0, &new, &mut sent, &mut finished).await;
    assert_eq!(sent.failures, [""; 0]);

    assert!(cluster.terminate(2).await.success());
    cluster.seats[2].binary = old;
    let refusal = cluster.refusal(2);
    assert!(refusal.contains("newer version"), "{refusal}");
    let storage = cluster.seats[2].storage.clone();
    cluster.seats[2].storage = cluster.dir().join("empty");
    let refusal = cluster.refusal(2);
    assert!(
        refusal.contains(&format!("the cluster is at level {LEVEL}")),
        "{refusal}"
    );

    (cluster.seats[2].storage, cluster.seats[2].binary) = (storage, new);
    cluster.run(&[2]).await;
    cluster.settled(&topic).await;
    for client in cluster.clients() {
        sent.assert_stored(client, &topic).await;
    }
    assert_queue(&cluster).await;
    assert_jobs(&cluster, &finished).await;
    let queue = cluster.caller(2).get("/v1/queues/jobs").await.success();
    assert!(queue.json()["exits"]["dead_lettered"].as_u64() >= Some(1));
}
