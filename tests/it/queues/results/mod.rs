//! The results of jobs on their way from their coordinator's outbox to their topic.

mod errors;
pub(crate) mod full_disk;
mod power_cuts;
mod stalled;
mod unflushed;

use serde_json::json;

use crate::operations::upgrade::unfinalized::Unfinalized;
use crate::support::api::Api;
use crate::support::jobs::{
    ACKNOWLEDGE, ACQUIRE, Endings, JOBS, QUEUE, RESULTS, all_stored, complete, done, id_of,
    numbered, record, refusals, result, sorted, stored, take, untimed,
};
use crate::support::{eventually, require};

#[tokio::test(flavor = "multi_thread")]
async fn jobs_share_requests_at_level_9_and_go_on_while_it_is_raised() {
    let cluster = Unfinalized::start("store-738ea33").await;
    let [api, caller, worker] = &[0, 1, 2].map(|it| Api::of(&cluster.nodes[it]));
    assert_eq!(api.get("/v1/cluster/level").await["level"], 9);
    api.caller
        .create(RESULTS, json!({"max_record_bytes": 1024}))
        .await;
    api.caller.create("ai", json!({})).await;
    api.put(QUEUE, json!({"concurrency": 4})).await;
    for topic in ["ai", RESULTS] {
        caller.in_sync(topic, 3).await;
        worker.in_sync(topic, 3).await;
    }
    let mut endings = Endings::open(&caller.caller, numbered(7)).await;
    let mut jobs = take(worker, 4).await;
    let cancelled = jobs.pop().unwrap();
    let path = format!("{JOBS}/{}/cancel", id_of(&cancelled));
    let ending = json!({"job": untimed(api.post(&path, json!({})).await)});
    assert_eq!(endings.line().await, Some(ending));

    let mut large = result(&jobs[2]);
    large["value"] = json!("x".repeat(2000));
    let results =
        json!({"complete": [result(&jobs[0]), result(&cancelled), large, result(&jobs[1])]});
    let judged = worker.post(ACKNOWLEDGE, results).await;
    assert_eq!(
        (&judged["acknowledged"], &judged["lost"]),
        (&json!(2), &json!([cancelled["token"]]))
    );
    assert_eq!(refusals(&judged), [json!([jobs[2]["token"], 413])]);
    // The cancelled job has freed its slot too.
    jobs.extend(take(worker, 3).await);
    let request = json!({"acknowledge": {"complete": [result(&jobs[1]), result(&jobs[2])]}});
    assert_eq!(worker.post(ACQUIRE, request).await["acknowledged"], 2);
    let mut told = Vec::new();
    for _ in 0..3 {
        told.push(endings.line().await.unwrap());
    }
    assert_eq!(sorted(told), sorted(jobs[..3].iter().map(done).collect()));

    cluster.finalize();
    worker.shows("/v1/cluster/level", "/level", json!(11)).await;
    // Half of them are retries of results that level 9 has stored.
    assert_eq!(complete(&worker.caller, &jobs).await, all_stored(6));
    assert_eq!(
        endings.rest().await,
        sorted(jobs[3..].iter().map(done).collect())
    );
    let records = sorted(jobs.iter().map(record).collect());
    eventually("each result once", async || {
        let found = sorted(stored(api, 0).await);
        require(found == records, json!(found))
    })
    .await;
}
