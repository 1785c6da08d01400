//! Bindings, and which records a bound topic accepts.

use pilgrimage::api::v1::{BATCHES, CLOUDEVENT, CLOUDEVENT_BATCH, NDJSON};
use pilgrimage::record::{BatchBuilder, Codec, Producer, Record};
use pilgrimage::types::{Clock, SystemClock};
use serde_json::{Value, json};

use super::{RECORDS, avro, base64, each, framed, note_field, order};
use crate::support::caller::Caller;
use crate::support::{Node, wait_until};

const SCHEMA: &str = "/v1/topics/orders/schema";
const PUBLISH: &str = "/v1/topics/orders/publish";

fn batch(values: &[Value], codec: Codec, producer: Producer) -> Vec<u8> {
    let mut builder = BatchBuilder::default();
    for value in values {
        builder.push(&Record::json(value).unwrap(), SystemClock.now());
    }
    builder.build(codec, producer).unwrap().bytes().to_vec()
}

#[tokio::test]
async fn a_binding_needs_its_subject_survives_a_kill_and_goes_with_its_topic() {
    let dir = tempfile::tempdir().unwrap();
    let storage = dir.path().join("data");
    let mut node = Node::start_in(&storage, &[]).await;
    let api = Caller::anonymous(&node);
    let binding = json!({"value": {"subject": "orders"}});
    assert_eq!(api.put(SCHEMA, binding.clone()).await.status, 404);
    api.create("orders", json!({})).await;
    assert_eq!(api.get(SCHEMA).await.ok(), json!({}));
    let absent = api.put(SCHEMA, binding.clone()).await;
    absent.refused(&["there is no subject"]);
    api.put(SCHEMA, json!({}))
        .await
        .refused(&["name a subject"]);
    api.registered("orders", order(&[])).await;
    assert_eq!(api.put(SCHEMA, binding.clone()).await.ok(), binding);
    assert_eq!(api.delete("/subjects/orders").await.status, 422);

    node.kill();
    let node = Node::start_in(&storage, &[]).await;
    let api = Caller::anonymous(&node);
    api.post(PUBLISH, json!({})).await.refused(&["id"]);
    assert_eq!(api.get(SCHEMA).await.ok(), binding);
    api.delete(SCHEMA).await.ok();
    api.post(PUBLISH, json!({})).await.ok();
    api.bind("orders", "orders").await;
    api.delete("/v1/topics/orders").await.ok();
    api.post(PUBLISH, json!({})).await.ok();
    api.delete("/subjects/orders").await.ok();
}

#[tokio::test]
async fn every_write_path_refuses_an_invalid_record_and_appends_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_in(&dir.path().join("data"), &["--id", "one"]).await;
    let api = Caller::anonymous(&node);
    api.bound_topic("orders", order(&[])).await;
    let good = json!({"id": 1});
    let event = |data: &Value| json!({"specversion": "1.0", "id": "1", "source": "s", "type": "t", "data": data});
    let mut appended = 0;
    for (last, is_valid) in [(json!({"id": "x"}), false), (good.clone(), true)] {
        let list = json!([{"value": good}, {"value": last}]);
        let many = [vec![good.clone(); 99], vec![last.clone()]].concat();
        let plain = |values: &[Value]| batch(values, Codec::None, Producer::default());
        let two = [plain(&many[..1]), plain(&many[99..])].concat();
        let compressed = batch(&many, Codec::Zstd, Producer::default());
        let events = json!([event(&good), event(&last)]).to_string();
        let lines = format!("{good}\n{last}\n");
        let values = format!("{RECORDS}?values=true");
        let send = json!({"id": "one", "topic": "orders", "message": last.to_string()});
        let transaction = json!({"records": {"audit": [{"value": 1}], "orders": list}});
        let one_event = event(&last).to_string();
        for (index, reply) in [
            (0, api.post(PUBLISH, last.clone()).await),
            (
                0,
                api.post_as(PUBLISH, "text/plain", last.to_string()).await,
            ),
            (0, api.post_as(PUBLISH, CLOUDEVENT, one_event).await),
            (0, api.post("/send", send).await),
            (1, api.post(RECORDS, list).await),
            (1, api.post_as(RECORDS, CLOUDEVENT_BATCH, events).await),
            (1, api.post_as(&values, NDJSON, lines).await),
            (1, api.post_as(RECORDS, BATCHES, two).await),
            (99, api.post_as(RECORDS, BATCHES, compressed).await),
            (1, api.post("/v1/transactions", transaction).await),
        ] {
            if is_valid {
                reply.ok();
                appended += index + 1;
            } else {
                reply.refused(&[&format!("record {index}: the value"), "field /id: "]);
            }
        }
        assert_eq!(api.count("orders").await, appended);
        assert_eq!(api.get("/v1/topics/audit").await.status == 200, is_valid);
    }
}

#[tokio::test]
async fn a_stream_keeps_its_order_and_stops_at_the_invalid_line() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.bound_topic("orders", order(&[])).await;
    let line = |n| match n {
        3500 => "{\"id\":true}\n".to_owned(),
        n => format!("{{\"id\":{n}}}\n"),
    };
    let lines: String = (0..6000).map(line).collect();
    let path = format!("{RECORDS}?values=true");
    let reply = api.post_as(&path, NDJSON, lines).await;
    let problem = reply.refused(&["record 3500: ", "field /id: "]);
    assert_eq!(problem["line"], 3501);
    let acknowledged = problem["acknowledged"].as_u64().unwrap();
    assert!((2500..=3500).contains(&acknowledged), "{problem}");
    let page = api.get(&format!("{RECORDS}?limit=10000")).await.ok();
    let wanted: Vec<_> = (0..acknowledged).map(|n| json!({"id": n})).collect();
    assert_eq!(each(&page["records"], "value"), wanted);
}

#[tokio::test]
async fn a_stream_with_a_dead_letter_topic_goes_on_behind_invalid_lines() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.bound_topic("orders", order(&[])).await;
    let line = |n| match n % 3 {
        0 => "{\"id\":true}\n".to_owned(),
        _ => format!("{{\"id\":{n}}}\n"),
    };
    let lines = std::io::Cursor::new(String::from_iter((0..1500).map(line)));
    let (topic, bad) = ("orders".parse().unwrap(), "bad".parse().unwrap());
    let path = format!("{RECORDS}?values=true&encode=true&dead_letter=bad");
    let ack = api
        .post_as(&path, NDJSON, lines.get_ref().clone())
        .await
        .ok();
    assert_eq!([&ack["acknowledged"], &ack["dead_lettered"]], [1500, 500]);
    assert_eq!(
        (api.count("orders").await, api.count("bad").await),
        (1000, 500)
    );
    assert!(api.read("bad").await.body.contains("field /id: "));

    // Without `values`, none of them is a record.
    let (client, options) = (node.client(), Default::default());
    let sent = client.produce_ndjson_with_dead_letters(&topic, &bad, lines, &options);
    let ack = sent.await.unwrap();
    assert_eq!((ack.acknowledged, ack.dead_lettered), (1500, Some(1500)));
}

#[tokio::test]
async fn half_of_a_surrogate_pair_matches_a_string_in_text_and_in_the_wire_format() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let schema =
        json!({"type": "object", "properties": {"text": {"type": "string", "maxLength": 2}}});
    let schema = json!({"schemaType": "JSON", "schema": schema.to_string()});
    let id = api.bound_topic("orders", schema).await;
    let value = br#"{"text":"a\ud83d"}"#;
    api.post_as(PUBLISH, "text/plain", &value[..]).await.ok();
    let binary = "application/octet-stream";
    api.post_as(PUBLISH, binary, framed(id, value)).await.ok();
    let page = api.get(&format!("{RECORDS}?decode=true")).await.ok();
    assert_eq!(page["records"][1]["value"], json!({"text": "a\u{fffd}"}));
}

#[tokio::test]
async fn the_wire_format_is_checked_against_the_version_that_it_names() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let first = api.bound_topic("orders", order(&[])).await;
    let second = api.registered("orders", order(&[note_field()])).await;
    let other = api.registered("other", avro(json!("long"))).await;
    let version = api.get("/subjects/orders/versions/1").await.ok();
    let guid = version["guid"].as_str().unwrap().replace('-', "");
    let guid = u128::from_str_radix(&guid, 16).unwrap().to_be_bytes();
    let by_guid = [&[1][..], &guid].concat();
    let value = |bytes: &[u8]| json!({ "value_base64": base64(bytes) });
    let in_header = |prefix: &[u8], payload: &[u8]| {
        let prefix = format!("base64:{}", base64(prefix));
        json!({"value_base64": base64(payload), "headers": [["__value_schema_id;base64", prefix]]})
    };
    let valid = json!([
        value(&framed(first, &[2])),
        value(&framed(second, b"\x04\x02a")),
        value(&[&by_guid[..], &[6]].concat()),
        in_header(&by_guid, &[8]),
        {"value": null},
    ]);
    api.post(RECORDS, valid).await.ok();
    for (record, why) in [
        (value(&framed(second, &[2])), "field /note"),
        (value(&framed(other, &[2])), "not a version of the subject"),
        (value(&framed(99, &[2])), "schema id 99"),
        (value(&[1; 18]), "no schema has the GUID"),
        (value(&[0, 0]), "ends within the prefix"),
        (value(&[0xff]), "neither JSON nor in the wire format"),
        (in_header(&by_guid, &[0x80]), "field /id"),
        (in_header(b"7", &[2]), "schema header"),
    ] {
        api.post(RECORDS, json!([record])).await.refused(&[why]);
    }
    let page = api.get(&format!("{RECORDS}?decode=true")).await.ok();
    let records = &page["records"];
    assert_eq!(
        json!(each(records, "value")),
        json!([{"id": 1}, {"id": 2, "note": "a"}, {"id": 3}, {"id": 4}, null])
    );
    let ids = json!([first, second, first, first, null]);
    assert_eq!(json!(each(records, "schema_id")), ids);
    assert_eq!(records[3]["headers"], Value::Null);
}

#[tokio::test]
async fn text_is_json_or_a_string_and_an_invalid_object_is_no_string() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let untyped = json!({"properties": {"id": {"type": "integer"}}}).to_string();
    let untyped = json!({"schemaType": "JSON", "schema": untyped});
    api.bound_topic("untyped", untyped).await;
    api.bound_topic("strings", avro(json!("string"))).await;
    api.bound_topic("longs", avro(json!("long"))).await;
    for (topic, text, status) in [
        ("untyped", "\u{feff}{\"id\":1}\r\n", 200),
        ("untyped", r#"{"id":"x"}"#, 400),
        ("strings", "12", 200),
        ("strings", "[INFO] started", 200),
        ("longs", "12", 200),
        ("longs", "twelve", 400),
    ] {
        let path = format!("/v1/topics/{topic}/publish");
        let reply = api.post_as(&path, "text/plain", text).await;
        assert_eq!(reply.status, status, "{topic} {text}: {reply:?}");
    }
}

#[tokio::test]
async fn a_retry_gets_the_original_response_after_the_schema_has_changed() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.bound_topic("orders", order(&[])).await;
    let list = json!([{"value": {"id": 1}}]);
    let transaction = json!({"records": {"orders": list}});
    let encoded = format!("{RECORDS}?encode=true");
    let requests = [
        ("a", RECORDS, &list),
        ("b", encoded.as_str(), &list),
        ("c", "/v1/transactions", &transaction),
        ("d", "/v1/transactions?encode=true", &transaction),
    ];
    let id = node.client().new_producer().await.unwrap().id;
    let sequenced = |base_sequence| {
        let producer = Producer {
            id,
            epoch: 0,
            base_sequence,
        };
        batch(&[json!({"id": 1})], Codec::None, producer)
    };
    let (first_batch, to_partition) = (sequenced(0), format!("{RECORDS}?partition=0"));
    let send_all = async || {
        let batches = api.post_as(&to_partition, BATCHES, first_batch.clone());
        let mut all = vec![batches.await.ok()];
        for (key, path, body) in requests {
            all.push(api.post_under(key, path, body).await.ok());
        }
        all
    };
    let originals = send_all().await;
    // The records are encoded differently now, and then they are invalid.
    api.registered("orders", order(&[note_field()])).await;
    assert_eq!(send_all().await, originals);
    api.registered("strings", avro(json!("string"))).await;
    api.bind("orders", "strings").await;
    assert_eq!(send_all().await, originals);
    for (key, path, body) in requests {
        let reply = api.post_under(&format!("new-{key}"), path, body).await;
        assert_eq!(reply.refused(&["record 0: "])["outcome"], "refused");
    }
    let next = api.post_as(&to_partition, BATCHES, sequenced(1)).await;
    next.refused(&["record 0: "]);
    assert_eq!(api.count("orders").await, 5);
}

#[tokio::test]
async fn dead_letters_are_never_refused_and_only_genuine_ones_skip_the_check_on_redrive() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    api.create("orders", json!({})).await;
    api.create("dead", json!({})).await;
    api.post(PUBLISH, json!({"old": true})).await.ok();
    let headers = json!({
        "dead-letter-queue": "jobs", "dead-letter-topic": "orders",
        "dead-letter-partition": "0", "dead-letter-offset": "0",
    });
    let made_up = json!([{"value": {"made_up": true}, "headers": headers}]);
    api.post("/v1/topics/dead/records", made_up).await.ok();
    api.registered("orders", order(&[])).await;
    api.bind("orders", "orders").await;
    api.bind("dead", "orders").await;
    let queue = json!({"topics": ["orders"], "dead_letter": "dead"});
    api.put("/v1/queues/jobs", queue).await.ok();
    let acquired = api.post("/v1/queues/jobs/acquire", json!({"wait": "30s"}));
    let token = acquired.await.ok()["messages"][0]["token"].clone();
    let reject = json!({"reject": [{"token": token, "reason": "old"}]});
    api.post("/v1/queues/jobs/acknowledge", reject).await.ok();
    wait_until("the dead letter", || async { api.count("dead").await == 2 }).await;

    let redrive = async || api.post("/v1/queues/jobs/redrive", json!({})).await;
    assert_eq!(redrive().await.ok()["redriven"], 1);
    redrive().await.refused(&["does not match subject"]);
    api.delete(SCHEMA).await.ok();
    assert_eq!(redrive().await.ok()["redriven"], 1);
    let all = api.get(&format!("{RECORDS}?redriven=true")).await.ok();
    assert_eq!(
        json!(each(&all["records"], "value")),
        json!([{"old": true}, {"old": true}, {"made_up": true}])
    );
}

#[tokio::test]
async fn json_within_strings_cannot_exceed_the_bound_on_nesting() {
    let node = Node::start().await;
    let api = Caller::anonymous(&node);
    let schema = json!({"schemaType": "JSON", "schema": r#"{"type":"array"}"#});
    api.bound_topic("orders", schema).await;
    // `serde_json::Value` parses the string under this key, with a new bound on nesting each time.
    let nested = (0..100).fold("0".to_owned(), |inner, _| {
        let inner = inner.replace('\\', "\\u005c").replace('"', "\\u0022");
        let (open, close) = ("[".repeat(50), "]".repeat(50));
        format!("{open}{{\"$serde_json::private::RawValue\":\"{inner}\"}}{close}")
    });
    let settings = format!("{{\"retention_ms\":{nested}}}");
    let headers = [("content-type", super::JSON)];
    let patched = api.send(
        reqwest::Method::PATCH,
        "/v1/topics/orders",
        &headers,
        settings,
    );
    patched.await.refused(&[]);
    let published = api.post_as(PUBLISH, super::JSON, nested).await;
    published.refused(&["a key may not start with"]);
}
