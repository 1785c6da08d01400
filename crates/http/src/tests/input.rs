//! Input as people and their tools really send it, and data that must arrive unchanged.

use std::io::Write;

use serde_json::{Value, json};

use super::consumers::JSON;
use super::{Answer, Node};

const NDJSON: &str = "application/x-ndjson";

pub(super) async fn stored(node: &Node, path: &str) -> Vec<Value> {
    let page = node.get(&format!("/v1/topics/{path}")).await;
    assert_eq!(page.status, 200, "{page:?}");
    page.json()["records"].as_array().unwrap().clone()
}

async fn send(node: &Node, method: &str, path: &str, body: &Value) -> Answer {
    let body = body.to_string();
    node.ask(method, path, &[("content-type", JSON)], body.as_bytes())
        .await
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_common_way_to_send_a_record_stores_the_same_one() {
    let node = Node::start().await;
    let record = r#"{"key":"42","timestamp":86400000,"value":"Łódź"}"#;
    let request = format!(r#"{{"records":[{record}]}}"#);
    let bodies: [(&str, Vec<u8>); 9] = [
        ("application/x-www-form-urlencoded", request.clone().into()),
        ("text/plain;charset=UTF-8", request.clone().into()),
        (JSON, format!("\u{feff}{request}").into()),
        (JSON, utf16(&request)),
        (JSON, format!(" [{record}]").into()),
        (
            JSON,
            r#"[{"key":42,"timestamp":"1970-01-02T00:00:00Z","value":"Łódź"}]"#.into(),
        ),
        ("application/jsonl", format!("{record}\n").into()),
        (NDJSON, format!("\u{feff}\r\n{record}\r\n\r\n").into()),
        (NDJSON, utf16(&format!("{record}\r\n"))),
    ];
    for (index, (kind, body)) in bodies.into_iter().enumerate() {
        let response = node.post("/v1/topics/t/records?acks=ALL", kind, body).await;
        assert_eq!(response.status, 200, "{index}: {response:?}");
        let expected = json!({"partition": 0, "offset": index, "key": "42", "timestamp": 86_400_000, "value": "Łódź"});
        assert_eq!(
            stored(&node, &format!("t/records?from={index}")).await,
            [expected]
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_may_be_bare_values() {
    let node = Node::start().await;
    let path = "/v1/topics/t/records?values=true";
    let lines = "{\"value\":1}\n\"word\"\n18446744073709551617\n";
    assert_eq!(
        node.post(path, NDJSON, lines).await.json()["acknowledged"],
        3
    );
    let page = node.get("/v1/topics/t/records").await;
    for value in lines.lines() {
        assert!(
            page.text().contains(&format!("\"value\":{value}")),
            "{value}: {page:?}"
        );
    }
    assert_eq!(node.post(path, NDJSON, "{").await.problem(), "invalid_body");
    assert_eq!(
        node.post(path, JSON, "[]").await.problem(),
        "invalid_request"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bytes_in_a_query_stay_bytes() {
    let node = Node::start().await;
    for key in ["%00%80", "%00%81", "a+b%2B"] {
        let path = format!("/v1/topics/t/publish?key={key}");
        assert_eq!(node.post(&path, "text/plain", "v").await.status, 200);
    }
    let all = stored(&node, "t/records").await;
    assert_eq!(
        [&all[0]["key_base64"], &all[1]["key_base64"], &all[2]["key"]],
        ["AIA=", "AIE=", "a b+"]
    );
    assert_eq!(stored(&node, "t/records?key=%00%81").await, all[1..2]);
    assert_eq!(
        node.get("/v1/topics?prefix=%80").await.problem(),
        "invalid_request"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_is_accepted_however_well_it_compresses() {
    let node = Node::start().await;
    let line = format!("{{\"value\":\"{}\"}}\n", "all is well ".repeat(300));
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    gzip.write_all(line.repeat(3_000).as_bytes()).unwrap();
    let body = gzip.finish().unwrap();
    assert!(200 * body.len() < 3_000 * line.len());
    let headers = [("content-type", NDJSON), ("content-encoding", "gzip")];
    let response = node
        .ask("POST", "/v1/topics/t/records", &headers, &body)
        .await;
    assert_eq!(response.json()["acknowledged"], 3_000, "{response:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_starts_at_a_date_or_some_time_ago() {
    let node = Node::start().await;
    let records = json!([{"value": "old", "timestamp": 1}, {"value": "new"}]);
    send(&node, "POST", "/v1/topics/t/records", &records).await;
    for from in ["1999-01-01", "1999-01-01T00:00:00+01:00", "-1h"] {
        let read = stored(&node, &format!("t/records?from={from}")).await;
        assert_eq!(
            (read.len(), &read[0]["value"]),
            (1, &json!("new")),
            "{from}"
        );
    }
    let seconds = node
        .get("/v1/topics/t/records?from=timestamp:1700000000")
        .await;
    assert_eq!(seconds.problem(), "invalid_request");
    assert!(seconds.text().contains("looks like seconds"), "{seconds:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_take_units_and_what_a_description_returns() {
    let node = Node::start().await;
    let written = json!({"retention_ms": "1h30m", "retention_bytes": -1, "segment_bytes": "1 MiB", "compression": "ZSTD"});
    let topic = send(&node, "PUT", "/v1/topics/t", &written).await.json();
    let read = [
        "retention_ms",
        "retention_bytes",
        "segment_bytes",
        "compression",
    ]
    .map(|name| &topic[name]);
    assert_eq!(json!(read), json!([5_400_000, null, 1 << 20, "zstd"]));
    let again = send(&node, "PUT", "/v1/topics/t", &topic).await;
    assert_eq!((again.status, again.json()), (200, topic));

    let queue = send(&node, "PUT", "/v1/queues/t", &json!({"lock_ms": 5_000}))
        .await
        .json();
    assert_eq!(queue["lock_ms"], 5_000);
    let again = send(&node, "PUT", "/v1/queues/t", &queue).await;
    assert_eq!((again.status, again.json()), (200, queue));

    for (path, body, why) in [
        (
            "/v1/topics/u",
            json!({"retention_ms": "soon"}),
            "a duration",
        ),
        (
            "/v1/topics/u",
            json!({"name": "u", "retention": 1}),
            "unknown field",
        ),
        (
            "/v1/queues/t",
            json!({"lock": "1s", "lock_ms": 2}),
            "not both",
        ),
    ] {
        let refused = send(&node, "PUT", path, &body).await;
        assert!(
            refused.status == 400 && refused.text().contains(why),
            "{refused:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_letter_keeps_a_value_that_filled_its_topics_limit() {
    let node = Node::start().await;
    send(
        &node,
        "PUT",
        "/v1/topics/q",
        &json!({"max_record_bytes": 1_000}),
    )
    .await;
    let value = "x".repeat(990);
    send(
        &node,
        "POST",
        "/v1/topics/q/records",
        &json!([{"value": value}]),
    )
    .await;
    send(
        &node,
        "PUT",
        "/v1/topics/q.dead-letters",
        &json!({"max_record_bytes": 10}),
    )
    .await;
    let acquired = send(
        &node,
        "POST",
        "/v1/queues/q/acquire",
        &json!({"wait": "30s"}),
    )
    .await;
    let reject =
        json!({"reject": [{"token": acquired.json()["messages"][0]["token"], "reason": "bad"}]});
    send(&node, "POST", "/v1/queues/q/acknowledge", &reject).await;
    let letters = stored(&node, "q.dead-letters/records?wait=30s").await;
    assert_eq!(letters[0]["value"], value);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_that_is_given_as_an_offset_skips_nothing() {
    const PATH: &str = "/v1/groups/g/offsets";
    let node = Node::start().await;
    node.post("/v1/topics/t/publish", "text/plain", "x").await;
    for time in ["1700000000", "1700000000000"] {
        let reset = send(&node, "PUT", PATH, &json!({"topic": "t", "to": time})).await;
        let read = node.get(&format!("/v1/topics/t/records?from={time}")).await;
        for refused in [reset, read] {
            assert_eq!(refused.problem(), "offset_out_of_range");
            assert!(
                refused.text().contains("timestamp:1700000000000"),
                "{refused:?}"
            );
        }
    }
    let clamped = send(&node, "PUT", PATH, &json!({"topic": "t", "to": "99"})).await;
    assert_eq!(clamped.json()["offsets"][0]["after"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exact_reads_can_be_written_back() {
    const EXACT: (&str, &str) = ("pilgrimage-values", "exact");
    let node = Node::start().await;
    let values = ["null", "\"a\"", " null\n", "{\r\n \"a\": 1}", "7"];
    for value in values {
        node.post("/v1/topics/t/publish", JSON, value).await;
    }
    let path = "/v1/topics/t/records";
    let lines = node
        .ask("GET", path, &[EXACT, ("accept", NDJSON)], b"")
        .await;
    let page = node.ask("GET", path, &[EXACT], b"").await;
    let (list, _) = page.text().rsplit_once(",\"next\"").unwrap();
    let list = format!("{list}}}");
    for (topic, kind, body) in [("a", NDJSON, lines.text()), ("b", JSON, list.as_str())] {
        let path = format!("/v1/topics/{topic}/records");
        let written = node.post(&path, kind, body).await;
        assert_eq!(written.status, 200, "{written:?}");
        let copy = node.ask("GET", &path, &[EXACT], b"").await;
        assert!(copy.text().starts_with(&list[..list.len() - 1]), "{copy:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn published_json_is_decoded_and_max_bytes_takes_a_unit() {
    let node = Node::start().await;
    let marked = utf16("[1]");
    for body in [&b"\xef\xbb\xbf[1]"[..], &marked[..]] {
        let published = node.post("/v1/topics/t/publish", JSON, body).await;
        assert_eq!(published.status, 200, "{published:?}");
    }
    let unmarked = node.post("/v1/topics/t/publish", JSON, &marked[2..]).await;
    assert!(unmarked.text().contains("byte order mark"), "{unmarked:?}");
    let records = stored(&node, "t/records?max_bytes=1MiB").await;
    let values: Vec<_> = records.iter().map(|r| r["value"].to_string()).collect();
    assert_eq!(values, ["[1]"; 2]);
    for (size, status) in [("1MiB", 200), ("1GiB", 400), ("many", 400)] {
        let poll = json!({"topics": ["t"], "max_bytes": size});
        let polled = send(&node, "POST", "/v1/groups/g/poll", &poll).await;
        assert_eq!(polled.status, status, "{polled:?}");
    }
}
