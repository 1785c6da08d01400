//! `encode=true` and `decode=true`.

use pilgrimage::api::v1::{BATCHES, NDJSON, SSE};
use pilgrimage::record::partition_for_key;
use reqwest::Method;
use serde_json::{Value, json};

use super::{RECORDS, avro, base64, each, framed, note_field, order};
use crate::support::Node;
use crate::support::caller::Caller;

const ENCODE: &str = "/v1/topics/orders/records?encode=true";

/// The first records of a stream of events.
async fn events(api: &Caller, path: &str, count: usize) -> Value {
    let request = api.request(reqwest::Method::GET, path);
    let mut response = request.header("accept", SSE).send().await.unwrap();
    let (mut rest, mut records) = (Vec::new(), Vec::new());
    while records.len() < count {
        let chunk = response.chunk().await.unwrap().unwrap();
        rest.extend_from_slice(&chunk);
        let end = chunk.iter().rposition(|byte| *byte == b'\n');
        let Some(end) = end.map(|end| rest.len() - chunk.len() + end) else {
            continue;
        };
        let lines: Vec<u8> = rest.drain(..=end).collect();
        let lines = String::from_utf8(lines).unwrap();
        let data = lines.lines().filter_map(|line| line.strip_prefix("data: "));
        let data = data.map(|data| serde_json::from_str::<Value>(data).unwrap());
        records.extend(data.filter(|event| event.get("offset").is_some()));
    }
    records.into()
}

#[tokio::test]
async fn json_is_stored_in_the_wire_format_of_each_schema_type() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let proto = r#"syntax = "proto3"; message Order { int32 id = 1; }"#;
    let proto = json!({"schemaType": "PROTOBUF", "schema": proto});
    let json = json!({"properties": {"id": {"type": "integer"}}}).to_string();
    let json = json!({"schemaType": "JSON", "schema": json});
    for (topic, schema, payload) in [
        ("avro", order(&[]), &[14][..]),
        ("proto", proto, &[0, 8, 7]),
        ("json", json, br#"{"id":7}"#),
    ] {
        let id = api.bound_topic(topic, schema).await;
        let publish = format!("/v1/topics/{topic}/publish?encode=true");
        api.post(&publish, json!({"id": 7})).await.ok();
        let invalid = api.post(&publish, json!({"id": [7]})).await;
        invalid.refused(&["field /id"]);
        let read = format!("/v1/topics/{topic}/records");
        let stored = api.get(&read).await.ok()["records"][0].clone();
        assert_eq!(stored["value_base64"], base64(&framed(id, payload)));
        assert_eq!(stored["headers"], Value::Null);
        // What is encoded stays as it is, and what was decoded can be produced again.
        let page = api.get(&format!("{read}?decode=true")).await.ok();
        let again = json!([stored, page["records"][0]]);
        api.post(&format!("{read}?encode=true"), again).await.ok();
        let all = api.get(&read).await.ok();
        let same = vec![stored["value_base64"].clone(); 3];
        assert_eq!(each(&all["records"], "value_base64"), same);
    }
    let list = json!([{"value": {"id": 7}}]);
    assert_eq!(api.post(ENCODE, list.clone()).await.status, 404);
    api.create("orders", json!({})).await;
    api.post(ENCODE, list).await.refused(&["has no schema"]);
    let batches = api.post_as(ENCODE, BATCHES, "").await;
    batches.refused(&["binary batches"]);
}

#[tokio::test]
async fn every_way_of_reading_decodes_without_a_binding() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create("orders", json!({})).await;
    let id = api.registered("any", order(&[])).await;
    let unknown = base64(&framed(99, &[2]));
    let list = json!([
        {"value_base64": base64(&framed(id, &[2]))},
        {"value": "plain"},
        {"value_base64": unknown},
        {"value_base64": base64(&framed(id, &[4]))},
    ]);
    api.post(RECORDS, list).await.ok();
    let read = format!("{RECORDS}?decode=true");
    let lines = api
        .send(Method::GET, &read, &[("accept", NDJSON)], "")
        .await;
    let lines = format!("[{}]", lines.body.trim().replace('\n', ","));
    let poll = json!({"topics": ["orders"], "wait": "30s"});
    let polled = api.post("/v1/groups/a/poll?decode=true", poll).await.ok();
    let acquire = json!({"topics": ["orders"], "max": 4, "wait": "30s"});
    let acquired = api.post("/v1/queues/b/acquire?decode=true", acquire);
    let messages = acquired.await.ok()["messages"].clone();
    let rejects = each(&messages, "token").into_iter();
    let rejects: Vec<_> = rejects
        .map(|t| json!({"token": t, "reason": "no"}))
        .collect();
    let rejected = api.post("/v1/queues/b/acknowledge", json!({"reject": rejects}));
    rejected.await.ok();
    let letters = crate::support::wait_for("four dead letters", || async {
        let listed = api.get("/v1/queues/b/dead-letters?decode=true").await.ok();
        Some(listed["records"].clone()).filter(|all| all[3].is_object())
    });
    for records in [
        api.get(&read).await.ok()["records"].clone(),
        serde_json::from_str(&lines).unwrap(),
        events(&api, &read, 4).await,
        events(&api, "/v1/groups/c/events?topics=orders&decode=true", 4).await,
        polled["records"].clone(),
        messages,
        letters.await,
    ] {
        let values = json!([{"id": 1}, "plain", null, {"id": 2}]);
        assert_eq!(json!(each(&records, "value")), values);
        let ids = json!([id, null, null, id]);
        assert_eq!(json!(each(&records, "schema_id")), ids);
        assert_eq!(records[2]["value_base64"], unknown);
    }
    let filtered = api.get(&format!("{read}&json=/id:2")).await.ok();
    assert_eq!(each(&filtered["records"], "offset"), [3]);
    let one = "/v1/topics/orders/partitions/0/records/3?decode=true";
    let one = api.get(one).await;
    assert_eq!(one.headers["pilgrimage-schema-id"], id.to_string());
    assert_eq!(one.headers["content-type"], "application/json");
    assert_eq!(one.body, r#"{"id":2}"#);
}

#[tokio::test]
async fn a_key_is_encoded_in_its_subjects_context_and_then_chooses_the_partition() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create("orders", json!({"partitions": 8})).await;
    api.registered("same-id", avro(json!("long"))).await;
    let id = api.registered(":.eu:keys", avro(json!("string"))).await;
    let binding = json!({"key": {"subject": ":.eu:keys"}});
    api.put("/v1/topics/orders/schema", binding).await.ok();
    let list = json!([{"key": "a", "value": 1}, {"key": "b", "value": 2}, {"value": 3}]);
    let produced = api.post(ENCODE, list).await.ok();
    let partition = partition_for_key(&framed(id, b"\x02a"), 8);
    assert_eq!(produced["records"][0]["partition"], partition);
    let page = api.get(&format!("{RECORDS}?decode=true&key=a")).await.ok();
    let records = &page["records"];
    assert_eq!(each(records, "key"), ["\"a\""]);
    assert_eq!(each(records, "key_schema_id"), [id]);
    assert_eq!(each(records, "value"), [1]);
    let tombstone = json!([{"key": "{}", "value": null}]);
    let reply = api.post(RECORDS, tombstone).await;
    reply.refused(&["record 0: the key"]);
}

#[tokio::test]
async fn records_that_grow_when_decoded_come_in_bounded_pieces_and_none_is_skipped() {
    const COUNT: usize = 12;
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    // Each of the 400 items of a record is one byte, and decodes to this name.
    let symbols = json!({"type": "enum", "name": "E", "symbols": ["A".repeat(500)]});
    let schema = avro(json!({"type": "array", "items": symbols}));
    api.create("orders", json!({"partitions": 2})).await;
    let id = api.registered("orders", schema).await;
    let value = base64(&framed(id, &[&[0xa0, 6][..], &[0; 401]].concat()));
    let list = (0..COUNT).map(|n| json!({"partition": n % 2, "value_base64": value}));
    api.post(RECORDS, list.collect()).await.ok();
    let assert_all = |records: Vec<Value>| {
        let place = |record: &Value| {
            assert_eq!(record["schema_id"], id);
            2 * record["offset"].as_u64().unwrap() + record["partition"].as_u64().unwrap()
        };
        let mut places: Vec<_> = records.iter().map(place).collect();
        places.sort_unstable();
        assert_eq!(places, Vec::from_iter(0..COUNT as u64));
    };
    let list_of = |records: &Value| records.as_array().unwrap().clone();

    let (mut all, mut from) = (Vec::new(), "earliest".to_owned());
    while all.len() < COUNT {
        let path = format!("{RECORDS}?decode=true&max_bytes=500000&from={from}");
        let page = api.get(&path).await.ok();
        let records = list_of(&page["records"]);
        assert!((1..=3).contains(&records.len()), "{}", records.len());
        all.extend(records);
        from = page["next"].as_str().unwrap().to_owned();
    }
    assert_all(all);

    let mut poll = json!({"topics": ["orders"], "max_bytes": 700_000, "wait": "30s"});
    let mut all = Vec::new();
    while all.len() < COUNT {
        let polled = api.post("/v1/groups/a/poll?decode=true", poll.clone());
        let polled = polled.await.ok();
        let records = list_of(&polled["records"]);
        assert!((1..=4).contains(&records.len()), "{}", records.len());
        all.extend(records);
        poll["member"] = polled["member"].clone();
        poll["generation"] = polled["generation"].clone();
        poll["commit"] = polled["next"].clone();
    }
    assert_all(all);

    let path = "/v1/groups/b/events?topics=orders&decode=true";
    assert_all(list_of(&events(&api, path, COUNT).await));
    let acquire = json!({"topics": ["orders"], "max": COUNT, "wait": "30s"});
    let mut all = Vec::new();
    while all.len() < COUNT {
        let acquired = api.post("/v1/queues/c/acquire?decode=true", acquire.clone());
        all.extend(list_of(&acquired.await.ok()["messages"]));
    }
    assert_all(all);
}

#[tokio::test]
async fn defaults_cannot_make_a_request_arbitrarily_large() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let mut note = note_field();
    note["default"] = "x".repeat(20_000).into();
    api.bound_topic("orders", order(&[note])).await;
    let list = vec![json!({"value": {"id": 1}}); 10_000];
    assert_eq!(api.post(ENCODE, list.into()).await.status, 413);
    assert_eq!(api.count("orders").await, 0);
}

#[tokio::test]
async fn decoded_strings_and_nulls_are_produced_again_unchanged() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.bound_topic("orders", super::avro(json!(["null", "string"])))
        .await;
    let values = [json!(null), json!("\"hi\""), json!("[1]")];
    let records = values.map(|value| json!({"key": "k", "value": value, "format": "json"}));
    let encode = format!("{}?encode=true", super::RECORDS);
    api.post(&encode, json!({"records": records})).await.ok();
    let read = format!("{}?from=earliest", super::RECORDS);
    let decoded = api.get(&format!("{read}&decode=true")).await.ok();
    api.post(&encode, json!({"records": decoded["records"]}))
        .await
        .ok();
    let stored = super::each(&api.get(&read).await.ok()["records"], "value_base64");
    assert!(stored.iter().all(|value| value.is_string()), "{stored:?}");
    assert_eq!(stored[..3], stored[3..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_checks_hold_up_no_other_topic() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let slow = json!({"type": "string", "pattern": "^(?:(a|aa)+(?=b)b|a*)$"});
    api.bound_topic(
        "slow",
        json!({"schemaType": "JSON", "schema": slow.to_string()}),
    )
    .await;
    api.bound_topic("orders", super::avro(json!("string")))
        .await;
    let records = |count| json!({"records": vec![json!({"value": "a".repeat(16)}); count]});
    let slow = (0..4).map(|_| Box::pin(api.post("/v1/topics/slow/records", records(50_000))));
    let quick = async {
        for _ in 0..50 {
            api.post(super::RECORDS, records(5)).await.ok();
        }
    };
    tokio::select! {
        (reply, ..) = futures_util::future::select_all(slow) => panic!("a slow request ended first: {}", reply.status),
        () = quick => {}
    }
}
