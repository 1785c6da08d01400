//! Jobs on a disk that their backlog or their results fill.

use reqwest::Method;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::support::api::Api;
use crate::support::jobs::{ACKNOWLEDGE, JOBS, QUEUE, RESULTS, id_of, running, take};
use crate::support::{Node, wait_until};

fn incompressible(bytes: usize) -> String {
    String::from_iter((0..bytes / 32).map(|_| Uuid::new_v4().simple().to_string()))
}

async fn store_result(api: &Api, job: &Value, value: Value) {
    let result = json!({"token": job["token"], "value": value});
    api.post(&format!("{JOBS}/{}/result", id_of(job)), result)
        .await;
}

/// Ends one job with progress and a result, one as a dead letter in `failed`, and one in a transaction for `receipts`.
pub(crate) async fn finish_in_each_way(api: &Api, jobs: &[Value]) {
    let progress = json!({"token": jobs[0]["token"], "values": [50]});
    api.post(&format!("{JOBS}/{}/progress", id_of(&jobs[0])), progress)
        .await;
    store_result(api, &jobs[0], json!(1)).await;

    let letters = api.get(QUEUE).await["exits"]["dead_lettered"]
        .as_u64()
        .unwrap();
    api.post(
        ACKNOWLEDGE,
        json!({"reject": [{"token": jobs[1]["token"]}]}),
    )
    .await;
    api.shows(QUEUE, "/exits/dead_lettered", json!(letters + 1))
        .await;

    let finished = json!({"queue": "ai", "accept": [jobs[2]["token"]]});
    let transaction = json!({"records": {"receipts": [{"value": 1}]}, "queue": finished});
    api.post("/v1/transactions", transaction).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_finish_a_backlog_that_has_filled_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_on_small_disk(dir.path(), "96m").await;
    let api = Api::of(&node);
    api.put("/v1/topics/ai", json!({"retention_bytes": "2MiB"}))
        .await;
    api.put(QUEUE, json!({"dead_letter": "failed"})).await;
    let job = json!({"jobs": [{"value": incompressible(256 * 1024)}]});
    let submit = async || api.caller.post(JOBS, job.clone()).await.status;
    let mut submitted = 0;
    while submit().await == 200 {
        submitted += 1;
    }
    // A backlog may take only half of the disk. Another program takes the rest, and a little of the reserve.
    let hog = format!("/proc/{}/root{}/hog", node.pid(), node.storage().display());
    let disk = rustix::fs::statvfs(hog.trim_end_matches("hog")).unwrap();
    let free = (disk.f_bavail * disk.f_frsize) as usize;
    std::fs::write(&hog, vec![1; free - (13 << 19)]).unwrap();
    wait_until("submits to be refused", || async {
        api.caller.get("/readyz").await.status == 503
    })
    .await;
    assert_eq!(submit().await, 507);
    let unrelated = json!({"records": {"receipts": [{"value": 1}]}});
    api.caller
        .post("/v1/transactions", unrelated)
        .await
        .expect(507);

    // The oldest job runs meanwhile, so that retention frees nothing yet.
    let oldest = take(&api, 1).await;
    finish_in_each_way(&api, &take(&api, 3).await).await;
    store_result(&api, &oldest[0], json!(1)).await;
    for _ in 4..submitted {
        store_result(&api, &take(&api, 1).await[0], json!(1)).await;
    }
    wait_until("retention to free the disk", || async {
        submit().await == 200
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: the conservation test has the same step"]
async fn trimmed_results_leave_the_log_of_their_coordinator() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_on_small_disk(dir.path(), "64m").await;
    let api = Api::of(&node);
    api.put(QUEUE, json!({})).await;
    let value = json!(incompressible(1 << 20));
    for (count, job) in (1..).zip(running(&api, 96).await) {
        store_result(&api, &job, value.clone()).await;
        let trim = format!("/v1/topics/{RESULTS}/partitions/0/records?before={count}");
        if count % 8 == 0 {
            api.call(Method::DELETE, &trim, Value::Null).await;
        }
    }
    wait_until("the coordinator's log to shrink", || async {
        let bytes = api.metric(r#"topic_bytes{topic="__groups"}"#).await;
        bytes.is_some_and(|it| it < f64::from(2 << 20))
    })
    .await;
}
