//! What small requests make the node write belongs to their user.

use reqwest::Method;
use serde_json::json;

use super::{debt, set_limits, start};
use crate::support::caller::{Caller, Reply};
use crate::support::wait_until;

#[tokio::test]
async fn records_count_against_the_quota_when_they_are_larger_than_their_request() {
    let (server, _) = start().await;
    let (admin, large) = (&server.admin, "x".repeat(15_000));
    admin.topic("jobs", &[&large]).await;
    let token = admin
        .post("/v1/queues/jobs/acquire", json!({}))
        .await
        .each("messages", "token")
        .remove(0);
    admin
        .post(
            "/v1/queues/jobs/acknowledge",
            json!({"reject": [{"token": token, "reason": "no"}]}),
        )
        .await
        .success();
    admin
        .put(
            "/v1/schedules/s",
            json!({"topic": "jobs", "record": {"value": large}, "cron": "0 0 29 2 *"}),
        )
        .await
        .success();

    let (json, record) = ("application/json", json!({"value": "v"}));
    for (name, path, kind, body) in [
        ("list", "/v1/topics/jobs/records", json, json!([record])),
        (
            "lines",
            "/v1/topics/jobs/records",
            "application/x-ndjson",
            record.clone(),
        ),
        (
            "transaction",
            "/v1/transactions",
            json,
            json!({"records": {"jobs": [record]}}),
        ),
        ("redrive", "/v1/queues/jobs/redrive", json, json!({})),
        ("run", "/v1/schedules/s/run", json, json!({})),
    ] {
        let user = admin.user(name, &["admin"]).await;
        set_limits(admin, name, json!({"bytes_per_second": 10})).await;
        let request = user
            .request(Method::POST, path)
            .header("content-type", kind)
            .header("pilgrimage-header-large", &large);
        Reply::to(request.body(body.to_string())).await.success();
        assert!((1400..1700).contains(&debt(&user).await), "{name}");
    }
}

#[tokio::test]
async fn the_idempotency_key_of_a_run_belongs_to_its_user() {
    let (server, _) = start().await;
    server.admin.topic("jobs", &[]).await;
    let post = |user: &Caller, path: &str| {
        Reply::to(
            user.request(Method::POST, path)
                .header("idempotency-key", "monday")
                .header("pilgrimage-principal", "admin"),
        )
    };
    for name in ["ann", "bob"] {
        let user = server.admin.user(name, &["producer", "consumer"]).await;
        let schedule = json!({"topic": "jobs", "record": {"value": name}, "cron": "0 0 29 2 *"});
        user.put(&format!("/v1/schedules/{name}"), schedule)
            .await
            .success();
        for _ in 0..2 {
            post(&user, &format!("/v1/schedules/{name}/run"))
                .await
                .success();
        }
    }
    assert_eq!(server.admin.read("jobs").await.values(), ["ann", "bob"]);
    post(&server.admin, "/v1/topics/jobs/publish")
        .await
        .success();
}

#[tokio::test]
async fn a_schedule_runs_beside_a_client_that_uses_the_quota_up() {
    let (server, _) = start().await;
    let (admin, ada) = (&server.admin, server.admin.user("ada", &["admin"]).await);
    ada.put(
        "/v1/schedules/s",
        json!({"topic": "ticks", "record": {"value": "tick"}, "every": "1s"}),
    )
    .await
    .success();
    set_limits(admin, "ada", json!({"bytes_per_second": 1000})).await;
    let ticks = || async {
        ada.publish("other", &"x".repeat(20_000)).await;
        admin.read("ticks").await.values().len()
    };
    let before = ticks().await;
    wait_until("three more ticks", || async { before + 3 <= ticks().await }).await;
}
