//! Traffic that fills the parts for push deliveries.

use std::convert::Infallible;

use axum::body::Body;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use serde_json::json;

use super::site::{Site, record_of};
use crate::support::receiver::{Receiver, status, status_with};
use crate::support::wait_until;

async fn subscribe(site: &Site, name: &str, url: &str, concurrency: u32) {
    let settings = json!({"topics": ["flood"], "start": "earliest", "url": url, "concurrency": concurrency, "timeout": "10m"});
    let path = format!("/v1/subscriptions/{name}");
    site.filler.http.put(&path, settings).await.success();
}

/// Keeps a backlog of records of this size for an endpoint that responds.
async fn keep_busy(site: &Site, endpoint: &Receiver, bytes: usize) {
    subscribe(site, "flood", &endpoint.url, 32).await;
    for written in (0..usize::MAX).step_by(64) {
        site.filler.write("flood", 64, record_of(bytes)).await;
        endpoint.wait("/", written).await;
    }
}

/// It fills its lanes, which are all that one kind of endpoint gets of the connections and their buffers.
pub(super) async fn hanging_endpoint(site: &Site) {
    site.filler.write("flood", 300, record_of(10_000)).await;
    subscribe(site, "flood", &Receiver::start(|_| None).url, 256).await;
    wait_until("the subscription to wait", || async {
        let described = site.filler.http.get("/v1/subscriptions/flood").await;
        described.body.contains("waits for its share")
    })
    .await;
    site.report_full();
}

pub(super) async fn several_hanging_endpoints(site: &Site) {
    site.filler.write("flood", 300, record_of(1)).await;
    for name in ["a", "b", "c", "d", "e"] {
        subscribe(site, name, &Receiver::start(|_| None).url, 256).await;
    }
}

pub(super) async fn endpoint_that_starts_to_hang(site: &Site) {
    let endpoint = Receiver::start(|request| status(200).filter(|_| request.text() == "first"));
    site.filler.http.publish("flood", "first").await.success();
    subscribe(site, "flood", &endpoint.url, 256).await;
    wait_until("the first delivery", || async {
        site.filler.http.get("/v1/subscriptions/flood").await.ok()["delivered"] == 1
    })
    .await;
    site.filler.write("flood", 300, record_of(1)).await;
}

/// Each request needs a new connection, and so a lookup.
pub(super) async fn named_endpoint(site: &Site) {
    let mut endpoint = Receiver::start(|_| status_with(200, "connection", "close"));
    endpoint.url = endpoint.url.replace("127.0.0.1", "localhost");
    keep_busy(site, &endpoint, 1).await;
}

pub(super) async fn large_records(site: &Site) {
    keep_busy(site, &Receiver::start(|_| status(200)), 10_000).await;
}

pub(super) async fn endless_responses(site: &Site) {
    let endpoint = Receiver::start(|_| {
        let begun = stream::iter([Ok::<_, Infallible>("x".repeat(20_000))]);
        Some(Response::new(Body::from_stream(
            begun.chain(stream::pending()),
        )))
    });
    keep_busy(site, &endpoint, 1).await;
}

/// It accepts some records, so that it does not count as down.
pub(super) async fn failing_endpoint(site: &Site) {
    let endpoint = Receiver::start(|request| {
        match request.header("pilgrimage-offset").ends_with(['0', '5']) {
            true => status(200),
            false => status(400),
        }
    });
    keep_busy(site, &endpoint, 1).await;
}
