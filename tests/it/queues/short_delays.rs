//! The refusal of a `deliver-after` that was probably meant in seconds.
//!
//! The unit tests of crates/core/src/record/due.rs check which values are refused.

use reqwest::Method;
use serde_json::json;

use crate::support::caller::Caller;
use crate::support::shell::Shell;

const REFUSAL: &str = "deliver-after must be a duration with a unit";

#[tokio::test]
async fn every_route_refuses_a_short_delay_without_a_unit() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    api.put("/v1/queues/t", json!({"topics": ["t"]}))
        .await
        .success();
    let (json, lines) = ("application/json", "application/x-ndjson");
    let plain = json!({"value": 1});
    let own = json!({"value": 1, "headers": {"deliver-after": "90"}});
    for (record, header) in [(plain, "deliver-after"), (own, "x-other")] {
        let mut requests = vec![
            ("/v1/topics/t/records", json, json!({"records": [record]})),
            (
                "/v1/topics/t/records",
                json,
                json!({"records": vec![&record; 10_000]}),
            ),
            ("/v1/topics/t/records", lines, record.clone()),
            ("/v1/queues/t/jobs", json, json!({"jobs": [record]})),
            (
                "/v1/transactions",
                json,
                json!({"records": {"t": [record]}}),
            ),
        ];
        requests.push(match header {
            "deliver-after" => ("/v1/topics/t/publish", json, json!(1)),
            _ => (
                "/v1/schedules/s",
                json,
                json!({"topic": "t", "cron": "0 0 1 1 *", "record": record}),
            ),
        });
        for (index, (path, kind, body)) in requests.into_iter().enumerate() {
            let method = if path.contains("schedules") {
                Method::PUT
            } else {
                Method::POST
            };
            let headers = [("content-type", kind), (header, "90")];
            let body = body.to_string();
            let reply = api.send(method.clone(), path, &headers, body.clone()).await;
            assert!(reply.body.contains(REFUSAL), "{index}: {path} {header}");
            // Storing the long list would take longer than all other requests.
            if body.len() < 1_000 {
                let headers = [("content-type", kind), (header, "90s")];
                let body = body.replace(r#""90""#, r#""90s""#);
                api.send(method, path, &headers, body).await.success();
            }
        }
    }
}

#[tokio::test]
async fn the_command_fails_with_the_reason_however_long_its_input_is() {
    let shell = Shell::start(&["--partitions", "3"]).await;
    let long = format!("{}\n", "x".repeat(10_000)).repeat(400);
    for input in ["one\n", &long] {
        let feed = |header| shell.feed(&["produce", "t", "-H", header], input.as_bytes());
        let refused = feed("deliver-after=90");
        assert!(refused.err.contains(REFUSAL), "{}", refused.err);
        feed("deliver-after=90s").ok();
    }
}
