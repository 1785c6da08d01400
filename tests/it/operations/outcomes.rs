//! What queues know about their finished messages stays within its budget.

use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::{Node, command, wait_until};

const BUDGET: u64 = 4_000;

#[tokio::test]
async fn a_queue_forgets_old_outcomes_but_no_message() {
    let dir = tempfile::tempdir().unwrap();
    let start = async || {
        let mut start = command(dir.path());
        start.args(["start", "--memory-limit", "256MiB"]);
        start.env("TEST_TUNING", format!("outcomes={BUDGET}"));
        let node = Node::start_as(start, &dir.path().join("data"), "127.0.0.1:0").await;
        (Caller::anonymous(&node), node)
    };
    let acquire = async |http: &Caller, max: usize| {
        let reply = http
            .post("/v1/queues/q/acquire", json!({"max": max, "wait": "20s"}))
            .await;
        reply.success().json()["messages"]
            .as_array()
            .unwrap()
            .clone()
    };
    let (http, mut node) = start().await;
    http.create("jobs", json!({"partitions": 1})).await;
    http.put("/v1/queues/q", json!({"topics": ["jobs"]}))
        .await
        .success();
    let records = Value::from_iter((0..401).map(|value| json!({"value": value})));
    http.post("/v1/topics/jobs/records", records)
        .await
        .success();
    let jobs = acquire(&http, 400).await;
    let tokens = |first| Vec::from_iter(jobs.iter().skip(first).step_by(2).map(|it| &it["token"]));
    let verdicts = json!({"accept": tokens(0), "reject": tokens(1)});
    http.post("/v1/queues/q/acknowledge", verdicts)
        .await
        .success();

    wait_until("the outcomes to be halved twice", || async {
        let memory = http.get("/v1/cluster/memory").await.json();
        let mut parts = memory["nodes"][0]["parts"].as_array().unwrap().iter();
        let used = parts.find(|it| it["name"] == "outcomes").unwrap()["used"].as_u64();
        (BUDGET / 4..=BUDGET).contains(&used.unwrap())
    })
    .await;
    node.kill();
    let (http, _node) = start().await;
    let left = acquire(&http, 400).await;
    assert_eq!(
        Vec::from_iter(left.iter().map(|it| &it["value"])),
        [&json!(400)]
    );
}
