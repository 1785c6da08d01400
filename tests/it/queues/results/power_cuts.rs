//! Results that travel with acquires, while the power is cut at random points.

use std::cell::RefCell;
use std::collections::BTreeSet;

use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use serde_json::{Value, json};

use super::unflushed::Traced;
use crate::support::api::{Api, list};
use crate::support::cluster::rounds;
use crate::support::jobs::{
    ACQUIRE, Endings, QUEUE, RESULTS, id_of, numbered, record, result, sorted, stored,
};
use crate::support::{eventually, require, wait_until};

const WORKERS: usize = 3;
const PARTITIONS: u64 = 2;

/// What the node has told its clients. Results are in the form of [`record`], as text.
#[derive(Default)]
struct Told {
    ids: BTreeSet<String>,
    workers: BTreeSet<String>,
    callers: BTreeSet<String>,
}

/// Finishes the jobs that it holds with its next acquire. It keeps those whose outcome it has not heard.
async fn work(api: &Api, held: &mut Vec<Value>, told: &RefCell<Told>) {
    let results = Vec::from_iter(held.iter().map(result));
    let request = json!({"max": 3, "wait": "100ms", "acknowledge": {"complete": results}});
    let response = api.outcome(Method::POST, ACQUIRE, &request, "").await.ok();
    let (lost, refused) = (list(&response["lost"]), list(&response["refused"]));
    for job in std::mem::take(held) {
        if refused.iter().any(|it| it["token"] == job["token"]) {
            held.push(job);
        } else if !lost.contains(&job["token"]) {
            told.borrow_mut().workers.insert(record(&job).to_string());
        }
    }
    held.extend(list(&response["messages"]));
}

async fn call(api: &Api, told: &RefCell<Told>) {
    let mut endings = Endings::open(&api.caller, numbered(4)).await;
    let ids = endings.ids.iter().map(|it| it.as_str().unwrap().to_owned());
    told.borrow_mut().ids.extend(ids);
    while let Some(line) = endings.line().await {
        let job = &line["job"];
        assert_eq!(job["state"], "done", "{line}");
        let result = json!([
            format!("{}/result", job["id"].as_str().unwrap()),
            job["result"]
        ]);
        told.borrow_mut().callers.insert(result.to_string());
    }
}

/// Works until the queue is empty, and returns all results.
async fn drain(api: &Api, told: &RefCell<Told>, held: &[Vec<Value>]) -> Vec<Value> {
    let (jobs, _) = api.read_from("ai", 0, "earliest").await;
    let held = RefCell::new(held.concat());
    eventually("an empty queue", async || {
        let mut mine = held.take();
        work(api, &mut mine, told).await;
        held.replace(mine);
        let counts = api.get(QUEUE).await["counts"].take();
        require(
            ["ready", "in_flight", "delayed"]
                .iter()
                .all(|it| counts[*it] == 0),
            &counts,
        )
    })
    .await;
    let ids = BTreeSet::from_iter(jobs.into_iter().map(|mut it| {
        it["topic"] = json!("ai");
        id_of(&it)
    }));
    assert!(told.borrow().ids.is_subset(&ids), "a job is lost");
    let keys = Vec::from_iter(ids.iter().map(|it| json!(format!("{it}/result"))));
    let keys = sorted(keys);
    eventually("exactly one result of each job", async || {
        let results = join_all((0..PARTITIONS).map(|it| stored(api, it)))
            .await
            .concat();
        let found = sorted(results.iter().map(|it| it[0].clone()).collect());
        require(
            found == keys,
            format!("{} for {} jobs", found.len(), keys.len()),
        )
        .map(|()| results)
    })
    .await
}

/// The seed fixes the thresholds and what is lost, but not the timing.
async fn survives_power_cuts(seed: u64, tuning: &str) {
    let (dir, mut random) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(seed));
    let (told, mut held) = (RefCell::new(Told::default()), vec![Vec::new(); WORKERS]);
    let (mut cuts, mut losses) = (0, 0);
    let mut traced = Traced::start(dir.path(), tuning).await;
    let api = Api::of(&traced.node);
    api.caller
        .create(RESULTS, json!({"partitions": PARTITIONS}))
        .await;
    api.caller.create("ai", json!({})).await;
    api.put(
        QUEUE,
        json!({"lock": "2s", "backoff": "1ms", "max_deliveries": 100}),
    )
    .await;
    while cuts < rounds(6) || losses == 0 {
        assert!(cuts < rounds(6) + 20, "no cut loses a write");
        let (api, told) = (&Api::of(&traced.node), &told);
        api.in_sync("ai", 1).await;
        let until = told.borrow().workers.len() + random.random_range(1..40);
        let workers = held.iter_mut().map(|held| async move {
            loop {
                work(api, held, told).await;
            }
        });
        let callers = (0..2).map(|_| async move {
            loop {
                call(api, told).await;
            }
        });
        tokio::select! {
            _ = join_all(workers) => {}
            _ = join_all(callers) => {}
            () = wait_until("results", || async move { until <= told.borrow().workers.len() }) => {}
        }
        let loss = [1.0, 0.5][cuts % 2];
        losses += traced.cut_power(loss, &mut random).await;
        cuts += 1;
        // This worker dies with the node, so its results are not sent again.
        held[0].clear();
        traced = Traced::start(dir.path(), tuning).await;
    }

    let results = drain(&Api::of(&traced.node), &told, &held).await;
    let results = BTreeSet::from_iter(results.iter().map(Value::to_string));
    let Told {
        workers, callers, ..
    } = told.into_inner();
    assert!(!callers.is_empty());
    for told in [workers, callers] {
        assert_eq!(
            Vec::from_iter(told.difference(&results)),
            Vec::<&String>::new()
        );
    }
}

#[tokio::test]
async fn every_acknowledged_result_is_in_its_topic_once_after_power_cuts() {
    survives_power_cuts(1, "interval_ms=1000").await;
}

#[tokio::test]
async fn results_also_survive_power_cuts_when_they_are_copied_one_by_one() {
    survives_power_cuts(2, "interval_ms=250,outbox_bytes=4000,copied_result_bytes=1").await;
}
