//! Compares every way of reading a key with a scan of its topic, while the topic is rewritten, offloaded and trimmed.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{RECORDS, alter, pass_a_millisecond, write};
use crate::support::caller::{Caller, Reply};
use crate::support::server::Server;
use crate::support::{eventually, require};

async fn start_with_bucket() -> (TempDir, Server) {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    (bucket, Server::start_with(&["--object-store", &url]).await)
}

/// The values of the key `k`, which count its writes.
fn numbers(records: impl IntoIterator<Item = Value>) -> Vec<u64> {
    let own = records.into_iter().filter(|it| it["key"] == "k");
    own.map(|it| it["value"].as_u64().unwrap()).collect()
}

fn sorted(mut numbers: Vec<u64>) -> Vec<u64> {
    numbers.sort_unstable();
    numbers
}

fn of_page(page: &Reply) -> Vec<u64> {
    numbers(page.ok()["records"].as_array().unwrap().clone())
}

fn of_lines(text: &str) -> Vec<u64> {
    numbers(
        text.lines()
            .filter_map(|line| serde_json::from_str(line.trim_start_matches("data: ")).ok()),
    )
}

async fn paged(api: &Caller, query: &str) -> Vec<u64> {
    let (mut from, mut read) = ("earliest".to_owned(), Vec::new());
    loop {
        let page = api.get(&format!("{RECORDS}?{query}&from={from}")).await;
        read.extend(of_page(&page));
        if page.field("next") == from {
            return read;
        }
        from = page.field("next");
    }
}

async fn scan(api: &Caller) -> Vec<u64> {
    sorted(paged(api, "limit=10000").await)
}

/// `last` is the key's newest value, which must still be stored.
async fn compare(api: &Caller, last: u64, context: &str) {
    let token = api
        .post("/v1/tokens", json!({"topic": "t", "key": "k"}))
        .await;
    let page = api.bearer(&token.field("token"));
    loop {
        let expected = scan(api).await;
        let accept = [("accept", "application/x-ndjson")];
        let lines = api
            .send(Method::GET, &format!("{RECORDS}?key=k"), &accept, "")
            .await;
        let mut stream = page.events(RECORDS).await;
        stream.receive(&format!("\"value\":{last}}}\n")).await;
        let trace = api.get("/v1/topics/t/trace?key=k&limit=100").await.ok();
        let traced = numbers(
            trace["records"]
                .as_array()
                .unwrap()
                .iter()
                .map(|it| it["record"].clone()),
        );
        let ways = [
            ("one page", paged(api, "key=k").await),
            ("single records", paged(api, "key=k&limit=1").await),
            (
                "small pages",
                paged(api, "key=k&max_bytes=1&decode=true").await,
            ),
            (
                "polls with a token",
                paged(&page, "limit=3&wait=1ms&trimmed=skip").await,
            ),
            ("lines", of_lines(&lines.body)),
            ("events", of_lines(&stream.received)),
            ("a trace", sorted(traced)),
        ];
        // Compaction or eviction may have run meanwhile.
        if scan(api).await == expected {
            for (way, read) in ways {
                assert_eq!(read, expected, "{way}, {context}");
            }
            return;
        }
    }
}

async fn offload(api: &Caller) {
    alter(api, json!({"cleanup": "delete"})).await;
    alter(api, json!({"local_retention_bytes": 4096})).await;
    api.post("/v1/topics/t/offload", json!({})).await.success();
}

async fn write_at_random(api: &Caller, rng: &mut StdRng, partitions: u32, number: u64) {
    let partition = rng.random_range(0..partitions);
    let mut records = json!([
        {"key": "k", "value": number, "partition": partition},
        {"key": number.to_string(), "value": "x".repeat(rng.random_range(1..2000)), "partition": partition},
    ]);
    let mut request = api.request(Method::POST, RECORDS);
    // A merge keeps only the producer's timestamp, so the producer with the wrong clock writes batches that are not merged.
    if rng.random_ratio(1, 3) {
        records[0]["timestamp"] = rng.random_range(1..1000_u32).into();
        request = request.header("idempotency-key", number);
    }
    Reply::to(request.json(&records)).await.success();
    pass_a_millisecond().await;
}

#[tokio::test]
async fn every_way_of_reading_a_key_gives_the_same_history() {
    let seeds: u64 = std::env::var("PILGRIMAGE_HISTORY_SEEDS").map_or(2, |it| it.parse().unwrap());
    let (_bucket, server) = start_with_bucket().await;
    let api = &server.admin;
    for seed in 0..seeds {
        let (mut rng, mut partitions, mut written) = (StdRng::seed_from_u64(seed), 2, 0);
        api.create(
            "t",
            json!({"partitions": partitions, "segment_bytes": 4096}),
        )
        .await;
        let mut live = api.events(&format!("{RECORDS}?key=k&from=latest")).await;
        let mut steps = vec!["zstd", "producer", "compact", "grow", "trim"];
        let mut context = format!("seed {seed} after");
        loop {
            for _ in 0..4 {
                written += 1;
                write_at_random(api, &mut rng, partitions, written).await;
                live.receive(&format!("\"value\":{written}}}\n")).await;
            }
            compare(api, written, &context).await;
            if steps.is_empty() {
                break;
            }
            let step = steps.swap_remove(rng.random_range(0..steps.len()));
            context = format!("{context} {step}");
            match step {
                "compact" => {
                    alter(api, json!({"cleanup": "compact"})).await;
                    api.post("/v1/topics/t/compact", json!({})).await.success();
                    compare(api, written, &context).await;
                    alter(api, json!({"cleanup": "delete"})).await;
                    // A topic cannot become compacted once records have left the disk.
                    steps.push("offload");
                }
                "offload" => offload(api).await,
                "grow" => {
                    partitions += 1;
                    alter(api, json!({"partitions": partitions})).await;
                }
                "trim" => {
                    let path = "/v1/topics/t/partitions/0/records";
                    let end = api.get(path).await.ok()["high_watermark"].as_u64().unwrap();
                    api.delete(&format!("{path}?before={}", end / 2))
                        .await
                        .success();
                }
                compression => alter(api, json!({"compression": compression})).await,
            }
        }
        assert_eq!(
            of_lines(&live.received),
            Vec::from_iter(1..=written),
            "{context}"
        );
        api.delete("/v1/topics/t").await.success();
    }
}

#[tokio::test]
async fn the_index_of_a_compacted_log_does_not_hide_records_of_the_bucket() {
    let (_bucket, server) = start_with_bucket().await;
    let api = &server.admin;
    api.create("t", json!({"segment_bytes": 4096})).await;
    for number in 1..=3 {
        let filler = json!({"key": format!("other {number}"), "value": "x".repeat(6000)});
        write(api, json!([{"key": "k", "value": number}, filler])).await;
    }
    api.post("/v1/topics/t/offload", json!({})).await.success();
    // Unlike a compaction on request, one in the background leaves the bucket as it is.
    alter(api, json!({"cleanup": "compact"})).await;
    eventually("a compaction", async || {
        require(scan(api).await[0] != 1, "the first value")
    })
    .await;
    compare(api, 3, "on the disk").await;
    offload(api).await;
    eventually("an eviction", async || {
        require(scan(api).await[0] == 1, "the compacted log")
    })
    .await;
    compare(api, 3, "in the bucket").await;
}
