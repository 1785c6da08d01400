//! What one face gives, another takes: curl, the command line and the metrics say the same.

use serde_json::{Value, json};

use crate::support::shell::Shell;
use crate::support::wait_until;

async fn post(shell: &Shell, path: &str, headers: &[(&str, &str)], body: &str) -> (u16, Value) {
    let url = format!("{}{path}", shell.node.url());
    let mut request = crate::support::http().post(url).body(body.to_owned());
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let answer = request.send().await.unwrap();
    let status = answer.status().as_u16();
    (status, answer.json().await.unwrap_or_default())
}

async fn get(shell: &Shell, path: &str) -> String {
    let answer = crate::support::http()
        .get(format!("{}{path}", shell.node.url()))
        .send()
        .await;
    answer.unwrap().text().await.unwrap()
}

#[tokio::test]
async fn what_consume_writes_produce_takes() {
    let shell = Shell::start(&["--partitions", "1"]).await;
    let records = [
        r#"{"key":"a","value":{"n":1},"headers":[["h","v"],["raw;base64","base64:/w=="]]}"#,
        r#"{"key_base64":"/w==","value":"text"}"#,
        r#"{"key":"a","value":null}"#,
    ];
    let input = records.join("\n");
    let produce = |topic| ["produce", topic, "--format", "ndjson"];
    shell.feed(&produce("one"), input.as_bytes()).ok();
    let consume = |topic| shell.run(&["consume", "--topic", topic, "--format", "ndjson"]);
    let written = consume("one");
    shell.feed(&produce("two"), written.ok()).ok();
    assert_eq!(consume("two").text(), written.text());
    assert!(written.text().contains("raw;base64"), "{}", written.text());
    let ndjson = [("content-type", "application/x-ndjson")];
    let (status, answer) = post(&shell, "/v1/topics/three/records", &ndjson, written.text()).await;
    assert_eq!(status, 200, "{answer}");
    assert_eq!(consume("three").text(), written.text());
}

#[tokio::test]
async fn a_message_for_later_waits_however_it_was_sent() {
    let shell = Shell::start(&["--partitions", "1"]).await;
    let later = [("deliver-after", "1h")];
    let (status, answer) = post(&shell, "/v1/topics/jobs/publish", &later, "by curl").await;
    assert_eq!(status, 200, "{answer}");
    let produce = |after| {
        let header = format!("deliver-after={after}");
        shell.run(&["produce", "jobs", "-H", &header, "by the command line"])
    };
    produce("1h").ok();
    produce("soon").failed(4, "deliver-after");
    produce("90d").failed(4, "deliver-after");
    let soon = [("deliver-after", "soon")];
    let (status, answer) = post(&shell, "/v1/topics/jobs/publish", &soon, "x").await;
    assert_eq!((status, &answer["code"]), (400, &json!("invalid_record")));
    shell.run(&["produce", "jobs", "now"]).ok();
    let is_json = [("content-type", "application/json")];
    let ask = r#"{"max": 10, "wait": "5s"}"#;
    let (_, taken) = post(&shell, "/v1/queues/jobs/acquire", &is_json, ask).await;
    let messages = taken["messages"].as_array().unwrap();
    assert_eq!(messages.len(), 1, "{taken}");
    assert_eq!(messages[0]["value"], "now");

    // A token alone says which one.
    let reject = json!({"reject": [messages[0]["token"]]}).to_string();
    let (_, told) = post(&shell, "/v1/queues/jobs/acknowledge", &is_json, &reject).await;
    assert_eq!(told["acknowledged"], 1, "{told}");
    let told = [
        r#"pilgrimage_queue_messages{queue="jobs",state="delayed"} 2"#,
        r#"pilgrimage_queue_died_total{queue="jobs"} 1"#,
    ];
    wait_until("metrics of the queue", || async {
        let metrics = get(&shell, "/metrics").await;
        let is_there = |line: &&str| metrics.lines().any(|other| other == *line);
        told.iter().all(is_there)
    })
    .await;
}

#[tokio::test]
async fn a_new_group_begins_where_it_is_told_and_metrics_tell_its_lag() {
    let shell = Shell::start(&["--partitions", "1"]).await;
    shell.run(&["produce", "orders", "a", "b", "c"]).ok();
    let consume = |group, from: &[&str]| {
        let mut line = vec!["consume", "--topic", "orders", "--format", "raw", "--group"];
        line.push(group);
        line.extend(from);
        shell.run(&line)
    };
    assert_eq!(consume("new", &["--from", "latest"]).text(), "");
    assert_eq!(consume("first", &["-n", "2"]).text(), "a\nb");
    assert_eq!(consume("all", &["--from", "earliest"]).text(), "a\nb\nc");
    consume("all", &["--from", "1"]).failed(2, "where a new group starts");
    shell.run(&["produce", "orders", "d"]).ok();
    let metrics = get(&shell, "/metrics").await;
    for (group, lag) in [("all", 1), ("first", 2), ("new", 1)] {
        let line = format!(r#"pilgrimage_group_lag{{group="{group}",topic="orders"}} {lag}"#);
        assert!(metrics.lines().any(|other| other == line), "{metrics}");
    }
}

#[tokio::test]
async fn a_number_without_a_unit_is_no_time_and_deletes_nothing() {
    let shell = Shell::start(&[]).await;
    shell.run(&["produce", "files", "a"]).ok();
    let alter = shell.run(&["topic", "alter", "files", "--retention", "30"]);
    alter.failed(2, "write 500ms, 10s, 5m, 12h or 7d");
}

#[tokio::test]
async fn events_are_the_same_in_both_modes_and_come_back_as_they_were() {
    let shell = Shell::start(&["--partitions", "8"]).await;
    let structured = [("content-type", "application/cloudevents+json")];
    let event = r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","subject":"Zürich",
                    "partitionkey":"order 7","data":{"n":1}}"#;
    let (_, first) = post(&shell, "/v1/topics/ce/records", &structured, event).await;
    let binary = [
        ("content-type", "application/json"),
        ("ce-specversion", "1.0"),
        ("ce-id", "1"),
        ("ce-source", "/s"),
        ("ce-type", "t"),
        ("ce-subject", "Z%C3%BCrich"),
        ("ce-partitionkey", "order%207"),
    ];
    let (status, second) = post(&shell, "/v1/topics/ce/publish", &binary, r#"{"n":1}"#).await;
    assert_eq!(status, 200, "{second}");
    let read = shell.run(&[
        "consume",
        "--topic",
        "ce",
        "--filter-key",
        "order 7",
        "-o",
        "ndjson",
    ]);
    let mut records: Vec<Value> = Vec::new();
    for line in read.text().lines() {
        let mut record: Value = serde_json::from_str(line).unwrap();
        let headers = record["headers"].as_array_mut().unwrap();
        headers.sort_by_key(ToString::to_string);
        headers.retain(|header| header[0] != "content-type");
        record["offset"] = Value::Null;
        record["timestamp"] = Value::Null;
        records.push(record);
    }
    assert_eq!(records.len(), 2, "{first} {second}");
    assert_eq!(records[0], records[1]);
    let at = format!(
        "/v1/topics/ce/partitions/{}/records/1",
        records[0]["partition"]
    );
    let raw = crate::support::http()
        .get(format!("{}{at}", shell.node.url()))
        .send()
        .await
        .unwrap();
    assert_eq!(raw.headers()["ce-subject"], "Z%C3%BCrich");
}

#[tokio::test]
async fn a_long_page_arrives_whole_also_when_it_is_packed() {
    let shell = Shell::start(&["--partitions", "1"]).await;
    let value = "x".repeat(200_000);
    let records: Vec<Value> = (0..12)
        .map(|n| json!({ "value": format!("{n}{value}") }))
        .collect();
    let body = json!({ "records": records }).to_string();
    let is_json = [("content-type", "application/json")];
    let (status, _) = post(&shell, "/v1/topics/long/records", &is_json, &body).await;
    assert_eq!(status, 200);
    let url = format!(
        "{}/v1/topics/long/records?max_bytes=8388608",
        shell.node.url()
    );
    let ask = crate::support::http().get(url);
    let packed = ask.header("accept-encoding", "gzip").send().await.unwrap();
    assert_eq!(packed.headers()["content-encoding"], "gzip");
    let packed = packed.bytes().await.unwrap();
    // Its last four bytes are the length of what was packed.
    let length = packed
        .last_chunk()
        .map(|length| u32::from_le_bytes(*length));
    assert!(length.unwrap() > 12 * 200_000, "{length:?}");
}

#[tokio::test]
async fn publish_decodes_its_topic_and_counts_under_its_route() {
    let shell = Shell::start(&["--partitions", "1"]).await;
    let mut seen = Vec::new();
    for topic in ["t", "%74"] {
        let url = format!("{}/v1/topics/{topic}/publish", shell.node.url());
        let request = crate::support::http().post(url).body("x");
        let response = request.send().await.unwrap();
        let mut headers = response.headers().clone();
        headers.remove("date");
        seen.push((response.status(), headers));
    }
    assert_eq!(seen[0], seen[1]);
    for (topic, status) in [("", 400), ("%FF", 400), ("a%2Fb", 400), ("a/b", 404)] {
        let path = format!("/v1/topics/{topic}/publish");
        assert_eq!(post(&shell, &path, &[], "x").await.0, status, "{path}");
    }
    let counted = r#"{route="/v1/topics/{topic}/publish",method="POST",status="200"} 2"#;
    assert!(get(&shell, "/metrics").await.contains(counted));
}
