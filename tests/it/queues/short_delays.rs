//! The refusal of a `deliver-after` that was probably meant in seconds.

use reqwest::Method;
use serde_json::json;

use crate::support::caller::Caller;
use crate::support::shell::Shell;

const REFUSAL: &str = "deliver-after must be a duration with a unit";

#[tokio::test]
async fn every_route_refuses_a_short_delay_without_a_unit_and_no_other() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    api.put("/v1/queues/t", json!({"topics": ["t"]}))
        .await
        .success();
    let (json, lines) = ("application/json", "application/x-ndjson");
    for (delay, is_refused) in [
        ("90", true),
        ("90ms", false),
        ("90s", false),
        ("90000", false),
        ("0", false),
    ] {
        let plain = json!({"value": 1});
        let own = json!({"value": 1, "headers": {"deliver-after": delay}});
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
                let headers = [("content-type", kind), (header, delay)];
                let reply = api.send(method, path, &headers, body.to_string()).await;
                let says = reply.body.contains(REFUSAL);
                assert_eq!(says, is_refused, "{index}: {path} {header}: {delay}");
                if !is_refused {
                    reply.success();
                }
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
