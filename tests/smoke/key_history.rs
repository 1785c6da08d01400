//! What a page gets when it loads or resumes the history of its key.

use std::time::{Duration, SystemTime};

use reqwest::Method;
use serde_json::{Value, json};

use crate::support::caller::{Caller, Reply};
use crate::support::server::Server;
use crate::support::{eventually, require};

const RECORDS: &str = "/v1/topics/t/records";

/// Returns in a later millisecond than that of the append.
async fn write(api: &Caller, records: Value) {
    api.post(RECORDS, records).await.success();
    let later = SystemTime::now() + Duration::from_millis(2);
    eventually("a later time", async || {
        require(later < SystemTime::now(), "too early")
    })
    .await;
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
    api.create("t", json!({"partitions": 2, "compression": "zstd"}))
        .await;
    // Each partition gets one batch with records of several times, as after a merge.
    let words = ["one", "two", "three", "four", "five"];
    let records = [1, 0, 0, 1, 0].into_iter().zip(words).zip(1000..).map(|((partition, word), time)| {
        json!({"key": "k", "value": word, "partition": partition, "timestamp": time})
    });
    write(api, records.collect()).await;
    assert_eq!(api.get(&format!("{RECORDS}?key=k")).await.values(), words);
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
        let gap = "event: gap\nid: 0:2\ndata: {\"partition\":0,\"from\":0,\"to\":2}\n\n";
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
