//! What the Rust client does when a shared request fails. The other clients are tested against the same cases.

use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures_util::future::join_all;
use pilgrimage::api::v1::Problem;
use pilgrimage::client::{Client, ProduceOptions, Publish};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::support::receiver::Receiver;

#[derive(Deserialize)]
struct Case {
    case: String,
    /// The responses to the first attempts of the shared request. One without a code is a gateway's.
    failures: Vec<Value>,
    /// `unchanged`, or `in parts` under other keys.
    resent: String,
    /// For each call, `stored` or the outcome of its error.
    calls: Vec<Value>,
}

fn refusal(failure: &Value) -> Response {
    let status = StatusCode::from_u16(failure["status"].as_u64().unwrap() as u16).unwrap();
    let Some(code) = failure.get("code") else {
        return status.into_response();
    };
    let code = serde_json::from_value(code.clone()).unwrap();
    let mut problem = json!(Problem::new(code, "says the test"));
    for (name, value) in failure.as_object().unwrap() {
        problem[name] = value.clone();
    }
    (status, Json(problem)).into_response()
}

fn node_that_fails(failures: Vec<Value>) -> Receiver {
    let attempts = AtomicUsize::new(0);
    Receiver::start(move |request| {
        let stored = json!({"partition": 0, "offset": 0, "timestamp": 1, "durability": "fsync"});
        if request.uri.path().ends_with("/publish") {
            return Some(Json(stored).into_response());
        }
        if let Some(failure) = failures.get(attempts.fetch_add(1, Ordering::SeqCst)) {
            return Some(refusal(failure));
        }
        let records = vec![stored; request.json()["records"].as_array().unwrap().len()];
        Some(Json(json!({"records": records, "durability": "fsync"})).into_response())
    })
}

#[tokio::test]
async fn a_failed_request_has_the_outcomes_that_all_clients_share() {
    let cases: Vec<Case> = serde_json::from_str(include_str!("../../../sdk/sharing.json")).unwrap();
    for case in cases {
        let node = node_that_fails(case.failures);
        let client = Client::new(&node.url).unwrap();
        let (topic, options) = ("t".parse().unwrap(), ProduceOptions::default());
        let record = Publish {
            key: Some("k".into()),
            ..Publish::new("value")
        };
        // The first call goes alone, and the others gather behind it.
        let calls = (0..=case.calls.len()).map(|_| client.publish(&topic, &record, &options));
        let results = join_all(calls).await.into_iter().skip(1);
        let outcomes =
            results.map(|it| it.map_or_else(|error| json!(error.outcome()), |_| json!("stored")));
        assert_eq!(Vec::from_iter(outcomes), case.calls, "{}", case.case);

        let shared = node.at("/v1/topics/t/records");
        let (first, later) = shared.split_first().unwrap();
        let key = first.header("idempotency-key");
        let is_as_expected = match case.resent.as_str() {
            "unchanged" => {
                !later.is_empty()
                    && node.at("/v1/topics/t/publish").len() == 1
                    && later
                        .iter()
                        .all(|it| it.header("idempotency-key") == key && it.body == first.body)
            }
            _ => later
                .iter()
                .all(|it| it.header("idempotency-key") != key && it.body.len() < first.body.len()),
        };
        assert!(is_as_expected, "{}: not {}", case.case, case.resent);
    }
}
