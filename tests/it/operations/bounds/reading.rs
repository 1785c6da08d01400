//! Traffic that fills the parts for connections and reads.

use std::future::pending;

use futures_util::future::join_all;
use pilgrimage_kafka_wire::messages::{ApiVersionsRequest, FetchRequest, FetchRequestPartition};
use pilgrimage_kafka_wire::testing::compressed;
use pilgrimage_kafka_wire::{Compression, ErrorCode};
use reqwest::Method;
use serde_json::json;

use super::site::{FLOOD, Site, keep_sending, record_of};
use crate::support::caller::Caller;
use crate::support::kafka::{Message, batch, fetch, text};

pub(super) async fn unread_responses(site: &Site) {
    site.filler.write("flood", 1, record_of(200_000)).await;
    let path = format!("{FLOOD}?from=earliest");
    let _unread = join_all((0..8).map(|_| site.filler.get_over_http2(&path).send())).await;
    pending().await
}

pub(super) async fn concurrent_reads(site: &Site) {
    site.filler.write("flood", 100, record_of(4_000)).await;
    keep_sending(4, async || {
        drop(site.filler.http.read("flood").await.success())
    })
    .await;
}

pub(super) async fn cold_reads(site: &Site) {
    let http = &site.filler.http;
    http.create("cold", json!({"local_retention_bytes": 0}))
        .await;
    site.filler.write("cold", 100, record_of(4_000)).await;
    http.post("/v1/topics/cold/offload", json!({}))
        .await
        .success();
    keep_sending(4, async || drop(http.read("cold").await)).await;
}

pub(super) async fn idle_connections(site: &Site) {
    let mut held = Vec::new();
    for _ in 0..40 {
        held.push(site.filler.kafka().await);
    }
    pending().await
}

pub(super) async fn long_polls(site: &Site) {
    let path = format!("{FLOOD}?from=latest&wait=60s");
    join_all((0..40).map(|_| site.filler.get_over_http2(&path).send())).await;
}

pub(super) async fn web_pages(site: &Site) {
    let (browser, mut held) = (Caller::anonymous(&site.node), Vec::new());
    for key in 0..50 {
        let page = site.filler.page("flood", &key.to_string()).await;
        let request = browser.request(Method::GET, &page);
        held.push(request.header("accept", "text/event-stream").send().await);
    }
    pending().await
}

pub(super) async fn bursts_for_one_key(site: &Site) {
    let mut reader = site.filler.http.events(&format!("{FLOOD}?key=k")).await;
    loop {
        let burst = json!([record_of(7_000), record_of(7_000), record_of(7_000), {"key": "k", "value": "the end"}]);
        site.filler.http.post(FLOOD, burst).await.success();
        reader.receive("the end").await;
        reader.received.clear();
    }
}

pub(super) async fn key_lookups(site: &Site) {
    for topic in (0..6).map(|number| format!("keys-{number}")) {
        site.filler.http.topic(&topic, &[]).await;
        site.filler.write(&topic, 1_200, record_of(1)).await;
        let path = format!("/v1/topics/{topic}/records?from=earliest&key=absent");
        assert_eq!(site.filler.http.get(&path).await.values(), [""; 0]);
    }
}

pub(super) async fn fetch_sessions(site: &Site) {
    site.filler
        .http
        .create("wide", json!({"partitions": 4}))
        .await;
    let mut request = FetchRequest {
        session_epoch: 0,
        ..fetch("wide", 0, 0)
    };
    let wanted = |partition| FetchRequestPartition {
        partition,
        ..Default::default()
    };
    request.topics[0].partitions = (0..4).map(wanted).collect();
    let mut held = Vec::new();
    for _ in 0..40 {
        let mut consumer = site.filler.kafka().await;
        assert_eq!(consumer.call(&request).await.error_code, ErrorCode::NONE);
        held.push(consumer);
    }
    pending().await
}

pub(super) async fn parts_of_batches(site: &Site) {
    for _ in 0..30 {
        site.filler.write("flood", 50, record_of(200)).await;
    }
    keep_sending(1, async || {
        for from in (0..30).map(|batch| 50 * batch) {
            let page = format!("/v1/topics/flood/partitions/0/records?from={from}&limit=1");
            site.filler.http.get(&page).await.success();
        }
    })
    .await;
}

/// Java consumers get no zstd.
pub(super) async fn recompressed_fetches(site: &Site) {
    let mut kafka = site.filler.kafka().await;
    let java = ApiVersionsRequest {
        client_software_name: "apache-kafka-java".into(),
        client_software_version: "4.0.0".into(),
    };
    kafka.call(&java).await;
    let value = String::from_iter((0..400).map(|number| format!("{number:>40}")));
    // A batch stays compressed only if its records have timestamps.
    let message = Message {
        timestamp: Some(1_790_000_000_000),
        ..text(&value)
    };
    let records = compressed(Compression::Zstd, batch(None, &[message]));
    for offset in 0..60 {
        assert_eq!(
            kafka.produce("flood", records.clone()).await.error_code,
            ErrorCode::NONE
        );
        kafka.fetch("flood", offset).await;
    }
}

/// Each key has a batch of its own, so each round of the fair queue reads all batches.
pub(super) async fn scattered_jobs(site: &Site) {
    let filler = &site.filler;
    filler
        .http
        .put("/v1/queues/flood", json!({"fair": true}))
        .await
        .success();
    for key in 0..20 {
        let job = json!({"key": key.to_string(), "value": "x".repeat(200)});
        filler.write("flood", 50, job).await;
    }
    for _ in 0..50 {
        let tokens = filler.acquire("flood", 20).await;
        assert_eq!(
            filler.acknowledge("flood", json!({"accept": tokens})).await,
            0
        );
    }
}

pub(super) async fn many_segments(site: &Site) {
    let filler = &site.filler;
    filler
        .http
        .create("short", json!({"segment_bytes": 4096}))
        .await;
    for _ in 0..70 {
        filler.write("short", 2, record_of(2_500)).await;
    }
    for offset in (1..140).step_by(2) {
        let path = format!("/v1/topics/short/records?from=0:{offset}&limit=1");
        assert_eq!(filler.http.get(&path).await.values().len(), 1);
    }
}
