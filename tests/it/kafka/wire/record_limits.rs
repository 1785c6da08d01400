//! Kafka's rules for headers and timestamps, where they differ from those of HTTP.

use pilgrimage_kafka_wire::messages::IncrementalAlterConfigsRequestConfig as Edit;
use pilgrimage_kafka_wire::{Batches, ErrorCode, TimestampType};

use super::Server;
use super::admin::create;
use super::alter::edit;
use crate::support::kafka::{Message, batch, messages, produce, text, values};

#[tokio::test]
async fn any_headers_are_stored_and_http_clients_still_read_the_record() {
    let server = Server::start().await;
    let mut kafka = server.connect().await;
    kafka
        .call(&create("t", 1, &[("cleanup.policy", "compact")]))
        .await;
    let odd = [
        ("", 1),
        ("a\nb", 1),
        ("deliver", 3),
        ("content-type", 500_000),
    ];
    let odd = odd.map(|(name, len)| (name.to_owned(), Some(vec![b'x'; len])));
    let many = (0..).map(|n| (format!("h{n}"), Some(Vec::new())));
    let mut sent = Message {
        timestamp: Some(1),
        key: Some(b"k".into()),
        headers: odd.into_iter().chain(many).take(65_537).collect(),
        ..text("v")
    };
    let refused = kafka
        .produce("t", batch(None, std::slice::from_ref(&sent)))
        .await;
    assert_eq!(refused.error_code, ErrorCode::INVALID_RECORD);
    sent.headers.pop();
    kafka
        .produce("t", batch(None, std::slice::from_ref(&sent)))
        .await;
    assert!(messages(&kafka.fetch("t", 0).await) == [(0, sent)]);

    let page = server.http.read("t").await.json();
    assert_eq!(
        page["records"][0]["headers"].as_array().unwrap().len(),
        65_536
    );
    let raw = server.http.get("/v1/topics/t/keys?key=k").await.success();
    assert_eq!(
        (raw.body.as_str(), raw.header("pilgrimage-header-deliver")),
        ("v", "xxx")
    );
    let acquired = server
        .http
        .post("/v1/queues/t/acquire", serde_json::json!({}))
        .await;
    assert_eq!(acquired.each("messages", "token").len(), 1);
}

#[tokio::test]
async fn a_tolerance_limits_create_times_and_records_keep_their_timestamp_type() {
    let server = Server::start().await;
    let mut kafka = server.connect().await;
    kafka
        .call(&create(
            "t",
            1,
            &[("message.timestamp.after.max.ms", "1000")],
        ))
        .await;
    let at = |time| {
        batch(
            None,
            &[Message {
                timestamp: Some(time),
                ..text("")
            }],
        )
    };
    for (time, code) in [(1 << 45, 32), (-5, 32), (5, 0)] {
        assert_eq!(kafka.produce("t", at(time)).await.error_code.0, code);
    }
    kafka
        .call(&edit(
            "t",
            &[("message.timestamp.type", Edit::SET, Some("LogAppendTime"))],
        ))
        .await;
    kafka.produce("t", at(1 << 45)).await;
    let batches = Batches::new(kafka.fetch("t", 0).await.records.unwrap().into());
    assert_eq!(
        Vec::from_iter(batches.map(|it| it.unwrap().timestamp_type)),
        [TimestampType::CreateTime, TimestampType::LogAppendTime]
    );
}

#[tokio::test]
async fn a_delay_that_queues_would_not_honour_is_refused() {
    let server = Server::start().await;
    let mut kafka = server.connect().await;
    kafka
        .call(&create("t", 1, &[("retention.ms", "86400000")]))
        .await;
    for (name, value, code) in [
        ("deliver-after", "1M", ErrorCode::INVALID_RECORD),
        ("deliver-after", "30d", ErrorCode::INVALID_RECORD),
        ("deliver-at", "1798300000", ErrorCode::INVALID_RECORD),
        ("deliver-after", "90", ErrorCode::INVALID_RECORD),
        ("deliver-after", "PT1H", ErrorCode::INVALID_RECORD),
        ("deliver-after", "1:00:00", ErrorCode::INVALID_RECORD),
        ("deliver-at", "lunch", ErrorCode::INVALID_RECORD),
        ("deliver-after", "1m", ErrorCode::NONE),
        ("deliver-after", "90000", ErrorCode::NONE),
    ] {
        let sent = Message {
            headers: vec![(name.to_owned(), Some(value.as_bytes().to_vec()))],
            ..text("v")
        };
        let produced = kafka.produce("t", batch(None, &[sent])).await;
        assert_eq!(produced.error_code, code, "{name}: {value}");
    }
    let refused = server.metric("pilgrimage_kafka_unreadable_delays_total");
    assert_eq!(refused.await, 3);
}

#[tokio::test]
async fn a_record_within_max_message_bytes_but_above_the_cap_is_told_the_cap() {
    let server = Server::start().await;
    let mut kafka = server.connect().await;
    kafka
        .call(&create("t", 1, &[("max.message.bytes", "104857600")]))
        .await;
    server.http.topic("small", &[]).await;
    for (version, mebibytes) in [(12, 17), (12, 33), (8, 33)] {
        let mut request = produce("t", -1, batch(None, &[text(&"x".repeat(mebibytes << 20))]));
        let small = produce("small", -1, batch(None, &[text("a")]));
        request.topic_data.extend(small.topic_data);
        let responses = kafka.call_in(version, &request).await.responses;
        let [large, small] = [0, 1].map(|at| &responses[at].partition_responses[0]);
        assert_eq!(
            (large.error_code, small.error_code),
            (ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::NONE)
        );
        let message = large.error_message.as_ref().unwrap();
        assert!(message.contains("at most 16777216 bytes"), "{message}");
    }
    assert_eq!(values(&kafka.fetch("small", 0).await), ["a"; 3]);
    server.logs("even if max.message.bytes is higher").await;
}
