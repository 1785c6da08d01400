//! Dead jobs in bulk: their errors, and a retry or a discard by filter.

use serde_json::{Value, json};

use super::lists::inputs;
use crate::support::Node;
use crate::support::api::{Api, list};
use crate::support::jobs::{ACKNOWLEDGE, ACQUIRE, JOBS, QUEUE, id_of, take};
use crate::support::shell::Shell;

const FAILURES: &str = "/v1/queues/ai/failures";

async fn reject(api: &Api, messages: &[Value], reason: fn(u64) -> String) {
    let verdict =
        |it: &Value| json!({"token": it["token"], "reason": reason(it["value"].as_u64().unwrap())});
    let dead = api.get(QUEUE).await["counts"]["dead"].as_u64().unwrap();
    let verdicts = Value::from_iter(messages.iter().map(verdict));
    api.post(ACKNOWLEDGE, json!({"reject": verdicts})).await;
    api.shows(QUEUE, "/counts/dead", json!(dead + messages.len() as u64))
        .await;
}

/// Kills jobs with the values from 0. Every third has another error, and every second another task.
async fn kill(api: &Api, count: u64) {
    api.caller.create("ai", json!({"partitions": 1})).await;
    let record = |n: u64| {
        let task = ["mail", "bill"][n as usize % 2];
        json!({"value": n, "key": format!("é {}", n % 5), "headers": {"task": task}})
    };
    api.post("/v1/topics/ai/records", (0..count).map(record).collect())
        .await;
    let reason = |n| match n % 3 {
        0 => "HTTP 503".into(),
        _ => format!("no user {n}"),
    };
    reject(api, &take(api, count as usize).await, reason).await;
}

/// Takes all steps from `until` on, and returns their counts.
async fn in_steps(api: &Api, route: &str, mut until: Value) -> Vec<u64> {
    let mut counts = Vec::new();
    while let Some(token) = until.as_str() {
        let path = format!("{FAILURES}/{route}&until={token}");
        let step = api.post(&path, json!({})).await;
        counts.push(step["count"].as_u64().unwrap());
        until = step["until"].clone();
    }
    counts
}

#[tokio::test]
async fn a_filter_retries_each_of_its_jobs_once_in_order_and_none_that_died_after_its_summary() {
    let node = Node::start().await;
    let api = Api::of(&node);
    kill(&api, 300).await;
    let all = api.get(FAILURES).await;
    let errors = json!([{"error": "no user #", "count": 200}, {"error": "HTTP 503", "count": 100}]);
    assert_eq!(
        all,
        json!({"count": 300, "partial": false, "errors": errors, "until": all["until"]})
    );
    let newest = api.get(&format!("{FAILURES}?limit=10")).await;
    assert_eq!(
        json!([newest["count"], newest["partial"]]),
        json!([10, true])
    );

    let filter = "task=mail&error=no%20user%207";
    let chosen = Vec::from_iter((0..300).filter(|n| n % 2 == 0 && n % 3 != 0));
    let newest_first = Vec::from_iter(chosen.iter().rev().copied());
    let pending = format!("letters=pending&limit=7&{filter}");
    assert_eq!(inputs(&api, &pending).await, newest_first);
    let route = format!("retry?limit=40&{filter}");
    assert_eq!(
        in_steps(&api, &route, all["until"].clone()).await,
        [40, 40, 20]
    );
    let handled = inputs(&api, "letters=handled&limit=30").await;
    assert_eq!(
        (handled, inputs(&api, &pending).await),
        (newest_first, vec![])
    );
    assert_eq!(api.get(QUEUE).await["pending_dead_letters"], 200);

    let again = take(&api, 100).await;
    let order = Vec::from_iter(again.iter().map(|it| it["offset"].as_u64().unwrap()));
    assert_eq!(order, Vec::from_iter(300..400));
    let last = &api.get(&format!("{JOBS}?letters=handled&limit=1")).await["jobs"][0];
    assert_eq!(last["retried_as"], id_of(&again[99]));
    // A repeated retry leaves the copies that have died again.
    reject(&api, &again, |n| format!("no user {n}")).await;
    assert_eq!(in_steps(&api, &route, all["until"].clone()).await, [0]);
    assert_eq!(api.post(ACQUIRE, json!({})).await["messages"], json!([]));

    let discarded = in_steps(&api, "discard?key=%C3%A9%201", all["until"].clone()).await;
    assert_eq!(discarded, [40]);
    let listed = api.get("/v1/queues").await;
    assert_eq!(listed["queues"][0]["pending_dead_letters"], 260);
    assert_eq!(api.get(FAILURES).await["count"], 260);

    for (query, cause) in [
        ("error=x", "error needs letters"),
        ("letters=pending&state=done", "state must be dead"),
        ("letters=pending&page_token=ai:1", "the token is not from"),
    ] {
        let reply = api.caller.get(&format!("{JOBS}?{query}")).await;
        reply.failed(400, cause);
    }
}

#[tokio::test]
async fn a_pending_job_outlasts_its_record_and_large_ones_make_short_pages() {
    let node = Node::start().await;
    let api = Api::of(&node);
    api.caller.create("ai", json!({"partitions": 1})).await;
    for key in 0..5 {
        let path = format!("/v1/topics/ai/publish?key={key}");
        api.post(&path, json!("x".repeat(600_000))).await;
    }
    let tokens = Value::from_iter(take(&api, 5).await.iter().map(|it| it["token"].clone()));
    api.post(ACKNOWLEDGE, json!({"reject": tokens})).await;
    api.shows(QUEUE, "/counts/dead", json!(5)).await;
    api.delete("/v1/topics/ai/partitions/0/records?before=5")
        .await;

    let (mut pages, mut token) = (Vec::new(), Some(String::new()));
    while let Some(from) = token {
        let page = api
            .get(&format!("{JOBS}?letters=pending&page_token={from}"))
            .await;
        pages.push(Value::from_iter(
            list(&page["jobs"]).iter().map(|it| it["key"].clone()),
        ));
        token = page["next_page_token"].as_str().map(str::to_owned);
    }
    assert_eq!(json!(pages), json!([["4", "3"], ["2", "1"], ["0"]]));
    let retried = api.post(&format!("{FAILURES}/retry"), json!({})).await;
    assert_eq!(retried, json!({"count": 5}));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_groups_retries_discards_and_counts_dead_jobs() {
    let shell = Shell::start(&[]).await;
    kill(&Api::of(&shell.node), 6).await;
    let words = |line: &str| {
        let ran = shell.line(line);
        Vec::from_iter(ran.text().split_whitespace()).join(" ")
    };
    assert_eq!(
        words("job failures ai"),
        "JOBS ERROR 4 no user # 2 HTTP 503"
    );
    let retried = shell.run(&["job", "retry-all", "ai", "--error", "HTTP 503"]);
    assert_eq!(retried.text().trim(), "2 dead jobs retried");
    assert_eq!(
        words("job discard-all ai --task bill"),
        "2 dead jobs discarded"
    );
    let pending = shell.line("job list ai --pending -o json").json();
    let pending = Value::from_iter(list(&pending).iter().map(|it| it["input"].clone()));
    assert_eq!(pending, json!([4, 2]));
    assert_eq!(
        words("job counts ai --task mail"),
        "STATE JOBS all 4 waiting 1 delayed 0 running 0 retrying 0 done 0 dead 3 cancelled 0 expired 0"
    );
    let later = words("job submit ai later --delay 1h");
    assert_eq!(
        words(&format!("job run ai {later}")),
        format!("job {later} is waiting")
    );
}

#[tokio::test]
async fn a_letter_of_a_topic_that_has_left_the_queue_holds_up_no_retry() {
    let node = Node::start().await;
    let api = Api::of(&node);
    kill(&api, 2).await;
    api.caller.create("new", json!({"partitions": 1})).await;
    let consume = async |topics: &[&str]| {
        let changed = api.caller.put(QUEUE, json!({"topics": topics})).await;
        changed.success();
    };
    consume(&["ai", "new"]).await;
    api.post("/v1/topics/new/records", json!([{"value": 7}]))
        .await;
    reject(&api, &take(&api, 1).await, |_| "down".into()).await;
    consume(&["new"]).await;

    let until = api.get(FAILURES).await["until"].clone();
    assert_eq!(in_steps(&api, "retry?limit=9", until.clone()).await, [1]);
    assert_eq!(take(&api, 1).await[0]["value"], 7);
    assert_eq!(in_steps(&api, "discard?limit=9", until).await, [2]);
}

#[tokio::test]
async fn a_reset_settles_the_letters_of_the_jobs_that_it_runs_again() {
    let node = Node::start().await;
    let api = Api::of(&node);
    kill(&api, 4).await;
    let expiring = json!([{"value": 4, "headers": {"job-expires": "1h"}}]);
    api.post("/v1/topics/ai/records", expiring).await;
    reject(&api, &take(&api, 1).await, |_| "first".into()).await;
    let reset = async |to: &str| {
        let moved = api.caller.put("/v1/queues/ai/offsets", json!({"to": to}));
        moved.await.success();
        inputs(&api, "letters=pending").await
    };
    assert_eq!(reset("latest").await, [4, 3, 2, 1, 0]);
    assert_eq!(reset("2").await, [4, 1, 0]);

    let again = take(&api, 3).await;
    reject(&api, &again[..1], |_| "second".into()).await;
    assert_eq!(inputs(&api, "letters=pending").await, [2, 4, 1, 0]);

    // Other records now have the offsets of the dead ones.
    api.delete("/v1/topics/ai?force=true").await;
    api.caller.create("ai", json!({"partitions": 1})).await;
    let records = Value::from_iter((10..15).map(|n| json!({"value": n})));
    api.post("/v1/topics/ai/records", records).await;
    take(&api, 5).await;
    assert_eq!(reset("earliest").await, [2, 4, 1, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_discard_counts_no_job_that_a_simultaneous_retry_runs() {
    let node = Node::start().await;
    let api = Api::of(&node);
    kill(&api, 400).await;
    let (retry, discard) = (format!("{FAILURES}/retry"), format!("{FAILURES}/discard"));
    // The retry is refused if it reaches a letter that the discard has claimed.
    let (_, discarded) = tokio::join!(
        api.caller.post(&retry, json!({})),
        api.post(&discard, json!({}))
    );
    let counts = api.get("/v1/queues/ai/job-counts").await;
    let copies = counts["waiting"].as_u64().unwrap();
    assert_eq!(copies + discarded["count"].as_u64().unwrap(), 400);
    assert_eq!(api.get(FAILURES).await["count"], 0);
}

#[tokio::test]
async fn a_filter_takes_every_second_of_24_000_jobs() {
    let node = Node::start().await;
    let api = Api::of(&node);
    kill(&api, 2).await;
    let letters = api.get("/v1/queues/ai/dead-letters").await["records"].clone();
    let letter = |n: usize| json!({"value": n, "headers": letters[n % 2]["headers"]});
    for _ in 0..24 {
        let records = (0..1_000).map(letter).collect();
        api.post("/v1/topics/ai.dead-letters/records", records)
            .await;
    }
    let until = api.get(&format!("{FAILURES}?limit=1")).await["until"].clone();
    let counts = in_steps(&api, "discard?task=mail", until).await;
    assert_eq!(counts.iter().sum::<u64>(), 12_001);
    assert_eq!(api.get(FAILURES).await["count"], 12_001);
}
