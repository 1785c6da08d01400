//! The trace of a key or a position through groups, queues and subscriptions.

use std::fs;
use std::process::Command;
use std::time::Duration;

use pilgrimage::api::v1::Message;
use pilgrimage::client::Verdict;
use serde_json::{Value, json};

use crate::support::caller::Caller;
use crate::support::kafka_transactional::Transactional;
use crate::support::receiver::{Receiver, status};
use crate::support::shell::Shell;
use crate::support::{Node, eventually, require};

const TRACE: &str = "/v1/topics/orders/trace?key=4711";

async fn write(api: &Caller, records: Value) {
    let path = "/v1/topics/orders/records";
    api.post(path, records).await.success();
}

/// Waits until each consumer has these states, record by record, and returns the trace.
async fn traced(api: &Caller, expected: &[(&str, &str)]) -> Value {
    eventually("the states in the trace", async || {
        let trace = api.get(TRACE).await.ok();
        let records = trace["records"].as_array().unwrap();
        let consumers = records[0]["consumers"]
            .as_array()
            .unwrap()
            .iter()
            .enumerate();
        let rows = consumers.map(|(index, consumer)| {
            let states = records
                .iter()
                .map(|it| it["consumers"][index]["state"].as_str().unwrap());
            (
                consumer["name"].as_str().unwrap(),
                Vec::from_iter(states).join(" "),
            )
        });
        let rows = Vec::from_iter(rows);
        let is_expected = rows
            .iter()
            .map(|it| (it.0, it.1.as_str()))
            .eq(expected.iter().copied());
        require(is_expected, format!("{rows:?}"))?;
        Ok(trace.clone())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_has_the_state_of_each_record_in_every_consumer() {
    let mut shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    let receiver = Receiver::start(|it| status(if it.text() == "bad" { 422 } else { 204 }));
    api.topic("orders", &[]).await;
    let record = |value, customer, delay| json!({"key": "4711", "value": value, "headers": {"customer": customer, "deliver-after": delay}});
    write(
        &api,
        json!([
            record("good", "ada", "0s"),
            record("bad", "ada", "0s"),
            record("busy", "bob", "0s"),
            record("held", "bob", "0s"),
            record("cancelled", "bob", "1h"),
            record("later", "ada", "1h"),
            {"key": "4712", "value": "other"},
        ]),
    )
    .await;
    for (path, mut settings) in [
        ("queues/jobs", json!({"lock": "1h", "max_deliveries": 2})),
        ("queues/late", json!({"start": "latest"})),
        ("queues/reminders", json!({"latest_per_key": true})),
        (
            "subscriptions/ada",
            json!({"url": receiver.url, "start": "earliest", "max_deliveries": 1, "filter": {"header": ["customer:ada"]}}),
        ),
    ] {
        settings["topics"] = json!(["orders"]);
        api.put(&format!("/v1/{path}"), settings).await.expect(201);
    }
    let commit = json!({"commit": [{"topic": "orders", "partition": 0, "offset": 2}]});
    api.post("/v1/groups/billing/commit", commit)
        .await
        .success();

    let acquire = json!({"max": 4, "wait": "10s"});
    let tokens = api
        .post("/v1/queues/jobs/acquire", acquire)
        .await
        .each("messages", "token");
    let release = json!([{"token": tokens[1], "delay": "0s"}, {"token": tokens[2], "delay": "1h"}]);
    let acknowledge = json!({"accept": [tokens[0]], "release": release});
    api.post("/v1/queues/jobs/acknowledge", acknowledge)
        .await
        .success();
    let mut worker = shell.node.client().worker("jobs".parse().unwrap());
    let work = |message: Message| async move {
        match message.record.offset {
            1 => Err("the warehouse timed out"),
            _ => Ok(Verdict::Accept),
        }
    };
    let mut handled = 0;
    while handled < 2 {
        handled += worker
            .try_each(2, Duration::from_secs(10), work)
            .await
            .unwrap();
    }
    api.delete("/v1/queues/jobs/messages/orders/0/4")
        .await
        .expect(204);

    let expected = [
        (
            "billing",
            "done done not_reached not_reached not_reached not_reached",
        ),
        ("jobs", "done dead retrying in_flight cancelled delayed"),
        ("late", "skipped skipped skipped skipped skipped skipped"),
        (
            "reminders",
            "replaced replaced replaced replaced replaced delayed",
        ),
        ("ada", "done dead excluded excluded excluded delayed"),
    ];
    traced(&api, &expected).await;
    eventually("the reasons and the attempts", async || {
        let dead = api.get(TRACE).await.ok()["records"][1]["consumers"].clone();
        let letter = json!({"kind": "queue", "name": "jobs", "state": "dead", "deliveries": 2,
            "detail": "the warehouse timed out", "letter": {"partition": 0, "offset": 0}});
        let mut found = dead[1].clone();
        found["letter"]["partition"] = json!(0);
        require(
            found == letter && dead[4]["attempts"][0]["status"] == 422,
            dead,
        )
    })
    .await;

    // A subscription's list has no record that its filter excludes.
    api.post("/v1/subscriptions/ada/pause", json!({}))
        .await
        .success();
    write(
        &api,
        json!([{"key": "4713", "value": "for bob", "headers": {"deliver-after": "1h"}}]),
    )
    .await;
    let delayed = api.get("/v1/subscriptions/ada/delayed").await.ok();
    assert_eq!(
        delayed["messages"].as_array().unwrap().len(),
        1,
        "{delayed}"
    );

    let text = shell.run(&["trace", "orders", "--key", "4711", "--limit", "5"]);
    for part in [
        "orders/0:1 ",
        "the warehouse timed out",
        "the subscription is paused",
        "--partition 0 --before 1",
    ] {
        assert!(text.text().contains(part), "{part}: {}", text.text());
    }
    let rest = api.get(&format!("{TRACE}&partition=0&before=1")).await.ok();
    assert_eq!(rest["records"].as_array().unwrap().len(), 1);
    assert_eq!(rest["search"]["unsearched"], json!([]));

    // After a change of the filter, the queue still tells sent records from excluded ones.
    let filter = json!({"filter": {"header": ["customer:bob"]}});
    api.put("/v1/subscriptions/ada?force=true", filter)
        .await
        .expect(200);
    let storage = shell.node.storage().to_owned();
    shell.node.kill();
    let node = Node::start_in(&storage, &[]).await;
    let trace = traced(&Caller::anonymous(&node), &expected).await;
    assert_eq!(trace["warnings"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_returns_after_its_compaction_was_skipped_and_not_excluded() {
    let (dir, receiver) = (
        tempfile::tempdir().unwrap(),
        Receiver::start(|_| status(204)),
    );
    let (storage, saved) = (dir.path().join("data"), dir.path().join("saved"));
    let mut node = Node::start_in(&storage, &[]).await;
    let api = Caller::anonymous(&node);
    api.create("orders", json!({"partitions": 1, "cleanup": "compact"}))
        .await;
    for value in ["old", "new"] {
        write(&api, json!([{"key": "4711", "value": value}])).await;
    }
    assert!(node.terminate().success());
    let mut topics = fs::read_dir(storage.join("topics")).unwrap();
    let log = topics.next().unwrap().unwrap().path();
    assert!(topics.next().is_none());
    let copy = Command::new("cp").arg("-a").arg(&log).arg(&saved).status();
    assert!(copy.unwrap().success());

    let mut node = Node::start_in(&storage, &[]).await;
    let api = Caller::anonymous(&node);
    api.post("/v1/topics/orders/compact", json!({}))
        .await
        .success();
    let crm = json!({"topics": ["orders"], "start": "earliest", "url": receiver.url});
    api.put("/v1/subscriptions/crm", crm).await.expect(201);
    let acquire = json!({"topics": ["orders"], "wait": "50s", "lock": "1h"});
    api.post("/v1/queues/jobs/acquire", acquire).await.success();
    traced(&api, &[("jobs", "in_flight"), ("crm", "done")]).await;
    assert!(node.terminate().success());

    // So looks the log in a bucket, or on a replica that has not compacted it yet.
    fs::remove_dir_all(&log).unwrap();
    fs::rename(&saved, &log).unwrap();
    let node = Node::start_in(&storage, &[]).await;
    let expected = [("jobs", "skipped in_flight"), ("crm", "skipped done")];
    let api = Caller::anonymous(&node);
    let timestamp = &traced(&api, &expected).await["records"][0]["record"]["timestamp"];
    let job = format!("/v1/queues/jobs/jobs/orders:0:0:{timestamp}");
    assert_eq!(api.get(&job).await.field("state"), "skipped");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_record_of_an_open_request_is_in_flight() {
    let node = Node::start().await;
    let (api, receiver) = (Caller::anonymous(&node), Receiver::start(|_| None));
    api.topic("orders", &[]).await;
    write(
        &api,
        json!([{"key": "4711", "value": "sent"}, {"key": "4711", "value": "unsent"}]),
    )
    .await;
    // With `give_up_after`, the runner acquires records that it cannot send yet.
    let settings = json!({"topics": ["orders"], "start": "earliest", "url": receiver.url, "concurrency": 1, "timeout": "60s", "give_up_after": "1h"});
    api.put("/v1/subscriptions/crm", settings).await.expect(201);
    receiver.wait("/", 1).await;
    eventually("the runner to hold both records", async || {
        let waiting = api.get(TRACE).await.ok()["records"][1]["consumers"][0].clone();
        require(waiting["detail"] == "it waits for its request", waiting)
    })
    .await;
    traced(&api, &[("crm", "in_flight not_reached")]).await;
}

#[tokio::test]
async fn a_record_without_a_key_is_traced_by_its_position_unless_a_transaction_hides_it() {
    let shell = Shell::start(&["--kafka-listen", "0"]).await;
    let api = Caller::anonymous(&shell.node);
    api.topic("orders", &["tea", "milk"]).await;
    let acquire = json!({"max": 2, "lock": "1h", "wait": "50s"});
    let acquired = api.post("/v1/queues/orders/acquire", acquire).await;
    let tokens = acquired.each("messages", "token");
    let reject = json!({"reject": [{"token": tokens[0], "reason": "sold out"}, {"token": tokens[1], "reason": "sour"}]});
    api.post("/v1/queues/orders/acknowledge", reject)
        .await
        .success();
    let path = |query: &str| format!("/v1/topics/orders/trace?{query}");
    eventually("the reason in the record's letter", async || {
        let trace = api.get(&path("partition=0&offset=0")).await.ok();
        require(
            trace["records"][0]["consumers"][0]["detail"] == "sold out",
            trace,
        )
    })
    .await;
    let shown = shell.line("trace orders --partition 0 --offset 0");
    assert!(shown.text().contains("sold out"), "{}", shown.text());
    for query in [
        "partition=0",
        "offset=0",
        "partition=0&offset=0&key=k",
        "partition=0&offset=0&limit=1",
    ] {
        api.get(&path(query)).await.failed(400, "offset");
    }

    let mut producer = Transactional::start(&api, "import").await;
    producer.write("orders", "other", "imported").await;
    write(&api, json!([{"key": "4711", "value": "paid"}])).await;
    let from = "an open transaction hides the records of partition 0 from offset 2 on";
    let at = "an open transaction hides offset 3 of partition 0";
    for (query, warnings) in [
        ("key=4711", json!([from])),
        ("key=4711&partition=0&before=2", json!([])),
        ("partition=0&offset=3", json!([at])),
        ("partition=0&offset=4", json!([])),
    ] {
        let trace = api.get(&path(query)).await.ok();
        assert_eq!(trace["records"], json!([]), "{query}");
        assert_eq!(trace["warnings"], warnings, "{query}");
    }
    assert_eq!(producer.end(false).await, 0);
    eventually("the record behind the transaction", async || {
        let trace = api.get(&path("partition=0&offset=3")).await.ok();
        require(trace["records"][0]["record"]["value"] == "paid", trace)
    })
    .await;
    let aborted = api.get(&path("partition=0&offset=2")).await.ok();
    assert_eq!(aborted["records"], json!([]));
    assert_eq!(aborted["warnings"], json!([]));
}
