//! What a page gets when it loads or resumes the history of its key.

mod drill;
mod streams;

use std::time::{Duration, SystemTime};

use pilgrimage::api::v1::BATCHES;
use pilgrimage::record::Header;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::server::Server;
use crate::support::{eventually, require};

const RECORDS: &str = "/v1/topics/t/records";

/// Returns in a later millisecond than that of the append.
async fn write(api: &Caller, records: Value) {
    api.post(RECORDS, records).await.success();
    pass_a_millisecond().await;
}

async fn pass_a_millisecond() {
    let later = SystemTime::now() + Duration::from_millis(2);
    eventually("a later time", async || {
        require(later < SystemTime::now(), "too early")
    })
    .await;
}

async fn alter(api: &Caller, settings: Value) {
    Reply::to(api.request(Method::PATCH, "/v1/topics/t").json(&settings))
        .await
        .success();
}

#[tokio::test]
async fn a_history_keeps_its_order_through_growth_and_chosen_partitions() {
    let server = Server::start().await;
    let api = &server.admin;
    api.create("t", json!({"partitions": 1})).await;
    let keys = ["a", "b", "c", "d", "e", "f"];
    let words = ["one", "two", "three", "four", "five", "six"];
    for (partitions, word) in (2..).zip(&words[..3]) {
        let records = keys.map(|key| json!({"key": key, "value": word}));
        write(api, json!(records)).await;
        let grow = api.request(Method::PATCH, "/v1/topics/t");
        Reply::to(grow.json(&json!({"partitions": partitions})))
            .await
            .success();
    }
    for (partition, word) in [3, 0, 3].into_iter().zip(&words[3..]) {
        // An import keeps timestamps that are older than the growth.
        let records = keys.map(
            |key| json!({"key": key, "value": word, "partition": partition, "timestamp": 1000}),
        );
        write(api, json!(records)).await;
    }
    for key in keys {
        for query in ["limit=100", "limit=1", "max_bytes=1", "decode=true&limit=2"] {
            let (mut from, mut read) = ("earliest".to_owned(), Vec::new());
            loop {
                let page = api
                    .get(&format!("{RECORDS}?key={key}&{query}&from={from}"))
                    .await;
                read.extend(page.values());
                if page.field("next") == from {
                    break;
                }
                from = page.field("next");
            }
            assert_eq!(read, words, "{key} with {query}");
        }
        let mut stream = api.events(&format!("{RECORDS}?key={key}&limit=6")).await;
        stream.receive("six").await;
        let places = words.map(|word| stream.received.find(word).unwrap());
        assert!(places.is_sorted(), "{}", stream.received);
    }
}

#[tokio::test]
async fn the_records_of_merged_batches_take_turns_by_their_timestamps() {
    let server = Server::start().await;
    let api = &server.admin;
    api.create("t", json!({"partitions": 2, "segment_bytes": 4096}))
        .await;
    let words = ["one", "two", "three", "four", "five"];
    for (partition, word) in [1, 0, 0, 1, 0].into_iter().zip(words) {
        write(
            api,
            json!([{"key": "k", "value": word, "partition": partition}]),
        )
        .await;
    }
    for partition in [0, 1, 0, 1] {
        write(
            api,
            json!([{"value": "x".repeat(5000), "partition": partition}]),
        )
        .await;
    }
    alter(api, json!({"compression": "zstd"})).await;
    for partition in 0..2 {
        eventually("a merged batch", async || {
            let read = api.request(
                Method::GET,
                &format!("/v1/topics/t/partitions/{partition}/records"),
            );
            let batches = read.header("accept", BATCHES).send().await.unwrap();
            let first = Header::parse(&batches.bytes().await.unwrap()).unwrap();
            require(1 < first.record_count, "a single record")
        })
        .await;
    }
    for compression in ["zstd", "producer"] {
        alter(api, json!({"compression": compression})).await;
        assert_eq!(api.get(&format!("{RECORDS}?key=k")).await.values(), words);
    }
}

#[tokio::test]
async fn a_slow_clock_does_not_reorder_the_history_of_a_topic_that_may_merge_batches() {
    let server = Server::start().await;
    let api = &server.admin;
    api.create("t", json!({"partitions": 2, "compression": "zstd"}))
        .await;
    let words = ["one", "two", "three", "four"];
    for (word, partition) in words.into_iter().zip([1, 0, 1, 0]) {
        write(api, json!([{"key": "k", "value": word, "partition": partition, "timestamp": 1000 + partition}])).await;
    }
    assert_eq!(api.get(&format!("{RECORDS}?key=k")).await.values(), words);
}

#[tokio::test]
async fn the_position_of_a_page_that_has_read_no_record_shows_a_recreated_topic() {
    let server = Server::start().await;
    let api = &server.admin;
    api.topic("t", &["old", "old"]).await;
    api.delete("/v1/topics/t/partitions/0/records?before=2")
        .await
        .success();
    let mut resumed = Vec::new();
    for path in [RECORDS, "/v1/topics/t/partitions/0/records"] {
        for from in ["earliest", "latest", "-1h", "0:1"] {
            let path = format!("{path}?trimmed=skip&from={from}");
            let next = api.get(&path).await.field("next");
            let path = format!("{path}&lastEventId={next}");
            api.get(&path).await.success();
            resumed.push(path);
        }
    }
    api.delete("/v1/topics/t").await.success();
    api.topic("t", &["new", "new", "new"]).await;
    for path in resumed {
        api.get(&path).await.failed(409, "log_truncated");
    }
}

#[tokio::test]
async fn a_page_resumes_as_polyfills_do_and_past_deleted_records() {
    let server = Server::start().await;
    let api = &server.admin;
    api.create("t", json!({"partitions": 1})).await;
    let get = async |query: &str| api.get(&format!("{RECORDS}?{query}")).await;
    let empty = get("trimmed=skip").await.field("next");
    let records = ["one", "two", "three"].map(|it| json!({"key": "k", "value": it}));
    write(api, json!(records)).await;
    for query in [
        "from=earliest&lastEventId=0%3A2",
        "from=0:2&lastEventId=&r=4711",
        "evs_buffer_size_limit=262144&evs_last_event_id=0%3A2",
    ] {
        assert_eq!(get(query).await.values(), ["three"], "{query}");
    }

    api.delete("/v1/topics/t/partitions/0/records?before=2")
        .await
        .success();
    for query in [format!("from={empty}"), format!("from={empty}&key=k")] {
        get(&query).await.expect(410);
        let path = format!("{RECORDS}?{query}&trimmed=skip");
        let page = api.get(&path).await;
        assert_eq!(page.values(), ["three"]);
        assert_eq!(
            page.json()["gaps"],
            json!([{"partition": 0, "from": 0, "to": 2}])
        );
        let mut stream = api.events(&path).await;
        stream.receive("three").await;
        let gap = "event: gap\nid: 0:2@1\ndata: {\"partition\":0,\"from\":0,\"to\":2}\n\n";
        assert!(stream.received.contains(gap), "{}", stream.received);
        let lines = api
            .request(Method::GET, &path)
            .header("accept", "application/x-ndjson");
        Reply::to(lines).await.failed(400, "trimmed=skip");
    }
}

#[tokio::test]
async fn no_refusal_tells_a_page_who_issued_its_token() {
    let server = Server::start().await;
    let admin = &server.admin;
    admin.topic("t", &[]).await;
    let shop = admin.user("shop", &["consumer"]).await;
    let issued = shop
        .post("/v1/tokens", json!({"topic": "t", "key": "k"}))
        .await;
    let page = shop.bearer(&issued.field("token"));
    let limits = json!({"limits": {"bytes_per_second": 1}});
    admin.put("/v1/users/shop", limits).await.success();
    while page.read("t").await.is_success() {}
    let throttled = page.read("t").await.throttled();
    admin.acl("shop deny read topic t").await;
    let denied = page.read("t").await.denied("read topic t");
    admin.delete("/v1/users/shop").await.success();
    for refusal in [throttled, denied, page.read("t").await.unauthorized()] {
        assert!(!refusal.field("detail").contains("shop"), "{refusal:?}");
    }
}
