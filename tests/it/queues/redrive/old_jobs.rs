//! The letter of a job without a key is found without reading the later ones each time.

use serde_json::{Value, json};

use super::{TOPIC, drain};
use crate::support::Node;
use crate::support::api::{Api, list};
use crate::support::caller::Caller;

const LETTERS: &str = "shared.dead-letters";

async fn create(api: &Caller, queue: &str) {
    let settings = json!({"topics": [TOPIC], "dead_letter": LETTERS, "lock": "1h"});
    let path = format!("/v1/queues/{queue}");
    api.put(&path, settings).await.success();
}

/// Returns the ids.
async fn submit(api: &Caller, count: usize) -> Vec<String> {
    let mut ids = Vec::new();
    for first in (0..count).step_by(100) {
        let jobs = (first..count.min(first + 100)).map(|it| json!({"value": it.to_string()}));
        let jobs = json!({"jobs": Value::from_iter(jobs)});
        let path = format!("/v1/queues/mails/jobs?topic={TOPIC}");
        let reply = api.post(&path, jobs).await.ok();
        ids.extend(
            list(&reply["ids"])
                .iter()
                .map(|it| it.as_str().unwrap().to_owned()),
        );
    }
    ids
}

async fn retry(api: &Caller, queue: &str, id: &str) {
    let path = format!("/v1/queues/{queue}/jobs/{id}/retry");
    api.post(&path, json!({})).await.success();
}

#[tokio::test]
async fn retries_read_a_shared_dead_letter_topic_once_whatever_its_order() {
    const JOBS: usize = 4000;
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create(LETTERS, json!({"partitions": 2})).await;
    for queue in ["mails", "billing"] {
        create(&api, queue).await;
    }
    let ids = submit(&api, JOBS).await;
    // The jobs of each thousand die in a scattered order.
    for _ in 0..JOBS / 1000 {
        let mut tokens = Vec::new();
        while tokens.len() < 1000 {
            let request = json!({"max": 1000 - tokens.len(), "wait": "50s"});
            let acquired = api.post("/v1/queues/mails/acquire", request).await;
            tokens.extend(acquired.each("messages", "token"));
        }
        for part in (0..5).rev() {
            let some = Vec::from_iter(tokens.iter().skip(part).step_by(5));
            let reject = json!({"reject": some});
            let reply = api.post("/v1/queues/mails/acknowledge", reject).await;
            reply.success();
        }
    }
    drain(&api, "billing", "reject").await;
    for queue in ["mails", "billing"] {
        // This waits for the letters.
        let path = format!("/v1/queues/{queue}/dead-letters?limit=1");
        api.get(&path).await.success();
    }
    let series = format!("topic_bytes{{topic=\"{LETTERS}\"}}");
    let held = Api::of(&node).metric(&series).await.unwrap();

    let chosen = Vec::from_iter((0..30).map(|it| it * 1777 % JOBS));
    let before = node.bytes_read();
    for number in &chosen {
        retry(&api, "mails", &ids[*number]).await;
    }
    let read = (node.bytes_read() - before) as f64;
    assert!(read <= 4.0 * held, "{read} bytes were read of {held}");
    // Only a retry through its letter keeps a job from being redriven once more.
    let sent = api.post("/v1/queues/mails/redrive", json!({"max": JOBS}));
    assert_eq!(sent.await.ok(), json!({"redriven": JOBS - chosen.len()}));
}

#[tokio::test]
async fn a_letter_is_found_that_was_written_after_an_earlier_search() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    create(&api, "mails").await;
    let ids = submit(&api, 3).await;
    drain(&api, "mails", "reject").await;
    retry(&api, "mails", &ids[0]).await;
    drain(&api, "mails", "accept").await;
    let old = json!({"letters": [{"partition": 0, "offset": 1}, {"partition": 0, "offset": 2}]});
    let discard = api.post("/v1/queues/mails/dead-letters/discard", old);
    discard.await.success();

    // After the reset, the jobs die again, and their new letters count.
    let reset = api.put("/v1/queues/mails/offsets", json!({"to": "earliest"}));
    reset.await.success();
    assert_eq!(drain(&api, "mails", "reject").await, ["0", "1", "2", "0"]);
    retry(&api, "mails", &ids[2]).await;
    assert_eq!(drain(&api, "mails", "accept").await, ["2"]);
    let sent = api.post("/v1/queues/mails/redrive", json!({})).await;
    assert_eq!(sent.ok(), json!({"redriven": 3}));
}

#[tokio::test]
async fn a_retry_settles_every_letter_of_its_job() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    create(&api, "mails").await;
    let ids = submit(&api, 2).await;
    for _ in 0..2 {
        drain(&api, "mails", "reject").await;
        let reset = api.put("/v1/queues/mails/offsets", json!({"to": "earliest"}));
        reset.await.success();
    }
    let cancel = format!("/v1/queues/mails/jobs/{}/cancel", ids[1]);
    api.post(&cancel, json!({})).await.success();
    assert_eq!(drain(&api, "mails", "reject").await, ["0"]);
    for id in &ids {
        retry(&api, "mails", id).await;
    }
    let sent = api.post("/v1/queues/mails/redrive", json!({})).await;
    assert_eq!(sent.ok(), json!({"redriven": 0}));
    assert_eq!(drain(&api, "mails", "accept").await, ["0", "1"]);
}

#[tokio::test]
async fn a_job_with_a_pending_letter_is_dead_after_its_queue_has_forgotten_that() {
    // The queue remembers 200 runs of dead jobs in each partition.
    const JOBS: usize = 1000;
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create("wide", json!({"partitions": 49})).await;
    api.create(TOPIC, json!({"partitions": 1})).await;
    let settings = json!({"topics": [TOPIC, "wide"], "lock": "1h"});
    api.put("/v1/queues/mails", settings).await.success();
    let jobs = (0..JOBS).map(|it| json!({"key": (it % 100).to_string(), "value": it}));
    let jobs = json!({"jobs": Value::from_iter(jobs)});
    let path = format!("/v1/queues/mails/jobs?topic={TOPIC}");
    let ids = list(&api.post(&path, jobs).await.ok()["ids"]);
    let mut left = JOBS;
    while left != 0 {
        let request = json!({"max": left, "wait": "50s"});
        let taken = api.post("/v1/queues/mails/acquire", request).await.ok();
        let (dead, done): (Vec<_>, Vec<_>) = (list(&taken["messages"]).into_iter())
            .partition(|it| it["offset"].as_u64().unwrap() % 2 == 0);
        left -= dead.len() + done.len();
        let reject = dead
            .iter()
            .map(|it| json!({"token": it["token"], "reason": "no"}));
        let accept = done.iter().map(|it| it["token"].clone());
        let verdicts =
            json!({"reject": Value::from_iter(reject), "accept": Value::from_iter(accept)});
        api.post("/v1/queues/mails/acknowledge", verdicts)
            .await
            .success();
    }
    let first = json!({"letters": [{"partition": 0, "offset": 0}]});
    let discard = api.post("/v1/queues/mails/dead-letters/discard", first);
    discard.await.success();

    let mut states = Vec::new();
    for id in &ids[..3] {
        let path = format!("/v1/queues/mails/jobs/{}", id.as_str().unwrap());
        let job = api.get(&path).await.ok();
        states.push(json!([job["state"], job["last_error"]]));
    }
    assert_eq!(
        json!(states),
        json!([["unknown", "no"], ["unknown", null], ["dead", "no"]])
    );
    for (filter, step) in [
        ("state=dead", 2),
        ("state=dead,done", 2),
        ("state=dead&key=0", 100),
    ] {
        let (mut listed, mut token) = (Vec::new(), Some(String::new()));
        while let Some(from) = token {
            let path = format!("/v1/queues/mails/jobs?{filter}&limit=150&page_token={from}");
            let page = api.get(&path).await.ok();
            let dead = list(&page["jobs"])
                .into_iter()
                .filter(|it| it["state"] != "done");
            listed.extend(dead.map(|it| it["id"].clone()));
            token = page["next_page_token"].as_str().map(str::to_owned);
        }
        let expected = Vec::from_iter(ids.iter().step_by(step).skip(1).rev().cloned());
        assert_eq!(listed, expected, "{filter}");
    }
}
