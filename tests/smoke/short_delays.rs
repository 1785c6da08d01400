//! The warning about a `deliver-after` that was probably meant in seconds.

use reqwest::Method;
use serde_json::json;

use crate::support::caller::Caller;
use crate::support::shell::Shell;

const WARNING: &str = "deliver-after has no unit, so it counts milliseconds";

#[tokio::test]
async fn every_route_warns_of_a_short_delay_without_a_unit_and_of_no_other() {
    let shell = Shell::start(&[]).await;
    let api = Caller::anonymous(&shell.node);
    api.put("/v1/queues/t", json!({"topics": ["t"]}))
        .await
        .success();
    let (json, lines) = ("application/json", "application/x-ndjson");
    for (delay, is_warned) in [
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
                let reply = api
                    .send(method, path, &headers, body.to_string())
                    .await
                    .success();
                let count = reply.header("pilgrimage-warning").matches(WARNING).count();
                assert_eq!(
                    count,
                    usize::from(is_warned),
                    "{index}: {path} {header}: {delay}"
                );
            }
        }
    }
}

#[tokio::test]
async fn the_command_warns_once_however_long_its_input_is() {
    let shell = Shell::start(&["--partitions", "3"]).await;
    let long = format!("{}\n", "x".repeat(10_000)).repeat(400);
    for input in ["one\n", &long] {
        for (header, count) in [("deliver-after=90", 1), ("deliver-after=90s", 0)] {
            let ran = shell.feed(&["produce", "t", "-H", header], input.as_bytes());
            ran.ok();
            assert_eq!(ran.err.matches(WARNING).count(), count, "{}", ran.err);
        }
    }
}
