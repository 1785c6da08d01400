//! Lists and counts of jobs by state and by key.

use serde_json::{Value, json};

use crate::support::Node;
use crate::support::api::{Api, list};
use crate::support::jobs::{ACKNOWLEDGE, JOBS, QUEUE, complete, id_of, take};

/// The jobs of all pages.
async fn listed(api: &Api, query: &str) -> Vec<Value> {
    let (mut jobs, mut token) = (Vec::new(), String::new());
    loop {
        let page = api.get(&format!("{JOBS}?{query}&page_token={token}")).await;
        jobs.extend(list(&page["jobs"]));
        match page["next_page_token"].as_str() {
            Some(next) => token = next.into(),
            None => return jobs,
        }
    }
}

pub(super) async fn inputs(api: &Api, query: &str) -> Vec<u64> {
    Vec::from_iter(
        listed(api, query)
            .await
            .iter()
            .map(|it| it["input"].as_u64().unwrap()),
    )
}

/// Each count is exact, and is the length of its list.
async fn counts_match_lists(api: &Api, filter: &str) {
    let mut expected = json!({"at_least": []});
    for state in [
        "all",
        "waiting",
        "delayed",
        "running",
        "retrying",
        "done",
        "dead",
        "cancelled",
        "expired",
    ] {
        expected[state] = listed(api, &format!("state={state}&{filter}"))
            .await
            .len()
            .into();
    }
    assert_eq!(
        api.get(&format!("{QUEUE}/job-counts?{filter}")).await,
        expected,
        "{filter}"
    );
}

#[tokio::test]
async fn counts_put_a_backoff_among_the_delayed_and_say_when_they_are_lower_bounds() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller.create("ai", json!({"partitions": 1})).await;
    api.put(QUEUE, json!({"backoff": "1h", "max_backoff": "1h"}))
        .await;
    let record = |n: u64| json!({"value": n, "key": "k", "headers": {"task": if n.is_multiple_of(2) { "mail" } else { "bill" }}});
    api.post("/v1/topics/ai/records", (0..12).map(record).collect())
        .await;
    let taken = take(&api, 8).await;
    let tokens = |range: std::ops::Range<usize>| {
        Value::from_iter(taken[range].iter().map(|it| it["token"].clone()))
    };
    api.post(
        ACKNOWLEDGE,
        json!({"accept": tokens(0..3), "release": tokens(3..6)}),
    )
    .await;
    api.delete("/v1/topics/ai/partitions/0/records?before=1")
        .await;
    let counts = api.get(&format!("{QUEUE}/job-counts")).await;
    assert_eq!(
        json!([counts["waiting"], counts["delayed"], counts["done"]]),
        json!([4, 3, 2])
    );
    for filter in ["", "task=mail", "task=bill&key=k"] {
        counts_match_lists(&api, filter).await;
    }

    api.post("/v1/topics/ai/records", (0..10_000).map(record).collect())
        .await;
    for (filter, waiting, bounds) in [
        ("", 10_004, 0),
        ("task=mail", 5_000, 9),
        ("key=k", 1_000, 9),
    ] {
        let counts = api.get(&format!("{QUEUE}/job-counts?{filter}")).await;
        assert_eq!(
            (&counts["waiting"], list(&counts["at_least"]).len()),
            (&json!(waiting), bounds)
        );
    }
}

#[tokio::test]
async fn each_state_and_key_lists_its_jobs_once_and_the_newest_first() {
    let node = Node::start().await;
    let api = Api::of(&node);
    assert_eq!(api.get(&format!("{JOBS}?key=0")).await, json!({"jobs": []}));
    api.caller.create("ai", json!({"partitions": 3})).await;
    let start = api.post("/v1/topics/clock/publish", json!(0)).await["timestamp"]
        .as_u64()
        .unwrap()
        - 100;
    let record = |n: u64| json!({"value": n, "key": format!("é {}", n % 3), "partition": n % 3, "timestamp": start + n});
    api.post("/v1/topics/ai/records", (0..30).map(record).collect())
        .await;
    assert_eq!(
        inputs(&api, "state=waiting&limit=7").await,
        Vec::from_iter((0..30).rev())
    );

    for five in take(&api, 30).await.chunks(5) {
        complete(&api.caller, &five[..1]).await;
        let verdicts = json!({"reject": [{"token": five[1]["token"], "reason": "no"}], "release": [{"token": five[2]["token"], "delay": "1h"}]});
        api.post(ACKNOWLEDGE, verdicts).await;
        api.post(&format!("{JOBS}/{}/cancel", id_of(&five[3])), json!({}))
            .await;
    }
    let mut later = record(31);
    later["headers"] = json!([["deliver-after", "1h"]]);
    api.post("/v1/topics/ai/records", json!([record(30), later]))
        .await;
    let state_of = |n: u64| match n {
        30 => "waiting",
        31 => "delayed",
        _ => ["done", "dead", "delayed", "cancelled", "running"][n as usize % 5],
    };
    for states in [
        "all",
        "waiting",
        "delayed",
        "running",
        "done",
        "dead",
        "cancelled",
        "dead,waiting",
    ] {
        let mut expected = Vec::from_iter(
            (0..32)
                .rev()
                .filter(|n| states == "all" || states.contains(state_of(*n))),
        );
        for limit in [1, 4, 100] {
            assert_eq!(
                inputs(&api, &format!("state={states}&limit={limit}")).await,
                expected,
                "{states}"
            );
        }
        expected.retain(|n| n % 3 == 1);
        assert_eq!(
            inputs(&api, &format!("state={states}&key=%C3%A9%201&limit=2")).await,
            expected,
            "{states}"
        );
    }
    for filter in ["", "key=%C3%A9%201"] {
        counts_match_lists(&api, filter).await;
    }
    for job in listed(&api, "state=done,dead,cancelled,running").await {
        let path = format!("{JOBS}/{}?input=true", job["id"].as_str().unwrap());
        assert_eq!(api.get(&path).await, job);
    }

    let first = &api.get(JOBS).await["jobs"][0];
    assert_eq!(
        *first,
        json!({"id": first["id"], "key": "é 0", "state": "in_flight", "attempt": 1})
    );
    api.caller
        .get(&format!("{JOBS}?state=failed"))
        .await
        .failed(400, "cancelled or expired");
    api.caller
        .get(&format!("{JOBS}?state=all&page_token=ai/0/1"))
        .await
        .failed(400, "page_token");
}

#[tokio::test]
async fn large_inputs_make_short_pages_that_skip_no_job() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller.create("ai", json!({"partitions": 1})).await;
    api.put(QUEUE, json!({})).await;
    for key in 0..5 {
        api.post(
            &format!("/v1/topics/ai/publish?key={key}"),
            json!("x".repeat(600_000)),
        )
        .await;
    }
    assert!(list(&api.get(&format!("{JOBS}?state=all")).await["jobs"]).len() <= 2);
    let keys = Vec::from_iter(
        listed(&api, "state=all")
            .await
            .iter()
            .map(|it| it["key"].clone()),
    );
    assert_eq!(keys, ["4", "3", "2", "1", "0"]);
}
