//! Results that cannot be copied, because the only replica of their partition is paused or dead.

use pilgrimage::record::partition_for_key;
use pilgrimage_core::types::limits;
use serde_json::{Value, json};

use crate::support::api::{Api, list};
use crate::support::cluster::{Cluster, NAMES, NODES};
use crate::support::jobs::{
    ACKNOWLEDGE, Endings, JOBS, QUEUE, RESULTS, all_stored, complete, done, id_of, record,
    refusals, result, running, sorted, stored, take, untimed,
};
use crate::support::{eventually, keep_deadlines, require, wait_until};

/// The node that has partition 0 of the results, and nothing else that the queue needs.
const HOLDER: usize = NODES;
const HOLDER_NAME: &str = "four";

/// Moves a partition to these nodes.
async fn place(api: &Api, topic: &str, partition: u32, nodes: &[&str]) {
    let path = format!("/v1/topics/{topic}/partitions");
    let moved = json!({"nodes": nodes});
    eventually("the end of the move", async || {
        let seen = api.get(&path).await["partitions"][partition as usize].take();
        let is_there = |field: &str| sorted(list(&seen[field])) == sorted(list(&moved["nodes"]));
        if is_there("isr") && is_there("replicas") {
            return Ok(());
        }
        // It is refused while the partition changes.
        let replicas = format!("{path}/{partition}/replicas");
        Err(format!(
            "{seen} {:?}",
            api.caller.put(&replicas, moved.clone()).await
        ))
    })
    .await;
}

struct Bed {
    cluster: Cluster,
    /// Running jobs whose results belong in partition 0.
    stalled: Vec<Value>,
    /// The same for partition 1, which is on the first node.
    others: Vec<Value>,
}

impl Bed {
    async fn start(tuning: &str) -> Self {
        keep_deadlines();
        let mut cluster = Cluster::adjusted(|seat| {
            // Results are taken for a paused node until it is fenced.
            seat.environment
                .push(("PILGRIMAGE_ROUND_TRIP_MS", "800".into()));
            seat.environment
                .push(("TEST_TUNING", format!("interval_ms=1000,{tuning}")));
        })
        .await;
        let api = Api::of(&cluster.nodes[0]);
        cluster.topic("ai", 1).await;
        api.put(QUEUE, json!({})).await;
        api.in_sync("__groups", NODES).await;
        cluster.add(HOLDER_NAME, HOLDER_NAME).await;
        api.caller
            .create(RESULTS, json!({"partitions": 2, "replication_factor": 1}))
            .await;
        place(&api, RESULTS, 0, &[HOLDER_NAME]).await;
        place(&api, RESULTS, 1, &NAMES[..1]).await;
        place(&api, "ai", 0, &NAMES).await;
        place(
            &api,
            "__groups",
            partition_for_key(b"ai", limits::GROUPS_PARTITIONS),
            &NAMES,
        )
        .await;

        let (mut stalled, mut others) = (Vec::new(), Vec::new());
        while stalled.len().min(others.len()) < 4 {
            for job in running(&api, 8).await {
                match partition_for_key(format!("{}/result", id_of(&job)).as_bytes(), 2) {
                    0 => stalled.push(job),
                    _ => others.push(job),
                }
            }
        }
        Self {
            cluster,
            stalled,
            others,
        }
    }

    fn api(&self, node: usize) -> Api {
        Api::of(&self.cluster.nodes[node])
    }

    /// Pauses the holder, and then stores each of these results with a request of its own.
    async fn stall(&self, jobs: &[Value]) {
        let api = self.api(0);
        for job in jobs.chunks(1) {
            eventually("a result for the paused node", async || {
                self.cluster.pause(HOLDER);
                let response = complete(&api.caller, job).await;
                // On a busy machine, it may have been fenced meanwhile.
                if response != all_stored(1) {
                    self.cluster.resume(HOLDER);
                    api.in_sync(RESULTS, 1).await;
                }
                require(response == all_stored(1), &response)
            })
            .await;
        }
    }

    /// Waits until a partition has exactly the results of these jobs, in this order.
    async fn holds(&self, partition: u64, jobs: &[Value]) {
        let (api, records) = (self.api(0), Vec::from_iter(jobs.iter().map(record)));
        eventually(&format!("the results {}", json!(records)), async || {
            let found = stored(&api, partition).await;
            require(found == records, json!(found))
        })
        .await;
    }

    /// Sends a result until it is stored.
    async fn insist(&self, job: &Value) {
        let api = self.api(0);
        eventually("a stored result", async || {
            let response = api
                .post(ACKNOWLEDGE, json!({"complete": [result(job)]}))
                .await;
            require(response == all_stored(1), &response)
        })
        .await;
    }

    /// Retries the first of three stored results, stores a fourth, and expects each once and in order.
    async fn goes_on(&self) {
        let jobs = &self.stalled[..4];
        for job in [&jobs[3], &jobs[0]] {
            self.insist(job).await;
        }
        self.holds(0, jobs).await;
        let ids = Vec::from_iter(jobs.iter().map(id_of));
        let mut endings = Endings::open(&self.cluster.caller(1), json!({"ids": ids})).await;
        assert_eq!(
            endings.rest().await,
            sorted(jobs.iter().map(done).collect())
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn results_are_copied_once_and_in_order_after_a_kill_before_the_copy() {
    let mut bed = Bed::start("").await;
    let coordinator = bed.cluster.coordinator(&"ai".parse().unwrap()).await;
    bed.stall(&bed.stalled[..3]).await;
    bed.cluster.kill(&[coordinator, HOLDER]);
    bed.cluster.run(&[coordinator, HOLDER]).await;
    bed.goes_on().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn results_are_copied_once_and_in_order_after_a_kill_during_the_copy() {
    let mut bed = Bed::start("").await;
    let coordinator = bed.cluster.coordinator(&"ai".parse().unwrap()).await;
    let topic = bed
        .cluster
        .caller(0)
        .get(&format!("/v1/topics/{RESULTS}"))
        .await
        .field("id");
    let segment = format!("topics/{topic}/0/{:020}.log", 0);
    let segment = bed.cluster.seats[HOLDER].storage.join(segment);
    // The first append creates the segment.
    let has_result = || {
        let bytes = std::fs::read(&segment).unwrap_or_default();
        bytes.windows(7).any(|it| it == b"/result")
    };
    bed.stall(&bed.stalled[..3]).await;
    // The topic gets the first result, and the coordinator never hears of that.
    bed.cluster.pause(coordinator);
    bed.cluster.resume(HOLDER);
    wait_until("the first append", || async { has_result() }).await;
    bed.cluster.kill(&[coordinator]);
    bed.cluster.run(&[coordinator]).await;
    bed.goes_on().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unavailable_partition_refuses_only_its_own_results_and_jobs() {
    let mut bed = Bed::start("").await;
    let (stalled, others, api) = (bed.stalled.clone(), bed.others.clone(), bed.api(0));
    api.caller
        .create("split", json!({"partitions": 2, "replication_factor": 1}))
        .await;
    place(&api, "split", 0, &[HOLDER_NAME]).await;
    place(&api, "split", 1, &NAMES[..1]).await;

    bed.stall(&stalled[..1]).await;
    assert_eq!(complete(&api.caller, &others[..1]).await, all_stored(1));
    bed.cluster.kill(&[HOLDER]);
    let partitions = format!("/v1/topics/{RESULTS}/partitions");
    api.shows(&partitions, "/partitions/0/leader", Value::Null)
        .await;
    let judged = complete(&api.caller, &[stalled[1].clone(), others[1].clone()]).await;
    assert_eq!(
        (&judged["acknowledged"], &judged["lost"]),
        (&json!(1), &json!([]))
    );
    assert_eq!(refusals(&judged), [json!([stalled[1]["token"], 503])]);
    bed.holds(1, &others[..2]).await;

    let records = json!([{"partition": 0, "value": 0}, {"partition": 1, "value": 1}, {"partition": 1, "value": 2}]);
    let writes = [
        ("/v1/topics/split/records", json!({"records": records})),
        ("/v1/queues/split/jobs", json!({"jobs": records})),
    ];
    for (index, (path, body)) in writes.iter().enumerate() {
        let caller = api.caller.with_header("idempotency-key", path);
        let problem = caller.post(path, body.clone()).await.json();
        let (there, _) = api.read_from("split", 1, &(2 * index).to_string()).await;
        let place = |it: &Value| json!({"record": it["value"], "partition": 1, "offset": it["offset"], "timestamp": it["timestamp"]});
        assert_eq!(
            (there.len(), &problem["outcome"]),
            (2, &json!("unknown")),
            "{problem}"
        );
        assert_eq!(
            list(&problem["stored"]),
            Vec::from_iter(there.iter().map(place))
        );
    }

    bed.cluster.run(&[HOLDER]).await;
    bed.insist(&stalled[1]).await;
    bed.holds(0, &stalled[..2]).await;
    for (path, body) in &writes {
        api.outcome(reqwest::Method::POST, path, body, path)
            .await
            .success();
    }
    for (partition, count) in [(0, 2), (1, 4)] {
        assert_eq!(
            api.read_from("split", partition, "earliest").await.0.len(),
            count
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_on_its_own_route_outlasts_an_outage_and_its_worker() {
    let mut bed = Bed::start("").await;
    let (job, api) = (bed.stalled[0].clone(), bed.api(0));
    bed.cluster.kill(&[HOLDER]);
    let partitions = format!("/v1/topics/{RESULTS}/partitions");
    api.shows(&partitions, "/partitions/0/leader", Value::Null)
        .await;
    let own = json!({"token": job["token"], "value": result(&job)["value"]});
    let path = format!("{JOBS}/{}/result", id_of(&job));
    let problem = api.caller.post(&path, own).await.json();
    assert_eq!(problem["code"], "ack_timeout", "{problem}");
    // A worker that shuts down does this.
    api.post(ACKNOWLEDGE, json!({"accept": [job["token"]]}))
        .await;

    bed.cluster.run(&[HOLDER]).await;
    bed.holds(0, &[job]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partial_wait_answers_for_the_healthy_partitions_while_another_hangs() {
    let bed = Bed::start("").await;
    let (api, path) = (bed.api(0), "/v1/topics/split/records");
    api.caller
        .create("split", json!({"partitions": 2, "replication_factor": 1}))
        .await;
    place(&api, "split", 0, &[HOLDER_NAME]).await;
    place(&api, "split", 1, &NAMES[..1]).await;
    let body = json!({"records": [{"partition": 0, "value": 0}, {"partition": 1, "value": 1}]});
    let post_waiting = async |time| {
        let headers = [
            ("content-type", "application/json"),
            ("idempotency-key", "both"),
            ("pilgrimage-partial-wait", time),
        ];
        (api.caller
            .send(reqwest::Method::POST, path, &headers, body.to_string()))
        .await
    };
    (post_waiting("soon").await).failed(400, "Pilgrimage-Partial-Wait");

    bed.cluster.pause(HOLDER);
    let reply = post_waiting("1ms").await;
    bed.cluster.resume(HOLDER);
    reply.failed(503, "partial wait");
    let stored = list(&reply.json()["stored"]);
    assert_eq!(Vec::from_iter(stored.iter().map(|it| &it["record"])), [1]);
    (api.outcome(reqwest::Method::POST, path, &body, "both")
        .await)
        .success();
    for partition in 0..2 {
        let (records, _) = api.read_from("split", partition, "earliest").await;
        assert_eq!(records.len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_outbox_refuses_the_results_of_the_partition_that_fills_it_and_keeps_their_jobs() {
    let bed = Bed::start("outbox_bytes=1").await;
    let (stalled, others, api) = (&bed.stalled, &bed.others, bed.api(0));
    bed.stall(&stalled[..1]).await;
    let refused = complete(&api.caller, &stalled[1..2]).await;
    assert_eq!(refusals(&refused), [json!([stalled[1]["token"], 429])]);
    let job = format!("{JOBS}/{}", id_of(&stalled[1]));
    // Each of these waits until the one before it is copied.
    for job in others[..4].chunks(1) {
        assert_eq!(complete(&api.caller, job).await, all_stored(1));
    }
    bed.holds(1, &others[..4]).await;

    bed.cluster.resume(HOLDER);
    assert_eq!(api.get(&job).await["state"], "in_flight");
    bed.insist(&stalled[1]).await;
    bed.holds(0, &stalled[..2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uncopied_results_outlast_their_queue_and_go_with_their_topic() {
    let mut bed = Bed::start("").await;
    let (jobs, api) = (bed.stalled.clone(), bed.api(0));
    bed.stall(&jobs[..2]).await;
    bed.cluster.kill(&[HOLDER]);
    api.delete(QUEUE).await;
    bed.cluster.run(&[HOLDER]).await;
    let job = api.get(&format!("{JOBS}/{}", id_of(&jobs[0]))).await;
    assert_eq!(json!({"job": untimed(job)}), done(&jobs[0]));
    bed.holds(0, &jobs[..2]).await;

    // A new queue delivers every job again.
    api.put(QUEUE, json!({})).await;
    let again = take(&api, bed.stalled.len() + bed.others.len()).await;
    let again = |job: &Value| {
        again
            .iter()
            .find(|it| id_of(it) == id_of(job))
            .unwrap()
            .clone()
    };
    bed.stall(&[again(&jobs[2])]).await;
    bed.cluster.kill(&[HOLDER]);
    api.delete(&format!("/v1/topics/{RESULTS}")).await;
    bed.cluster.run(&[HOLDER]).await;
    api.caller.create(RESULTS, json!({})).await;
    bed.insist(&again(&jobs[3])).await;
    bed.holds(0, &[again(&jobs[3])]).await;
    let job = api.get(&format!("{JOBS}/{}", id_of(&jobs[2]))).await;
    assert_eq!((&job["state"], job.get("result")), (&json!("done"), None));
}
