//! What Fetch and ListOffsets return, and that HTTP returns the same.

use pilgrimage_kafka_wire::messages::*;
use pilgrimage_kafka_wire::{Batches, ErrorCode};
use serde_json::json;

use super::Server;
use crate::support::caller::Caller;
use crate::support::kafka::{Message, batch, fetch, fetched, messages, text, values};
use crate::support::wait_until;

const FETCHES: &str = "pilgrimage_kafka_requests_total{api=\"Fetch\"}";

/// The lag of a group at this offset, on which its description and the list of groups agree.
async fn lag_at(server: &Server, offset: i64) -> u64 {
    server.commit("g", offset, -1).await;
    let described = server.http.get("/v1/groups/g").await.json();
    let listed = server.http.get("/v1/groups").await.json();
    assert_eq!(described["lag"], listed["groups"][0]["lag"]);
    described["lag"].as_u64().unwrap()
}

#[tokio::test]
async fn records_are_equal_through_both_protocols_in_both_directions() {
    let server = Server::start().await;
    let (http, mut kafka) = (&server.http, server.connect().await);
    let header = |name: &str, value: Option<&[u8]>| (name.to_owned(), value.map(Vec::from));
    let sent = [
        Message {
            timestamp: Some(1_700_000_000_123),
            key: Some(b"k".into()),
            value: Some(br#"{"a": 1}"#.into()),
            headers: vec![
                header("content-type", Some(b"application/json")),
                header("twice", Some(b"1")),
                header("null", None),
                header("twice", Some(b"")),
                header("binary", Some(b"\x00\xff")),
            ],
        },
        Message {
            timestamp: Some(5),
            key: Some(b"\xff".into()),
            ..Message::default()
        },
        Message {
            timestamp: Some(0),
            key: Some(Vec::new()),
            ..text("")
        },
    ];
    let expected: Vec<_> = (0..).zip(sent.clone()).collect();
    http.topic("there", &[]).await;
    kafka.produce("there", batch(None, &sent)).await;
    assert_eq!(messages(&kafka.fetch("there", 0).await), expected);

    let read = http.read("there").await;
    assert_eq!(read.json()["records"][0]["value"], json!({"a": 1}));
    assert!(read.body.contains("null;null"), "{}", read.body);
    // As text, because parsing would respell the value.
    http.topic("back", &[]).await;
    let page: std::collections::HashMap<String, Box<serde_json::value::RawValue>> =
        serde_json::from_str(&read.body).unwrap();
    let (json, records) = (
        [("content-type", "application/json")],
        page["records"].get().to_owned(),
    );
    let api = Caller::anonymous(&server.node);
    api.send(
        reqwest::Method::POST,
        "/v1/topics/back/records",
        &json,
        records,
    )
    .await
    .ok();
    assert_eq!(messages(&kafka.fetch("back", 0).await), expected);
}

#[tokio::test]
async fn a_gap_at_the_end_of_the_log_is_spanned_by_a_batch() {
    let server = Server::start().await;
    let api = Caller::anonymous(&server.node);
    api.create_compacted("t", json!({"tombstone_retention_ms": 0}))
        .await;
    api.write("t", &[("a", Some("kept")), ("b", Some("removed"))])
        .await;
    api.write("t", &[("b", None)]).await;
    wait_until("the tombstone to be removed", || async {
        api.compact("t").await;
        api.records("t", 0).await == json!([[0, "a", "kept"]])
    })
    .await;

    let mut kafka = server.connect().await;
    let (mut offset, mut read) = (0, Vec::new());
    while offset < 3 {
        let fetched = kafka.fetch("t", offset).await;
        read.extend(values(&fetched));
        let last = Batches::new(fetched.records.unwrap().into())
            .last()
            .expect("a consumer would hang");
        offset = last.unwrap().last_offset() + 1;
    }
    assert_eq!((offset, read), (3, vec!["kept".to_owned()]));
    let inside = kafka.fetch("t", 2).await;
    let batch = Batches::new(inside.records.unwrap().into())
        .next()
        .unwrap()
        .unwrap();
    assert_eq!(
        (
            inside.high_watermark,
            batch.record_count,
            batch.last_offset()
        ),
        (3, 0, 2)
    );

    let older = fetched(kafka.call_in(10, &fetch("t", 1, 0)).await);
    assert_eq!((older.high_watermark, older.records.unwrap().len()), (1, 0));
    assert_eq!(kafka.offset("t", -1).await.offset, 3);
    assert_eq!((lag_at(&server, 0).await, lag_at(&server, 1).await), (1, 0));
}

#[tokio::test]
async fn a_queue_gets_kafka_records_and_its_redriven_copies_are_skipped() {
    let server = Server::start().await;
    let (http, mut kafka) = (&server.http, server.connect().await);
    http.topic("t", &[]).await;
    // With more headers than a dead letter holds.
    let job = Message {
        headers: vec![("h".into(), None); 100],
        ..text("job")
    };
    kafka.produce("t", batch(None, &vec![job; 5])).await;
    let acquired = http
        .post("/v1/queues/q/acquire", json!({"topics": ["t"], "max": 5}))
        .await
        .success();
    assert_eq!(acquired.each("messages", "value"), ["job"; 5]);
    let tokens = acquired.each("messages", "token");
    let reject = json!({"reject": Vec::from_iter(tokens.iter().map(|it| json!({"token": it})))});
    http.post("/v1/queues/q/acknowledge", reject)
        .await
        .success();
    http.post("/v1/queues/q/redrive", json!({})).await.success();

    let all = http.get("/v1/topics/t/records?redriven=true").await;
    assert_eq!(all.values().len(), 10);

    let fetched = kafka.fetch("t", 0).await;
    assert_eq!((fetched.high_watermark, values(&fetched).len()), (5, 5));
    let last = Batches::new(fetched.records.unwrap().into())
        .last()
        .unwrap();
    assert_eq!(last.unwrap().last_offset(), 4);
    for offset in [5, 10] {
        let at_end = kafka.fetch("t", offset).await;
        assert_eq!(
            (at_end.high_watermark, at_end.records.unwrap().len()),
            (offset, 0)
        );
        assert_eq!(lag_at(&server, offset).await, 0);
    }
    assert_eq!(kafka.offset("t", -1).await.offset, 5);

    http.publish("t", "next").await.success();
    assert_eq!(values(&kafka.fetch("t", 5).await), ["next"]);
    assert_eq!(kafka.offset("t", -1).await.offset, 11);
}

#[tokio::test]
async fn the_greatest_timestamp_is_that_of_its_first_record() {
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    let mut kafka = server.connect().await;
    assert_eq!(kafka.offset("t", -3).await.offset, -1);
    for times in [[5, 8], [7, 9], [9, 0]] {
        let records = times.map(|time| Message {
            timestamp: Some(time),
            ..text("")
        });
        kafka.produce("t", batch(None, &records)).await;
    }
    let found = kafka.offset("t", -3).await;
    assert_eq!((found.offset, found.timestamp), (3, 9));
}

#[tokio::test]
async fn a_waiting_fetch_ends_with_a_record_or_with_the_shutdown() {
    let mut server = Server::start().await;
    server.http.topic("t", &[]).await;
    let mut kafka = server.connect().await;
    kafka.send(&fetch("t", 0, 60_000)).await;
    wait_until("the fetch", || async { server.metric(FETCHES).await == 1 }).await;
    server.http.publish("t", "a").await.success();
    assert_eq!(values(&fetched(kafka.receive().await)), ["a"]);

    kafka.send(&fetch("t", 1, 60_000)).await;
    wait_until("the fetch", || async { server.metric(FETCHES).await == 2 }).await;
    assert!(server.node.terminate().success());
    assert_eq!(values(&fetched(kafka.receive().await)), [""; 0]);
    assert_eq!(kafka.frame().await, None);
}

#[tokio::test]
async fn offsets_are_found_by_time_and_a_fetch_returns_at_least_one_record() {
    let server = Server::start().await;
    server.http.topic("t", &[]).await;
    let mut kafka = server.connect().await;
    let at = |time: i64| Message {
        timestamp: Some(time),
        ..text(&time.to_string())
    };
    kafka
        .produce("t", batch(None, &[at(100), at(200), at(300)]))
        .await;
    for (timestamp, expected) in [
        (-2, (0, -1)),
        (-1, (3, -1)),
        (-3, (2, 300)),
        (-4, (0, -1)),
        (150, (1, 200)),
        (301, (-1, -1)),
    ] {
        let found = kafka.offset("t", timestamp).await;
        assert_eq!(
            (found.error_code, (found.offset, found.timestamp)),
            (ErrorCode::NONE, expected)
        );
    }

    let tiny = FetchRequest {
        max_bytes: 1,
        ..fetch("t", 1, 0)
    };
    assert_eq!(values(&fetched(kafka.call(&tiny).await)), ["200"]);
    for (topic, offset, code) in [
        ("t", 3, 0),
        ("t", 4, 1),
        ("t", -1, 1),
        ("other", 0, 3),
        ("__groups", 0, 17),
    ] {
        assert_eq!(
            kafka.fetch(topic, offset).await.error_code.0,
            code,
            "{topic} {offset}"
        );
    }
}

#[tokio::test]
async fn a_client_can_give_up_a_session_from_another_broker() {
    let server = Server::start().await;
    server.http.topic("t", &["a"]).await;
    let mut kafka = server.connect().await;
    for (session_epoch, expected) in [(3, (70, 0)), (0, (0, 1)), (-1, (0, 1))] {
        let request = FetchRequest {
            session_id: 7,
            session_epoch,
            ..fetch("t", 0, 0)
        };
        let response = kafka.call(&request).await;
        assert_eq!((response.error_code.0, response.responses.len()), expected);
    }
}
